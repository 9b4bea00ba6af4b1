package config

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"time"
)

// HTTPProxy configures the HTTP_PROXY plugin, which forwards requests to the backend. Every API has one.
type HTTPProxy struct {
	// URL is the backend's http or https URL. Its path, if any, is prepended to the request path. It is empty
	// if Targets is set.
	URL string `json:"url,omitempty"`
	// Targets lists up to MaxTargets backends. This field and the following ones are Tollgate extensions to the
	// TOAST format.
	Targets []Target `json:"targets,omitempty"`
	// Balance is LeastRequests (the default), RoundRobin, Hash or InOrder.
	Balance string `json:"balance,omitempty"`
	// HashHeader names the header that Hash uses. The default is to hash the client address.
	HashHeader string `json:"hashHeader,omitempty"`
	// HealthCheck, if set, enables active health checks.
	HealthCheck *HealthCheck `json:"healthCheck,omitempty"`
	// CACertificate holds PEM certificates that replace the node's trusted roots for https backends.
	CACertificate string `json:"caCertificate,omitempty"`
	// ClientCertificate, if set, is presented to https backends.
	ClientCertificate *ClientCertificate `json:"clientCertificate,omitempty"`
	// HostHeader is HostOfTarget (the default) or HostOfClient.
	HostHeader string `json:"hostHeader,omitempty"`
	// Host, if set, is a fixed Host header, which excludes HostOfClient. ServerName, if set, replaces the URL's
	// host in TLS handshakes. Only the native format has these two fields.
	Host       string `json:"host,omitempty"`
	ServerName string `json:"serverName,omitempty"`
	// RewriteRedirects rewrites Location headers so that they point at the gateway instead of the backend. It
	// defaults to true.
	RewriteRedirects *bool `json:"rewriteRedirects,omitempty"`
	// MaxRequestBody limits the request body in bytes, up to 1 TiB. The node's limit always applies as well.
	// Zero means that only the node's limit applies.
	MaxRequestBody int64 `json:"maxRequestBody,omitempty"`
	// TimeoutMillis, if not 0, overrides the node's --upstream-timeout.
	TimeoutMillis int64 `json:"timeoutMillis,omitempty"`
	// Protocol is HTTP1 (the default), H2 or H2C.
	Protocol string `json:"protocol,omitempty"`
	// Retries is how many times, from 0 to 5, a request is retried if it gets no usable response. RetryOn lists
	// the statuses that trigger a retry, and defaults to DefaultRetryOn.
	Retries int64 `json:"retries,omitempty"`
	RetryOn []int `json:"retryOn,omitempty"`
}

// Target is one of several backends.
type Target struct {
	// URL has the same form as HTTPProxy.URL.
	URL string `json:"url"`
	// Weight is the target's relative share of requests, from 0 to 1,000, and defaults to 1. A target with
	// weight 0 gets no new requests.
	Weight *int64 `json:"weight,omitempty"`

	// Name, if set, replaces the host and port in metrics and logs. Only the native format has this field and the
	// following ones.
	Name string `json:"name,omitempty"`
	// Type is set if the target is a provider of an API with LLM.
	Type ProviderType `json:"type,omitempty"`
	// Models maps the models that the target serves, which may contain * wildcards, to its own names for them. An
	// empty value keeps the client's name. If Models is nil, the target serves every model.
	Models map[string]string `json:"models,omitempty"`
	// Limits cap what the target is sent. An API's targets with the same Name have the same limits.
	Limits []Limit `json:"limits,omitempty"`
	// RequestHeaders are set on the requests to this target only.
	RequestHeaders map[string]string `json:"requestHeaders,omitempty"`
}

// HealthCheck configures an active health check: either a GET that must return a status from 200 to 399, or a
// call to the gRPC health service.
type HealthCheck struct {
	// Path is the full path, with an optional query. It is empty if GRPC is set.
	Path string `json:"path,omitempty"`
	// GRPC queries grpc.health.v1.Health for Service, or for the whole server if Service is empty.
	GRPC    bool   `json:"grpc,omitempty"`
	Service string `json:"service,omitempty"`
	// IntervalSeconds is the time between checks of a target, from 1 to 3,600. Zero means DefaultCheckInterval.
	IntervalSeconds int64 `json:"intervalSeconds,omitempty"`
	// TimeoutMillis is the timeout per check, from 10 to 60,000. Zero means DefaultCheckTimeout.
	TimeoutMillis int64 `json:"timeoutMillis,omitempty"`
}

// ClientCertificate is a certificate and its private key, both in PEM.
type ClientCertificate struct {
	// Certificate is the leaf certificate, followed by any intermediates.
	Certificate string `json:"certificate"`
	// Key is the unencrypted private key.
	Key string `json:"key"`
}

// Proxy returns the backend configuration that applies to an endpoint.
func (a *API) Proxy(e *Endpoint) *HTTPProxy {
	if e.Plugins.HTTPProxy != nil {
		return e.Plugins.HTTPProxy
	}
	return a.Plugins.HTTPProxy
}

// MaxTargets is the maximum number of targets per HTTP_PROXY.
const MaxTargets = 64

// Health check defaults.
const (
	DefaultCheckInterval = 10 * time.Second
	DefaultCheckTimeout  = 2 * time.Second
)

// Values of HTTPProxy.Balance.
const (
	LeastRequests = "leastRequests"
	RoundRobin    = "roundRobin"
	Hash          = "hash"
	InOrder       = "inOrder"
)

// Values of HTTPProxy.Protocol.
const (
	HTTP1 = "http1"
	H2    = "h2"
	H2C   = "h2c"
)

// Values of HTTPProxy.HostHeader.
const (
	HostOfTarget = "target"
	HostOfClient = "client"
)

// DefaultRetryOn lists the statuses that trigger a retry by default.
var DefaultRetryOn = []int{502, 503, 504}

// Pair returns the certificate for use with crypto/tls. Its error reveals nothing about the key.
func (c *ClientCertificate) Pair() (tls.Certificate, error) {
	pair, err := tls.X509KeyPair([]byte(c.Certificate), []byte(c.Key))
	if err != nil {
		return pair, errors.New("does not match the certificate: must be its private key in PEM, without a passphrase")
	}
	return pair, nil
}

// Roots returns the CA certificates to trust for backends, or nil if none are configured.
func (p *HTTPProxy) Roots() (*x509.CertPool, error) {
	if p.CACertificate == "" {
		return nil, nil
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM([]byte(p.CACertificate)) {
		return nil, errors.New("caCertificate contains no PEM certificate")
	}
	return pool, nil
}

// Servers returns the backends, whether they are given as URL or as Targets.
func (p *HTTPProxy) Servers() []Target {
	if len(p.Targets) == 0 {
		return []Target{{URL: p.URL}}
	}
	return p.Targets
}

// Share returns Weight or its default.
func (t *Target) Share() int64 {
	if t.Weight == nil {
		return 1
	}
	return *t.Weight
}

// RewritesRedirects returns RewriteRedirects or its default.
func (p *HTTPProxy) RewritesRedirects() bool {
	return p.RewriteRedirects == nil || *p.RewriteRedirects
}

// Interval returns the check interval or its default.
func (h *HealthCheck) Interval() time.Duration {
	if h.IntervalSeconds == 0 {
		return DefaultCheckInterval
	}
	return time.Duration(h.IntervalSeconds) * time.Second
}

// Timeout returns the check timeout or its default.
func (h *HealthCheck) Timeout() time.Duration {
	if h.TimeoutMillis == 0 {
		return DefaultCheckTimeout
	}
	return time.Duration(h.TimeoutMillis) * time.Millisecond
}
