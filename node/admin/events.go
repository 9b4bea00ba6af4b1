package admin

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
)

// Events is the part of Control that reports quota events.
type Events interface {
	// Listen subscribes to new events until stop is called. Events are dropped if the subscriber falls behind.
	Listen() (events <-chan api.Event, stop func())
	// RecentEvents returns the latest events since the node started, latest first.
	RecentEvents() []api.RecentEvent
}

const (
	// eventPingInterval is the interval between keep-alive comments on an event stream.
	eventPingInterval = 15 * time.Second
	// eventRecheckInterval is how often an idle event stream verifies its token.
	eventRecheckInterval = time.Second
	// eventWriteTimeout is the timeout for each write to an event stream.
	eventWriteTimeout = 10 * time.Second
)

// mountEvents registers the server-sent events stream (WHATWG HTML, 9.2), which has no overall deadline.
func (s *server) mountEvents() {
	s.mux.Handle(api.EventsPath, s.getOnly(func(w http.ResponseWriter, r *http.Request) {
		if err := s.permit(r, RoleRead, byHandler, false); err != nil {
			s.reject(w, r, err)
			return
		}
		s.stream(w, r)
	}))
}

// recentEvents lets a new client catch up on past events.
func (s *server) recentEvents(r *request) (any, error) {
	hides := r.scope().eventFilter(s.Control)
	return without(s.Control.RecentEvents(), func(e api.RecentEvent) bool { return hides(&e.Event) }), nil
}

// stream sends events until the client disconnects, the node stops or the token is revoked.
func (s *server) stream(w http.ResponseWriter, r *http.Request) {
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Time{}) // the server's read timeout would end the stream
	w.Header().Set("Content-Type", "text/event-stream")
	w.WriteHeader(http.StatusOK)
	if r.Method == http.MethodHead {
		return
	}

	events, stop := s.Control.Listen()
	defer stop()
	ping := time.NewTicker(eventPingInterval)
	defer ping.Stop()
	recheck := time.NewTicker(eventRecheckInterval)
	defer recheck.Stop()

	send := func(text string) error {
		_ = control.SetWriteDeadline(time.Now().Add(eventWriteTimeout))
		if _, err := io.WriteString(w, text); err != nil {
			return err
		}
		return control.Flush()
	}

	for err := send(": tollgate\n\n"); err == nil; {
		select {
		case <-r.Context().Done():
			return
		case <-s.Stopping:
			return
		case <-ping.C:
			err = send(": \n\n")
		case <-recheck.C:
			_, err = s.reauthorize(r, RoleRead, byHandler)
		case e := <-events:
			var text string
			text, err = s.eventText(r, &e)
			if text != "" {
				err = send(text)
			}
		}
	}

	// The latest write's deadline may have passed, which would keep the server from ending the response cleanly.
	_ = control.SetWriteDeadline(time.Now().Add(eventWriteTimeout))
}

// eventText formats an event for a stream, or returns "" if the token's current scope hides it. It fails if the token
// may no longer read events.
func (s *server) eventText(r *http.Request, e *api.Event) (string, error) {
	current, err := s.reauthorize(r, RoleRead, byHandler)
	if err != nil || ScopeOf(current.Context()).eventFilter(s.Control)(e) {
		return "", err
	}

	body, err := json.Marshal(e)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("event: %s\ndata: %s\n\n", e.Type, body), nil
}
