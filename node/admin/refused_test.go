package admin

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestWrongTokens: of an address with wrong tokens, the log has a line a second, with the
// count.
func TestWrongTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		cfg := Config{Control: newFake(), Logger: slog.New(slog.NewTextHandler(&log, nil))}
		withTokens(&cfg)
		h := New(cfg)
		ask := func(address, token string) (status int) {
			r := httptest.NewRequest("GET", "/v1/cluster", nil)
			r.RemoteAddr = address
			r.Header.Set("Authorization", "Bearer "+token)
			w := httptest.NewRecorder()
			h.ServeHTTP(w, r)
			return w.Code
		}
		for i := range 50 {
			if status := ask(fmt.Sprintf("192.0.2.1:%d", i+1), "wrong"); status != 401 {
				t.Fatalf("refusal %d: %d", i+1, status)
			}
			time.Sleep(100 * time.Millisecond)
		}
		if status := ask("192.0.2.1:99", tokenFor(RoleRead)); status != 200 {
			t.Errorf("the right token from there: %d", status)
		}
		ask("192.0.2.2:1", "wrong")
		time.Sleep(2 * time.Minute)
		ask("192.0.2.1:1", "wrong")
		time.Sleep(2 * time.Second) // the last line falls due
		synctest.Wait()
		told := 0
		var last time.Time
		for line := range strings.Lines(log.String()) {
			if !strings.Contains(line, "admin calls refused") {
				t.Errorf("odd line: %s", line)
			}
			if !strings.Contains(line, "address=192.0.2.1 ") {
				continue
			}
			var at time.Time
			var count int
			for _, field := range strings.Fields(line) {
				if text, ok := strings.CutPrefix(field, "time="); ok {
					at, _ = time.Parse(time.RFC3339Nano, text)
				}
				_, _ = fmt.Sscanf(field, "count=%d", &count)
			}
			if at.Sub(last) < time.Second || count < 1 {
				t.Errorf("a line after %v: %s", at.Sub(last), line)
			}
			last, told = at, told+count
		}
		if told != 51 {
			t.Errorf("the log counts %d of 51 refusals:\n%s", told, log.String())
		}
	})
}

// TestRejectionsAreBounded: addresses without end take no memory without end.
func TestRejectionsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		r := newRejections(slog.New(slog.NewTextHandler(&log, nil)))
		err := errors.New("no")
		for i := range 3 * maxSuspects {
			r.rejected(fmt.Sprintf("10.%d.%d.1:1", i>>8, i&0xff), err)
		}
		if len(r.suspects) > maxSuspects+1 {
			t.Errorf("%d addresses are remembered", len(r.suspects))
		}
		time.Sleep(2 * suspicion)
		synctest.Wait()
		if !strings.Contains(log.String(), "address=others count="+fmt.Sprint(2*maxSuspects-1)) {
			t.Error("the addresses beyond the bound have no line")
		}
		r.rejected("[2001:db8::1]:1", err)
		r.rejected("[2001:db8::ffff]:1", err)
		r.rejected("[2001:db8:0:1::1]:1", err)
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if text := log.String(); !strings.Contains(text, "address=2001:db8::/64 count=1") || !strings.Contains(text, "address=2001:db8:0:1::/64 count=1") {
			t.Errorf("IPv6 clients are not known by their /64:\n%s", text[max(0, len(text)-1000):])
		}
		if len(r.suspects) > 3 {
			t.Errorf("%d addresses are remembered when all is quiet", len(r.suspects))
		}
	})
}
