package api

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync/atomic"

	"github.com/tollgate/tollgate/store"
)

// maxResponseBytes is the default response size limit, far above the largest spec.
const maxResponseBytes = 64 << 20

// Client is a client for one node's admin API.
type Client struct {
	// URL is the node's admin URL.
	URL string
	// Token, if set, is sent as a bearer token with each request.
	Token string
	// HTTP supplies the TLS configuration and timeout. It must not follow redirects (see NoRedirect), which
	// could leak the token.
	HTTP *http.Client
	// MaxAnswer is the maximum response size in bytes. It defaults to 64 MiB.
	MaxAnswer int64
}

// NoRedirect is a CheckRedirect function that disables redirects. The admin API never sends any.
func NoRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// Request is an admin API request.
type Request struct {
	Method, Path string
	Query        url.Values
	// Body is optional. Unless Type is set, it is sent as JSON if it starts with {, and as YAML otherwise.
	Body []byte
	Type string
	// Files lists the spec's source files.
	Files []string
	// IfMatch, if set, is the ETag that the draft must have.
	IfMatch string
	// Accept is the Accept header. The response is JSON by default.
	Accept string
	// BackupKey is the cluster key that encrypted the secrets of a backup to restore.
	BackupKey string
	// CreateOnly sends If-None-Match: *, so that the request fails with HTTP 412 if the API or consumer exists.
	CreateOnly bool
	// Stream replaces Body for an upload that is too large for memory, and requires Type. It is not closed. StreamSize is
	// its length in bytes, or 0 if that is unknown.
	Stream     io.Reader
	StreamSize int64
}

// TypeYAML is the YAML media type (RFC 9512).
const TypeYAML = "application/yaml"

// AcceptAsItCame requests a spec in the format in which it was imported.
const AcceptAsItCame = "application/json, " + TypeYAML

func (rq Request) contentType() string {
	if rq.Type != "" {
		return rq.Type
	}
	if body := bytes.TrimLeft(rq.Body, "\ufeff \t\r\n"); len(body) > 0 && body[0] != '{' {
		return TypeYAML
	}
	return "application/json"
}

// Reads reports whether the request is read-only, whatever its method.
func (rq Request) Reads() bool { return rq.Method == http.MethodGet || rq.Path == ExplainPath }

// Answer is a successful response.
type Answer struct {
	Body []byte
	ETag string
}

// Do sends a request and returns the response, which is JSON or, if Accept allows it, YAML. It returns an
// *Error for any other response, and a *LostError if no response arrived.
func (c *Client) Do(ctx context.Context, rq Request) (*Answer, error) {
	resp, err := c.roundTrip(ctx, rq)
	if err != nil {
		return nil, err
	}

	succeeded := resp.Status == http.StatusOK && (json.Valid(resp.Body) || resp.header.Get("Content-Type") == TypeYAML)
	if !succeeded {
		return nil, newError(resp)
	}
	return &Answer{resp.Body, resp.header.Get("ETag")}, nil
}

// Call sends body as JSON and decodes the result into response. Either may be nil.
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
		return fmt.Errorf("reading the response to %s %s: %w", method, path, err)
	}
	return nil
}

// response is a raw response with any status.
type response struct {
	Status int
	Body   []byte
	header http.Header
}

// setHeaders sets the headers for the request's options.
func (rq Request) setHeaders(req *http.Request) {
	if rq.Body != nil || rq.Stream != nil {
		req.Header.Set("Content-Type", rq.contentType())
	}
	if rq.Files != nil {
		req.Header.Set(FilesHeader, joinFiles(rq.Files))
	}
	if rq.Accept != "" {
		req.Header.Set("Accept", rq.Accept)
	}
	if rq.BackupKey != "" {
		req.Header.Set(BackupKeyHeader, strings.Join(strings.Fields(rq.BackupKey), " "))
	}
	if rq.IfMatch != "" {
		req.Header.Set("If-Match", rq.IfMatch)
	}
	if rq.CreateOnly {
		req.Header.Set("If-None-Match", "*")
	}
}

// authorize adds the client's token to a request.
func (c *Client) authorize(req *http.Request) {
	if c.Token != "" {
		req.Header.Set("Authorization", "Bearer "+c.Token)
	}
}

func (c *Client) roundTrip(ctx context.Context, rq Request) (*response, error) {
	target := strings.TrimRight(c.URL, "/") + rq.Path
	if len(rq.Query) > 0 {
		target += "?" + rq.Query.Encode()
	}

	var sent atomic.Bool // set once a connection is available
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { sent.Store(true) },
	})
	req, err := http.NewRequestWithContext(ctx, rq.Method, target, bytes.NewReader(rq.Body))
	if err != nil {
		return nil, err
	}
	if rq.Stream != nil {
		req.Body = io.NopCloser(rq.Stream)
		req.GetBody = nil
		req.ContentLength = rq.StreamSize
	}
	rq.setHeaders(req)
	c.authorize(req)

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
		return nil, &LostError{true, fmt.Errorf("the response was interrupted: %w", err)}
	}
	return &response{resp.StatusCode, body, resp.Header}, nil
}

// Cluster returns the members and the leader.
func (c *Client) Cluster(ctx context.Context) (status ClusterStatus, err error) {
	err = c.Call(ctx, http.MethodGet, ClusterPath, nil, &status)
	return status, err
}

// Self returns the node's description of itself.
func (c *Client) Self(ctx context.Context) (self Self, err error) {
	err = c.Call(ctx, http.MethodGet, SelfPath, nil, &self)
	return self, err
}

// Join adds a node to the cluster.
func (c *Client) Join(ctx context.Context, m store.Member) error {
	return c.Call(ctx, http.MethodPost, JoinPath, m, nil)
}

// Leave removes a member.
func (c *Client) Leave(ctx context.Context, id string) error {
	return c.Call(ctx, http.MethodPost, LeavePath, MemberID{id}, nil)
}

// Transfer transfers leadership to a member, or to any voter if id is empty.
func (c *Client) Transfer(ctx context.Context, id string) error {
	return c.Call(ctx, http.MethodPost, TransferPath, MemberID{id}, nil)
}

// Deploy saves and deploys a spec.
func (c *Client) Deploy(ctx context.Context, document []byte) (saved Saved, err error) {
	response, err := c.Do(ctx, Request{
		Method: http.MethodPost,
		Path:   DomainsPath,
		Query:  url.Values{"deploy": {"true"}},
		Body:   document,
	})
	if err != nil {
		return saved, err
	}
	err = json.Unmarshal(response.Body, &saved)
	return saved, err
}

// Quota returns an API's quotas.
func (c *Client) Quota(ctx context.Context, key string) ([]Condition, error) {
	var q Quota
	err := c.Call(ctx, http.MethodGet, QuotaPath(key), nil, &q)
	return q.Conditions, err
}

// Ready reports whether the node is ready. The checks string has one line per readiness check.
func (c *Client) Ready(ctx context.Context) (checks string, ready bool, err error) {
	r, err := c.roundTrip(ctx, Request{Method: http.MethodGet, Path: ReadyPath})
	if err != nil {
		return "", false, err
	}

	isReadiness := r.Status == http.StatusOK || r.Status == http.StatusServiceUnavailable
	if !isReadiness || !strings.HasPrefix(r.header.Get("Content-Type"), "text/plain") {
		return "", false, newError(r)
	}
	return string(r.Body), r.Status == http.StatusOK, nil
}

// CheckReady returns an error that explains why the node is not ready, or nil if it is.
func (c *Client) CheckReady(ctx context.Context) error {
	checks, ready, err := c.Ready(ctx)
	if err == nil && !ready {
		return fmt.Errorf("%s: %s", ReadyPath, strings.ReplaceAll(strings.TrimSpace(checks), "\n", "; "))
	}
	return err
}

// Metrics returns the named metrics, or all of them, in the Prometheus text format.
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

// openStream sends a GET request without a timeout, and returns the body of a successful response. The caller must
// close it.
func (c *Client) openStream(ctx context.Context, path string) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimRight(c.URL, "/")+path, nil)
	if err != nil {
		return nil, err
	}
	c.authorize(req)

	client := *c.HTTP
	client.Timeout = 0
	resp, err := client.Do(req)
	if err != nil {
		return nil, &LostError{false, withoutURL(err)}
	}

	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		body, _ := io.ReadAll(io.LimitReader(resp.Body, maxEventBytes))
		return nil, newError(&response{resp.StatusCode, body, resp.Header})
	}
	return resp.Body, nil
}

// Backup writes a backup to w and returns its size in bytes. It returns the same errors as Do.
func (c *Client) Backup(ctx context.Context, w io.Writer) (int64, error) {
	body, err := c.openStream(ctx, BackupPath)
	if err != nil {
		return 0, err
	}
	defer body.Close()

	size, err := io.Copy(w, body)
	if err != nil {
		return size, &LostError{true, fmt.Errorf("the backup was interrupted: %w", err)}
	}
	return size, nil
}

// maxEventBytes is the maximum line length in an event stream.
const maxEventBytes = 1 << 20

// Events calls the handle callback for each event, until the callback fails, the stream is interrupted or ctx is
// canceled. It returns nil on cancellation. Otherwise it returns the callback's error, or one of the errors
// that Do returns.
func (c *Client) Events(ctx context.Context, handle func(Event) error) error {
	body, err := c.openStream(ctx, EventsPath)
	if err != nil {
		return err
	}
	defer body.Close()

	lines := bufio.NewScanner(body)
	lines.Buffer(nil, maxEventBytes)
	for lines.Scan() {
		data, ok := strings.CutPrefix(lines.Text(), "data: ")
		if !ok {
			continue
		}

		var e Event
		if err := json.Unmarshal([]byte(data), &e); err != nil {
			return fmt.Errorf("decoding an event: %w", err)
		}
		if err := handle(e); err != nil {
			return err
		}
	}

	if ctx.Err() != nil {
		return nil
	}
	if lines.Err() == nil {
		err := errors.New("the node ended the event stream, because it is stopping or no longer accepts the token")
		return &LostError{true, err}
	}
	return &LostError{true, fmt.Errorf("the event stream was interrupted: %w", lines.Err())}
}
