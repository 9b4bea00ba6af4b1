package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
)

// whoTimeout is how long a node may take to say which cluster it belongs to.
const whoTimeout = 5 * time.Second

// region is one of the clusters that --admin-url names. Its client knows the URLs of this cluster alone.
type region struct {
	*client
	// name is for people; id is that of the cluster. Both are empty if there is only one region.
	name, id string
	// missed is set if this is the only region that responds, and silent addresses may belong to others.
	missed *missedError
}

// regionsOf returns the regions that flags and environment name.
func (a *app) regionsOf(ctx context.Context, f *clientFlags) ([]region, error) {
	c, err := a.client(f)
	if err != nil {
		return nil, err
	}
	return a.regions(ctx, c)
}

// regions groups the URLs by cluster, in the order in which they are given. A change goes to each region.
func (a *app) regions(ctx context.Context, c *client) ([]region, error) {
	one := []region{{client: c}}
	if len(c.urls) == 1 {
		return one, nil
	}
	var list []region
	var silent, silentURLs []string // addresses without a cluster, with and without the reason
	named, strange := false, false
	for i, who := range c.who(ctx) {
		var rejected *rejectedError
		switch at := slices.IndexFunc(list, func(r region) bool { return r.id == who.ClusterID }); {
		case errors.As(who.err, &rejected):
			return nil, fmt.Errorf("nothing was changed: %s does not say which cluster it belongs to: %w", c.urls[i], who.err)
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
		return nil, fmt.Errorf("nothing was changed: the addresses belong to %d regions, and some do not say to which: repeat the command when they answer, or leave them out\n%s",
			len(list), strings.Join(silent, "\n"))
	case named && strange:
		return nil, fmt.Errorf("nothing was changed: an address may belong to another region than %s, whose certificates are unknown: --%s takes a file with those that `tollgate ca` prints in each region\n%s",
			list[0].name, node.AdminCA, strings.Join(silent, "\n"))
	case len(list) > 1:
		return list, nil
	case named && silent != nil && !list[0].hasMembersAt(ctx, silentURLs):
		one[0].missed = &missedError{list[0].name, silent, repeatCure}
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

const repeatCure = "It is safe to repeat the command when the cause is gone."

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

// belonging is what a node says of itself. err is its refusal, and lost is why no answer came.
type belonging struct {
	api.Self
	err, lost error
}

var errNoCluster = errors.New("belongs to no cluster")

// isUntrusted reports whether a connection failed because of the certificate at the other end.
func isUntrusted(err error) bool {
	var network *net.OpError
	var lost *api.LostError
	return errors.As(err, &lost) && !lost.Sent && !errors.As(err, &network) && !errors.Is(err, context.DeadlineExceeded)
}

// who asks all nodes at the same time which cluster they belong to.
func (c *client) who(ctx context.Context) []belonging {
	ctx, cancel := context.WithTimeout(ctx, whoTimeout)
	defer cancel()
	list := make([]belonging, len(c.urls))
	done := make(chan struct{})
	for i, url := range c.urls {
		go func() { // ends with ctx at the latest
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

// everywhere sends a request that changes something to each region of --admin-url, one after the other, and shows the answers.
func (a *app) everywhere(cmd *cobra.Command, f *clientFlags, rq api.Request, show func(response []byte, out *bytes.Buffer) error) error {
	regions, err := a.regionsOf(cmd.Context(), f)
	if err != nil {
		return err
	}
	if err := checkIfMatch(regions, rq.IfMatch); err != nil {
		return err
	}
	var missing error
	had := 0
	err = inTurn(regions, func(r region) error {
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

// checkIfMatch refuses an ETag for several regions, because each region has its own.
func checkIfMatch(regions []region, etag string) error {
	if len(regions) > 1 && etag != "" && etag != "*" {
		return cli.Usagef("--if-match: the ETag is that of one region, and --admin-url names %d: change one after the other", len(regions))
	}
	return nil
}

// inTurn changes one region after the other, and stops at the first that refuses. It also fails if a region may
// have been missed.
func inTurn(regions []region, do func(region) error) error {
	for i, r := range regions {
		if err := do(r); err != nil && len(regions) > 1 {
			return &partlyError{err, regions, i, repeatCure}
		} else if err != nil {
			return err
		}
	}
	if missed := regions[0].missed; missed != nil {
		return missed
	}
	return nil
}

// partlyError is a change that not all regions have.
type partlyError struct {
	err     error
	regions []region
	at      int // the region that has refused
	cure    string
}

func (e *partlyError) Unwrap() error { return e.err }

// Error says where the change is. Each further line is one fact.
func (e *partlyError) Error() string {
	text := fmt.Sprintf("region %s: %s", e.regions[e.at].name, e.err)
	if e.at > 0 {
		text += "\nchanged: " + regionNames(e.regions[:e.at])
	}
	if rest := e.regions[e.at+1:]; len(rest) > 0 {
		text += "\nnot asked: " + regionNames(rest)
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

// printJSON prints what a region has answered, on a line of its own. If there are several regions, the line
// says which one it is.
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

// title is the line above what people read of a region; empty if there is only one.
func (r region) title() string {
	if r.name == "" {
		return ""
	}
	return "Region " + r.name + ":\n"
}
