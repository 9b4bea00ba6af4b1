// Package client connects the tollgate command to the admin API. Whereas api.Client calls a single node, a Client
// fails over between nodes, groups them into regions, and turns failures into errors that tell the user what to do.
package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
)

// Environment variables that error messages refer to.
const (
	EnvAdminURL = "TOLLGATE_ADMIN_URL"
	EnvToken    = "TOLLGATE_TOKEN"
)

// Client calls a cluster's admin API through any of its nodes.
type Client struct {
	URLs  []string // never empty, and without trailing slashes
	Token string
	HTTP  *http.Client
}

// nodeAt returns a client for the node at one URL.
func (c *Client) nodeAt(url string) *api.Client {
	return &api.Client{URL: url, Token: c.Token, HTTP: c.HTTP}
}

// Do sends a request to the first reachable node. It returns a *RejectedError if the node rejects it. A write
// that may have arrived is never retried on another node.
func (c *Client) Do(ctx context.Context, rq api.Request) (response *api.Answer, err error) {
	err = c.WithNode(ctx, rq.Reads(), func(node *api.Client) error {
		response, err = node.Do(ctx, rq)
		return err
	})
	if rejected, ok := errors.AsType[*RejectedError](err); ok {
		rejected.missing = missingFrom(rq, rejected.Response)
	}
	return response, err
}

// Get sends a GET request with Do, and decodes the response.
func (c *Client) Get(ctx context.Context, path string, query url.Values, into any) error {
	response, err := c.Do(ctx, api.Request{Method: http.MethodGet, Path: path, Query: query})
	if err != nil {
		return err
	}
	return Decode(response.Body, into)
}

// Decode decodes a JSON response.
func Decode(response []byte, into any) error {
	if err := json.Unmarshal(response, into); err != nil {
		return fmt.Errorf("this version of tollgate cannot read the node's response: %w", err)
	}
	return nil
}

// WithNode is like Do, for requests that need more control, such as streams. Unless readOnly is set, call is not
// repeated once its request may have arrived.
func (c *Client) WithNode(ctx context.Context, readOnly bool, call func(*api.Client) error) error {
	return c.tryEach(ctx, c.readyFirst(ctx), readOnly, call)
}

// tryEach calls the given function for each URL in turn, until a node responds.
func (c *Client) tryEach(ctx context.Context, urls []string, readOnly bool, call func(*api.Client) error) error {
	var unreachable []string
	for _, base := range urls {
		err := call(c.nodeAt(base))
		var lost *api.LostError
		if !errors.As(err, &lost) {
			return explainResponse(base, err)
		}

		failure := fmt.Errorf("%s: %w", base, withAdvice(lost.Err))
		if lost.Sent && !readOnly {
			return fmt.Errorf("%w; the change may or may not have taken effect, so check before you retry", failure)
		}
		if ctx.Err() != nil {
			return errors.New("interrupted while waiting for a response")
		}
		unreachable = append(unreachable, failure.Error())
	}

	return fmt.Errorf("no node responded; check that one is running, or set its address with --admin-url or %s\n%s",
		EnvAdminURL, strings.Join(unreachable, "\n"))
}

const (
	// headStart is how long to wait for one node's readiness probe before also probing the next node.
	headStart = 200 * time.Millisecond
	// probeTimeout is the overall timeout for those probes.
	probeTimeout = time.Second
)

// readyFirst returns the URLs with a ready node first, which avoids nodes that have hung or left the cluster. If
// no node is ready, it prefers one that responds.
func (c *Client) readyFirst(ctx context.Context) []string {
	if len(c.URLs) == 1 {
		return c.URLs
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	type probeResult struct {
		url              string
		ready, responded bool
	}
	startingWith := func(url string) []string {
		others := slices.DeleteFunc(slices.Clone(c.URLs), func(other string) bool { return other == url })
		return append([]string{url}, others...)
	}

	best := c.URLs
	results := make(chan probeResult, len(c.URLs))
	unprobed := c.URLs
	for inFlight := 0; inFlight > 0 || len(unprobed) > 0; {
		var next <-chan time.Time
		if len(unprobed) > 0 {
			url := unprobed[0]
			unprobed = unprobed[1:]
			inFlight++
			go func() { // bounded by ctx
				node := &api.Client{URL: url, HTTP: c.HTTP}
				_, ready, err := node.Ready(ctx)
				results <- probeResult{url: url, ready: ready, responded: err == nil}
			}()
			next = time.After(headStart)
		}

		select {
		case result := <-results:
			inFlight--
			if result.ready {
				return startingWith(result.url)
			}
			if result.responded {
				best = startingWith(result.url)
			}
		case <-next:
		}
	}
	return best
}

// Ready checks the readiness of the first reachable node.
func (c *Client) Ready(ctx context.Context) (checks []byte, ready bool, err error) {
	var text string
	err = c.tryEach(ctx, c.URLs, true, func(node *api.Client) error {
		text, ready, err = node.Ready(ctx)
		// Without the node's secrets, we cannot know in advance whether a local node uses TLS.
		if speaksTLS(err) && IsLoopback(node.URL) {
			node.URL = "https" + strings.TrimPrefix(node.URL, "http")
			text, ready, err = node.Ready(ctx)
		}
		return err
	})
	if err != nil {
		return nil, false, err
	}

	var lines strings.Builder
	for l := range strings.Lines(text) {
		lines.WriteString(cli.Cell(strings.TrimRight(l, "\n")) + "\n")
	}
	return []byte(lines.String()), ready, nil
}

// IsLoopback reports whether a URL's host is a loopback address or localhost.
func IsLoopback(address string) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}

	ip, err := netip.ParseAddr(u.Hostname())
	isLoopbackIP := err == nil && ip.Unmap().IsLoopback()
	return isLoopbackIP || strings.EqualFold(u.Hostname(), "localhost")
}

// APIs lists the APIs.
func (c *Client) APIs(ctx context.Context) (list []catalog.Summary, err error) {
	err = c.Get(ctx, api.DomainsPath, nil, &list)
	return list, err
}

// Products lists the products.
func (c *Client) Products(ctx context.Context) (list []api.Product, err error) {
	err = c.Get(ctx, api.ProductsPath, nil, &list)
	if HasStatus(err, http.StatusNotFound) {
		return nil, nil // older releases have no products
	}
	return list, err
}
