package admin

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
)

// streamingControl lets a test feed the event stream, and act in the middle of a backup.
type streamingControl struct {
	*fakeControl
	events    chan api.Event
	midBackup func()
}

func (c *streamingControl) Listen() (<-chan api.Event, func()) { return c.events, func() {} }

func (c *streamingControl) Backup(_ context.Context, w io.Writer, begin func()) error {
	begin()
	_, _ = io.WriteString(w, "first")
	c.midBackup()
	_, err := io.WriteString(w, "second")
	return err
}

// streamingHandler returns a handler whose only token has the admin role, and a function that rewrites its token file.
func streamingHandler(t *testing.T, c *streamingControl) (h http.Handler, rewrite func(role, secret string)) {
	var current atomic.Pointer[Tokens]
	rewrite = func(role, secret string) {
		tokens, err := ParseTokens(fmt.Sprintf("%s kim %s", role, secret))
		if err != nil {
			t.Fatal(err)
		}
		current.Store(tokens)
	}
	rewrite("admin", token)
	return New(Config{Control: c, Tokens: current.Load}), rewrite
}

func authorized(ctx context.Context, path string) *http.Request {
	r := httptest.NewRequestWithContext(ctx, http.MethodGet, path, nil)
	r.Header.Set("Authorization", "Bearer "+token)
	return r
}

func TestEventStreamFollowsItsToken(t *testing.T) {
	for _, tc := range []struct {
		name, role, secret string
		ends               bool
	}{
		{"removed", "admin", "other-" + token, true},
		{"demoted", "metrics", token, true},
		{"narrowed", "read:shop", token, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := &streamingControl{fakeControl: newFake(), events: make(chan api.Event, 1)}
				h, rewrite := streamingHandler(t, c)
				var ended atomic.Bool
				w := httptest.NewRecorder()
				go func() {
					h.ServeHTTP(w, authorized(t.Context(), api.EventsPath))
					ended.Store(true)
				}()
				synctest.Wait()
				rewrite(tc.role, tc.secret)
				time.Sleep(2 * time.Second)
				synctest.Wait()
				if ended.Load() != tc.ends {
					t.Errorf("the stream has ended: %t, want %t", ended.Load(), tc.ends)
				}
				c.events <- api.Event{Type: "quotaAlert", Domain: "billing"}
				synctest.Wait()
				if got := w.Body.String(); got != ": tollgate\n\n" {
					t.Errorf("the stream carried %q", got)
				}
			})
		})
	}
}

func TestBackupEndsWithItsToken(t *testing.T) {
	c := &streamingControl{fakeControl: newFake()}
	h, rewrite := streamingHandler(t, c)
	c.midBackup = func() { rewrite("read", token) }
	w := httptest.NewRecorder()
	defer func() {
		if p := recover(); p != http.ErrAbortHandler || w.Body.String() != "first" {
			t.Errorf("got %q and the panic %v", w.Body, p)
		}
	}()
	h.ServeHTTP(w, authorized(t.Context(), api.BackupPath))
}
