package limits

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	adminapi "github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

func clientOf(n *nodetest.Node, token string) *adminapi.Client {
	return &adminapi.Client{URL: n.AdminURL(), Token: token, HTTP: &http.Client{}}
}

// expectRejections waits for these totals by API, code and limit, since a request is recorded after its response is sent.
func expectRejections(t *testing.T, client *adminapi.Client, key, caller string, want map[string]uint64) (history adminapi.Rejections) {
	t.Helper()
	var wanted uint64
	for _, n := range want {
		wanted += n
	}
	got := map[string]uint64{}
	poll.Until(t, "the rejections are counted", func() error {
		var err error
		if history, err = client.Rejections(t.Context(), key, caller, time.Time{}, time.Time{}); err != nil {
			t.Fatalf("%s of %s: %v", caller, key, err)
		}
		clear(got)
		var total uint64
		for _, m := range history.Minutes {
			got[strings.TrimSpace(fmt.Sprint(m.API, " ", m.Code, " ", m.Limit))] += m.Count
			total += m.Count
		}
		return poll.AtLeast(total, wanted)
	})
	if !maps.Equal(got, want) {
		t.Errorf("%s of %s: got %v, want %v", caller, key, got, want)
	}
	return history
}

func statusOfError(err error) int {
	if e, ok := errors.AsType[*adminapi.Error](err); ok {
		return e.Status
	}
	return 0
}

func TestRejectionReasons(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	c.Deploy(e2e.NativeAPI("geo", `,"auth":"apiKey","routes":{"/x":{},"/export":{"scopes":"export"},"/once":{"limits":"1/day by consumer"}}`))
	c.Deploy(e2e.NativeAPI("other", `,"auth":"apiKey"`))
	c.Deploy(`{"apis":{"tools":{"backend":"http://127.0.0.1:9","auth":"apiKey","routes":{"/**":{"serve":false},"/mcp":{"mcp":{"tools":{"search":{"cost":50}}}}}}}}`)
	c.Deploy(`{"products":{"maps":{"apis":["geo","tools"],"prepaid":true}}}`)
	const acme = "/v1/domains/maps/consumers/acme"
	e2e.Admin(t, n, "PUT", acme, "{}").WantStatus(t, 200)
	key, small, brief := e2e.IssueKey(t, n, acmeKeys, `{}`).Key, e2e.IssueKey(t, n, acmeKeys, `{"budget":1}`).Key, e2e.IssueKey(t, n, acmeKeys, `{}`)
	get := func(path, key string, status int) {
		t.Helper()
		e2e.Get(t, n, path, "X-Api-Key", key).WantStatus(t, status)
	}
	get("/geo/x", key, 402)
	e2e.Admin(t, n, "POST", acme+"/balance", `{"id":"p1","amount":10}`).WantStatus(t, 200)
	get("/geo/once", key, 200)
	get("/geo/once", key, 429)
	get("/geo/x", small, 200)
	get("/geo/x", small, 402)
	get("/geo/export", key, 403)
	get("/other/x", key, 403)
	for _, tool := range []string{"search", "unlisted"} {
		request, _ := http.NewRequest("POST", "http://"+n.ProxyAddr()+"/tools/mcp", strings.NewReader(`{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"`+tool+`"}}`))
		request.Header = http.Header{"X-Api-Key": {key}, "Content-Type": {"application/json"}}
		if r, err := e2e.Send(e2e.Client, request); err != nil || r.Status != 200 || !strings.Contains(r.Body, `"isError":true`) {
			t.Fatalf("%s: got %v, %v", tool, r, err)
		}
	}
	e2e.IssueKey(t, n, acmeKeys+"/rotate", `{"key":"`+brief.Prefix+`","overlap":"0s"}`)
	get("/geo/x", brief.Key, 401)
	e2e.Admin(t, n, "PUT", acme, `{"suspended":true}`).WantStatus(t, 200)
	get("/geo/x", key, 403)
	get("/geo/x", "unknown", 401)

	want := map[string]uint64{
		"geo 40200 prepaid balance": 1, "geo 20004 1 request per day": 1, "geo 40201 1 request for this API key": 1, "geo 40302": 1, "geo 40101": 1, "geo 40304": 1,
	}
	expectRejections(t, clientOf(n, ""), "geo", "acme", want)
	expectRejections(t, clientOf(n, ""), "other", "maps/acme", map[string]uint64{"other 40303": 1})
	maps.Copy(want, map[string]uint64{"other 40303": 1, "tools 40200 prepaid balance": 1, "tools 40305": 1})
	expectRejections(t, clientOf(n, ""), "maps", "acme", want)
	for query, status := range map[string]int{"": 422, "caller=acme&from=noon": 422, "caller=acme&from=9&to=9": 422, "caller=nobody": 404} {
		e2e.Admin(t, n, "GET", "/v1/apis/geo/rejections?"+query, "").WantStatus(t, status)
	}
}

func TestRejectionsAcrossNodes(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	c.Deploy(e2e.NativeAPI("geo", `,"auth":"apiKey"`))
	c.Deploy(`{"products":{"maps":{"apis":"geo"}}}`)
	first, last := c.Nodes[0], c.Nodes[2]
	e2e.Admin(t, first, "PUT", "/v1/domains/geo/consumers/acme", `{"suspended":true}`).WantStatus(t, 200)
	key := e2e.IssueKey(t, first, "/v1/domains/geo/consumers/acme/keys", `{}`).Key
	for _, n := range c.Nodes {
		e2e.Get(t, n, "/geo/x", "X-Api-Key", key).WantStatus(t, 403)
	}
	e2e.Admin(t, first, "POST", "/v1/domains/geo/move", `{"to":"maps"}`).WantStatus(t, 200)
	e2e.Get(t, first, "/geo/x", "X-Api-Key", key).WantStatus(t, 403)
	expectRejections(t, clientOf(first, ""), "maps", "acme", map[string]uint64{"geo 40304": 4})

	last.Stop()
	last.Start()
	last.WaitReady()
	expectRejections(t, clientOf(last, ""), "geo", "acme", map[string]uint64{"geo 40304": 4})

	last.Isolate()
	if got := expectRejections(t, clientOf(first, ""), "geo", "acme", map[string]uint64{"geo 40304": 3}); !slices.Equal(got.Missing, []string{last.ID}) {
		t.Errorf("missing are %v, want %s", got.Missing, last.ID)
	}
	last.Rejoin()
}

func TestRejectionsAndScopes(t *testing.T) {
	t.Parallel()
	token := func(name string) string { return strings.Repeat(name, 32) }
	file := filepath.Join(t.TempDir(), "tokens")
	lines := fmt.Sprintf("admin root %s\nsupport all %s\nsupport:geo api %s\nsupport:maps,geo both %s\n", token("root"), token("all"), token("api"), token("both"))
	if err := os.WriteFile(file, []byte(lines), 0o600); err != nil {
		t.Fatal(err)
	}
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.AdminTokenFile = file })
	c.Raised()
	n := c.Nodes[0]
	c.Deploy(e2e.NativeAPI("geo", `,"auth":"apiKey"`))
	c.Deploy(e2e.NativeAPI("secret", `,"auth":"apiKey"`))
	c.Deploy(`{"products":{"maps":{"apis":["geo","secret"]}}}`)
	support := clientOf(n, token("all"))
	if _, err := support.CreateConsumer(t.Context(), "maps", adminapi.NewConsumer{ID: "acme", Suspended: true}); err != nil {
		t.Fatal(err)
	}
	key, err := support.AddKey(t.Context(), "maps", "acme", adminapi.KeyRequest{})
	if err != nil {
		t.Fatal(err)
	}
	e2e.Get(t, n, "/geo/x", "X-Api-Key", key.Key).WantStatus(t, 403)
	e2e.Get(t, n, "/secret/x", "X-Api-Key", key.Key).WantStatus(t, 403)
	expectRejections(t, support, "maps", "acme", map[string]uint64{"geo 40304": 1, "secret 40304": 1})
	expectRejections(t, clientOf(n, token("both")), "maps", "acme", map[string]uint64{"geo 40304": 1, "(out of scope) 40304": 1})
	for ask, want := range map[[2]string]int{{"geo", "acme"}: 404, {"geo", "maps/acme"}: 403, {"maps", "acme"}: 403, {"secret", "acme"}: 403} {
		if _, err := clientOf(n, token("api")).Rejections(t.Context(), ask[0], ask[1], time.Time{}, time.Time{}); statusOfError(err) != want {
			t.Errorf("%v: got %v, want status %d", ask, err, want)
		}
	}
	for name, want := range map[string]int{"all": 2, "both": 2, "api": 0} {
		var list []adminapi.AuditEntry
		if err := clientOf(n, token(name)).Call(t.Context(), "GET", adminapi.AuditPath+"?consumer=acme", nil, &list); err != nil || len(list) != want {
			t.Errorf("%s sees the audit entries %+v, %v, want %d", name, list, err, want)
		}
	}
}

func TestConcurrentSignUps(t *testing.T) {
	t.Parallel()
	c, _ := sellMaps(t, 3, `"limits":"5000/month by consumer"`)
	errs := make([]error, 9)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() {
			_, errs[i] = clientOf(c.Nodes[i%3], "").CreateConsumer(t.Context(), "maps", adminapi.NewConsumer{ID: "kim", Plan: fmt.Sprint("plan", i)})
		})
	}
	wg.Wait()
	winner := slices.Index(errs, nil)
	for i, err := range errs {
		if i != winner && statusOfError(err) != http.StatusPreconditionFailed {
			t.Errorf("sign-up %d: got %v, want status 412", i, err)
		}
	}
	c.Digest()
	if got := c.Nodes[0].Store().ConsumerOf("maps", "kim"); got == nil || got.Plan != fmt.Sprint("plan", winner) {
		t.Errorf("got %+v, want the plan of sign-up %d", got, winner)
	}
}
