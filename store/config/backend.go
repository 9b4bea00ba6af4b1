package config

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"time"
)

// HTTPProxy says where requests go (plugin HTTP_PROXY, required at the domain).
type HTTPProxy struct {
	// URL is the backend: http or https, host, optional port and
	// path. The path is put before the request's. It is empty where there are
	// Targets.
	URL string `json:"url,omitempty"`
	// Targets are the backends where there are several, up to
	// MaxTargets. All that follows is ours, not the original's.
	Targets []Target `json:"targets,omitempty"`
	// Balance is LeastRequests, RoundRobin or Hash; empty means the first.
	Balance string `json:"balance,omitempty"`
	// HashHeader is the header that Hash goes by; empty means the client's
	// address.
	HashHeader string `json:"hashHeader,omitempty"`
	// HealthCheck asks each target again and again; nil: nobody does.
	HealthCheck *HealthCheck `json:"healthCheck,omitempty"`
	// CACertificate is the certificates, in PEM, that alone are trusted at https
	// servers; empty means those that the node trusts.
	CACertificate string `json:"caCertificate,omitempty"`
	// ClientCertificate is shown to https servers; nil: none is.
	ClientCertificate *ClientCertificate `json:"clientCertificate,omitempty"`
	// HostHeader is HostOfTarget or HostOfClient; empty means the first.
	HostHeader string `json:"hostHeader,omitempty"`
	// RewriteRedirects makes a Location under the backend's address one
	// of the gateway's; nil means true.
	RewriteRedirects *bool `json:"rewriteRedirects,omitempty"`
	// MaxRequestBody is bytes of a request's body, up to 1 TiB; 0: what the node
	// allows, which more never is.
	MaxRequestBody int64 `json:"maxRequestBody,omitempty"`
	// TimeoutMillis takes the place of the node's --upstream-timeout; 0: that one
	// holds.
	TimeoutMillis int64 `json:"timeoutMillis,omitempty"`
	// Protocol is HTTP1, H2 or H2C; empty means the first.
	Protocol string `json:"protocol,omitempty"`
	// Retries is how often a request is sent again that brought no usable answer, 0 to 5.
	// RetryOn are the statuses that are not usable; nil means DefaultRetryOn.
	Retries int64 `json:"retries,omitempty"`
	RetryOn []int `json:"retryOn,omitempty"`
}

// Target is one of several backends.
type Target struct {
	// URL is as HTTPProxy.URL.
	URL string `json:"url"`
	// Weight is its share of the calls, beside the other targets', 0 to 1,000; nil
	// means 1. With 0 it gets no new calls.
	Weight *int64 `json:"weight,omitempty"`
}

// HealthCheck is a GET that a healthy target answers with 200 to 399, or a call of the health service
// of gRPC.
type HealthCheck struct {
	// Path is the whole path, perhaps with a query; empty with GRPC.
	Path string `json:"path,omitempty"`
	// GRPC asks the health service (grpc.health.v1.Health) for Service; empty: the whole server.
	GRPC    bool   `json:"grpc,omitempty"`
	Service string `json:"service,omitempty"`
	// IntervalSeconds is the pause between two checks of a target, 1 to 3,600; 0
	// means DefaultCheckInterval.
	IntervalSeconds int64 `json:"intervalSeconds,omitempty"`
	// TimeoutMillis bounds one check, 10 to 60,000; 0 means DefaultCheckTimeout.
	TimeoutMillis int64 `json:"timeoutMillis,omitempty"`
}

// ClientCertificate is a certificate with its private key, both in PEM.
type ClientCertificate struct {
	// Certificate is the certificate, then those between it and its CA.
	Certificate string `json:"certificate"`
	// Key is the certificate's, without a passphrase.
	Key string `json:"key"`
}

// Proxy says where the requests of an endpoint go.
func (d *Domain) Proxy(e *Endpoint) *HTTPProxy {
	if e.Plugins.HTTPProxy != nil {
		return e.Plugins.HTTPProxy
	}
	return d.Plugins.HTTPProxy
}

// MaxTargets bounds the targets of one HTTP_PROXY.
const MaxTargets = 64

// What a field of HTTP_PROXY means that is left out.
const (
	DefaultCheckInterval = 10 * time.Second
	DefaultCheckTimeout  = 2 * time.Second
)

// The words of Balance, the first is meant where it is empty.
const (
	LeastRequests = "leastRequests"
	RoundRobin    = "roundRobin"
	Hash          = "hash"
)

// The words of Protocol, the first is meant where it is empty.
const (
	HTTP1 = "http1"
	H2    = "h2"
	H2C   = "h2c"
)

// The words of HostHeader, the first is meant where it is empty.
const (
	HostOfTarget = "target"
	HostOfClient = "client"
)

// DefaultRetryOn are the statuses after which a request is sent again, if retries allow it.
var DefaultRetryOn = []int{502, 503, 504}

// Pair is the certificate as crypto/tls takes it. Its error repeats nothing of
// the key.
func (c *ClientCertificate) Pair() (tls.Certificate, error) {
	pair, err := tls.X509KeyPair([]byte(c.Certificate), []byte(c.Key))
	if err != nil {
		return pair, errors.New("is not the private key of the certificate: must be its key in PEM, without a passphrase")
	}
	return pair, nil
}

// Roots are the certificates that are trusted at the domain's backends,
// nil where the domain says nothing.
func (p *HTTPProxy) Roots() (*x509.CertPool, error) {
	if p.CACertificate == "" {
		return nil, nil
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM([]byte(p.CACertificate)) {
		return nil, errors.New("caCertificate has no certificate in PEM")
	}
	return pool, nil
}

// Servers lists the domain's backends.
func (p *HTTPProxy) Servers() []Target {
	if len(p.Targets) == 0 {
		return []Target{{URL: p.URL}}
	}
	return p.Targets
}

// Share is Weight with its default.
func (t *Target) Share() int64 {
	if t.Weight == nil {
		return 1
	}
	return *t.Weight
}

// RewritesRedirects is RewriteRedirects with its default.
func (p *HTTPProxy) RewritesRedirects() bool {
	return p.RewriteRedirects == nil || *p.RewriteRedirects
}

// Interval is IntervalSeconds with its default.
func (h *HealthCheck) Interval() time.Duration {
	if h.IntervalSeconds == 0 {
		return DefaultCheckInterval
	}
	return time.Duration(h.IntervalSeconds) * time.Second
}

// Timeout is TimeoutMillis with its default.
func (h *HealthCheck) Timeout() time.Duration {
	if h.TimeoutMillis == 0 {
		return DefaultCheckTimeout
	}
	return time.Duration(h.TimeoutMillis) * time.Millisecond
}
