package link

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// heartbeatInterval is the interval between heartbeats on a connection.
	heartbeatInterval = time.Second
	// silence is how long a peer may send nothing after a heartbeat before the connection is dropped. It allows
	// for three TCP retransmissions.
	silence = 3 * time.Second
	// redialEvery is the interval between overlapping attempts to connect to a silent address.
	redialEvery = 700 * time.Millisecond
	// maxTextBytes limits the length of a peer's error message.
	maxTextBytes = 2 << 10
)

// regionConn is a connection to a node in another region.
type regionConn struct {
	url    string // https://HOST:PORT
	region string
	own    func() string // returns this cluster's ID
	http   *http.ClientConn
	// cluster is the peer's cluster ID, which is empty until the first heartbeat succeeds.
	cluster atomic.Value
	heard   *atomic.Int64 // when the peer last sent data, in ns since begin

	once sync.Once
	left chan struct{} // closed by leave
	why  error         // the reason passed to leave
}

// begin is the monotonic reference time for regionConn.heard.
var begin = time.Now()

// rejection is an error that every node in the region would return.
type rejection struct{ text string }

func (r *rejection) Error() string { return r.text }

// elsewhere is an error from a node that can't respond right now, although another node in its region might.
type elsewhere struct{ text string }

func (e *elsewhere) Error() string { return e.text }

// dialRepeatedly is like dial, but starts further attempts while the first one is silent, and returns the first
// outcome. An attempt that began during an outage has lost its packets, so it may hang even after the link is
// back.
func dialRepeatedly(ctx context.Context, secure *tls.Config, address, region string, own func() string) (*regionConn, error) {
	type outcome struct {
		c   *regionConn
		err error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	outcomes, running := make(chan outcome), 0
	tick := time.NewTicker(redialEvery)
	defer tick.Stop()
	for {
		running++
		go func() {
			c, err := dial(ctx, secure, address, region, own)
			outcomes <- outcome{c, err}
		}()
		select {
		case <-tick.C:
		case first := <-outcomes:
			cancel()
			for range running - 1 {
				if late := <-outcomes; late.c != nil {
					_ = late.c.http.Close()
				}
			}
			return first.c, first.err
		}
	}
}

// dial connects to a node and verifies that it belongs to the region.
func dial(ctx context.Context, secure *tls.Config, address, region string, own func() string) (*regionConn, error) {
	ctx, cancel := context.WithTimeout(ctx, silence)
	defer cancel()
	u, err := url.Parse(address)
	if err != nil {
		return nil, err
	}
	c := &regionConn{url: strings.TrimSuffix(address, "/"), region: region, own: own, heard: new(atomic.Int64), left: make(chan struct{})}
	transport := &http.Transport{
		TLSClientConfig: secure.Clone(), // a transport modifies its TLS config
		Protocols:       new(http.Protocols),
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			raw, err := new(net.Dialer).DialContext(ctx, network, addr)
			return listening{raw, c.heard}, err
		},
	}
	transport.Protocols.SetHTTP2(true)
	port := u.Port()
	if port == "" {
		port = "443"
	}
	if c.http, err = transport.NewClientConn(ctx, "https", net.JoinHostPort(u.Hostname(), port)); err != nil {
		return nil, plain(err)
	}
	if _, err := c.request(ctx, http.MethodGet, nil); err != nil {
		_ = c.http.Close()
		return nil, plain(err)
	}
	c.http.SetStateHook(func(h *http.ClientConn) { // notice when the peer closes the connection
		if err := h.Err(); err != nil {
			c.leave(plain(err))
		}
	})
	return c, nil
}

// plain strips the details that vary between attempts, such as the local port, so that each error is logged
// only once.
func plain(err error) error {
	var at *net.OpError
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("no response within %v", silence)
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE): // which one we get depends on timing
		return errors.New("the peer closed the connection")
	case errors.As(err, &at):
		return at.Err
	}
	return err
}

// listening is a connection that records when it last received data.
type listening struct {
	net.Conn
	heard *atomic.Int64
}

// Read implements net.Conn.
func (l listening) Read(b []byte) (int, error) {
	n, err := l.Conn.Read(b)
	if n > 0 {
		l.heard.Store(int64(time.Since(begin)))
	}
	return n, err
}

// watch sends heartbeats and reports their round-trip times until the connection fails, and then closes it. A
// late heartbeat is tolerated while other data is arriving, because the peer may be busy with a large message.
func (c *regionConn) watch(ctx context.Context, onHeartbeat func(time.Duration)) {
	defer c.http.Close()
	tick := time.NewTicker(heartbeatInterval)
	defer tick.Stop()
	for {
		began := time.Now()
		heartbeat, cancel := context.WithTimeout(ctx, silence)
		_, err := c.request(heartbeat, http.MethodGet, nil)
		cancel()
		switch {
		case err == nil:
			onHeartbeat(time.Since(began))
		case ctx.Err() != nil:
			c.leave(ctx.Err())
			return
		case !errors.Is(err, context.DeadlineExceeded):
			c.leave(plain(err))
			return
		case time.Since(begin)-time.Duration(c.heard.Load()) > silence:
			c.leave(fmt.Errorf("no heartbeat for %v", silence))
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
		if c.isLeft() && c.http.InFlight() == 0 {
			return
		}
	}
}

// leave stops using the connection for new messages. In-flight messages can still complete.
func (c *regionConn) leave(why error) {
	c.once.Do(func() {
		c.why = why
		close(c.left)
	})
}

func (c *regionConn) isLeft() bool {
	select {
	case <-c.left:
		return true
	default:
		return false
	}
}

// wait blocks until leave is called, and returns the reason.
func (c *regionConn) wait(ctx context.Context) error {
	select {
	case <-c.left:
		return c.why
	case <-ctx.Done():
		return ctx.Err()
	}
}

// ask sends a message and returns the response.
func (c *regionConn) ask(ctx context.Context, message []byte) ([]byte, error) {
	return c.request(ctx, http.MethodPost, message)
}

// request sends a heartbeat (GET) or a message (POST). The error is a *rejection if every node in the region
// would reject it, and an *elsewhere if another node might succeed.
func (c *regionConn) request(ctx context.Context, method string, message []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.url+pathPrefix+url.PathEscape(c.region), bytes.NewReader(message))
	if err != nil {
		return nil, err
	}
	req.Header.Set(clusterHeader, c.own())
	resp, err := c.http.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK {
		c.cluster.Store(resp.Header.Get(clusterHeader))
		response, err := io.ReadAll(io.LimitReader(resp.Body, MaxMessageBytes+1))
		if err == nil && len(response) > MaxMessageBytes {
			err = &rejection{fmt.Sprintf("the response is larger than %d bytes", MaxMessageBytes)}
		}
		return response, err
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxTextBytes))
	if err != nil {
		return nil, err
	}
	why := strings.TrimSpace(string(text))
	if resp.StatusCode == statusRejected {
		return nil, &rejection{why}
	}
	return nil, &elsewhere{why}
}
