package admin

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

// unreadResponse is a ResponseWriter whose client reads nothing.
type unreadResponse struct{ net.Conn }

func (unreadResponse) Header() http.Header { return http.Header{} }
func (unreadResponse) WriteHeader(int)     {}

// TestSlowDownloadGivesWay checks that a client may stop reading for as long as no other request needs its slot.
func TestSlowDownloadGivesWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{Control: newFake()})
		list := func(w http.ResponseWriter) {
			h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://127.0.0.1/v1/audit", nil))
		}

		ended := make(chan struct{}, maxListings)
		for range maxListings {
			server, client := net.Pipe()
			defer client.Close()
			go func() {
				list(unreadResponse{server})
				ended <- struct{}{}
			}()
		}

		time.Sleep(time.Minute)
		if len(ended) > 0 {
			t.Error("a download was aborted, although it delayed no other request")
		}

		waiting := httptest.NewRecorder()
		list(waiting)
		synctest.Wait()
		if waiting.Code != http.StatusOK || len(ended) == 0 {
			t.Errorf("the next request got HTTP %d after %d downloads were aborted", waiting.Code, len(ended))
		}
	})
}
