package admin

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/admin/api"
)

// TestAPIsAlias sends every per-API request with every role under both spellings. The status, the calls to
// Control (which forwards to the leader and keeps the audit log) and the log lines must be the same.
func TestAPIsAlias(t *testing.T) {
	outcome := func(do, body string, role Role) string {
		var log bytes.Buffer
		withoutTime := func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey {
				return slog.Attr{}
			}
			return a
		}
		fake := newFake()
		cfg := Config{Control: fake, Logger: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{ReplaceAttr: withoutTime}))}
		withTokens(&cfg)
		method, target, _ := strings.Cut(do, " ")
		r := httptest.NewRequest(method, target, strings.NewReader(body))
		r.Header.Set("Authorization", "Bearer "+tokenFor(role))
		w := httptest.NewRecorder()
		New(cfg).ServeHTTP(w, r)
		if strings.HasSuffix(target, "/keys") { // the key is random
			return fmt.Sprintln(w.Code, len(fake.calls), log.String())
		}
		return fmt.Sprintln(w.Code, w.Header().Get("ETag"), fake.calls, log.String())
	}
	for _, right := range rights {
		alias := strings.Replace(right.do, api.DomainsPath, "/v1/apis", 1)
		if alias == right.do {
			continue
		}
		for _, role := range roles {
			if got, want := outcome(alias, right.body, role), outcome(right.do, right.body, role); got != want {
				t.Errorf("%s by %s:\n got %s\nwant %s", alias, role, got, want)
			}
		}
	}
	if got := outcome("GET /v1/apiskey", "", RoleAdmin); !strings.HasPrefix(got, fmt.Sprint(http.StatusNotFound)) {
		t.Errorf("a path that only begins like the alias: %s", got)
	}
}
