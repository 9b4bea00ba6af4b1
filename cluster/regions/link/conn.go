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
	// maxSilence is how long a peer may send nothing after a heartbeat before the connection is dropped. It allows
	// for three TCP retransmissions.
	maxSilence = 3 * time.Second
	// redialEvery is the interval between overlapping attempts to connect to a silent address.
	redialEvery = 700 * time.Millisecond
	// maxTextBytes limits the length of a peer's error message.
	maxTextBytes = 2 << 10
)

// regionConn is a connection to a node in another region.
type regionConn struct {
	url          string // https://HOST:PORT
	region       string
	localCluster func() string // returns this cluster's ID
	http         *http.ClientConn
	// cluster is the peer's cluster ID, which is empty until the first heartbeat succeeds.
	cluster  atomic.Value
	lastRead *atomic.Int64 // when the peer last sent data, in ns since clockStart

	once    sync.Once
	retired chan struct{} // closed by retire
	reason  error         // the reason passed to retire
}

// clockStart is the monotonic reference time for regionConn.lastRead.
var clockStart = time.Now()

// rejection is an error that every node in the region would return.
type rejection struct{ text string }

func (r *rejection) Error() string { return r.text }

// nodeUnavailable is an error from a node that can't respond right now, although another node in its region might.
type nodeUnavailable struct{ text string }

func (e *nodeUnavailable) Error() string { return e.text }

// dialRepeatedly is like dial, but starts further attempts while the first one is silent, and returns the first
// outcome. An attempt that began during an outage has lost its packets, so it may hang even after the link is
// back.
func dialRepeatedly(
	ctx context.Context, tlsConfig *tls.Config, address, region string, localCluster func() string,
) (*regionConn, error) {
	type outcome struct {
		c   *regionConn
		err error
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	outcomes := make(chan outcome)
	running := 0
	tick := time.NewTicker(redialEvery)
	defer tick.Stop()

	for {
		running++
		go func() {
			c, err := dial(ctx, tlsConfig, address, region, localCluster)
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
func dial(
	ctx context.Context, tlsConfig *tls.Config, address, region string, localCluster func() string,
) (*regionConn, error) {
	ctx, cancel := context.WithTimeout(ctx, maxSilence)
	defer cancel()

	u, err := url.Parse(address)
	if err != nil {
		return nil, err
	}

	c := &regionConn{
		url:          strings.TrimSuffix(address, "/"),
		region:       region,
		localCluster: localCluster,
		lastRead:     new(atomic.Int64),
		retired:      make(chan struct{}),
	}
	transport := &http.Transport{
		TLSClientConfig: tlsConfig.Clone(), // a transport modifies its TLS config
		Protocols:       new(http.Protocols),
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			raw, err := new(net.Dialer).DialContext(ctx, network, addr)
			return trackedConn{raw, c.lastRead}, err
		},
	}
	transport.Protocols.SetHTTP2(true)

	port := u.Port()
	if port == "" {
		port = "443"
	}
	c.http, err = transport.NewClientConn(ctx, "https", net.JoinHostPort(u.Hostname(), port))
	if err != nil {
		return nil, normalizeError(err)
	}
	if _, err := c.request(ctx, http.MethodGet, nil); err != nil {
		_ = c.http.Close()
		return nil, normalizeError(err)
	}

	c.http.SetStateHook(func(h *http.ClientConn) { // notice when the peer closes the connection
		if err := h.Err(); err != nil {
			c.retire(normalizeError(err))
		}
	})
	return c, nil
}

// normalizeError strips the details that vary between attempts, such as the local port, so that each error is logged
// only once.
func normalizeError(err error) error {
	var opErr *net.OpError
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("no response within %v", maxSilence)
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		// Which one we get depends on timing.
		return errors.New("the peer closed the connection")
	case errors.As(err, &opErr):
		return opErr.Err
	}
	return err
}

// trackedConn is a connection that records when it last received data.
type trackedConn struct {
	net.Conn
	lastRead *atomic.Int64
}

// Read implements net.Conn.
func (l trackedConn) Read(b []byte) (int, error) {
	n, err := l.Conn.Read(b)
	if n > 0 {
		l.lastRead.Store(int64(time.Since(clockStart)))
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
		heartbeat, cancel := context.WithTimeout(ctx, maxSilence)
		_, err := c.request(heartbeat, http.MethodGet, nil)
		cancel()

		switch {
		case err == nil:
			onHeartbeat(time.Since(began))
		case ctx.Err() != nil:
			c.retire(ctx.Err())
			return
		case !errors.Is(err, context.DeadlineExceeded):
			c.retire(normalizeError(err))
			return
		case time.Since(clockStart)-time.Duration(c.lastRead.Load()) > maxSilence:
			c.retire(fmt.Errorf("no heartbeat for %v", maxSilence))
			return
		}

		select {
		case <-tick.C:
		case <-ctx.Done():
		}
		if c.isRetired() && c.http.InFlight() == 0 {
			return
		}
	}
}

// retire stops using the connection for new messages. In-flight messages can still complete.
func (c *regionConn) retire(reason error) {
	c.once.Do(func() {
		c.reason = reason
		close(c.retired)
	})
}

func (c *regionConn) isRetired() bool {
	select {
	case <-c.retired:
		return true
	default:
		return false
	}
}

// wait blocks until retire is called, and returns the reason.
func (c *regionConn) wait(ctx context.Context) error {
	select {
	case <-c.retired:
		return c.reason
	case <-ctx.Done():
		return ctx.Err()
	}
}

// ask sends a message and returns the response.
func (c *regionConn) ask(ctx context.Context, message []byte) ([]byte, error) {
	return c.request(ctx, http.MethodPost, message)
}

// request sends a heartbeat (GET) or a message (POST). The error is a *rejection if every node in the region
// would reject it, and a *nodeUnavailable if another node might succeed.
func (c *regionConn) request(ctx context.Context, method string, message []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.url+pathPrefix+url.PathEscape(c.region), bytes.NewReader(message))
	if err != nil {
		return nil, err
	}
	req.Header.Set(clusterHeader, c.localCluster())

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
	reason := strings.TrimSpace(string(text))
	if resp.StatusCode == statusRejected {
		return nil, &rejection{reason}
	}
	return nil, &nodeUnavailable{reason}
}
