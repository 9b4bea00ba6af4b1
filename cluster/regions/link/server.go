package link

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/tollgate/tollgate/cluster/pki"
)

const (
	// pathPrefix is in front of the name of the region that a message is meant for.
	pathPrefix = "/v1/"
	// clusterHeader has the ID of the cluster that sends a request or a response.
	clusterHeader = "Tollgate-Cluster"
	// statusRejected is the status of an answer that other nodes of the region would give, too.
	statusRejected = http.StatusUnprocessableEntity

	// heartbeatTimeout limits the handshake of a new connection, and the headers of a request.
	heartbeatTimeout = 5 * time.Second
	// responseTimeout limits Config.Answer. The leader of the region may have to be elected first.
	responseTimeout = 5 * time.Second
	// idleTimeout is how long a connection stays open without greetings.
	idleTimeout = 30 * time.Second
	// maxHeaderBytes limits the headers of a request.
	maxHeaderBytes = 8 << 10
	// maxStrangers is the number of connections that may still be in their handshake. The oldest makes
	// room for a new one, so that strangers who say nothing cannot keep the other regions out.
	maxStrangers = 256
)

// serve begins to answer the other regions.
func (l *Links) serve(secure *tls.Config) {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+pathPrefix+"{region}", l.responding.wrap(func(w http.ResponseWriter, r *http.Request) {
		_ = l.from(w, r) // it has written the response if the greeting is wrong
	}))
	mux.HandleFunc("POST "+pathPrefix+"{region}", l.responding.wrap(l.respond))
	l.server = &http.Server{
		Handler: mux, TLSConfig: secure.Clone(), Protocols: new(http.Protocols), MaxHeaderBytes: maxHeaderBytes,
		ReadHeaderTimeout: heartbeatTimeout, ReadTimeout: sendTimeout, WriteTimeout: sendTimeout + responseTimeout, IdleTimeout: idleTimeout,
		HTTP2:       &http.HTTP2Config{MaxConcurrentStreams: 2 * maxMessages, WriteByteTimeout: idleTimeout},
		ConnState:   new(strangers).note,
		BaseContext: func(net.Listener) context.Context { return l.ctx },
		ErrorLog:    slog.NewLogLogger(l.cfg.Logger.Handler(), slog.LevelDebug),
	}
	l.server.Protocols.SetHTTP2(true)
	l.wg.Go(func() {
		if err := l.server.ServeTLS(l.cfg.Listener, "", ""); !errors.Is(err, http.ErrServerClosed) {
			l.cfg.Logger.Error("the port for other regions has failed", "address", l.cfg.Listener.Addr(), "error", err)
		}
	})
}

// from returns the region that sends a request. If the two ends do not fit together, it writes an error response that
// names the setting to correct, and returns nil.
func (l *Links) from(w http.ResponseWriter, r *http.Request) *remoteRegion {
	_, from, _ := pki.PeerOf(r.TLS.PeerCertificates[0]) // the handshake has checked it
	to, own := r.PathValue("region"), l.cfg.Region
	p := l.peers[from]
	asking, linked := r.Header.Get(clusterHeader), ""
	if p != nil {
		linked = p.cluster()
	}
	w.Header().Set(clusterHeader, l.cfg.Cluster())
	switch {
	case from == own:
		fail(w, http.StatusMisdirectedRequest, "both ends belong to region %s: give each region a --region of its own, and correct --link %s", own, to)
	case to != own:
		fail(w, http.StatusMisdirectedRequest, "the node belongs to region %s, not to %s: correct --link %s", own, to, to)
	case p == nil:
		fail(w, http.StatusForbidden, "region %s does not know region %s: start its nodes with --link %s=URL", own, from, from)
	case asking != "" && linked != "" && asking != linked:
		// The messages of two regions with one name contradict each other: this region would take the shares of both away.
		p.meet(asking, linked)
		fail(w, http.StatusForbidden, "two clusters are called region %s: %s, which asks, and %s, to which region %s has a link: give each a --region of its own, or stop the one that is replaced",
			from, asking, linked, own)
	default:
		p.asked()
		return p
	}
	return nil
}

// respond answers a message.
func (l *Links) respond(w http.ResponseWriter, r *http.Request) {
	p := l.from(w, r)
	if p == nil {
		return
	}
	// Until there is room, the message waits at the other end.
	select {
	case p.responding <- struct{}{}:
		defer func() { <-p.responding }()
	case <-r.Context().Done():
		return
	}
	message, err := io.ReadAll(http.MaxBytesReader(w, r.Body, MaxMessageBytes))
	var large *http.MaxBytesError
	if errors.As(err, &large) {
		fail(w, statusRejected, "the message has more than %d bytes", MaxMessageBytes)
		return
	} else if err != nil {
		fail(w, http.StatusRequestTimeout, "the message did not arrive: %v", err)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), responseTimeout)
	defer cancel()
	response, err := l.cfg.Respond(ctx, p.region, message)
	switch {
	case errors.Is(err, ErrAskAnother), err != nil && ctx.Err() != nil:
		fail(w, http.StatusServiceUnavailable, "%v", err)
	case err != nil:
		fail(w, statusRejected, "%v", err)
	case len(response) > MaxMessageBytes:
		fail(w, statusRejected, "the answer has %d bytes, can have at most %d", len(response), MaxMessageBytes)
	default:
		_, _ = w.Write(response) // the other end asks again
	}
}

func fail(w http.ResponseWriter, status int, format string, args ...any) {
	http.Error(w, fmt.Sprintf(format, args...), status)
}

// responding counts the requests that are being answered.
type responding struct {
	mu     sync.Mutex
	closed bool
	wg     sync.WaitGroup
}

// wrap counts the calls of a handler, so that close waits for them.
func (a *responding) wrap(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		a.mu.Lock()
		if a.closed {
			a.mu.Unlock()
			fail(w, http.StatusServiceUnavailable, "the node stops")
			return
		}
		a.wg.Add(1)
		a.mu.Unlock()
		defer a.wg.Done()
		h(w, r)
	}
}

func (a *responding) close() {
	a.mu.Lock()
	a.closed = true
	a.mu.Unlock()
	a.wg.Wait()
}

// strangers are connections that have not shown their certificate yet, the oldest first.
type strangers struct {
	mu   sync.Mutex
	list []net.Conn
}

// note is http.Server.ConnState.
func (s *strangers) note(c net.Conn, state http.ConnState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if state != http.StateNew {
		s.list = slices.DeleteFunc(s.list, func(other net.Conn) bool { return other == c })
		return
	}
	if len(s.list) == maxStrangers {
		_ = s.list[0].Close()
		s.list = slices.Delete(s.list, 0, 1)
	}
	s.list = append(s.list, c)
}
