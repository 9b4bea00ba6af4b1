package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// regionsOf returns the regions selected by the flags and environment.
func (a *app) regionsOf(ctx context.Context, f *clientFlags) ([]client.Region, error) {
	c, err := a.client(f)
	if err != nil {
		return nil, err
	}
	return c.Regions(ctx)
}

// callAllRegions sends a write to each region in order and prints the responses.
func (a *app) callAllRegions(cmd *cobra.Command, f *clientFlags, rq api.Request, show showFunc) error {
	regions, err := a.regionsOf(cmd.Context(), f)
	if err != nil {
		return err
	}
	return a.callRegions(cmd, f, regions, rq, show)
}

// callRegions is like callAllRegions, for regions that are already known.
func (a *app) callRegions(
	cmd *cobra.Command, f *clientFlags, regions []client.Region, rq api.Request, show showFunc,
) error {
	if err := checkIfMatch(regions, rq.IfMatch); err != nil {
		return err
	}

	var notFound error
	succeeded := 0
	err := client.EachRegion(regions, func(r client.Region) error {
		err := a.callRegion(cmd.Context(), r, f, rq, showBody(show))
		if len(regions) > 1 && rq.Method == http.MethodDelete && client.HasStatus(err, http.StatusNotFound) {
			fmt.Fprintf(a.Stderr, "note: region %s has nothing to delete: %s\n", r.Name, err)
			notFound = err
			return nil
		}
		if err == nil {
			succeeded++
		}
		return err
	})

	if err == nil && succeeded == 0 {
		return notFound
	}
	return err
}

// checkIfMatch rejects an ETag when there are several regions, because ETags are per region.
func checkIfMatch(regions []client.Region, etag string) error {
	if len(regions) > 1 && etag != "" && etag != "*" {
		return cli.Usagef("--if-match applies to one region, but --admin-url lists %d; change them one at a time", len(regions))
	}
	return nil
}

// listedPrefix returns the prefix under which regions list the key.
func listedPrefix(k api.KeyRequest) string {
	digest, err := hex.DecodeString(k.SHA256)
	if k.Prefix != "" || err != nil || len(digest) != sha256.Size {
		return k.Prefix
	}
	return catalog.DigestPrefix([sha256.Size]byte(digest))
}

// addKeyEverywhere gives a consumer the same API key in several regions. Without key.SHA256, the first region
// generates it. The first region that has the key also decides its expiry.
func (a *app) addKeyEverywhere(
	ctx context.Context, f *clientFlags, regions []client.Region, path, owner, consumer string, key api.KeyRequest,
) error {
	hasKey := map[string]bool{} // regions that already have the key, by cluster ID
	for _, r := range regions {
		var c api.Consumer
		if err := r.Get(ctx, api.ConsumerPath(owner, consumer), nil, &c); err != nil {
			return fmt.Errorf("nothing was changed: region %s: %w", r.Name, err)
		}
		i := slices.IndexFunc(c.Keys, func(k api.Key) bool { return k.Prefix == listedPrefix(key) })
		if key.SHA256 != "" && i >= 0 {
			hasKey[r.ID] = true
			key.Expires = cmp.Or(c.Keys[i].ExpiresAt, key.Expires)
		}
	}

	generated := key.SHA256 == ""
	err := client.EachRegion(regions, func(r client.Region) error {
		if hasKey[r.ID] {
			fmt.Fprintf(a.Stderr, "Region %s already has the key.\n", r.Name)
			return nil
		}

		body, err := json.Marshal(key)
		if err != nil {
			return err
		}
		response, err := r.Do(ctx, api.Request{Method: http.MethodPost, Path: path, Body: body})
		if err != nil {
			return err
		}

		var added api.KeyRotation
		if err := client.Decode(response.Body, &added); err != nil {
			return err
		}
		if added.Key != "" {
			key.SHA256 = consumercsv.SHA256(added.Key)
			key.Prefix = added.Prefix
		}
		key.Expires = added.ExpiresAt

		if f.json {
			return r.PrintJSON(a.Process, response.Body)
		}
		if added.Key != "" {
			a.announceKey()
			if err := a.Print([]byte(added.Key + "\n")); err != nil {
				return err
			}
		}
		fmt.Fprintf(a.Stderr, "Region %s: %s\n", r.Name, keyState(&added.KeyAddition))
		a.warnOfKey(added.Warnings)
		a.noteOldKeys(added.OldKeys)
		return nil
	})

	var partial *client.PartialError
	if generated && errors.As(err, &partial) && partial.Changed > 0 {
		partial.Hint = keyFileHint
	}
	return err
}

const keyFileHint = "Write the key to a file and rerun the command with --key-file FILE, so that all regions have the same key."

// rollBack redeploys a revision in every region. Revision numbers are per region, so it looks up the spec in
// the first region and finds the matching revision in the others.
func (a *app) rollBack(cmd *cobra.Command, f *clientFlags, key string, revision uint64, ifMatch string) error {
	regions, err := a.regionsOf(cmd.Context(), f)
	if err != nil {
		return err
	}
	if err := checkIfMatch(regions, ifMatch); err != nil {
		return err
	}

	numbers := map[string]uint64{regions[0].ID: revision}
	if len(regions) > 1 {
		document, err := fetchRevision(cmd.Context(), regions[0].Client, key, revision)
		if err != nil {
			return fmt.Errorf("nothing was changed: region %s: %w", regions[0].Name, err)
		}
		for _, r := range regions[1:] {
			numbers[r.ID], err = findRevision(cmd.Context(), r.Client, key, document, revision)
			if err != nil {
				return fmt.Errorf("nothing was changed: region %s: %w", r.Name, err)
			}
		}
	}

	return client.EachRegion(regions, func(r client.Region) error {
		body, err := json.Marshal(api.RollBack{Revision: numbers[r.ID]})
		if err != nil {
			return err
		}
		return a.callRegion(cmd.Context(), r, f, deployRequest(key, ifMatch, body), showBody(a.showDeployed))
	})
}

// fetchRevision returns a revision's spec as JSON, with secrets masked.
func fetchRevision(ctx context.Context, c *client.Client, key string, revision uint64) ([]byte, error) {
	path := api.RevisionsPath(key) + "/" + strconv.FormatUint(revision, 10)
	response, err := c.Do(ctx, api.Request{Method: http.MethodGet, Path: path})
	if err != nil {
		return nil, err
	}
	return response.Body, nil
}

// findRevision finds the revision that matches a spec. It prefers the given number, and otherwise returns the
// latest match.
func findRevision(ctx context.Context, c *client.Client, key string, document []byte, number uint64) (uint64, error) {
	var list []api.Revision
	if err := c.Get(ctx, api.RevisionsPath(key), nil, &list); err != nil {
		return 0, err
	}

	var matches []uint64
	for _, r := range list {
		text, err := fetchRevision(ctx, c, key, r.Revision)
		if err != nil {
			return 0, err
		}
		if bytes.Equal(text, document) {
			if r.Revision == number {
				return number, nil
			}
			matches = append(matches, r.Revision)
		}
	}

	switch {
	case matches == nil:
		return 0, fmt.Errorf("no revision matches revision %d of the first region; roll back each region separately", number)
	case len(matches) > 1 && bytes.Contains(document, []byte(config.SecretPlaceholder)):
		return 0, fmt.Errorf("revisions %d and %d both match, but their secrets may differ; roll back each region separately",
			matches[1], matches[0])
	}
	return matches[0], nil
}
