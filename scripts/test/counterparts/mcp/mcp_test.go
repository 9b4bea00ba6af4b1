// Package mcp tests MCP routes on three nodes, with the official Go SDK as both the client and the server.
package mcp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/modelcontextprotocol/go-sdk/jsonrpc"
	"github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
)

// server is an MCP server that counts its tools' runs. The tool slow reports progress, and then waits for release.
type server struct {
	url     string
	runs    map[string]*atomic.Int64
	release func()
}

func startServer(t *testing.T, stateless bool) *server {
	released := make(chan struct{})
	s := &server{runs: map[string]*atomic.Int64{}, release: sync.OnceFunc(func() { close(released) })}
	sdk := mcp.NewServer(&mcp.Implementation{Name: "tools", Version: "1"}, nil)
	for _, name := range []string{"search", "status", "export_orders", "delete_all", "slow"} {
		s.runs[name] = new(atomic.Int64)
		sdk.AddTool(&mcp.Tool{Name: name, InputSchema: map[string]string{"type": "object"}}, func(ctx context.Context, r *mcp.CallToolRequest) (*mcp.CallToolResult, error) {
			s.runs[name].Add(1)
			if name == "slow" {
				if err := r.Session.NotifyProgress(ctx, &mcp.ProgressNotificationParams{ProgressToken: r.Params.GetProgressToken(), Progress: 1}); err != nil {
					return nil, err
				}
				<-released
			}
			return &mcp.CallToolResult{Content: []mcp.Content{&mcp.TextContent{Text: fmt.Sprint(len(r.Params.Arguments), " bytes")}}}, nil
		})
	}
	backend := httptest.NewServer(mcp.NewStreamableHTTPHandler(func(*http.Request) *mcp.Server { return sdk }, &mcp.StreamableHTTPOptions{Stateless: stateless}))
	t.Cleanup(func() {
		s.release()
		backend.CloseClientConnections()
		backend.Close()
	})
	s.url = backend.URL
	return s
}

type cluster struct {
	*nodetest.Cluster
	admin api.Client
}

func startCluster(t *testing.T) *cluster {
	c := nodetest.Start(t, 3, func(c *nodetest.Config) { c.QuotaWait = time.Minute })
	c.Raised()
	return &cluster{c, api.Client{URL: c.Nodes[0].AdminURL(), HTTP: http.DefaultClient}}
}

// deploy deploys an API with API keys, the given further keys and an MCP route.
func (c *cluster) deploy(name string, s *server, keys, tools string) {
	c.Deploy(fmt.Sprintf("apis:\n  %s: {backend: {url: '%s', timeout: 5m}, auth: apiKey, %s routes: {/mcp: {mcp: {tools: {%s}}}, /**: {serve: false}}}", name, s.url, keys, tools))
}

// customer adds a consumer on the plan pro to an API or product, and returns its key once every node knows it.
func (c *cluster) customer(t *testing.T, owner string) withKey {
	var key api.NewKey
	if err := errors.Join(
		c.admin.Call(t.Context(), http.MethodPut, api.ConsumerPath(owner, "acme"), map[string]string{"plan": "pro"}, nil),
		c.admin.Call(t.Context(), http.MethodPost, api.KeysPath(owner, "acme"), nil, &key),
	); err != nil {
		t.Fatal(err)
	}
	c.Nodes[0].Spread()
	return withKey(key.Key)
}

func (c *cluster) url(node int, name string) string {
	return "http://" + c.Nodes[node%len(c.Nodes)].ProxyAddr() + "/" + name + "/mcp"
}

// withKey is a transport that sends an API key.
type withKey string

func (k withKey) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("X-Api-Key", string(k))
	return http.DefaultTransport.RoundTrip(r)
}

func (k withKey) connect(t *testing.T, url string, opts *mcp.ClientOptions) *mcp.ClientSession {
	t.Helper()
	return connect(t, &mcp.StreamableClientTransport{Endpoint: url, HTTPClient: &http.Client{Transport: k}}, opts)
}

func connect(t *testing.T, transport mcp.Transport, opts *mcp.ClientOptions) *mcp.ClientSession {
	t.Helper()
	session, err := mcp.NewClient(&mcp.Implementation{Name: "agent", Version: "1"}, opts).Connect(t.Context(), transport, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = session.Close() })
	return session
}

// call returns the text of a tool result that has isError, or "" if the call succeeds.
func call(t *testing.T, session *mcp.ClientSession, tool string) string {
	t.Helper()
	params := &mcp.CallToolParams{Name: tool}
	params.SetProgressToken("p")
	result, err := session.CallTool(t.Context(), params)
	switch {
	case err != nil:
		t.Errorf("%s: %v", tool, err)
		return err.Error()
	case result.IsError:
		return result.Content[0].(*mcp.TextContent).Text
	}
	return ""
}

func wantText(t *testing.T, got, pattern string) {
	t.Helper()
	if !regexp.MustCompile("^" + pattern + "$").MatchString(got) {
		t.Errorf("got %q, want %s", got, pattern)
	}
}

const retry = ` is reached\. Retry in \w+, at 20\S+Z \(error 20004\)\.`

// inBothVersions runs a test against a stateless server and against one with sessions.
func inBothVersions(t *testing.T, test func(t *testing.T, c *cluster, s *server, version string)) {
	t.Parallel()
	c := startCluster(t)
	for version, stateless := range map[string]bool{"2026-07-28": true, "2025-11-25": false} {
		t.Run(version, func(t *testing.T) { test(t, c, startServer(t, stateless), version) })
	}
}

// TestExactLimit has 50 clients compete for 10 calls. The others read why they failed, and stay connected.
func TestExactLimit(t *testing.T) {
	inBothVersions(t, func(t *testing.T, c *cluster, s *server, version string) {
		c.deploy(version, s, "", "export_*: {limits: [10/h by consumer, 1000/24h]}, status: {}")
		key := c.customer(t, version)
		var sessions []*mcp.ClientSession
		for i := range 50 {
			sessions = append(sessions, key.connect(t, c.url(i, version), nil))
		}
		if got := sessions[0].InitializeResult().ProtocolVersion; got != version {
			t.Fatalf("negotiated %s", got)
		}
		var rejected atomic.Int64
		var all sync.WaitGroup
		for _, session := range sessions {
			all.Go(func() {
				if text := call(t, session, "export_orders"); text != "" {
					rejected.Add(1)
					wantText(t, text, `The tool's limit \(10 per hour, per consumer\)`+retry)
				}
				wantText(t, call(t, session, "status"), "")
			})
		}
		all.Wait()
		if ran, free := s.runs["export_orders"].Load(), s.runs["status"].Load(); ran != 10 || rejected.Load() != 40 || free != 50 {
			t.Errorf("%d requests ran and %d were rejected, followed by %d other requests", ran, rejected.Load(), free)
		}
	})
}

// TestExhaustedCustomer checks that a customer without units or slots can still connect and list the tools, and that
// progress arrives before the result.
func TestExhaustedCustomer(t *testing.T) {
	inBothVersions(t, func(t *testing.T, c *cluster, s *server, version string) {
		c.deploy(version, s, "limits: 1/h by consumer, concurrency: 1 by consumer,", "slow: {}, search: {}, status: {cost: 0}")
		key, progress, result := c.customer(t, version), make(chan struct{}), make(chan string, 1)
		first := key.connect(t, c.url(0, version), &mcp.ClientOptions{
			ProgressNotificationHandler: func(context.Context, *mcp.ProgressNotificationClientRequest) { close(progress) },
		})
		go func() { result <- call(t, first, "slow") }()
		select {
		case <-progress:
		case text := <-result:
			t.Fatalf("the result %q came before the progress", text)
		}

		second := key.connect(t, c.url(1, version), nil)
		wantText(t, call(t, second, "search"), `The API's limit \(1 per hour, per consumer\)`+retry)
		wantText(t, call(t, second, "status"), `The API's concurrency limit \(1 at a time, per consumer\) is reached\. .* \(error 42901\)\.`)
		wantText(t, call(t, second, "delete_all"), `The tool "delete_all" is not available .* \(error 40305\)\.`)
		_, err := second.ReadResource(t.Context(), &mcp.ReadResourceParams{URI: "file:///a"})
		if e, ok := errors.AsType[*jsonrpc.Error](err); !ok || e.Code != 20004 {
			t.Errorf("reading a resource: %v", err)
		}
		_, err = second.CallTool(t.Context(), &mcp.CallToolParams{Name: ""})
		if e, ok := errors.AsType[*jsonrpc.Error](err); !ok || e.Code != 40000 {
			t.Errorf("calling a tool without a name: %v", err)
		}
		if list, err := second.ListTools(t.Context(), nil); err != nil || len(list.Tools) != len(s.runs) {
			t.Errorf("listing the tools: %v, %v", list, err)
		}
		s.release()
		wantText(t, <-result, "")
	})
}

// TestOtherLimits checks the tool results for token buckets, plans and balances.
func TestOtherLimits(t *testing.T) {
	t.Parallel()
	c, s := startCluster(t), startServer(t, true)
	for _, tc := range []struct{ name, tool, product, want string }{
		{"bucket", "limits: {max: 6, per: h, burst: 2}", "", `The tool's limit \(6 per hour, shared by all callers\)` + retry},
		{"own", "limits: 1/h by consumer, plans: {pro: {limits: 2/h}}", "", `The tool's limit \(2 per hour, per consumer\)` + retry},
		{"plan", "cost: 4", "limits: [5/h by consumer, 99/24h by consumer], plans: {pro: {limits: 10/h}}", `The product's limit \(10 per hour, per consumer\)` + retry},
		{"prepaid", "cost: 4", "prepaid: true", `The prepaid balance cannot pay .* \(error 40200\)\.`},
	} {
		c.deploy(tc.name, s, "", "search: {"+tc.tool+"}")
		owner := tc.name
		if tc.product != "" {
			owner += "-product"
			c.Deploy(fmt.Sprintf("products:\n  %s: {apis: %s, %s}", owner, tc.name, tc.product))
		}
		key := c.customer(t, owner)
		if tc.name == "prepaid" {
			if _, err := c.admin.TopUp(t.Context(), owner, "acme", "first", 10); err != nil {
				t.Fatal(err)
			}
			c.Nodes[0].Spread()
		}
		for i, want := range []string{"", "", tc.want} {
			wantText(t, call(t, key.connect(t, c.url(i, tc.name), nil), "search"), want)
		}
	}
}

// TestForbiddenTool sends requests that would make the SDK's server run a tool other than the one that they seem to name.
func TestForbiddenTool(t *testing.T) {
	t.Parallel()
	c, s := startCluster(t), startServer(t, true)
	c.deploy("tools", s, "", "search: {}")
	key := c.customer(t, "tools")
	post := func(url, body string, headers ...string) int {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		headers = append(headers, "Content-Type", "application/json", "Accept", "application/json, text/event-stream")
		for i := 0; i < len(headers); i += 2 {
			r.Header.Set(headers[i], headers[i+1])
		}
		response, err := key.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		_, _ = io.Copy(io.Discard, response.Body)
		return response.StatusCode
	}
	message := func(id int, params string) string {
		return fmt.Sprintf(`{"jsonrpc":"2.0","id":%d,"method":"tools/call","params":{%s}}`, id, params)
	}
	const allowed, forbidden = `"name":"search"`, `"name":"delete_all"`
	for i, tc := range []struct {
		body    string
		headers []string
	}{
		{"[" + message(1, allowed) + "," + message(2, forbidden) + "]", nil},
		{message(1, allowed+`,"arguments":{"a":"`+strings.Repeat("a", 100_000)+`"},`+forbidden), nil},
		{message(1, forbidden), []string{"Mcp-Method", "tools/call", "Mcp-Name", "search"}},
		{message(1, forbidden), []string{"Mcp-Method", "tools/list"}},
	} {
		if status := post(c.url(i, "tools"), tc.body, tc.headers...); status != http.StatusBadRequest || s.runs["delete_all"].Load() != 0 {
			t.Errorf("request %d got %d, and the tool ran %d times", i, status, s.runs["delete_all"].Load())
		}
		post(s.url, tc.body, tc.headers...)
		if s.runs["delete_all"].Swap(0) != 1 {
			t.Errorf("request %d is harmless even without the gateway", i)
		}
	}
	arguments := map[string]string{"a": strings.Repeat("a", 2<<20)}
	result, err := key.connect(t, c.url(0, "tools"), nil).CallTool(t.Context(), &mcp.CallToolParams{Name: "search", Arguments: arguments})
	if err != nil || result.IsError {
		t.Fatalf("a large request: %+v, %v", result, err)
	}
	wantText(t, result.Content[0].(*mcp.TextContent).Text, fmt.Sprint(2<<20+len(`{"a":""}`), " bytes"))
}
