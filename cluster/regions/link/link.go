// Package link carries messages between regions, over HTTPS with a key that opens nothing else.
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

// MaxMessageBytes is the size of the largest message or answer.
const MaxMessageBytes = 4 << 20

// Config configures the links of a node.
type Config struct {
	// Region is the name of the region that the node belongs to.
	Region string
	// Cluster returns the ID of the cluster that the region is; empty while it has none. It is called from any
	// goroutine. Nil: the ID stays unknown.
	Cluster func() string
	// Key is the link key of all regions. While the key changes, it has two lines: the new key, which the
	// node uses, and the old key, which it still accepts.
	Key string
	// Listener is the port for the other regions; nil: the node does not listen. Close closes it.
	Listener net.Listener
	// Peers are the other regions, each with the URLs of its nodes (CheckURL).
	Peers map[string][]string
	// Respond answers a message of another region, and returns when ctx ends. It is called from any
	// goroutine, until Close returns. A message can come twice. An error that wraps ErrAskAnother makes
	// the other region ask another node. Every other error is final.
	Respond func(ctx context.Context, from string, message []byte) ([]byte, error)
	// Logger tells when a region is found or lost.
	Logger *slog.Logger
}

// ErrAskAnother means that this node cannot answer now, but others of its region perhaps can.
var ErrAskAnother = errors.New("another node of the region may be able to answer")

// Links connect a node to the other regions. All methods may be called from any goroutine.
type Links struct {
	cfg   Config
	peers map[string]*remoteRegion

	ctx        context.Context
	stop       context.CancelFunc
	server     *http.Server
	responding responding
	wg         sync.WaitGroup
}

// Contact is the state of the link to a region.
type Contact struct {
	Region string
	// Addresses are the URLs of its nodes.
	Addresses []string
	// Last is the time of the newest answer or question; zero if there was none.
	Last time.Time
	// RoundTrip is the time that the newest greeting took; 0 if there was none.
	RoundTrip time.Duration
	// Err is why the region gives no answers now; empty if it does.
	Err string
}

// Open connects to the other regions, and answers them. It does not wait for them.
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
	// The certificate names the region, and host names prove nothing here.
	cert, err := authority.Member("", cfg.Region)
	if err != nil {
		return nil, err
	}
	secure := &tls.Config{
		MinVersion:         tls.VersionTLS13,
		Certificates:       []tls.Certificate{cert},
		ClientAuth:         tls.RequireAnyClientCert,
		InsecureSkipVerify: true, // VerifyConnection checks who has the key
		VerifyConnection: func(cs tls.ConnectionState) error {
			_, _, err := authority.Verify(cs.PeerCertificates)
			if errors.As(err, new(x509.UnknownAuthorityError)) { // its text is long, and does not name the cure
				return errors.New("the other end has another link key: all regions need the same --link-key-file")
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
		p := newPeer(region, urls, secure, &cfg)
		l.peers[region] = p
		l.wg.Go(func() { p.run(l.ctx) })
	}
	if cfg.Listener != nil {
		l.serve(secure)
	}
	return l, nil
}

// CheckURL says what the URL of a node of another region must be; nil if it is.
func CheckURL(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "https" || u.Hostname() == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" || u.Path != "" && u.Path != "/" {
		return errors.New("must be https:// with a host and a port, such as https://gw1.us.example:9443")
	}
	return nil
}

// Regions returns the names of the other regions, sorted.
func (l *Links) Regions() []string { return slices.Sorted(maps.Keys(l.peers)) }

// Send brings a message to a region, and returns the answer. If a node does not answer, Send asks
// another. So a message can arrive twice, and it can have arrived although there is an error. While no
// node of the region can be reached, Send fails at once.
func (l *Links) Send(ctx context.Context, region string, message []byte) ([]byte, error) {
	p := l.peers[region]
	if p == nil {
		return nil, fmt.Errorf("region %s is unknown here: start the nodes of region %s with --link %s=URL", region, l.cfg.Region, region)
	}
	if len(message) > MaxMessageBytes {
		return nil, fmt.Errorf("region %s: the message has %d bytes, can have at most %d", region, len(message), MaxMessageBytes)
	}
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	response, err := p.send(ctx, message)
	if l.ctx.Err() != nil {
		err = errors.New("this node stops")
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

// Close ends all connections. Messages under way fail. It may be called twice.
func (l *Links) Close() {
	l.stop()
	if l.server != nil {
		_ = l.server.Close() // the other ends see it
		l.responding.close()
	}
	l.wg.Wait()
}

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

var (
	messagesDesc = prometheus.NewDesc("tollgate_link_messages_total",
		"Messages that the node has sent to another region.", []string{"region"}, nil)
	failuresDesc = prometheus.NewDesc("tollgate_link_failures_total",
		"Messages to another region that got no answer.", []string{"region"}, nil)
	roundTripDesc = prometheus.NewDesc("tollgate_link_round_trip_seconds",
		"Time that the newest greeting of another region took; 0 if there was none.", []string{"region"}, nil)
	contactDesc = prometheus.NewDesc("tollgate_link_last_contact_seconds",
		"Unix time of the newest message or answer from another region; 0 if there was none.", []string{"region"}, nil)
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
		sent, failures, roundTrip, last := p.sent, p.failures, p.roundTrip, 0.0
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
