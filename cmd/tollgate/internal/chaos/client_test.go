//go:build linux

package chaos

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// client sends requests sequentially and records their history.
type client struct {
	number  int
	timeout time.Duration
	http    *http.Client
	history history
}

// Client timeouts. A patient client outwaits any valid response, which exposes hangs. An impatient one
// disconnects while the node is still working.
const (
	margin            = 2 * time.Second // added to --quota-wait, for a busy machine
	patient           = time.Minute
	impatient         = 250 * time.Millisecond
	mostResponseBytes = 1 << 16
)

func newClient(number int, timeout time.Duration) *client {
	return &client{number: number, timeout: timeout, http: &http.Client{
		Timeout:       timeout,
		Transport:     &http.Transport{DisableCompression: true},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

func (c *client) close() { c.http.CloseIdleConnections() }

// call sends and records one request. It uses POST because net/http retries a GET on a broken connection.
func (c *client) call(n *node, t *target) verdict {
	t.asked.Add(1)
	o := op{target: t, node: n.i, client: c.number, timeout: c.timeout, call: clock()}
	resp, err := c.post("http://"+n.at.listen+t.uri(), t.caller)
	if err == nil {
		var body []byte
		body, err = io.ReadAll(io.LimitReader(resp.Body, mostResponseBytes))
		resp.Body.Close()
		o.ret = clock()
		if err == nil {
			o.judge(resp, body)
		}
	}
	if err != nil {
		o.ret, o.verdict, o.detail = clock(), unknown, reason(err)
		var at *net.OpError
		if errors.As(err, &at) && at.Op == "dial" {
			o.verdict = notReady // it never reached the node
		}
	}
	if o.verdict == refused {
		t.refused.Add(1)
	}
	c.history = append(c.history, o)
	return o.verdict
}

// callerField is the header that identifies a caller.
const callerField = "X-Caller"

func (c *client) post(url, caller string) (*http.Response, error) {
	req, err := http.NewRequest(http.MethodPost, url, nil)
	if err != nil {
		return nil, err
	}
	if caller != "" {
		req.Header.Set(callerField, caller)
	}
	return c.http.Do(req)
}

// reason extracts the useful part of a transport error.
func reason(err error) string {
	var outer *url.Error
	if errors.As(err, &outer) {
		err = outer.Err
	}
	return err.Error()
}

// judge classifies a response.
func (o *op) judge(resp *http.Response, body []byte) {
	seconds, err := strconv.Atoi(resp.Header.Get("Retry-After"))
	switch code := resultCode(body); {
	case resp.StatusCode == http.StatusOK && string(body) == "ok":
		o.verdict = admitted
	case resp.StatusCode == http.StatusForbidden && code == 20004 && err == nil && seconds >= 1:
		o.verdict, o.retryAfter = refused, time.Duration(seconds)*time.Second
	case resp.StatusCode == http.StatusServiceUnavailable && code == 50300:
		o.verdict = undecided
	case resp.StatusCode == http.StatusServiceUnavailable && code == 50301:
		o.verdict = notReady
	default:
		o.verdict = wrong
		o.detail = fmt.Sprintf("%s, Retry-After %q: %.200s", resp.Status, resp.Header.Get("Retry-After"), body)
	}
}

// resultCode returns the code in an error body, or 0.
func resultCode(body []byte) int {
	var envelope struct{ Header struct{ ResultCode int } }
	if json.Unmarshal(body, &envelope) != nil {
		return 0
	}
	return envelope.Header.ResultCode
}

// serves returns nil once a node serves an API. It requests a missing endpoint, which uses no quota and gets a
// different error if the API is unknown.
func serves(n *node, domain string) error {
	resp, err := http.Post("http://"+n.at.listen+"/"+domain+"/no/such/endpoint", "", nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, mostResponseBytes))
	if err == nil && resultCode(body) != 40401 {
		err = fmt.Errorf("%s: %s", resp.Status, body)
	}
	return err
}
