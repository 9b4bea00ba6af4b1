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
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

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
