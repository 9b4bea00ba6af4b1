package proxy

import (
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/netip"
	"net/url"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/plugin/waitroom"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/telemetry/accesslog"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/catalog"
)

// Quota decides whether requests are within their quotas. See plugin.Quota for the contract.
type Quota = plugin.Quota

// Config configures a Proxy. Only Quota is required. Zero values select the defaults, and New rejects values
// that are out of range.
type Config struct {
	// Quota decides whether requests are within their quotas.
	Quota Quota
	// Usage reads a customer's own usage. If nil, the usagePath setting is ignored.
	Usage plugin.Usage
	// Funds, if set, tells a rejected LLM request how much money remains.
	Funds plugin.Funds
	// Turns, if set, shares a limit's units fairly with the requests that wait on other nodes.
	Turns waitroom.Turns
	// AwaitRoutes, if set, waits until every deploy that Quota knows of has been published. It returns false on timeout.
	AwaitRoutes func(timeout time.Duration) bool
	// Places allocates concurrency slots. If nil, APIs with concurrency limits are not served.
	Places plugin.Slots
	// Rejected, if set, is called for each request of a known consumer that gets one of the gateway's errors. It must not block.
	Rejected func(Rejection)
	// KeyUsed, if set, is called for each request that an API key has authenticated. It must not block.
	KeyUsed func(consumer *catalog.Consumer, key *catalog.Key)
	// Keys looks up consumers by API key. If nil, every key is unknown.
	Keys plugin.Keys
	// Logger receives per-request messages at debug level and operational messages at higher levels. The
	// default is slog.Default().
	Logger *slog.Logger
	// Registerer registers the metrics. The default is a private registry.
	Registerer prometheus.Registerer
	// MetricsEndpoints limits how many endpoints get separate metrics (1 to 1,000,000, default 10,000). An
	// API's remaining endpoints share one series.
	MetricsEndpoints int
	// Stats, if set, records request statistics for the endpoints that have separate metrics.
	Stats *reqstats.Recorder
	// AccessLog, if set, receives one line per request.
	AccessLog *accesslog.Log
	// Tracer, if set, records requests as trace spans. Otherwise traceparent is forwarded unchanged.
	Tracer telemetry.Tracer
	// LogQueries includes query strings in the access log.
	LogQueries bool
	// TLS configures connections to HTTPS backends. The default is the system roots and TLS 1.2 or later.
	TLS *tls.Config

	// DrainTimeout is how long Shutdown will let requests run, or 0 if that is unknown. A node sets it to its own.
	DrainTimeout time.Duration

	// KeysDir is the directory that stores each identity provider's last valid keys. If empty, they are kept
	// only in memory.
	KeysDir string
	// KeysAllowed returns an error if keys must not be fetched from a URL. If nil, every URL is allowed.
	KeysAllowed func(*url.URL) error

	// ClientTLS returns the TLS configuration for the next client connection. If nil, clients are served
	// without TLS.
	ClientTLS func() *tls.Config
	// TrustedProxies lists the subnets, as returned by subnet.Parse, of the proxies that are trusted to report
	// the client's address. They are exempt from MaxConnsPerClient.
	TrustedProxies []netip.Prefix
	// ProxyProtocol requires trusted proxies to begin each connection with a PROXY header. The header is never
	// read from other peers.
	ProxyProtocol bool
	// H2C accepts cleartext HTTP/2 with prior knowledge. Over TLS, the protocols in ClientTLS apply instead.
	H2C bool
	// RequireHTTPS rejects plain HTTP requests to HTTPS-only APIs with error 40301.
	RequireHTTPS bool

	// MaxConns limits client connections (1 to 1,000,000, default 10,000). Excess connections receive error
	// 50301 and are closed. Keep it below the open file limit.
	MaxConns int
	// MaxConnsPerClient limits connections per IPv4 address or IPv6 /64 (1 to 1,000,000, default half of
	// MaxConns). Excess connections receive error 42900 and are closed.
	MaxConnsPerClient int
	// MaxCallsPerClient limits in-flight requests per client (1 to 1,000,000, default 1,000). Excess requests
	// fail with error 42900.
	MaxCallsPerClient int
	// MaxHeader limits the size in bytes of a request or response head (4 KiB to 1 MiB, default 16 KiB). Each
	// connection may need a buffer of this size. Larger requests fail with error 43100, and larger responses
	// with error 50200.
	MaxHeader int
	// MaxHeaderFields limits the number of request header fields (10 to 10,000, default 200). Requests with
	// more fail with error 43100.
	MaxHeaderFields int
	// MaxRequestBody limits the request body size in bytes (up to 1 TiB, default unlimited). Larger requests
	// fail with error 41300.
	MaxRequestBody int64
	// BodyMemory limits the total bytes buffered for request bodies (1 MiB to 1 TiB, default 256 MiB). One
	// client may use an eighth of it. While a body is being received, it counts as its buffered bytes plus
	// body.Overhead, unless it fits in the connection's buffer of a few KiB. A request that would exceed the
	// limit fails with error 50301.
	BodyMemory int64
	// BodyBuffer is the number of bytes buffered per request or response body (4 KiB to 1 MiB, default 64 KiB).
	// Larger bodies are streamed.
	BodyBuffer int
	// AnswerMemory is the memory budget for responses. By default, responses get a separate budget equal to a
	// quarter of BodyMemory.
	AnswerMemory upstream.Memory

	// HeaderTimeout limits the time to receive a request header (10 ms to 10 min, default 10 s).
	HeaderTimeout time.Duration
	// BodyTimeout limits how long a client may stall while sending a request body (10 ms to 1 h, default 30 s).
	// There is no overall timeout, but after 10 s the client must average 240 bytes per second. Breaking either
	// rule fails the request with error 40800.
	BodyTimeout time.Duration
	// WriteTimeout limits how long a client may stall while reading a response (10 ms to 1 h, default 30 s).
	// The same minimum rate applies as for BodyTimeout.
	WriteTimeout time.Duration
	// IdleTimeout limits how long a client connection may be idle between requests (10 ms to 1 h, default 60
	// s).
	IdleTimeout time.Duration
	// TrustedIdleTimeout replaces IdleTimeout for TrustedProxies, and also applies before their first request
	// (10 ms to 1 h, default the larger of 650 s and IdleTimeout). A proxy with a longer idle timeout risks
	// sending requests on closed connections.
	TrustedIdleTimeout time.Duration

	// UpstreamMaxConns limits an API's connections to each backend and each Pre API server (1 to 100,000,
	// default 1,000).
	UpstreamMaxConns int
	// UpstreamConnWait limits how long a request waits for a free connection (1 ms to 10 s, default 50 ms). It
	// then fails with error 50200, or 20008 for a Pre API.
	UpstreamConnWait time.Duration
	// UpstreamConnectTimeout limits the DNS lookup, connect and TLS handshake (1 ms to 1 min, default 5 s).
	UpstreamConnectTimeout time.Duration
	// UpstreamTimeout limits the wait for a backend's response head (10 ms to 1 h, default 30 s), after which
	// the request fails with error 50400. It also limits each stall in the body, but not the total transfer
	// time. Pre APIs have a separate timeout.
	UpstreamTimeout time.Duration
	// UpstreamIdleTimeout is how long an idle backend connection stays open (10 ms to 10 min). The default is 4
	// s because common servers close theirs after as little as 5 s.
	UpstreamIdleTimeout time.Duration
	// UpstreamMaxConnAge limits how long a backend or Pre API connection is reused (1 s to 24 h, default 5
	// min).
	UpstreamMaxConnAge time.Duration
	// UpstreamNetwork resolves and dials backends and Pre APIs. The default is the system's network.
	UpstreamNetwork upstream.Network
	// UpstreamHold is how long to wait for a response of unknown length to complete before streaming it
	// (default 2 ms).
	UpstreamHold time.Duration
	// UpstreamClock is the clock for DNS cache expiry and target ejection. The default is time.Now.
	UpstreamClock func() time.Time
}

// noKeys is a plugin.Keys without any consumers.
type noKeys struct{}

// Caller implements plugin.Keys.
func (noKeys) Caller(string, [sha256.Size]byte) (*catalog.Consumer, catalog.KeyAccess) {
	return nil, catalog.KeyUnknown
}

// CallerByClaim implements plugin.Keys.
func (noKeys) CallerByClaim(_, _, _, _ string) (*catalog.Consumer, catalog.KeyAccess) {
	return nil, catalog.KeyUnknown
}

// resolve applies the defaults and validates the configuration.
func (c *Config) resolve() error {
	var errs []error
	if c.Quota == nil {
		errs = append(errs, errors.New("Quota must not be nil"))
	}
	if c.ProxyProtocol && len(c.TrustedProxies) == 0 {
		errs = append(errs, errors.New("ProxyProtocol requires TrustedProxies, because only they may send a PROXY header"))
	}

	if c.Keys == nil {
		c.Keys = noKeys{}
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.Registerer == nil {
		c.Registerer = prometheus.NewRegistry()
	}
	if c.UpstreamHold == 0 {
		c.UpstreamHold = 2 * time.Millisecond
	}

	for _, p := range c.OutOfBounds() {
		errs = append(errs, p)
	}
	return errors.Join(errs...)
}

// OutOfBounds is the error for a setting that is outside its allowed range.
type OutOfBounds struct {
	// Setting is the name of the Config field.
	Setting string
	// Value is the invalid value, and Low and High are the allowed range.
	Value, Low, High any
}

func (p *OutOfBounds) Error() string {
	return fmt.Sprintf("%s is %v: it must be between %v and %v", p.Setting, p.Value, p.Low, p.High)
}

// Limit describes the default and allowed range of one setting.
type Limit struct {
	// Setting is the name of the Config field.
	Setting string
	// Default, Low and High have the same type as the field.
	Default, Low, High any
}

// Limits returns the default and range of each numeric setting. The defaults of MaxConnsPerClient and
// TrustedIdleTimeout depend on MaxConns and IdleTimeout, respectively.
func Limits() []Limit {
	var all []Limit
	for _, l := range new(Config).resolveLimits() {
		all = append(all, l.Limit)
	}
	return all
}

// OutOfBounds applies the defaults and returns the settings that are out of range.
func (c *Config) OutOfBounds() []*OutOfBounds {
	var all []*OutOfBounds
	for _, l := range c.resolveLimits() {
		if l.outOfRange {
			all = append(all, &OutOfBounds{Setting: l.Setting, Value: l.value, Low: l.Low, High: l.High})
		}
	}
	return all
}

// resolvedLimit is a setting after its default has been applied.
type resolvedLimit struct {
	Limit
	value      any
	outOfRange bool
}

func (c *Config) resolveLimits() []resolvedLimit {
	const kib, mib = 1 << 10, 1 << 20
	return []resolvedLimit{
		resolveLimit("MetricsEndpoints", &c.MetricsEndpoints, 10_000, 1, 1_000_000),
		resolveLimit("MaxConns", &c.MaxConns, 10_000, 1, 1_000_000),
		resolveLimit("MaxConnsPerClient", &c.MaxConnsPerClient, max(1, c.MaxConns/2), 1, 1_000_000),
		resolveLimit("MaxCallsPerClient", &c.MaxCallsPerClient, 1_000, 1, 1_000_000),
		resolveLimit("MaxHeader", &c.MaxHeader, 16*kib, 4*kib, mib),
		resolveLimit("MaxHeaderFields", &c.MaxHeaderFields, 200, 10, 10_000),
		resolveLimit("MaxRequestBody", &c.MaxRequestBody, 0, 0, 1<<40),
		resolveLimit("BodyBuffer", &c.BodyBuffer, 64*kib, 4*kib, mib),
		resolveLimit("BodyMemory", &c.BodyMemory, 256*mib, mib, 1<<40),
		resolveLimit("HeaderTimeout", &c.HeaderTimeout, 10*time.Second, 10*time.Millisecond, 10*time.Minute),
		resolveLimit("BodyTimeout", &c.BodyTimeout, 30*time.Second, 10*time.Millisecond, time.Hour),
		resolveLimit("WriteTimeout", &c.WriteTimeout, 30*time.Second, 10*time.Millisecond, time.Hour),
		resolveLimit("IdleTimeout", &c.IdleTimeout, time.Minute, 10*time.Millisecond, time.Hour),
		resolveLimit("TrustedIdleTimeout", &c.TrustedIdleTimeout,
			min(max(650*time.Second, c.IdleTimeout), time.Hour), 10*time.Millisecond, time.Hour),
		resolveLimit("UpstreamMaxConns", &c.UpstreamMaxConns, 1_000, 1, 100_000),
		resolveLimit("UpstreamConnWait", &c.UpstreamConnWait, 50*time.Millisecond, time.Millisecond, 10*time.Second),
		resolveLimit("UpstreamConnectTimeout", &c.UpstreamConnectTimeout, 5*time.Second, time.Millisecond, time.Minute),
		resolveLimit("UpstreamTimeout", &c.UpstreamTimeout, 30*time.Second, 10*time.Millisecond, time.Hour),
		resolveLimit("UpstreamIdleTimeout", &c.UpstreamIdleTimeout, 4*time.Second, 10*time.Millisecond, 10*time.Minute),
		resolveLimit("UpstreamMaxConnAge", &c.UpstreamMaxConnAge, 5*time.Minute, time.Second, 24*time.Hour),
	}
}

// maxBody returns MaxRequestBody, or math.MaxInt64 if it is unlimited.
func (c *Config) maxBody() int64 {
	if c.MaxRequestBody == 0 {
		return math.MaxInt64
	}
	return c.MaxRequestBody
}

// resolveLimit applies one setting's default and checks its range.
func resolveLimit[T int | int64 | time.Duration](name string, v *T, preset, low, high T) resolvedLimit {
	if *v == 0 {
		*v = preset
	}
	return resolvedLimit{
		Limit:      Limit{Setting: name, Default: preset, Low: low, High: high},
		value:      *v,
		outOfRange: *v < low || *v > high,
	}
}

// Rejection describes a request that got one of the gateway's errors.
type Rejection struct {
	API      string
	Consumer *catalog.Consumer // read-only
	Code     int
	// Limit describes the limit that rejected the request, such as "100 requests per minute". It may be empty, and is valid only
	// during the call.
	Limit []byte
}
