package node_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	adminapi "github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

const oneDay = 24 * time.Hour

// calendar is a clock that a test can advance.
type calendar struct{ ahead atomic.Int64 }

func (c *calendar) now() time.Time          { return time.Now().Add(time.Duration(c.ahead.Load())) }
func (c *calendar) advance(d time.Duration) { c.ahead.Add(int64(d)) }

// issueKey posts to a consumer's keys, or to a path below them.
func issueKey(t *testing.T, n *nodetest.Node, path, body string) (k adminapi.KeyRotation) {
	t.Helper()
	r := api(t, n, "POST", path, body)
	r.is(t, 200)
	r.into(t, &k)
	return k
}

func (c *calendar) expiresIn(t *testing.T, expiresAt string, want time.Duration) {
	t.Helper()
	if at, err := time.Parse(time.RFC3339, expiresAt); err != nil || (at.Sub(c.now())-want).Abs() > time.Hour {
		t.Errorf("the key expires at %q, want in %v", expiresAt, want)
	}
}

func TestKeyExpiry(t *testing.T) {
	t.Parallel()
	var clock calendar
	c := nodetest.Start(t, 3, func(cfg *nodetest.Config) { cfg.Clock = clock.now })
	c.Raised()
	n := c.Nodes[0]
	c.Deploy(nativeAPI("shop", `,"auth":"apiKey"`))
	const kim = "/v1/domains/shop/consumers/kim"
	api(t, n, "PUT", kim, "{}").is(t, 200)
	explain := func(consumer string) reply {
		return api(t, n, "POST", "/v1/explain", `{"method":"GET","url":"/shop/x","consumer":"`+consumer+`"}`)
	}
	explain("kim").saysNatively(t, 200, "kim has no API key")
	explain("lee").saysNatively(t, 422, "has a consumer")
	for _, expires := range []string{"", "0s", "-1d", "90", "2001-01-01", "2030-02-30"} {
		api(t, n, "POST", kim+"/keys", `{"expires":"`+expires+`"}`).saysNatively(t, 422, "$.expires")
	}
	api(t, n, "POST", kim+"/keys/rotate", `{"overlap":"2030-01-01"}`).saysNatively(t, 422, "$.overlap")

	short, lasting := issueKey(t, n, kim+"/keys", `{"expires":"2d"}`), issueKey(t, n, kim+"/keys", "")
	before := backup(t, n)
	client := &adminapi.Client{URL: n.AdminURL(), HTTP: &http.Client{}}
	rotated, err := client.RotateKeys(t.Context(), "shop", "kim", adminapi.KeyRequest{Expires: "30d"})
	if err != nil || len(rotated.OldKeys) != 2 || rotated.OldKeys[0].ExpiresAt != short.ExpiresAt {
		t.Fatalf("the rotation: %+v, %v", rotated, err)
	}
	clock.expiresIn(t, rotated.OldKeys[1].ExpiresAt, 7*oneDay)
	explain("kim").saysNatively(t, 200, "assuming the key "+rotated.Prefix, "expires at "+rotated.ExpiresAt)
	restore(t, n, before, "").saysNatively(t, 409, lasting.Prefix+"… no longer expires", rotated.Prefix+"… is revoked")
	for _, expires := range []string{"", "365d"} {
		row := fmt.Sprintf(`{"consumers":[{"id":"kim","sha256":[%q],"expires":%q}]}`, digest(short.Key), expires)
		api(t, n, "POST", "/v1/domains/shop/consumers", row).saysNatively(t, 200, `"unchanged":1`)
	}

	accepts := func(valid ...bool) {
		t.Helper()
		for _, n := range c.Nodes {
			for i, key := range []string{short.Key, lasting.Key, rotated.Key} {
				if r := with(t, n, "/shop/x", "X-Api-Key", key); valid[i] {
					r.is(t, 200)
				} else {
					r.saysNatively(t, 401, "40101", "API key expired")
				}
			}
		}
	}
	accepts(true, true, true)
	after := backup(t, n)
	clock.advance(3 * oneDay)
	accepts(false, true, true)
	clock.advance(5 * oneDay)
	accepts(false, false, true)
	restore(t, n, before, "?confirm=true").saysNatively(t, 200, `"keysRestored":1`, `"keysEnded":1`)
	restore(t, n, after, "?confirm=true").is(t, 200)
	accepts(false, false, true)
	clock.advance(30 * oneDay)
	explain("kim").saysNatively(t, 200, "expired at "+rotated.ExpiresAt, "40101")
}

func TestKeyLifetime(t *testing.T) {
	t.Parallel()
	var clock calendar
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	const lifetimes = `"keyLifetime":"90d","plans":{"trial":{"keyLifetime":"14d"}}`
	c.Deploy(nativeAPI("shop", `,"auth":"apiKey",`+lifetimes))
	c.Deploy(`{"products":{"partners":{"apis":"shop",` + lifetimes + `}}}`)
	for _, owner := range []string{"shop", "partners"} {
		all := "/v1/domains/" + owner + "/consumers"
		for plan, want := range map[string]time.Duration{"pro": 90 * oneDay, "trial": 14 * oneDay} {
			id := owner + "-" + plan
			if r := api(t, n, "PUT", all+"/"+id, `{"plan":"`+plan+`"}`); strings.Contains(r.body, "$.plan") != (plan == "pro") {
				t.Errorf("%s: %v", id, r)
			}
			clock.expiresIn(t, issueKey(t, n, all+"/"+id+"/keys", "").ExpiresAt, want)
			clock.expiresIn(t, issueKey(t, n, all+"/"+id+"/keys/rotate", "").ExpiresAt, want)
			clock.expiresIn(t, issueKey(t, n, all+"/"+id+"/keys", `{"expires":"1d"}`).ExpiresAt, oneDay)
			api(t, n, "POST", all+"/"+id+"/keys", `{"expires":"91d"}`).saysNatively(t, 422, "keyLifetime")
			row := fmt.Sprintf(`{"consumers":[{"id":%q,"sha256":[%q]%%s}]}`, id, digest(id))
			api(t, n, "POST", all, fmt.Sprintf(row, `,"expires":"91d"`)).saysNatively(t, 409, "keyLifetime", "sha256[0]")
			api(t, n, "POST", all, fmt.Sprintf(row, "")).is(t, 200)
			var got adminapi.Consumer
			api(t, n, "GET", all+"/"+id, "").into(t, &got)
			clock.expiresIn(t, got.Keys[3].ExpiresAt, want)
			api(t, n, "POST", "/v1/explain", `{"method":"GET","url":"/shop/x","consumer":"`+id+`"}`).saysNatively(t, 200, "assuming the key", id)
		}
	}
	api(t, n, "POST", "/v1/domains", nativeAPI("open", `,"keyLifetime":"1d"`)).saysNatively(t, 422, "add auth: apiKey")
	api(t, n, "POST", "/v1/domains", nativeAPI("a", `,"auth":"apiKey","routes":{"/x":{"plans":{"p":{"keyLifetime":"1d"}}}}`)).saysNatively(t, 422, "can't be set on a route")
}

// TestKeyExpiringEvent checks that each key gets one event, even if the webhook is down until the leader has changed.
func TestKeyExpiringEvent(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var hooked []string
	var up atomic.Bool
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var e adminapi.Event
		if !up.Load() || json.NewDecoder(r.Body).Decode(&e) != nil {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		hooked = append(hooked, e.KeyPrefix)
	}))
	defer hook.Close()
	var clock calendar
	c := nodetest.Start(t, 3, func(cfg *nodetest.Config) { cfg.Clock, cfg.EventWebhook = clock.now, hook.URL })
	c.Raised()
	c.Deploy(nativeAPI("shop", `,"auth":"apiKey"`))
	const kim = "/v1/domains/shop/consumers/kim"
	api(t, c.Nodes[0], "PUT", kim, "{}").is(t, 200)
	later, soon := issueKey(t, c.Nodes[0], kim+"/keys", `{"expires":"15d"}`), issueKey(t, c.Nodes[0], kim+"/keys", `{"expires":"13d"}`)
	published := func(keys ...adminapi.KeyRotation) {
		t.Helper()
		for _, n := range c.Up() {
			poll.Until(t, "each key has one event", func() error {
				var list []adminapi.RecentEvent
				api(t, n, "GET", adminapi.RecentEventsPath, "").into(t, &list)
				return poll.That(slices.EqualFunc(list, keys, func(e adminapi.RecentEvent, k adminapi.KeyRotation) bool {
					return e.Type == "keyExpiring" && e.Domain == "shop" && e.Consumer == "kim" && e.KeyPrefix == k.Prefix && e.ExpiresAt == k.ExpiresAt
				}), list)
			})
		}
	}
	delivered := func(prefix string) {
		t.Helper()
		poll.Until(t, "the webhook has the event", func() error {
			mu.Lock()
			defer mu.Unlock()
			return poll.That(slices.Contains(hooked, prefix), hooked)
		})
	}
	published(soon)
	c.Leader().Kill()
	up.Store(true)
	delivered(soon.Prefix)
	clock.advance(2 * oneDay)
	delivered(later.Prefix)
	published(later, soon)
}

func TestBearerKeys(t *testing.T) {
	t.Parallel()
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Header["X-Consumer-Id"], r.Header["Authorization"])
	}))
	defer backend.Close()
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	c.Deploy(`{"apis":{"chat":{"backend":"` + backend.URL + `","auth":{"apiKey":{"bearer":true}},"routes":{"/open":{"auth":"none"},
		"/own":{"requestHeaders":{"Authorization":"Bearer ours"}},"/default":{"requestHeaders":{"Authorization":{"ifAbsent":"Bearer ours"}}}}}}}`)
	api(t, n, "PUT", "/v1/domains/chat/consumers/kim", "{}").is(t, 200)
	key := issueKey(t, n, "/v1/domains/chat/consumers/kim/keys", "").Key
	for path, want := range map[string]string{"/x": "[kim] []", "/open": "[] []", "/own": "[kim] [Bearer ours]", "/default": "[kim] [Bearer ours]"} {
		for _, sent := range [][]string{{"Authorization", "Bearer " + key}, {"Authorization", "bearer  " + key}, {"X-Api-Key", key, "Authorization", "Bearer other"}} {
			if r := with(t, n, "/chat"+path, sent...); r.body != want {
				t.Errorf("%s with %s: got %v, want %s", path, sent, r, want)
			}
		}
	}
	for _, value := range []string{key, "Basic " + key, "Bearer", "Bearer other"} {
		with(t, n, "/chat/x", "Authorization", value).saysNatively(t, 401, "40100")
	}
	const secret = `"secretKey":"0123456789abcdef0123456789abcdef"`
	for methods, status := range map[string]int{
		`"jwt":{` + secret + `},"require":"apiKey or jwt"`:                    422,
		`"hmac":{` + secret + `},"require":"apiKey and hmac"`:                 422,
		`"jwt":{` + secret + `,"header":"X-Token"},"require":"apiKey or jwt"`: 200,
	} {
		r := api(t, n, "POST", "/v1/domains?deploy=true", nativeAPI("both", `,"auth":{"apiKey":{"bearer":true,"header":"none"},`+methods+`}`))
		r.is(t, status)
		if r.says("also reads the Authorization header") != (status == 422) {
			t.Errorf("%s: %v", methods, r)
		}
	}
	c.Deploy(nativeAPI("spec", `,"auth":{"apiKey":{"bearer":true},"require":"openapi"},"openapi":{"openapi":"3.0.0","info":{"title":"a","version":"1"},
		"security":[{"key":[]}],"components":{"securitySchemes":{"key":{"type":"http","scheme":"bearer"}}},"paths":{"/x":{"get":{}}}}`))
	with(t, n, "/spec/x").saysNatively(t, 401, "40100")
}
