package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/ratelimit"
	"github.com/tollgate/tollgate/store/quota"
)

// Flags for the rate limit service.
const (
	flagRateLimitListen = "ratelimit-listen"
	flagRateLimitHTTP   = "ratelimit-http"
	flagRateLimitCert   = "ratelimit-tls-cert"
	flagRateLimitKey    = "ratelimit-tls-key"
	flagRateLimitCA     = "ratelimit-client-ca"
)

// RateLimitConfig configures the ports of the rate limit service.
type RateLimitConfig struct {
	// Listen and HTTP are the optional host:port addresses for gRPC and JSON.
	Listen, HTTP string
	// TLSCert and TLSKey are PEM files that enable TLS on both ports. They are reloaded when they change.
	TLSCert, TLSKey string
	// ClientCA is a PEM file of roots. If it is set, clients must present a certificate.
	ClientCA string
	// Headers adds the RateLimit headers to responses.
	Headers bool
}

func (c *RateLimitConfig) problems() (errs []error) {
	ports := []struct{ flag, addr string }{{flagRateLimitListen, c.Listen}, {flagRateLimitHTTP, c.HTTP}}
	for _, port := range ports {
		if port.addr == "" {
			continue
		}
		if err := cluster.CheckListen(port.addr); err != nil {
			errs = append(errs, fmt.Errorf("--%s %q: %w", port.flag, port.addr, err))
		}
	}

	if (c.TLSCert == "") != (c.TLSKey == "") {
		errs = append(errs, fmt.Errorf("--%s and --%s: must be set together", flagRateLimitCert, flagRateLimitKey))
	}
	if c.ClientCA != "" && c.TLSCert == "" {
		errs = append(errs, fmt.Errorf("--%s: client certificates need TLS, so also set --%s and --%s",
			flagRateLimitCA, flagRateLimitCert, flagRateLimitKey))
	}
	return errs
}

// newRateLimits creates the rate limit service, which rejects requests until SetOpen is called.
func (n *Node) newRateLimits() *ratelimit.Service {
	return ratelimit.New(ratelimit.Config{
		Quota:         n.cluster,
		Reading:       n.callerReading,
		Wait:          n.cfg.QuotaWait,
		Now:           n.cluster.Refresh,
		Headers:       n.cfg.RateLimit.Headers,
		Clock:         n.cfg.Clock,
		Registerer:    n.registry,
		MetricsLimits: n.cfg.DataPlane.MetricsEndpoints,
	})
}

// callerReading returns this replica's view of the caller's counter for the request's endpoint.
func (n *Node) callerReading(request *quota.Request, now int64) quota.Reading {
	for _, r := range n.store.CallerReadings(request.Owner, now, request.Caller.CallerBy) {
		if r.Endpoint == request.Endpoint {
			return r
		}
	}
	return quota.Reading{}
}

// watchRateLimitTLS loads the rate limit service's certificates and watches them for changes.
func (n *Node) watchRateLimitTLS() error {
	cfg := &n.cfg.RateLimit
	if cfg.TLSCert == "" {
		return nil
	}

	files := []string{cfg.TLSCert, cfg.TLSKey}
	if cfg.ClientCA != "" {
		files = append(files, cfg.ClientCA)
	}

	return n.watchFiles("--"+flagRateLimitCert, func() error {
		pair, err := readPair(flagRateLimitCert, cfg.TLSCert, flagRateLimitKey, cfg.TLSKey)
		if err != nil {
			return err
		}

		c := &tls.Config{
			MinVersion:   tls.VersionTLS12,
			NextProtos:   []string{"h2", "http/1.1"},
			Certificates: []tls.Certificate{pair},
		}
		if cfg.ClientCA != "" {
			if c.ClientCAs, err = readRoots(cfg.ClientCA); err != nil {
				return fmt.Errorf("--%s %w", flagRateLimitCA, err)
			}
			c.ClientAuth = tls.RequireAndVerifyClientCert
		}

		n.secrets.rateLimits.Store(c)
		return nil
	}, files...)
}

// openRateLimits starts the rate limit service on its configured ports.
func (n *Node) openRateLimits() (stopFunc, error) {
	var tlsConfig *tls.Config
	if n.secrets.rateLimits.Load() != nil {
		tlsConfig = &tls.Config{
			MinVersion:         tls.VersionTLS12,
			NextProtos:         []string{"h2", "http/1.1"},
			GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return n.secrets.rateLimits.Load(), nil },
		}
	}

	var wg sync.WaitGroup
	var stops []stopFunc
	stop := func(ctx context.Context) error {
		var errs []error
		for _, stop := range stops {
			errs = append(errs, stop(ctx))
		}
		wg.Wait()
		return errors.Join(errs...)
	}

	if addr := n.cfg.RateLimit.Listen; addr != "" {
		l, err := n.cfg.Network.Listen(addr)
		if err != nil {
			return stop, listenError(flagRateLimitListen, addr, err)
		}
		n.rateLimitAddr = l.Addr().String()
		stops = append(stops, n.serveRateLimitGRPC(&wg, l, tlsConfig))
	}

	if addr := n.cfg.RateLimit.HTTP; addr != "" {
		l, err := n.cfg.Network.Listen(addr)
		if err != nil {
			return stop, listenError(flagRateLimitHTTP, addr, err)
		}
		n.rateLimitHTTPAddr = l.Addr().String()
		stops = append(stops, n.serveHTTP("--"+flagRateLimitHTTP, n.rateLimits.HTTP(n.cfg.Logger, tlsConfig), l))
	}
	return stop, nil
}

// serveRateLimitGRPC runs the gRPC server in a goroutine that it adds to wg.
func (n *Node) serveRateLimitGRPC(wg *sync.WaitGroup, l net.Listener, tlsConfig *tls.Config) stopFunc {
	server := n.rateLimits.GRPC(tlsConfig)
	wg.Go(func() {
		if err := server.Serve(l); err != nil {
			n.fail(fmt.Errorf("--%s %s: %w", flagRateLimitListen, l.Addr(), err))
		}
	})

	return func(ctx context.Context) error {
		done := make(chan struct{})
		go func() {
			server.GracefulStop()
			close(done)
		}()

		select {
		case <-done:
		case <-ctx.Done():
			server.Stop() // requests waiting for a leader end when the cluster step stops
		}
		return nil
	}
}

// RateLimitAddr and RateLimitHTTPAddr return the rate limit service's gRPC and JSON addresses, or "" if the
// port is disabled.
func (n *Node) RateLimitAddr() string     { return n.rateLimitAddr }
func (n *Node) RateLimitHTTPAddr() string { return n.rateLimitHTTPAddr }
