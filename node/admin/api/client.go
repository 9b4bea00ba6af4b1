package api

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync/atomic"

	"github.com/tollgate/tollgate/store"
)

// maxResponseBytes bounds what is read of an answer: no document is near it.
const maxResponseBytes = 64 << 20

// Client calls the admin API of one node.
type Client struct {
	// URL is the node's admin URL.
	URL string
	// Token is sent with each call, unless it is empty.
	Token string
	// HTTP makes the calls. It knows whom to trust and how long to wait, and it
	// must not follow redirects (NoRedirect): the token is for the node alone.
	HTTP *http.Client
	// MaxAnswer bounds, in bytes, what is read of an answer; 0 is 64 MiB.
	MaxAnswer int64
}

// NoRedirect keeps an http.Client from following redirects (CheckRedirect). The
// admin API makes none.
func NoRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// Request is one call.
type Request struct {
	Method, Path string
	Query        url.Values
	// Body is JSON, YAML where it begins with anything but {, or nil; or of Type, if
	// that is set.
	Body []byte
	Type string
	// Files are the names of the files that a document comes from.
	Files []string
	// IfMatch is the ETag that the draft must have, "" for any.
	IfMatch string
	// Accept is the Accept field, "" for none: JSON comes then.
	Accept string
}

// TypeYAML is the media type of a document in YAML (RFC 9512).
const TypeYAML = "application/yaml"

// AcceptAsItCame leaves the format of a document to its author.
const AcceptAsItCame = "application/json, " + TypeYAML

// contentType is what the body is.
func (rq Request) contentType() string {
	if rq.Type != "" {
		return rq.Type
	}
	if body := bytes.TrimLeft(rq.Body, "\ufeff \t\r\n"); len(body) > 0 && body[0] != '{' {
		return TypeYAML
	}
	return "application/json"
}

// Reads tells whether a call changes nothing, whatever its method.
func (rq Request) Reads() bool { return rq.Method == http.MethodGet || rq.Path == ExplainPath }

// Answer is what a node answered with 200.
type Answer struct {
	Body []byte
	ETag string
}

// Do makes a call and returns its answer, which is JSON or, where Accept allows it,
// YAML. Its error is an *Error
// where the node answered anything else, and a *LostError where no answer came.
func (c *Client) Do(ctx context.Context, rq Request) (*Answer, error) {
	resp, err := c.roundTrip(ctx, rq)
	if err != nil {
		return nil, err
	}
	if resp.Status != http.StatusOK || !json.Valid(resp.Body) && resp.header.Get("Content-Type") != TypeYAML {
		return nil, newError(resp)
	}
	return &Answer{resp.Body, resp.header.Get("ETag")}, nil
}

// Call makes a call with body as JSON, unless it is nil, and decodes the answer
// into answer, unless that is nil.
func (c *Client) Call(ctx context.Context, method, path string, body, response any) error {
	rq := Request{Method: method, Path: path}
	if body != nil {
		raw, err := json.Marshal(body)
		if err != nil {
			return err
		}
		rq.Body = raw
	}
	got, err := c.Do(ctx, rq)
	if err != nil || response == nil {
		return err
	}
	if err := json.Unmarshal(got.Body, response); err != nil {
		return fmt.Errorf("the answer of %s %s: %w", method, path, err)
	}
	return nil
}

// response is whatever a node answered.
type response struct {
	Status int
	Body   []byte
	header http.Header
}

func (c *Client) roundTrip(ctx context.Context, rq Request) (*response, error) {
	target := strings.TrimRight(c.URL, "/") + rq.Path
	if len(rq.Query) > 0 {
		target += "?" + rq.Query.Encode()
	}
	var sent atomic.Bool // from the moment there is a connection to send on
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { sent.Store(true) }})
	req, err := http.NewRequestWithContext(ctx, rq.Method, target, bytes.NewReader(rq.Body))
	if err != nil {
		return nil, err
	}
	if rq.Body != nil {
		req.Header.Set("Content-Type", rq.contentType())
	}
	if rq.Files != nil {
		req.Header.Set(FilesHeader, joinFiles(rq.Files))
	}
	if rq.Accept != "" {
		req.Header.Set("Accept", rq.Accept)
	}
	if rq.IfMatch != "" {
		req.Header.Set("If-Match", rq.IfMatch)
	}
	if c.Token != "" {
		req.Header.Set("Authorization", "Bearer "+c.Token)
	}
	resp, err := c.HTTP.Do(req)
	if err != nil {
		return nil, &LostError{sent.Load(), withoutURL(err)}
	}
	defer resp.Body.Close()
	limit := c.MaxAnswer
	if limit == 0 {
		limit = maxResponseBytes
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, limit))
	if err != nil {
		return nil, &LostError{true, fmt.Errorf("the answer broke off: %w", err)}
	}
	return &response{resp.StatusCode, body, resp.Header}, nil
}

// Cluster asks for the members and the leader.
func (c *Client) Cluster(ctx context.Context) (status ClusterStatus, err error) {
	err = c.Call(ctx, http.MethodGet, ClusterPath, nil, &status)
	return status, err
}

// Self asks what the node is.
func (c *Client) Self(ctx context.Context) (self Self, err error) {
	err = c.Call(ctx, http.MethodGet, SelfPath, nil, &self)
	return self, err
}

// Join takes a node into the cluster.
func (c *Client) Join(ctx context.Context, m store.Member) error {
	return c.Call(ctx, http.MethodPost, JoinPath, m, nil)
}

// Leave removes a member.
func (c *Client) Leave(ctx context.Context, id string) error {
	return c.Call(ctx, http.MethodPost, LeavePath, MemberID{id}, nil)
}

// Transfer hands leadership to a member, or to any voter where id is empty.
func (c *Client) Transfer(ctx context.Context, id string) error {
	return c.Call(ctx, http.MethodPost, TransferPath, MemberID{id}, nil)
}

// Deploy saves a document and makes it live.
func (c *Client) Deploy(ctx context.Context, document []byte) (saved Saved, err error) {
	response, err := c.Do(ctx, Request{Method: http.MethodPost, Path: DomainsPath, Query: url.Values{"deploy": {"true"}}, Body: document})
	if err != nil {
		return saved, err
	}
	err = json.Unmarshal(response.Body, &saved)
	return saved, err
}

// Quota reads a domain's quotas.
func (c *Client) Quota(ctx context.Context, key string) ([]Condition, error) {
	var q Quota
	err := c.Call(ctx, http.MethodGet, QuotaPath(key), nil, &q)
	return q.Conditions, err
}

// Ready asks whether the node is ready, and why not. checks is a line a check.
func (c *Client) Ready(ctx context.Context) (checks string, ready bool, err error) {
	r, err := c.roundTrip(ctx, Request{Method: http.MethodGet, Path: ReadyPath})
	if err != nil {
		return "", false, err
	}
	if r.Status != http.StatusOK && r.Status != http.StatusServiceUnavailable || !strings.HasPrefix(r.header.Get("Content-Type"), "text/plain") {
		return "", false, newError(r)
	}
	return string(r.Body), r.Status == http.StatusOK, nil
}

// CheckReady is nil when the node is ready, else an error that says why not.
func (c *Client) CheckReady(ctx context.Context) error {
	checks, ready, err := c.Ready(ctx)
	if err == nil && !ready {
		return fmt.Errorf("%s: %s", ReadyPath, strings.ReplaceAll(strings.TrimSpace(checks), "\n", "; "))
	}
	return err
}

// Metrics reads the metrics of the given names, or all, in Prometheus' text
// form.
func (c *Client) Metrics(ctx context.Context, names ...string) ([]byte, error) {
	query := url.Values{}
	if len(names) > 0 {
		query["name[]"] = names
	}
	r, err := c.roundTrip(ctx, Request{Method: http.MethodGet, Path: MetricsPath, Query: query})
	if err != nil {
		return nil, err
	}
	if r.Status != http.StatusOK {
		return nil, newError(r)
	}
	return r.Body, nil
}

// Backup writes a backup to w and returns its size in bytes. Its errors are as of Do.
func (c *Client) Backup(ctx context.Context, w io.Writer) (int64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimRight(c.URL, "/")+BackupPath, nil)
	if err != nil {
		return 0, err
	}
	if c.Token != "" {
		req.Header.Set("Authorization", "Bearer "+c.Token)
	}
	endless := *c.HTTP
	endless.Timeout = 0
	resp, err := endless.Do(req)
	if err != nil {
		return 0, &LostError{false, withoutURL(err)}
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(io.LimitReader(resp.Body, maxEventBytes))
		return 0, newError(&response{resp.StatusCode, body, resp.Header})
	}
	size, err := io.Copy(w, resp.Body)
	if err != nil {
		return size, &LostError{true, fmt.Errorf("the backup broke off: %w", err)}
	}
	return size, nil
}

// maxEventBytes bounds a line of the stream of events.
const maxEventBytes = 1 << 20

// Events gives the events as they come to tell, until tell fails, the stream breaks off,
// or ctx ends, which alone is no failure. Its errors are as of Do.
func (c *Client) Events(ctx context.Context, tell func(Event) error) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimRight(c.URL, "/")+EventsPath, nil)
	if err != nil {
		return err
	}
	if c.Token != "" {
		req.Header.Set("Authorization", "Bearer "+c.Token)
	}
	endless := *c.HTTP
	endless.Timeout = 0
	resp, err := endless.Do(req)
	if err != nil {
		return &LostError{false, withoutURL(err)}
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(io.LimitReader(resp.Body, maxEventBytes))
		return newError(&response{resp.StatusCode, body, resp.Header})
	}
	lines := bufio.NewScanner(resp.Body)
	lines.Buffer(nil, maxEventBytes)
	for lines.Scan() {
		data, ok := strings.CutPrefix(lines.Text(), "data: ")
		if !ok {
			continue
		}
		var e Event
		if err := json.Unmarshal([]byte(data), &e); err != nil {
			return fmt.Errorf("an event: %w", err)
		}
		if err := tell(e); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return &LostError{true, fmt.Errorf("the stream of events broke off: %w", lines.Err())}
}
