package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node/admin/api"
)

// This file adapts an import to nodes that run an older release. Whenever a node rejects a field, the command removes
// the values that would change nothing and tries again. If the field is still needed, it names the release that has it.

// consumerImport is an import into one region.
type consumerImport struct {
	*client.Client
	owner string
	// rows is shared with other regions, so an adaptation gets a copy of the list and must not modify any map.
	rows api.ConsumerRows
	// ignoredExpiries counts the consumers whose expiries were left out for an older node.
	ignoredExpiries int
}

// send performs the import. An older node rejects the whole request, so trying again is safe.
func (im *consumerImport) send(ctx context.Context, dryRun bool) (*api.Answer, error) {
	adaptations := map[string]func(context.Context) error{
		`unknown field "suspended"`:    im.omitSuspensions,
		`unknown field "clearLabels"`:  im.listClearedLabels,
		`unknown field "keepExpiries"`: im.omitKeptExpiries,
		`unknown field "expires"`:      im.omitExpiries,
		`unknown field "expiresByKey"`: im.omitExpiries,
		`got "` + api.Never + `"`:      im.omitNever,
	}

	for {
		response, err := im.post(ctx, im.rows, dryRun)
		var adapt func(context.Context) error
		if rejected, ok := errors.AsType[*client.RejectedError](err); ok {
			adapt = takeAdaptation(adaptations, rejected.Response)
		}
		if adapt == nil {
			return response, err
		}

		im.rows.Consumers = slices.Clone(im.rows.Consumers)
		if err := adapt(ctx); err != nil {
			return nil, err
		}
	}
}

// takeAdaptation removes and returns the adaptation whose key ends one of a rejection's messages, or returns nil.
func takeAdaptation(adaptations map[string]func(context.Context) error, e *api.Error) func(context.Context) error {
	for _, p := range e.Problems {
		for ending, adapt := range adaptations {
			if strings.HasSuffix(p.Message, ending) {
				delete(adaptations, ending)
				return adapt
			}
		}
	}
	return nil
}

func (im *consumerImport) post(ctx context.Context, rows api.ConsumerRows, dryRun bool) (*api.Answer, error) {
	body, err := json.Marshal(rows)
	if err != nil {
		return nil, err
	}
	if len(body) > api.MaxImportBytes {
		return nil, fmt.Errorf("the file is %d MiB when encoded as JSON, but an import is limited to %d MiB; split the file",
			len(body)>>20+1, api.MaxImportBytes>>20)
	}

	query := url.Values{}
	if dryRun {
		query.Set("dryRun", "true")
	}
	return im.Do(ctx, api.Request{Method: http.MethodPost, Path: api.ConsumersPath(im.owner), Query: query, Body: body})
}

// needsRelease is the error for a row that an older node cannot import.
func needsRelease(id, feature, release, alternative string) error {
	return fmt.Errorf("nothing was saved because of consumer %s: %s, or %s",
		cli.Cell(id), client.TooOld(feature, release), alternative)
}

// omitSuspensions removes the statuses, which must all be in effect already.
func (im *consumerImport) omitSuspensions(ctx context.Context) error {
	suspended := map[string]bool{}
	err := eachConsumer(ctx, im.Client, im.owner, url.Values{"suspended": {"true"}}, func(c api.Consumer) {
		suspended[c.ID] = c.Suspended
	})
	if err != nil {
		return err
	}

	for i, row := range im.rows.Consumers {
		if row.Suspended != nil && *row.Suspended != suspended[row.ID] {
			command := "`tollgate consumers put --suspended=" + strconv.FormatBool(*row.Suspended) + "`"
			return needsRelease(row.ID, "changing a suspension in an import", "1.1.0", "first change it with "+command)
		}
		im.rows.Consumers[i].Suspended = nil
	}
	return nil
}

// listClearedLabels replaces ClearLabels with an empty value for each such label that a consumer has.
func (im *consumerImport) listClearedLabels(ctx context.Context) error {
	cleared := im.rows.ClearLabels
	positions := map[string]int{}
	im.rows.ClearLabels = nil
	for i, row := range im.rows.Consumers {
		positions[row.ID] = i
	}

	return eachConsumer(ctx, im.Client, im.owner, url.Values{}, func(c api.Consumer) {
		i, listed := positions[c.ID]
		if !listed {
			return
		}

		labels := map[string]string{}
		for name := range c.Labels {
			if slices.Contains(cleared, name) {
				labels[name] = ""
			}
		}
		maps.Copy(labels, im.rows.Consumers[i].Labels)
		im.rows.Consumers[i].Labels = labels
	})
}

// omitNever removes the expiries that only serve to get a warning.
func (im *consumerImport) omitNever(context.Context) error {
	for i := range im.rows.Consumers {
		row := &im.rows.Consumers[i]
		if row.Expires == api.Never {
			row.Expires = ""
		}
		row.ExpiresByKey = maps.Clone(row.ExpiresByKey)
		maps.DeleteFunc(row.ExpiresByKey, func(_, expires string) bool { return expires == api.Never })
	}
	return nil
}

func hasExpiry(row api.ConsumerRow) bool { return row.Expires != "" || len(row.ExpiresByKey) > 0 }

// omitExpiries is for a node whose keys can't expire, so it fails if any key should.
func (im *consumerImport) omitExpiries(ctx context.Context) error {
	adapt := im.omitNever
	if im.rows.KeepExpiries {
		adapt = im.omitKeptExpiries
	}
	if err := adapt(ctx); err != nil {
		return err
	}

	if i := slices.IndexFunc(im.rows.Consumers, hasExpiry); i >= 0 {
		return needsRelease(im.rows.Consumers[i].ID, "keys that expire", "1.1.0", "skip the expiry column with --column ignore=NAME")
	}
	return nil
}

// listedChanges is the number of changes that the response to an import lists.
const listedChanges = 1000

// omitKeptExpiries does the work of KeepExpiries: it removes the expiries of existing keys, which dry runs identify.
func (im *consumerImport) omitKeptExpiries(ctx context.Context) error {
	if err := im.omitNever(ctx); err != nil {
		return err
	}
	im.rows.KeepExpiries = false

	for rows := range slices.Chunk(im.rows.Consumers, listedChanges) {
		expiring := slices.DeleteFunc(slices.Clone(rows), func(row api.ConsumerRow) bool { return !hasExpiry(row) })
		newKeys, err := im.countNewKeys(ctx, expiring)
		if err != nil {
			return err
		}

		for i, row := range rows {
			switch n := newKeys[row.ID]; {
			case !hasExpiry(row):
			case n == 0:
				rows[i].Expires = ""
				rows[i].ExpiresByKey = nil
				im.ignoredExpiries++
			case n < len(row.SHA256):
				return needsRelease(row.ID, "an expiry for only the new keys of a consumer", "1.2.0",
					"remove the existing keys from the file")
			}
		}
	}
	return nil
}

// countNewKeys returns the number of new keys by consumer ID, for up to listedChanges rows.
func (im *consumerImport) countNewKeys(ctx context.Context, rows []api.ConsumerRow) (map[string]int, error) {
	var keys api.ConsumerRows
	for _, row := range rows {
		keys.Consumers = append(keys.Consumers, api.ConsumerRow{ID: row.ID, SHA256: row.SHA256})
	}
	counts := map[string]int{}
	if keys.Consumers == nil {
		return counts, nil
	}

	response, err := im.post(ctx, keys, true)
	if rejected, ok := errors.AsType[*client.RejectedError](err); ok { // its paths refer to this list, not to the file
		for i := range rejected.Response.Problems {
			p := &rejected.Response.Problems[i]
			row := 0
			if _, err := fmt.Sscanf(p.Path, "$.consumers[%d]", &row); err == nil && row < len(keys.Consumers) {
				p.Path = "consumer " + keys.Consumers[row].ID
			}
		}
	}
	if err != nil {
		return nil, err
	}

	var planned api.TakenIn
	if err := client.Decode(response.Body, &planned); err != nil {
		return nil, err
	}
	for _, c := range planned.Changes {
		counts[c.ID] = c.Keys
	}
	return counts, nil
}
