package upstream

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"time"
)

// Check is a health check. The check is either a GET, which passes with a status of 200 to 399, or
// a call of the gRPC health service, which passes with SERVING.
type Check struct {
	// Path is the whole path, optionally with a query. The path of the target's URL is not put
	// before Path.
	Path string
	// GRPC selects the gRPC health service. Service is the service to ask about; empty means the
	// whole server.
	GRPC    bool
	Service string
	// Interval is the pause between two checks of a target, plus or minus 10 %. Timeout bounds one
	// check: the connection and the response head.
	Interval, Timeout time.Duration
}

const (
	// checksToFail is the number of checks in a row that must fail before the target counts as
	// failing. One check may be lost. One passed check is enough to return.
	checksToFail = 2
	// recheckAfter is the longest pause after a first failed check. The next check then decides.
	recheckAfter = time.Second
	// checksAtOnce bounds the checks of a Group that run at the same time.
	checksAtOnce = 8
)

// Start begins the checks, if the Group has any. Start must be called at most once, and Stop must
// follow.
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

// Stop cancels the running checks and waits for their end. Stop may be called without Start, and
// more than once.
func (g *Group) Stop() {
	if g.stop != nil {
		g.stop()
	}
	g.running.Wait()
}

func (g *Group) watch(ctx context.Context, t *target, slots chan struct{}) {
	ask := t.server.checker()
	failed := 0
	// The random start spreads the checks of all domains over time.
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
		err := ask(ctx, g.check)
		<-slots
		if ctx.Err() != nil {
			return
		}
		failed = g.checked(t, err, failed)
		pause := g.check.Interval
		if failed > 0 && failed < checksToFail {
			pause = min(pause, recheckAfter)
		}
		timer.Reset(pause - pause/10 + rand.N(pause/5))
	}
}

// checker returns a function that checks the backend once. Each check makes a new connection: a
// kept connection would not show that the backend accepts no new connections.
func (s *Server) checker() func(context.Context, *Check) error {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		c, err := s.dialContext(ctx)
		if err != nil {
			return nil, err
		}
		return c.Conn, nil
	}
	transport := &http.Transport{
		DialContext: dial, DialTLSContext: dial, // the same addresses and TLS as for calls
		DisableKeepAlives: true, DisableCompression: true,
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
		return askHealth(ctx, origin, c.Service)
	}
	return http.NewRequestWithContext(ctx, http.MethodGet, origin+c.Path, nil)
}
