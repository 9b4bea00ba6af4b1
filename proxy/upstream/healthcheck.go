package upstream

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"time"

	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"
)

// Check is an active health check. It is either a GET that must return a status from 200 to 399, or a gRPC
// health call that must return SERVING.
type Check struct {
	// Path is an absolute path with an optional query. The target's base path is not prepended.
	Path string
	// GRPC selects the gRPC health protocol. Service is the service to check, or empty for the whole server.
	GRPC    bool
	Service string
	// Interval is the time between a target's checks, with 10% jitter. Timeout limits the time to connect and
	// receive the response head.
	Interval, Timeout time.Duration
}

const (
	// checksToFail is the number of consecutive failed checks that mark a target as failing. Requiring two
	// tolerates one lost check. A single successful check restores the target.
	checksToFail = 2
	// recheckAfter caps the interval after a first failed check.
	recheckAfter = time.Second
	// checksAtOnce limits a Group's concurrent checks.
	checksAtOnce = 8
)

// Start starts the health checks, if any. It may be called at most once, and must be followed by Stop.
func (g *Group) Start() {
	if g.check == nil {
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	g.stop = stop
	slots := make(chan struct{}, checksAtOnce)
	for _, t := range g.targets {
		g.running.Go(func() { g.watch(ctx, t, slots) })
	}
}

// Stop cancels the health checks and waits for them. It is safe to call repeatedly or without Start.
func (g *Group) Stop() {
	if g.stop != nil {
		g.stop()
	}
	g.running.Wait()
}

func (g *Group) watch(ctx context.Context, t *target, slots chan struct{}) {
	runCheck := t.server.checker()
	failed := 0
	// A random initial delay spreads out the checks of different APIs.
	timer := time.NewTimer(rand.N(min(g.check.Interval, recheckAfter)))
	defer timer.Stop()

	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return
		}
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}

		err := runCheck(ctx, g.check)
		<-slots
		if ctx.Err() != nil {
			return
		}

		failed = g.recordCheck(t, err, failed)
		interval := g.check.Interval
		if failed > 0 && failed < checksToFail {
			interval = min(interval, recheckAfter)
		}
		timer.Reset(interval - interval/10 + rand.N(interval/5))
	}
}

// checker returns a function that checks the backend once. Each check opens a new connection, because a reused
// one would hide a backend that has stopped accepting connections.
func (s *Server) checker() func(context.Context, *Check) error {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		c, err := s.dialContext(ctx)
		if err != nil {
			return nil, err
		}
		return c.Conn, nil
	}

	transport := &http.Transport{
		DialContext:            dial,
		DialTLSContext:         dial, // same addresses and TLS settings as requests
		DisableKeepAlives:      true,
		DisableCompression:     true,
		MaxResponseHeaderBytes: int64(s.cfg.MaxHeader),
	}
	if s.cfg.Protocol == HTTP2 {
		transport.Protocols = new(http.Protocols)
		transport.Protocols.SetHTTP2(s.tls != nil)
		transport.Protocols.SetUnencryptedHTTP2(s.tls == nil)
	}

	origin := "http://" + s.host
	if s.tls != nil {
		origin = "https://" + s.host
	}

	return func(ctx context.Context, check *Check) error {
		ctx, cancel := context.WithTimeout(ctx, check.Timeout)
		defer cancel()
		req, err := check.request(ctx, origin)
		if err != nil {
			return err
		}
		req.Host = s.hostHeader
		req.Header.Set("User-Agent", "tollgate-check")

		resp, err := transport.RoundTrip(req) // RoundTrip follows no redirects
		if err != nil {
			return err
		}
		defer resp.Body.Close()

		if check.GRPC {
			return readHealth(resp)
		}
		if resp.StatusCode < 200 || resp.StatusCode > 399 {
			return fmt.Errorf("status %d", resp.StatusCode)
		}
		return nil
	}
}

func (c *Check) request(ctx context.Context, origin string) (*http.Request, error) {
	if c.GRPC {
		return newHealthRequest(ctx, origin, c.Service)
	}
	return http.NewRequestWithContext(ctx, http.MethodGet, origin+c.Path, nil)
}

// messageHead is the size of a gRPC message prefix, which is a compression flag and a four-byte length.
const messageHead = 5

// maxHealth limits the size of a gRPC health response, in bytes.
const maxHealth = 1 << 10

// newHealthRequest builds a request for grpc.health.v1.Health/Check.
func newHealthRequest(ctx context.Context, origin, service string) (*http.Request, error) {
	message, err := proto.Marshal(&grpc_health_v1.HealthCheckRequest{Service: service})
	if err != nil {
		return nil, err
	}

	framed := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, origin+"/grpc.health.v1.Health/Check", bytes.NewReader(framed))
	if err == nil {
		req.Header.Set("Content-Type", "application/grpc")
		req.Header.Set("Te", "trailers")
	}
	return req, err
}

// readHealth returns an error unless the health service responds with SERVING.
func readHealth(resp *http.Response) error {
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxHealth)) // the trailers follow the body
	if err != nil {
		return err
	}

	status, message := resp.Trailer.Get("Grpc-Status"), resp.Trailer.Get("Grpc-Message")
	if status == "" { // a response without a message has the status in its header
		status, message = resp.Header.Get("Grpc-Status"), resp.Header.Get("Grpc-Message")
	}
	if resp.StatusCode != http.StatusOK || status != "0" {
		return fmt.Errorf("the health service returned HTTP %d, grpc-status %q %s", resp.StatusCode, status, message)
	}

	var health grpc_health_v1.HealthCheckResponse
	if len(body) < messageHead || body[0] != 0 {
		return errors.New("the health service returned no message")
	}
	if err := proto.Unmarshal(body[messageHead:], &health); err != nil {
		return err
	}
	if health.Status != grpc_health_v1.HealthCheckResponse_SERVING {
		return fmt.Errorf("the health service reports %s", health.Status)
	}
	return nil
}
