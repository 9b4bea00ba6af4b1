package e2e

import (
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"
)

// Client is a client with keep-alives disabled.
var Client = &http.Client{
	Transport:     &http.Transport{DisableKeepAlives: true},
	Timeout:       nodetest.Timeout,
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// Call sends a request with an optional JSON body.
func Call(t *testing.T, client *http.Client, method, addr, path, body string) Response {
	t.Helper()
	r, err := TryCall(client, method, addr, path, body)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// TryCall is like Call, but returns an error instead of failing the test.
func TryCall(client *http.Client, method, addr, path, body string) (Response, error) {
	req, err := http.NewRequest(method, "http://"+addr+path, strings.NewReader(body))
	if err != nil {
		return Response{}, err
	}
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	return Send(client, req)
}

// Send sends a request and reads the response.
func Send(client *http.Client, req *http.Request) (Response, error) {
	resp, err := client.Do(req)
	if err != nil {
		return Response{}, err
	}
	defer resp.Body.Close()

	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		return Response{}, err
	}

	r := Response{Status: resp.StatusCode, Header: resp.Header, Body: string(raw)}
	var e struct {
		Header struct {
			ResultCode    int    `json:"resultCode"`
			ResultMessage string `json:"resultMessage"`
		} `json:"header"`
		Errors []struct{ Path, Message string } `json:"errors"`
	}
	if json.Unmarshal(raw, &e) == nil {
		r.Code = e.Header.ResultCode
		r.Message = e.Header.ResultMessage
		r.Errors = e.Errors
	}
	return r, nil
}

// Get sends a request to a node's client port. The headers are pairs of names and values.
func Get(t *testing.T, n *nodetest.Node, path string, headers ...string) Response {
	t.Helper()
	r, err := TryGet(n, path, headers...)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// TryGet is like Get, but returns an error instead of failing the test.
func TryGet(n *nodetest.Node, path string, headers ...string) (Response, error) {
	req, err := http.NewRequest(http.MethodGet, "http://"+n.ProxyAddr()+path, nil)
	if err != nil {
		return Response{}, err
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Add(headers[i], headers[i+1])
	}
	return Send(Client, req)
}

// RefusesClients reports whether an address refuses connections.
func RefusesClients(addr string) bool {
	c, err := net.Dial("tcp", addr)
	if err == nil {
		c.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}
