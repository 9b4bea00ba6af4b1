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
	// heartbeatInterval is the time between two greetings on a connection.
	heartbeatInterval = time.Second
	// silence is how long a node may send nothing, although it was greeted, before its connection ends.
	// Within this time, TCP repeats a lost packet three times.
	silence = 3 * time.Second
	// redialEvery is the interval between overlapping attempts to connect to a silent address.
	redialEvery = 700 * time.Millisecond
	// maxTextBytes limits the text of an error from the other end.
	maxTextBytes = 2 << 10
)

// regionConn is a connection to a node of another region.
type regionConn struct {
	url    string // https://HOST:PORT
	region string
	own    func() string // ID of this cluster
	http   *http.ClientConn
	// cluster is the ID of the cluster at the other end; empty until a greeting was answered.
	cluster atomic.Value
	heard   *atomic.Int64 // when the node last sent something, in ns since begin

	once sync.Once
	left chan struct{} // closed by leave
	why  error         // why it was left
}

// begin is what conn.heard counts from: a clock that nobody sets.
var begin = time.Now()

// rejection is an error that every node of the region would return.
type rejection struct{ text string }

func (r *rejection) Error() string { return r.text }

// elsewhere is the error of a node that cannot answer now. Another node of the region may be able to.
type elsewhere struct{ text string }

func (e *elsewhere) Error() string { return e.text }

// dialRepeatedly is like dial, but starts further attempts while the first one is silent, and returns the
// first outcome. An attempt that began during an outage may hang although the link has returned, because its
// packets were dropped.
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

// dial connects to a node, and makes sure that it belongs to the region.
func dial(ctx context.Context, secure *tls.Config, address, region string, own func() string) (*regionConn, error) {
	ctx, cancel := context.WithTimeout(ctx, silence)
	defer cancel()
	u, err := url.Parse(address)
	if err != nil {
		return nil, err
	}
	c := &regionConn{url: strings.TrimSuffix(address, "/"), region: region, own: own, heard: new(atomic.Int64), left: make(chan struct{})}
	transport := &http.Transport{
		TLSClientConfig: secure.Clone(), // a transport changes its configuration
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
	c.http.SetStateHook(func(h *http.ClientConn) { // the other end may close the connection
		if err := h.Err(); err != nil {
			c.leave(plain(err))
		}
	})
	return c, nil
}

// plain removes what differs between two attempts from an error, such as the local port. The log has each error once.
func plain(err error) error {
	var at *net.OpError
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("no answer within %v", silence)
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE): // which one, is chance
		return errors.New("the other end closed the connection")
	case errors.As(err, &at):
		return at.Err
	}
	return err
}

// listening is a connection that notes when something arrives.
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

// watch greets the node until the connection is over, and tells how long each greeting took. It closes
// the connection. A node that is busy with a large message may answer late, but it does not fall silent.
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
			c.leave(fmt.Errorf("no sign of life for %v", silence))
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

// leave ends the use of the connection for new messages. Messages under way can still end.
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

// wait returns why the connection was left.
func (c *regionConn) wait(ctx context.Context) error {
	select {
	case <-c.left:
		return c.why
	case <-ctx.Done():
		return ctx.Err()
	}
}

// ask brings a message to the node.
func (c *regionConn) ask(ctx context.Context, message []byte) ([]byte, error) {
	return c.request(ctx, http.MethodPost, message)
}

// request sends one request: a greeting with GET, a message with POST. The error is a *refusal if other nodes would
// refuse, too, and *elsewhere if another node may answer.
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
			err = &rejection{fmt.Sprintf("the answer has more than %d bytes", MaxMessageBytes)}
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
