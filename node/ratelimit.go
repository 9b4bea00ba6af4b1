package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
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
	for _, of := range [][2]string{{flagRateLimitListen, c.Listen}, {flagRateLimitHTTP, c.HTTP}} {
		if of[1] == "" {
			continue
		}
		if err := cluster.CheckListen(of[1]); err != nil {
			errs = append(errs, fmt.Errorf("--%s %q: %w", of[0], of[1], err))
		}
	}
	if (c.TLSCert == "") != (c.TLSKey == "") {
		errs = append(errs, fmt.Errorf("--%s and --%s: must be set together", flagRateLimitCert, flagRateLimitKey))
	}
	if c.ClientCA != "" && c.TLSCert == "" {
		errs = append(errs, fmt.Errorf("--%s: client certificates need TLS, so also set --%s and --%s", flagRateLimitCA, flagRateLimitCert, flagRateLimitKey))
	}
	return errs
}

// newRateLimits creates the rate limit service, which rejects requests until SetOpen is called.
func (n *Node) newRateLimits() *ratelimit.Service {
	return ratelimit.New(ratelimit.Config{
		Quota: n.cluster, Reading: n.callerReading, Wait: n.cfg.QuotaWait,
		Now:     n.cluster.Refresh,
		Headers: n.cfg.RateLimit.Headers, Clock: n.cfg.Clock,
		Registerer: n.registry, MetricsLimits: n.cfg.DataPlane.MetricsEndpoints,
	})
}

// callerReading returns this replica's view of the caller's counter for the request's endpoint.
func (n *Node) callerReading(c *quota.Request, now int64) quota.Reading {
	for _, r := range n.store.CallerReadings(c.Owner, now, c.Caller.CallerBy) {
		if r.Endpoint == c.Endpoint {
			return r
		}
	}
	return quota.Reading{}
}

// watchRateLimitTLS loads the rate limit service's certificates and watches them for changes.
func (n *Node) watchRateLimitTLS() error {
	of := &n.cfg.RateLimit
	if of.TLSCert == "" {
		return nil
	}
	files := []string{of.TLSCert, of.TLSKey}
	if of.ClientCA != "" {
		files = append(files, of.ClientCA)
	}
	return n.watchFiles("--"+flagRateLimitCert, func() error {
		pair, err := readPair(flagRateLimitCert, of.TLSCert, flagRateLimitKey, of.TLSKey)
		if err != nil {
			return err
		}
		c := &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: []string{"h2", "http/1.1"}, Certificates: []tls.Certificate{pair}}
		if of.ClientCA != "" {
			if c.ClientCAs, err = readRoots(of.ClientCA); err != nil {
				return fmt.Errorf("--%s %w", flagRateLimitCA, err)
			}
			c.ClientAuth = tls.RequireAndVerifyClientCert
		}
		n.secrets.limits.Store(c)
		return nil
	}, files...)
}

// openRateLimits starts the rate limit service on its configured ports.
func (n *Node) openRateLimits() (func(context.Context) error, error) {
	var secured *tls.Config
	if n.secrets.limits.Load() != nil {
		secured = &tls.Config{
			MinVersion: tls.VersionTLS12, NextProtos: []string{"h2", "http/1.1"},
			GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return n.secrets.limits.Load(), nil },
		}
	}
	var wg sync.WaitGroup
	var stops []func(context.Context) error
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
		server := n.limits.GRPC(secured)
		stops = append(stops, func(ctx context.Context) error {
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
		})
		wg.Go(func() {
			if err := server.Serve(l); err != nil {
				n.fail(fmt.Errorf("--%s %s: %w", flagRateLimitListen, l.Addr(), err))
			}
		})
	}
	if addr := n.cfg.RateLimit.HTTP; addr != "" {
		l, err := n.cfg.Network.Listen(addr)
		if err != nil {
			return stop, listenError(flagRateLimitHTTP, addr, err)
		}
		n.rateLimitHTTPAddr = l.Addr().String()
		server := n.limits.HTTP(n.cfg.Logger, secured)
		stops = append(stops, func(ctx context.Context) error {
			if server.Shutdown(ctx) != nil {
				return server.Close() // the deadline has passed
			}
			return nil
		})
		wg.Go(func() {
			serve := func() error { return server.Serve(l) }
			if secured != nil {
				serve = func() error { return server.ServeTLS(l, "", "") }
			}
			if err := serve(); !errors.Is(err, http.ErrServerClosed) {
				n.fail(fmt.Errorf("--%s %s: %w", flagRateLimitHTTP, l.Addr(), err))
			}
		})
	}
	return stop, nil
}

// RateLimitAddr and RateLimitHTTPAddr return the rate limit service's gRPC and JSON addresses, or "" if the
// port is disabled.
func (n *Node) RateLimitAddr() string     { return n.rateLimitAddr }
func (n *Node) RateLimitHTTPAddr() string { return n.rateLimitHTTPAddr }
