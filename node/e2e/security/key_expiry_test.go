package security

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
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

const oneDay = 24 * time.Hour

// calendar is a clock that a test can advance.
type calendar struct{ ahead atomic.Int64 }

func (c *calendar) now() time.Time          { return time.Now().Add(time.Duration(c.ahead.Load())) }
func (c *calendar) advance(d time.Duration) { c.ahead.Add(int64(d)) }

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
	c.Deploy(e2e.NativeAPI("shop", `,"auth":"apiKey"`))
	const kim = "/v1/domains/shop/consumers/kim"
	e2e.Admin(t, n, "PUT", kim, "{}").WantStatus(t, 200)
	explain := func(consumer string) e2e.Response {
		return e2e.Admin(t, n, "POST", "/v1/explain", `{"method":"GET","url":"/shop/x","consumer":"`+consumer+`"}`)
	}
	explain("kim").WantNative(t, 200, "kim has no API key")
	explain("lee").WantNative(t, 422, "has a consumer")
	for _, expires := range []string{"", "0s", "-1d", "90", "2001-01-01", "2030-02-30"} {
		e2e.Admin(t, n, "POST", kim+"/keys", `{"expires":"`+expires+`"}`).WantNative(t, 422, "$.expires")
	}
	e2e.Admin(t, n, "POST", kim+"/keys/rotate", `{"overlap":"2030-01-01"}`).WantNative(t, 422, "$.overlap")

	short, lasting := e2e.IssueKey(t, n, kim+"/keys", `{"expires":"2d"}`), e2e.IssueKey(t, n, kim+"/keys", "")
	before := e2e.Backup(t, n)
	client := &adminapi.Client{URL: n.AdminURL(), HTTP: &http.Client{}}
	rotated, err := client.RotateKeys(t.Context(), "shop", "kim", adminapi.KeyRequest{Expires: "30d"})
	if err != nil || len(rotated.OldKeys) != 2 || rotated.OldKeys[0].ExpiresAt != short.ExpiresAt {
		t.Fatalf("the rotation: %+v, %v", rotated, err)
	}
	clock.expiresIn(t, rotated.OldKeys[1].ExpiresAt, 7*oneDay)
	explain("kim").WantNative(t, 200, "assuming the key "+rotated.Prefix, "expires at "+rotated.ExpiresAt)
	e2e.Restore(t, n, before, "").WantNative(t, 409, lasting.Prefix+"… no longer expires", rotated.Prefix+"… is revoked")
	for _, expires := range []string{"", "365d"} {
		row := fmt.Sprintf(`{"consumers":[{"id":"kim","sha256":[%q],"expires":%q}]}`, e2e.KeyDigest(short.Key), expires)
		e2e.Admin(t, n, "POST", "/v1/domains/shop/consumers", row).WantNative(t, 200, `"unchanged":1`)
	}

	accepts := func(valid ...bool) {
		t.Helper()
		for _, n := range c.Nodes {
			for i, key := range []string{short.Key, lasting.Key, rotated.Key} {
				if r := e2e.Get(t, n, "/shop/x", "X-Api-Key", key); valid[i] {
					r.WantStatus(t, 200)
				} else {
					r.WantNative(t, 401, "40101", "API key expired")
				}
			}
		}
	}
	accepts(true, true, true)
	after := e2e.Backup(t, n)
	clock.advance(3 * oneDay)
	accepts(false, true, true)
	clock.advance(5 * oneDay)
	accepts(false, false, true)
	e2e.Restore(t, n, before, "?confirm=true").WantNative(t, 200, `"keysRestored":1`, `"keysEnded":1`)
	e2e.Restore(t, n, after, "?confirm=true").WantStatus(t, 200)
	accepts(false, false, true)
	clock.advance(30 * oneDay)
	explain("kim").WantNative(t, 200, "expired at "+rotated.ExpiresAt, "40101")
}

func TestKeyLifetime(t *testing.T) {
	t.Parallel()
	var clock calendar
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	const lifetimes = `"keyLifetime":"90d","plans":{"trial":{"keyLifetime":"14d"}}`
	c.Deploy(e2e.NativeAPI("shop", `,"auth":"apiKey",`+lifetimes))
	c.Deploy(`{"products":{"partners":{"apis":"shop",` + lifetimes + `}}}`)
	for _, owner := range []string{"shop", "partners"} {
		all := "/v1/domains/" + owner + "/consumers"
		for plan, want := range map[string]time.Duration{"pro": 90 * oneDay, "trial": 14 * oneDay} {
			id := owner + "-" + plan
			if r := e2e.Admin(t, n, "PUT", all+"/"+id, `{"plan":"`+plan+`"}`); strings.Contains(r.Body, "$.plan") != (plan == "pro") {
				t.Errorf("%s: %v", id, r)
			}
			clock.expiresIn(t, e2e.IssueKey(t, n, all+"/"+id+"/keys", "").ExpiresAt, want)
			clock.expiresIn(t, e2e.IssueKey(t, n, all+"/"+id+"/keys/rotate", "").ExpiresAt, want)
			clock.expiresIn(t, e2e.IssueKey(t, n, all+"/"+id+"/keys", `{"expires":"1d"}`).ExpiresAt, oneDay)
			e2e.Admin(t, n, "POST", all+"/"+id+"/keys", `{"expires":"91d"}`).WantNative(t, 422, "keyLifetime")
			row := fmt.Sprintf(`{"consumers":[{"id":%q,"sha256":[%q]%%s}]}`, id, e2e.KeyDigest(id))
			e2e.Admin(t, n, "POST", all, fmt.Sprintf(row, `,"expires":"91d"`)).WantNative(t, 409, "keyLifetime", "sha256[0]")
			e2e.Admin(t, n, "POST", all, fmt.Sprintf(row, "")).WantStatus(t, 200)
			var got adminapi.Consumer
			e2e.Admin(t, n, "GET", all+"/"+id, "").Into(t, &got)
			clock.expiresIn(t, got.Keys[3].ExpiresAt, want)
			e2e.Admin(t, n, "POST", "/v1/explain", `{"method":"GET","url":"/shop/x","consumer":"`+id+`"}`).WantNative(t, 200, "assuming the key", id)
		}
	}
	e2e.Admin(t, n, "POST", "/v1/domains", e2e.NativeAPI("open", `,"keyLifetime":"1d"`)).WantNative(t, 422, "add auth: apiKey")
	e2e.Admin(t, n, "POST", "/v1/domains", e2e.NativeAPI("a", `,"auth":"apiKey","routes":{"/x":{"plans":{"p":{"keyLifetime":"1d"}}}}`)).WantNative(t, 422, "can't be set on a route")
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
	c.Deploy(e2e.NativeAPI("shop", `,"auth":"apiKey"`))
	const kim = "/v1/domains/shop/consumers/kim"
	e2e.Admin(t, c.Nodes[0], "PUT", kim, "{}").WantStatus(t, 200)
	later, soon := e2e.IssueKey(t, c.Nodes[0], kim+"/keys", `{"expires":"15d"}`), e2e.IssueKey(t, c.Nodes[0], kim+"/keys", `{"expires":"13d"}`)
	published := func(keys ...adminapi.KeyRotation) {
		t.Helper()
		for _, n := range c.Up() {
			poll.Until(t, "each key has one event", func() error {
				var list []adminapi.RecentEvent
				e2e.Admin(t, n, "GET", adminapi.RecentEventsPath, "").Into(t, &list)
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
	e2e.Admin(t, n, "PUT", "/v1/domains/chat/consumers/kim", "{}").WantStatus(t, 200)
	key := e2e.IssueKey(t, n, "/v1/domains/chat/consumers/kim/keys", "").Key
	for path, want := range map[string]string{"/x": "[kim] []", "/open": "[] []", "/own": "[kim] [Bearer ours]", "/default": "[kim] [Bearer ours]"} {
		for _, sent := range [][]string{{"Authorization", "Bearer " + key}, {"Authorization", "bearer  " + key}, {"X-Api-Key", key, "Authorization", "Bearer other"}} {
			if r := e2e.Get(t, n, "/chat"+path, sent...); r.Body != want {
				t.Errorf("%s with %s: got %v, want %s", path, sent, r, want)
			}
		}
	}
	for _, value := range []string{key, "Basic " + key, "Bearer", "Bearer other"} {
		e2e.Get(t, n, "/chat/x", "Authorization", value).WantNative(t, 401, "40100")
	}
	const secret = `"secretKey":"0123456789abcdef0123456789abcdef"`
	for methods, status := range map[string]int{
		`"jwt":{` + secret + `},"require":"apiKey or jwt"`:                    422,
		`"hmac":{` + secret + `},"require":"apiKey and hmac"`:                 422,
		`"jwt":{` + secret + `,"header":"X-Token"},"require":"apiKey or jwt"`: 200,
	} {
		r := e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", e2e.NativeAPI("both", `,"auth":{"apiKey":{"bearer":true,"header":"none"},`+methods+`}`))
		r.WantStatus(t, status)
		if r.Says("also reads the Authorization header") != (status == 422) {
			t.Errorf("%s: %v", methods, r)
		}
	}
	c.Deploy(e2e.NativeAPI("spec", `,"auth":{"apiKey":{"bearer":true},"require":"openapi"},"openapi":{"openapi":"3.0.0","info":{"title":"a","version":"1"},
		"security":[{"key":[]}],"components":{"securitySchemes":{"key":{"type":"http","scheme":"bearer"}}},"paths":{"/x":{"get":{}}}}`))
	e2e.Get(t, n, "/spec/x").WantNative(t, 401, "40100")
}
