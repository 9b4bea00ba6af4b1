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
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// whoTimeout is the timeout for asking a node which cluster it belongs to.
const whoTimeout = 5 * time.Second

// region is one of the clusters in --admin-url, with a client for just that cluster's URLs.
type region struct {
	*client
	// name is the display name, and id is the cluster ID. Both are empty if there is only one region.
	name, id string
	// missed is set if this is the only region that responds, and the unresponsive addresses may belong to
	// other regions.
	missed *missedError
}

// regionsOf returns the regions selected by the flags and environment.
func (a *app) regionsOf(ctx context.Context, f *clientFlags) ([]region, error) {
	c, err := a.client(f)
	if err != nil {
		return nil, err
	}
	return a.regions(ctx, c)
}

// regions groups the URLs by cluster, preserving their order, so that a change can be sent to each region.
func (a *app) regions(ctx context.Context, c *client) ([]region, error) {
	one := []region{{client: c}}
	if len(c.urls) == 1 {
		return one, nil
	}
	var list []region
	var silent, silentURLs []string // addresses whose cluster is unknown, with and without the reason
	named, strange := false, false
	for i, who := range c.who(ctx) {
		var rejected *rejectedError
		switch at := slices.IndexFunc(list, func(r region) bool { return r.id == who.ClusterID }); {
		case errors.As(who.err, &rejected):
			return nil, fmt.Errorf("nothing was changed: cannot determine which cluster %s belongs to: %w", c.urls[i], who.err)
		case who.ClusterID == "":
			silent = append(silent, fmt.Sprintf("%s: %v", c.urls[i], cmp.Or(who.lost, errNoCluster)))
			silentURLs = append(silentURLs, c.urls[i])
			strange = strange || isUntrusted(who.lost)
		case at >= 0:
			list[at].urls = append(list[at].urls, c.urls[i])
		default:
			own := *c
			own.urls = []string{c.urls[i]}
			list = append(list, region{client: &own, name: cli.Cell(cmp.Or(who.Region, who.ClusterID)), id: who.ClusterID})
			named = named || who.Region != ""
		}
	}
	switch {
	case len(list) > 1 && silent != nil:
		return nil, fmt.Errorf("nothing was changed: the addresses span %d regions, and the region of the following ones is unknown; retry when they respond, or leave them out\n%s",
			len(list), strings.Join(silent, "\n"))
	case named && strange:
		return nil, fmt.Errorf("nothing was changed: an address with an untrusted certificate may belong to a region other than %s; pass --%s a file with the output of `tollgate ca` from every region\n%s",
			list[0].name, node.AdminCA, strings.Join(silent, "\n"))
	case len(list) > 1:
		return list, nil
	case named && silent != nil && !list[0].hasMembersAt(ctx, silentURLs):
		one[0].missed = &missedError{list[0].name, silent, retryHint}
	}
	return one, nil
}

// hasMembersAt reports whether every URL is the admin address of one of the cluster's own members.
func (c *client) hasMembersAt(ctx context.Context, urls []string) bool {
	ctx, cancel := context.WithTimeout(ctx, whoTimeout)
	defer cancel()
	status, err := (&api.Client{URL: c.urls[0], Token: c.token, HTTP: c.http}).Cluster(ctx)
	return err == nil && !slices.ContainsFunc(urls, func(url string) bool {
		_, address, _ := strings.Cut(strings.TrimSuffix(url, "/"), "://")
		return !slices.ContainsFunc(status.Members, func(m api.MemberStatus) bool { return m.AdminAddress == address })
	})
}

const retryHint = "It is safe to rerun the command once the problem is fixed."

// missedError reports a command that succeeded in one region while other addresses did not respond.
type missedError struct {
	reached string
	silent  []string
	cure    string
}

func (e *missedError) Error() string {
	return fmt.Sprintf("only region %s was reached; these addresses did not respond and may belong to other regions:\n%s\n%s",
		e.reached, strings.Join(e.silent, "\n"), e.cure)
}

// nodeIdentity is a node's description of itself. The err field is set if the node rejected the request, and
// the lost field is set if it did not respond.
type nodeIdentity struct {
	api.Self
	err, lost error
}

var errNoCluster = errors.New("not a member of any cluster")

// isUntrusted reports whether a connection failed certificate verification.
func isUntrusted(err error) bool {
	var network *net.OpError
	var lost *api.LostError
	return errors.As(err, &lost) && !lost.Sent && !errors.As(err, &network) && !errors.Is(err, context.DeadlineExceeded)
}

// who concurrently asks every node which cluster it belongs to.
func (c *client) who(ctx context.Context) []nodeIdentity {
	ctx, cancel := context.WithTimeout(ctx, whoTimeout)
	defer cancel()
	list := make([]nodeIdentity, len(c.urls))
	done := make(chan struct{})
	for i, url := range c.urls {
		go func() { // bounded by ctx
			defer func() { done <- struct{}{} }()
			self, err := (&api.Client{URL: url, Token: c.token, HTTP: c.http}).Self(ctx)
			if status := api.StatusOf(err); status == http.StatusUnauthorized || status == http.StatusForbidden {
				list[i].err = explained(url, err)
			} else {
				list[i].Self, list[i].lost = self, err
			}
		}()
	}
	for range c.urls {
		<-done
	}
	return list
}

// everywhere sends a write to each region in order and prints the responses.
func (a *app) everywhere(cmd *cobra.Command, f *clientFlags, rq api.Request, show func(response []byte, out *bytes.Buffer) error) error {
	regions, err := a.regionsOf(cmd.Context(), f)
	if err != nil {
		return err
	}
	return a.inRegions(cmd, f, regions, rq, show)
}

// inRegions is like everywhere, for regions that are already known.
func (a *app) inRegions(cmd *cobra.Command, f *clientFlags, regions []region, rq api.Request, show func(response []byte, out *bytes.Buffer) error) error {
	if err := checkIfMatch(regions, rq.IfMatch); err != nil {
		return err
	}
	var missing error
	had := 0
	err := inTurn(regions, func(r region) error {
		err := a.ask(cmd.Context(), r, f, rq, func(response *api.Answer, out *bytes.Buffer) error { return show(response.Body, out) })
		var rejected *rejectedError
		if len(regions) > 1 && rq.Method == http.MethodDelete && errors.As(err, &rejected) && rejected.response.Status == http.StatusNotFound {
			fmt.Fprintf(a.Stderr, "note: region %s has nothing to delete: %s\n", r.name, err)
			missing = err
			return nil
		}
		if err == nil {
			had++
		}
		return err
	})
	if err == nil && had == 0 {
		return missing
	}
	return err
}

// checkIfMatch rejects an ETag when there are several regions, because ETags are per region.
func checkIfMatch(regions []region, etag string) error {
	if len(regions) > 1 && etag != "" && etag != "*" {
		return cli.Usagef("--if-match applies to one region, but --admin-url lists %d; change them one at a time", len(regions))
	}
	return nil
}

// inTurn applies a change to each region in order, stopping at the first failure. It also fails if a region may
// have been missed.
func inTurn(regions []region, do func(region) error) error {
	for i, r := range regions {
		if err := do(r); err != nil && len(regions) > 1 {
			return &partialError{err, regions, i, retryHint}
		} else if err != nil {
			return err
		}
	}
	if missed := regions[0].missed; missed != nil {
		return missed
	}
	return nil
}

// partialError reports a change that did not reach every region.
type partialError struct {
	err     error
	regions []region
	at      int // index of the region that failed
	cure    string
}

func (e *partialError) Unwrap() error { return e.err }

// Error lists which regions were changed and which were not tried.
func (e *partialError) Error() string {
	text := fmt.Sprintf("region %s: %s", e.regions[e.at].name, e.err)
	if e.at > 0 {
		text += "\nchanged: " + regionNames(e.regions[:e.at])
	}
	if rest := e.regions[e.at+1:]; len(rest) > 0 {
		text += "\nnot attempted: " + regionNames(rest)
	}
	return text + "\n" + e.cure
}

func regionNames(list []region) string {
	names := make([]string, len(list))
	for i, r := range list {
		names[i] = r.name
	}
	return strings.Join(names, ", ")
}

// printJSON prints a response as one line of JSON. If there are several regions, it wraps the response with the
// region's name.
func (a *app) printJSON(r region, response []byte) error {
	if r.name == "" {
		return a.Print(cli.Line(response))
	}
	return a.PrintJSON(struct {
		Region    string          `json:"region"`
		ClusterID string          `json:"clusterId"`
		Response  json.RawMessage `json:"answer"`
	}{r.name, r.id, response})
}

// title returns the heading for a region's output, or "" if there is only one region.
func (r region) title() string {
	if r.name == "" {
		return ""
	}
	return "Region " + r.name + ":\n"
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
func (a *app) addKeyEverywhere(ctx context.Context, f *clientFlags, regions []region, path, domain, consumer string, key api.KeyRequest) error {
	has := map[string]bool{} // regions that already have the key, by cluster ID
	for _, r := range regions {
		var c api.Consumer
		response, err := r.do(ctx, api.Request{Method: http.MethodGet, Path: api.ConsumerPath(domain, consumer)})
		if err == nil {
			err = read(response.Body, &c)
		}
		if err != nil {
			return fmt.Errorf("nothing was changed: region %s: %w", r.name, err)
		}
		if i := slices.IndexFunc(c.Keys, func(k api.Key) bool { return k.Prefix == listedPrefix(key) }); key.SHA256 != "" && i >= 0 {
			has[r.id], key.Expires = true, cmp.Or(c.Keys[i].ExpiresAt, key.Expires)
		}
	}
	created := key.SHA256 == ""
	err := inTurn(regions, func(r region) error {
		if has[r.id] {
			fmt.Fprintf(a.Stderr, "Region %s already has the key.\n", r.name)
			return nil
		}
		body, err := json.Marshal(key)
		if err != nil {
			return err
		}
		response, err := r.do(ctx, api.Request{Method: http.MethodPost, Path: path, Body: body})
		if err != nil {
			return err
		}
		var k api.KeyRotation
		if err := read(response.Body, &k); err != nil {
			return err
		}
		if k.Key != "" {
			key.SHA256, key.Prefix = consumercsv.SHA256(k.Key), k.Prefix
		}
		key.Expires = k.ExpiresAt
		if f.json {
			return a.printJSON(r, response.Body)
		}
		if k.Key != "" {
			a.announceKey()
			if err := a.Print([]byte(k.Key + "\n")); err != nil {
				return err
			}
		}
		fmt.Fprintf(a.Stderr, "Region %s: %s\n", r.name, keyState(&k.KeyAddition))
		a.noteOldKeys(k.OldKeys)
		return nil
	})
	var partly *partialError
	if created && errors.As(err, &partly) && partly.at > 0 {
		partly.cure = keyFileHint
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
	numbers := map[string]uint64{regions[0].id: revision}
	if len(regions) > 1 {
		document, err := regions[0].document(cmd.Context(), key, revision)
		if err != nil {
			return fmt.Errorf("nothing was changed: region %s: %w", regions[0].name, err)
		}
		for _, r := range regions[1:] {
			if numbers[r.id], err = r.revisionOf(cmd.Context(), key, document, revision); err != nil {
				return fmt.Errorf("nothing was changed: region %s: %w", r.name, err)
			}
		}
	}
	return inTurn(regions, func(r region) error {
		body, err := json.Marshal(api.RollBack{Revision: numbers[r.id]})
		if err != nil {
			return err
		}
		return a.ask(cmd.Context(), r, f, deployRequest(key, ifMatch, body), func(response *api.Answer, out *bytes.Buffer) error {
			return a.showDeployed(response.Body, out)
		})
	})
}

// document returns a revision's spec as JSON, with secrets masked.
func (c *client) document(ctx context.Context, key string, revision uint64) ([]byte, error) {
	response, err := c.do(ctx, api.Request{Method: http.MethodGet, Path: api.RevisionsPath(key) + "/" + strconv.FormatUint(revision, 10)})
	if err != nil {
		return nil, err
	}
	return response.Body, nil
}

// revisionOf finds the revision that matches a spec. It prefers the given number, and otherwise returns the
// latest match.
func (c *client) revisionOf(ctx context.Context, key string, document []byte, number uint64) (uint64, error) {
	response, err := c.do(ctx, api.Request{Method: http.MethodGet, Path: api.RevisionsPath(key)})
	if err != nil {
		return 0, err
	}
	var list []api.Revision
	if err := read(response.Body, &list); err != nil {
		return 0, err
	}
	var same []uint64
	for _, r := range list {
		text, err := c.document(ctx, key, r.Revision)
		if err != nil {
			return 0, err
		}
		if bytes.Equal(text, document) {
			if r.Revision == number {
				return number, nil
			}
			same = append(same, r.Revision)
		}
	}
	switch {
	case same == nil:
		return 0, fmt.Errorf("no revision matches revision %d of the first region; roll back each region separately", number)
	case len(same) > 1 && bytes.Contains(document, []byte(config.SecretPlaceholder)):
		return 0, fmt.Errorf("revisions %d and %d both match, but their secrets may differ; roll back each region separately", same[1], same[0])
	}
	return same[0], nil
}
