package mcp

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/tollgate/tollgate/node/admin/api"
)

// startAskingServer starts a server whose tool confirm asks the user twice before it runs. It also redirects every request once, as
// frameworks do to add a trailing slash, so a call takes six requests.
func startAskingServer(t *testing.T, asJSON bool) *server {
	s := &server{runs: map[string]*atomic.Int64{"confirm": {}}}
	sdk := mcp.NewServer(&mcp.Implementation{Name: "tools", Version: "1"}, nil)
	sdk.AddTool(&mcp.Tool{Name: "confirm", InputSchema: map[string]string{"type": "object"}}, func(_ context.Context, r *mcp.CallToolRequest) (*mcp.CallToolResult, error) {
		if state := r.Params.RequestState; len(state) < 2 {
			return &mcp.CallToolResult{RequestState: state + "+", InputRequests: mcp.InputRequestMap{"sure": &mcp.ElicitParams{Message: "Are you sure?"}}}, nil
		}
		s.runs["confirm"].Add(1)
		return &mcp.CallToolResult{Content: []mcp.Content{&mcp.TextContent{Text: "done"}}}, nil
	})
	handler := mcp.NewStreamableHTTPHandler(func(*http.Request) *mcp.Server { return sdk }, &mcp.StreamableHTTPOptions{Stateless: true, JSONResponse: asJSON})
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.RawQuery == "" {
			w.Header().Set("Location", "?moved")
			w.WriteHeader(http.StatusTemporaryRedirect)
			return
		}
		handler.ServeHTTP(w, r)
	}))
	t.Cleanup(backend.Close)
	s.url = backend.URL
	return s
}

// TestRoundsAreFree gives each kind of payer enough for exactly two calls, which take six requests each.
func TestRoundsAreFree(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	agrees := &mcp.ClientOptions{ElicitationHandler: func(context.Context, *mcp.ElicitRequest) (*mcp.ElicitResult, error) {
		return &mcp.ElicitResult{Action: "accept"}, nil
	}}
	const limited, unpaid = `The \S+ limit .*` + retry, `The prepaid balance cannot pay .*`
	for _, tc := range []struct {
		name, limits, product string
		balance, budget       uint64
		want                  string
	}{
		{name: "limit", limits: "limits: 8/h by consumer,", want: limited},
		{name: "bucket", limits: "limits: {max: 8, per: 24h, burst: 8, counts: cost},", want: limited},
		{name: "requests", limits: "limits: {max: 12, per: h, counts: requests},", want: limited},
		{name: "product", product: "limits: 4/h by consumer, plans: {pro: {limits: 8/h}}", want: limited},
		{name: "balance", product: "prepaid: true", balance: 8, want: unpaid},
		{name: "allowance", product: "prepaid: true, limits: {max: 4, per: 24h, by: consumer, then: prepaid}", balance: 4, want: unpaid},
		{name: "budget", budget: 8, want: `The API key's budget cannot pay .*`},
	} {
		for format, asJSON := range map[string]bool{"json": true, "events": false} {
			name, s := tc.name+"-"+format, startAskingServer(t, asJSON)
			c.deploy(name, s, tc.limits, "confirm: {cost: 4}")
			owner := name
			if tc.product != "" {
				owner += "-product"
				c.Deploy(fmt.Sprintf("products:\n  %s: {apis: %s, %s}", owner, name, tc.product))
			}
			key := c.customer(t, owner)
			var err error
			switch {
			case tc.balance > 0:
				_, err = c.admin.TopUp(t.Context(), owner, "acme", "first", int64(tc.balance))
			case tc.budget > 0:
				var limited api.NewKey
				err = c.admin.Call(t.Context(), http.MethodPost, api.KeysPath(owner, "acme"), map[string]uint64{"budget": tc.budget}, &limited)
				key = withKey(limited.Key)
			}
			if err != nil {
				t.Fatal(err)
			}
			c.Nodes[0].Spread()
			t.Run(name, func(t *testing.T) {
				for i, want := range []string{"", "", tc.want} {
					wantText(t, call(t, key.connect(t, c.url(i, name), agrees), "confirm"), want)
				}
				if ran := s.runs["confirm"].Load(); ran != 2 {
					t.Errorf("the tool ran %d times, want 2", ran)
				}
			})
		}
	}
}
