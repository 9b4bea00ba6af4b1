// Package link carries messages between regions over HTTPS. The regions authenticate each other with a link
// key, which grants no other access.
//
// See DESIGN.md.
package link

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/cluster/pki"
)

// MaxMessageBytes is the maximum size of a message or response.
const MaxMessageBytes = 4 << 20

// Config configures a node's links.
type Config struct {
	// Region is the name of this node's region.
	Region string
	// Cluster returns this region's cluster ID, or "" if it has none yet. It may be called concurrently, and
	// may be nil.
	Cluster func() string
	// Key is the link key that all regions share. During a rotation it has two lines: the new key, which the
	// node uses, and the old key, which it still accepts.
	Key string
	// Listener accepts connections from other regions, and is closed by Close. If it is nil, the node doesn't
	// listen.
	Listener net.Listener
	// Peers maps each other region to the URLs of its nodes; see CheckURL.
	Peers map[string][]string
	// Respond handles a message from another region, and must return when ctx is canceled. It may be called
	// concurrently until Close returns, and may see a message twice. An error that wraps ErrAskAnother makes
	// the sender try another node; any other error is final.
	Respond func(ctx context.Context, from string, message []byte) ([]byte, error)
	// Logger logs when a region connects or disconnects.
	Logger *slog.Logger
}

// ErrAskAnother means that this node can't respond right now, but another node in its region might.
var ErrAskAnother = errors.New("another node in the region may be able to respond")

// Links connects a node to the other regions. It is safe for concurrent use.
type Links struct {
	cfg   Config
	peers map[string]*remoteRegion

	ctx      context.Context
	stop     context.CancelFunc
	server   *http.Server
	requests requestTracker
	wg       sync.WaitGroup
}

// Contact is the state of the link to a region.
type Contact struct {
	Region string
	// Addresses lists the URLs of the region's nodes.
	Addresses []string
	// Last is when the region last sent a request or response, or zero if it never has.
	Last time.Time
	// RoundTrip is the round-trip time of the latest heartbeat, or 0 if there has been none.
	RoundTrip time.Duration
	// Err explains why the region is not responding, or is empty if it is.
	Err string
}

// Open starts connecting to the other regions and serving their requests. It doesn't wait for the connections.
func Open(cfg Config) (*Links, error) {
	for region, urls := range cfg.Peers {
		if region == cfg.Region {
			return nil, fmt.Errorf("region %s has a link to itself", region)
		}
		if len(urls) == 0 {
			return nil, fmt.Errorf("region %s has no URL", region)
		}
		for _, u := range urls {
			if err := CheckURL(u); err != nil {
				return nil, fmt.Errorf("region %s: %q %w", region, u, err)
			}
		}
	}

	authority, err := pki.DeriveLink(cfg.Key)
	if err != nil {
		return nil, err
	}
	// Peers are identified by the region name in the certificate, not by host name.
	cert, err := authority.Member("", cfg.Region)
	if err != nil {
		return nil, err
	}

	tlsConfig := &tls.Config{
		MinVersion:         tls.VersionTLS13,
		Certificates:       []tls.Certificate{cert},
		ClientAuth:         tls.RequireAnyClientCert,
		InsecureSkipVerify: true, // VerifyConnection checks the link key instead
		VerifyConnection: func(cs tls.ConnectionState) error {
			_, _, err := authority.Verify(cs.PeerCertificates)
			if errors.As(err, new(x509.UnknownAuthorityError)) { // the standard message doesn't say how to fix this
				return errors.New("the peer has a different link key: all regions need the same --link-key-file")
			}
			return err
		},
	}

	if cfg.Cluster == nil {
		cfg.Cluster = func() string { return "" }
	}
	l := &Links{cfg: cfg, peers: map[string]*remoteRegion{}}
	l.ctx, l.stop = context.WithCancel(context.Background())
	for region, urls := range cfg.Peers {
		p := newPeer(region, urls, tlsConfig, &cfg)
		l.peers[region] = p
		l.wg.Go(func() { p.run(l.ctx) })
	}
	if cfg.Listener != nil {
		l.serve(tlsConfig)
	}
	return l, nil
}

// CheckURL returns an error unless text is a valid URL for a node in another region.
func CheckURL(text string) error {
	u, err := url.Parse(text)
	valid := err == nil && u.Scheme == "https" && u.Hostname() != "" &&
		u.User == nil && u.RawQuery == "" && u.Fragment == "" &&
		(u.Path == "" || u.Path == "/")
	if !valid {
		return errors.New("must be https:// with a host and a port, such as https://gw1.us.example:9443")
	}
	return nil
}

// Regions returns the names of the other regions, sorted.
func (l *Links) Regions() []string { return slices.Sorted(maps.Keys(l.peers)) }

// Send delivers a message to a region and returns the response, trying another node if the first doesn't
// respond. A message may therefore be delivered twice, and may have been delivered even if Send returns an
// error. Send fails immediately while the whole region is unreachable.
func (l *Links) Send(ctx context.Context, region string, message []byte) ([]byte, error) {
	p := l.peers[region]
	if p == nil {
		return nil, fmt.Errorf("region %s is unknown here: start the nodes of region %s with --link %s=URL",
			region, l.cfg.Region, region)
	}
	if len(message) > MaxMessageBytes {
		return nil, fmt.Errorf("region %s: the message has %d bytes, but the limit is %d",
			region, len(message), MaxMessageBytes)
	}

	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	response, err := p.send(ctx, message)

	if l.ctx.Err() != nil {
		err = errors.New("this node is stopping")
	}
	if err != nil {
		return nil, fmt.Errorf("region %s: %w", region, err)
	}
	return response, nil
}

// Contacts returns the state of each link, sorted by region.
func (l *Links) Contacts() []Contact {
	list := make([]Contact, 0, len(l.peers))
	for _, region := range l.Regions() {
		list = append(list, l.peers[region].contact())
	}
	return list
}

// Close closes all connections, which fails any in-flight messages. It is idempotent.
func (l *Links) Close() {
	l.stop()
	if l.server != nil {
		_ = l.server.Close() // peers notice the closed connections
		l.requests.close()
	}
	l.wg.Wait()
}

const (
	// pathPrefix precedes the destination region's name in the URL.
	pathPrefix = "/v1/"
	// clusterHeader carries the sender's cluster ID in requests and responses.
	clusterHeader = "Tollgate-Cluster"
	// statusRejected is the status of a rejection that every node in the region would return.
	statusRejected = http.StatusUnprocessableEntity

	// heartbeatTimeout is the timeout for the TLS handshake and for reading request headers.
	heartbeatTimeout = 5 * time.Second
	// responseTimeout is the timeout for Config.Respond. It leaves time for a leader election.
	responseTimeout = 5 * time.Second
	// idleTimeout is how long a connection stays open without heartbeats.
	idleTimeout = 30 * time.Second
	// maxHeaderBytes limits the size of request headers.
	maxHeaderBytes = 8 << 10
	// maxHandshaking limits the number of connections that have not completed the TLS handshake. A new connection
	// evicts the oldest, so that idle unauthenticated clients can't lock out the other regions.
	maxHandshaking = 256
)

// serve starts serving requests from other regions.
func (l *Links) serve(tlsConfig *tls.Config) {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+pathPrefix+"{region}", l.requests.wrap(func(w http.ResponseWriter, r *http.Request) {
		_ = l.identifySender(w, r) // this writes the error response, if any
	}))
	mux.HandleFunc("POST "+pathPrefix+"{region}", l.requests.wrap(l.respond))

	l.server = &http.Server{
		Handler:           mux,
		TLSConfig:         tlsConfig.Clone(),
		Protocols:         new(http.Protocols),
		MaxHeaderBytes:    maxHeaderBytes,
		ReadHeaderTimeout: heartbeatTimeout,
		ReadTimeout:       sendTimeout,
		WriteTimeout:      sendTimeout + responseTimeout,
		IdleTimeout:       idleTimeout,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: 2 * maxMessages, WriteByteTimeout: idleTimeout},
		ConnState:         new(handshakingConns).onStateChange,
		BaseContext:       func(net.Listener) context.Context { return l.ctx },
		ErrorLog:          slog.NewLogLogger(l.cfg.Logger.Handler(), slog.LevelDebug),
	}
	l.server.Protocols.SetHTTP2(true)

	l.wg.Go(func() {
		if err := l.server.ServeTLS(l.cfg.Listener, "", ""); !errors.Is(err, http.ErrServerClosed) {
			l.cfg.Logger.Error("the region link listener failed", "address", l.cfg.Listener.Addr(), "error", err)
		}
	})
}

// identifySender returns the region that sent a request. If the two sides' configurations don't match, it returns nil
// after writing an error that names the setting to fix.
func (l *Links) identifySender(w http.ResponseWriter, r *http.Request) *remoteRegion {
	_, from, _ := pki.PeerOf(r.TLS.PeerCertificates[0]) // verified during the TLS handshake
	to := r.PathValue("region")
	self := l.cfg.Region
	p := l.peers[from]
	asking := r.Header.Get(clusterHeader)
	linked := ""
	if p != nil {
		linked = p.cluster()
	}

	w.Header().Set(clusterHeader, l.cfg.Cluster())
	switch {
	case from == self:
		fail(w, http.StatusMisdirectedRequest,
			"both ends belong to region %s: give each region its own --region, and correct --link %s", self, to)
	case to != self:
		fail(w, http.StatusMisdirectedRequest, "the node belongs to region %s, not to %s: correct --link %s", self, to, to)
	case p == nil:
		fail(w, http.StatusForbidden,
			"region %s does not know region %s: start its nodes with --link %s=URL", self, from, from)
	case asking != "" && linked != "" && asking != linked:
		// Two regions with the same name would send contradictory statements, and this region would end up
		// revoking the shares of both.
		p.warnDuplicate(asking, linked)
		fail(w, http.StatusForbidden,
			"two clusters are named region %s: %s, which sent this request, and %s, to which region %s is linked: "+
				"give each its own --region, or stop the one that was replaced",
			from, asking, linked, self)
	default:
		p.recordRequest()
		return p
	}
	return nil
}

// respond handles a message.
func (l *Links) respond(w http.ResponseWriter, r *http.Request) {
	p := l.identifySender(w, r)
	if p == nil {
		return
	}

	// Apply backpressure: don't read the message until there is capacity for it.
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
		fail(w, statusRejected, "the response has %d bytes, but the limit is %d", len(response), MaxMessageBytes)
	default:
		_, _ = w.Write(response) // on failure, the sender retries
	}
}

func fail(w http.ResponseWriter, status int, format string, args ...any) {
	http.Error(w, fmt.Sprintf(format, args...), status)
}

// requestTracker tracks in-flight requests.
type requestTracker struct {
	mu     sync.Mutex
	closed bool
	wg     sync.WaitGroup
}

// wrap tracks a handler's requests so that requestTracker.close can wait for them.
func (t *requestTracker) wrap(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		t.mu.Lock()
		if t.closed {
			t.mu.Unlock()
			fail(w, http.StatusServiceUnavailable, "the node is stopping")
			return
		}
		t.wg.Add(1)
		t.mu.Unlock()
		defer t.wg.Done()

		h(w, r)
	}
}

func (t *requestTracker) close() {
	t.mu.Lock()
	t.closed = true
	t.mu.Unlock()
	t.wg.Wait()
}

// handshakingConns holds the connections that have not presented a certificate yet, oldest first.
type handshakingConns struct {
	mu   sync.Mutex
	list []net.Conn
}

// onStateChange is the http.Server.ConnState hook.
func (s *handshakingConns) onStateChange(c net.Conn, state http.ConnState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if state != http.StateNew {
		s.list = slices.DeleteFunc(s.list, func(other net.Conn) bool { return other == c })
		return
	}

	if len(s.list) == maxHandshaking {
		_ = s.list[0].Close()
		s.list = slices.Delete(s.list, 0, 1)
	}
	s.list = append(s.list, c)
}

var (
	messagesDesc = prometheus.NewDesc("tollgate_link_messages_total",
		"Messages that the node has sent to another region.", []string{"region"}, nil)
	failuresDesc = prometheus.NewDesc("tollgate_link_failures_total",
		"Messages to another region that got no response.", []string{"region"}, nil)
	roundTripDesc = prometheus.NewDesc("tollgate_link_round_trip_seconds",
		"Round-trip time of the latest heartbeat to another region, or 0 if there has been none.", []string{"region"}, nil)
	contactDesc = prometheus.NewDesc("tollgate_link_last_contact_seconds",
		"Unix time of the latest message or response from another region, or 0 if there has been none.", []string{"region"}, nil)
)

// Describe implements prometheus.Collector.
func (l *Links) Describe(ch chan<- *prometheus.Desc) {
	ch <- messagesDesc
	ch <- failuresDesc
	ch <- roundTripDesc
	ch <- contactDesc
}

// Collect implements prometheus.Collector.
func (l *Links) Collect(ch chan<- prometheus.Metric) {
	for region, p := range l.peers {
		p.mu.Lock()
		sent := p.sent
		failures := p.failures
		roundTrip := p.roundTrip
		last := 0.0
		if !p.last.IsZero() {
			last = float64(p.last.UnixMilli()) / 1000
		}
		p.mu.Unlock()

		ch <- prometheus.MustNewConstMetric(messagesDesc, prometheus.CounterValue, float64(sent), region)
		ch <- prometheus.MustNewConstMetric(failuresDesc, prometheus.CounterValue, float64(failures), region)
		ch <- prometheus.MustNewConstMetric(roundTripDesc, prometheus.GaugeValue, roundTrip.Seconds(), region)
		ch <- prometheus.MustNewConstMetric(contactDesc, prometheus.GaugeValue, last, region)
	}
}
