package node

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/node/vault"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/rewrite"
	"github.com/tollgate/tollgate/proxy/plugin/schemacheck"
	"github.com/tollgate/tollgate/proxy/route"
	"github.com/tollgate/tollgate/proxy/server/subnet"
	"github.com/tollgate/tollgate/proxy/telemetry/tracing"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

// Flags for TLS on the admin and client ports, and for trusted proxies.
const (
	flagTLSCert        = "admin-tls-cert"
	flagTLSKey         = "admin-tls-key"
	flagClientCert     = "tls-cert"
	flagClientKey      = "tls-key"
	flagClientCA       = "client-ca"
	flagTrustedProxies = "trusted-proxies"
)

// Config configures a node. A zero duration, count or size selects the default. See Settings for the defaults
// and allowed ranges.
type Config struct {
	// ID is the node's permanent name in the cluster: 1 to 64 characters from A-Z a-z 0-9 . _ -.
	ID string
	// DataDir is the directory that stores the node's state. It is created if necessary.
	DataDir string
	// Listen, Admin and Cluster are the host:port addresses on which the node serves clients, the admin API and
	// other nodes, respectively. Port 0 selects a free port.
	Listen, Admin, Cluster string
	// AdvertiseListen, AdvertiseAdmin and AdvertiseCluster are the addresses at which others reach those ports.
	// They default to the listen addresses.
	AdvertiseListen, AdvertiseAdmin, AdvertiseCluster string
	// Bootstrap creates a new cluster unless DataDir already contains state. If Join is also set, the node with
	// the smallest ID creates the cluster once every node has confirmed that it has no state.
	Bootstrap bool
	// FoundingWait is how long the node listens before it creates a cluster, which gives an existing cluster
	// time to contact it.
	FoundingWait time.Duration
	// DiskTimeout is the timeout for a write to DataDir on the leader. A leader that exceeds it exits so that
	// another node can take over.
	DiskTimeout time.Duration
	// ElectionTimeout is how long a follower waits to hear from the leader before it starts an election. Losing
	// the leader can stall quota decisions for up to three times this long. The timeout must be the same on all
	// nodes.
	ElectionTimeout time.Duration
	// Join lists the admin URLs of members. The node tries each URL until a member adds it to the cluster. A
	// node that is already a member does not need this setting.
	Join []string
	// Nonvoter makes the node join as a non-voting member.
	Nonvoter bool
	// ClusterKey is the secret shared by all nodes, at least pki.MinKeyLength characters long. Node
	// certificates are derived from it, and setting it enables TLS on the admin API. Without it, the cluster
	// port must listen on loopback. During a key rotation, ClusterKey has two lines. The node uses the new key
	// on the first line, and still accepts the old key on the second.
	ClusterKey string
	// Token is the optional legacy shared secret, at least pki.MinKeyLength characters long. If ClusterKey is
	// empty, Token serves as the cluster key, but the admin port uses plain HTTP unless AdminTLSCert is set. If
	// AdminTokenFile is empty, Token also serves as an admin token.
	Token string
	// AdminTokenFile lists the admin API tokens (see admin.ParseTokens) and is reloaded when it changes.
	// Without it, the admin API is unauthenticated and must listen on loopback.
	AdminTokenFile string
	// AdminTLSCert and AdminTLSKey are PEM files for the admin port, reloaded when they change. By default the
	// certificate is derived from ClusterKey. If that is also empty, the port uses plain HTTP.
	AdminTLSCert, AdminTLSKey string
	// AdminCA is a PEM file of roots for verifying the URLs in Join. By default the node trusts certificates
	// derived from ClusterKey, or the system roots if there is no key.
	AdminCA string
	// QuotaWait is how long a request waits for a quota decision before it fails with HTTP 503 (error 50300).
	QuotaWait time.Duration
	// LeaseTime is the lease duration when a quota is nearly exhausted. Only the leader's value is used. A
	// lease never lasts more than a tenth of the window.
	LeaseTime time.Duration
	// LongLeaseTime is the lease duration when plenty of quota remains. A value below LeaseTime is raised to
	// LeaseTime.
	LongLeaseTime time.Duration
	// MinLease is the smallest lease, in units. When a node's share is smaller, each request is decided through
	// the Raft log.
	MinLease int
	// NoBulkLeases sends every request of a rare caller through the log, so that a crash of this node costs idle
	// callers nothing.
	NoBulkLeases bool
	// LameDuck is how long a stopping node keeps serving while /readyz fails, which gives load balancers time
	// to notice. It must not exceed MaxLameDuck.
	LameDuck time.Duration
	// DrainTimeout is how long the node waits for in-flight requests after the lame-duck period.
	DrainTimeout time.Duration
	// TLSCert and TLSKey are matching lists of PEM files for the client port, reloaded when they change. The
	// first certificate is the fallback for unknown server names. If the lists are empty, the port uses plain
	// HTTP.
	TLSCert, TLSKey []string
	// ClientCA is a PEM file of roots for verifying client certificates. If it is empty, none are requested.
	ClientCA string
	// ACME enables automatic certificates, which makes the client port TLS-only.
	ACME ACMEConfig
	// HTTPListen is an optional host:port that redirects to HTTPS and serves ACME challenges.
	HTTPListen string
	// RateLimit configures the rate limit service.
	RateLimit RateLimitConfig
	// Links configures the connections to other regions.
	Links LinkConfig
	// TrustedProxies lists the addresses and subnets of proxies that may report the client's address. Validate
	// copies them to DataPlane.
	TrustedProxies []string
	// UpstreamCA is a PEM file of roots for verifying HTTPS backends and Pre APIs. It defaults to the system
	// roots.
	UpstreamCA string
	// LogStore selects the store.Engine for the Raft log. If it is empty, the log keeps its current engine.
	LogStore string
	// AccessLog is the access log's path, or accesslog.Stdout for standard output. An empty string or "off"
	// disables the log.
	AccessLog string
	// AccessLogTo, if set, overrides AccessLog. Its Write method is never called concurrently.
	AccessLogTo io.Writer
	// SecretKeys, if set, protects the APIs' secrets in a cluster that has no cluster key.
	SecretKeys vault.Keys
	// StatsMaxBytes caps the size of the statistics file in DataDir.
	StatsMaxBytes int64
	// UsageDays is the retention period for usage records.
	UsageDays int
	// EventWebhook is an optional URL that receives events such as quota alerts. If EventWebhookKeyFile is set,
	// requests are signed with the key in that file.
	EventWebhook, EventWebhookKeyFile string
	// UsageWebhook and UsageWebhookKeyFile do the same for usage records.
	UsageWebhook, UsageWebhookKeyFile string
	// UsageWebhookTokenFile optionally contains a bearer token for UsageWebhook.
	UsageWebhookTokenFile string
	// OTLPEndpoint is the trace collector's URL. Setting it enables tracing. TraceRatio is the fraction of new
	// traces to sample, from 0 to 1.
	OTLPEndpoint string
	TraceRatio   float64
	// Version is the program version reported in metrics and traces.
	Version string
	// DataPlane sets the limits for clients, backends and Pre APIs. The node fills in its other fields.
	DataPlane proxy.Config
	// Logger receives the node's log messages. If it is nil, they are discarded.
	Logger *slog.Logger
	// Network defaults to TCP. Tests replace it to simulate partitions.
	Network cluster.Network
	// CheckpointEvery is how often the leader checks that all replicas agree. It defaults to 30 seconds.
	CheckpointEvery time.Duration
	// Clock defaults to time.Now. Tests replace it to simulate clock skew.
	Clock func() time.Time
}

// Validate fills in the defaults and returns all validation errors together, each naming its flag.
func (c *Config) Validate() error {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Network == nil {
		c.Network = cluster.TCP{}
	}
	if c.Clock == nil {
		c.Clock = time.Now
	}

	var errs []error
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }

	if err := cluster.CheckID(c.ID); err != nil {
		bad("--id %q: %w", c.ID, err)
	}
	if c.DataDir == "" {
		bad("--data-dir: must name a directory for this node's state")
	}
	if c.LogStore != "" && c.LogStore != string(store.BoltDB) && c.LogStore != string(store.WAL) {
		bad("--log-store %q: must be %s or %s", c.LogStore, store.BoltDB, store.WAL)
	}

	if c.Bootstrap && c.Nonvoter {
		bad("--bootstrap and --nonvoter: the node that creates a cluster must be a voter")
	}
	for _, u := range c.Join {
		p, err := url.Parse(u)
		switch {
		case err != nil || !isHTTPURL(p):
			bad("--join %q: must be a member's admin URL, such as %s://127.0.0.1:9001", u, c.adminScheme())
		case c.ClusterKey != "" && p.Scheme == "http":
			bad("--join %q: must begin with https://, because the admin API uses TLS when there is a cluster key", u)
		}
	}

	if err := pki.CheckKeys(c.ClusterKey); err != nil {
		bad("--%s: %w", ClusterKeyFile, err)
	}
	if c.Token != "" && len(c.Token) < pki.MinKeyLength {
		bad("--token-file: the token has %d characters, but needs at least %d; generate one with `openssl rand -hex 32`",
			len(c.Token), pki.MinKeyLength)
	}

	if c.UsageWebhookTokenFile != "" && c.UsageWebhook == "" {
		bad("--usage-webhook-token-file: requires --usage-webhook, which is where the token is sent")
	}
	errs = append(errs, webhookProblems("event-webhook", c.EventWebhook, c.EventWebhookKeyFile)...)
	errs = append(errs, webhookProblems("usage-webhook", c.UsageWebhook, c.UsageWebhookKeyFile)...)

	if c.OTLPEndpoint != "" {
		if err := tracing.CheckEndpoint(c.OTLPEndpoint); err != nil {
			bad("--otlp-endpoint: %w", err) // omit the URL, which may contain a password
		}
	}
	if (c.AdminTLSCert == "") != (c.AdminTLSKey == "") {
		bad("--%s and --%s: must be set together", flagTLSCert, flagTLSKey)
	}

	errs = append(errs, c.clientProblems()...)
	errs = append(errs, c.acmeProblems()...)
	errs = append(errs, c.RateLimit.problems()...)
	errs = append(errs, c.Links.problems()...)
	errs = append(errs, c.applyDefaults()...)
	errs = append(errs, c.addressProblems()...)
	return errors.Join(errs...)
}

// webhookProblems validates the URL and key file of the webhook that a flag configures.
func webhookProblems(flag, rawURL, keyFile string) []error {
	if rawURL == "" {
		if keyFile != "" {
			return []error{fmt.Errorf("--%s-key-file: requires --%[1]s, whose requests it signs", flag)}
		}
		return nil
	}

	if u, err := url.Parse(rawURL); err != nil || !isHTTPURL(u) || u.User != nil {
		return []error{fmt.Errorf("--%s: must be a URL without credentials, such as https://alerts.example/tollgate", flag)}
	}
	return nil
}

func isHTTPURL(u *url.URL) bool {
	return (u.Scheme == "http" || u.Scheme == "https") && u.Host != ""
}

// clientProblems validates the client port settings and copies the trusted proxies to DataPlane.
func (c *Config) clientProblems() (errs []error) {
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }

	if certs, keys := len(c.TLSCert), len(c.TLSKey); certs != keys {
		bad("--%s and --%s: each certificate needs a key, in the same order; got %d and %d",
			flagClientCert, flagClientKey, certs, keys)
	}
	if c.ClientCA != "" && !c.clientsUseTLS() {
		bad("--%s: client certificates need TLS, so also set --%s and --%s", flagClientCA, flagClientCert, flagClientKey)
	}

	c.DataPlane.TrustedProxies = nil
	for _, text := range c.TrustedProxies {
		p, err := subnet.Parse(text)
		if err != nil {
			bad("--%s: %w, such as 10.0.0.0/8", flagTrustedProxies, err)
			continue
		}
		c.DataPlane.TrustedProxies = append(c.DataPlane.TrustedProxies, p)
	}
	if c.DataPlane.ProxyProtocol && len(c.TrustedProxies) == 0 {
		bad("--proxy-protocol: requires --%s, because only trusted proxies may send a PROXY header", flagTrustedProxies)
	}
	return errs
}

// addressProblems validates the addresses. It rejects unusable ones, and ports that are exposed to the network
// without the secret that protects them.
func (c *Config) addressProblems() (errs []error) {
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }

	ports := []struct {
		flag, listen, advertise string
		missing                 string // flags required before the port may be exposed
	}{
		{"listen", c.Listen, c.AdvertiseListen, ""},
		{"admin", c.Admin, c.AdvertiseAdmin, c.missingForAdmin()},
		{"cluster", c.Cluster, c.AdvertiseCluster, c.missingForCluster()},
	}

	for _, a := range ports {
		if err := cluster.CheckListen(a.listen); err != nil {
			bad("--%s %q: %w", a.flag, a.listen, err)
			continue
		}
		if a.missing != "" && !isLoopback(a.listen) {
			bad("--%s %s is reachable from other machines: set %s, or listen on 127.0.0.1", a.flag, a.listen, a.missing)
		}

		if a.advertise != "" {
			if err := cluster.CheckAddress(a.advertise); err != nil {
				bad("--advertise-%s %q: %w", a.flag, a.advertise, err)
			}
		} else if !isReachable(a.listen) {
			bad("--%s %s is not an address that other nodes can connect to: also set --advertise-%s HOST:PORT",
				a.flag, a.listen, a.flag)
		}
	}
	return errs
}

// missingForAdmin returns the flags that must be set before the admin port may be exposed.
func (c *Config) missingForAdmin() string {
	var missing []string
	// Clusters that use the legacy token may expose this port without TLS, and they must still start.
	if c.nodeSecret() == "" && c.AdminTLSCert == "" {
		missing = append(missing, "--"+ClusterKeyFile)
	}
	if c.AdminTokenFile == "" && c.Token == "" {
		missing = append(missing, "--"+AdminTokenFile)
	}
	return strings.Join(missing, " and ")
}

// missingForCluster returns the flag that must be set before the cluster port may be exposed.
func (c *Config) missingForCluster() string {
	if c.nodeSecret() == "" {
		return "--" + ClusterKeyFile
	}
	return ""
}

// nodeSecret returns the secret from which node certificates are derived, if any.
func (c *Config) nodeSecret() string { return cmp.Or(c.ClusterKey, c.Token) }

func (c *Config) adminScheme() string {
	if c.ClusterKey != "" || c.AdminTLSCert != "" {
		return "https"
	}
	return "http"
}

func (c *Config) leases() quota.Params {
	return quota.Params{
		LeaseMillis:     uint32(c.LeaseTime.Milliseconds()),
		LongLeaseMillis: uint32(c.LongLeaseTime.Milliseconds()),
		MinLease:        uint32(c.MinLease),
	}
}

// isReachable reports whether other machines could dial the host of a listen address.
func isReachable(listen string) bool {
	host, _, err := net.SplitHostPort(listen)
	return err == nil && cluster.CheckAddress(net.JoinHostPort(host, "1")) == nil
}

func isUnspecified(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	ip, err := netip.ParseAddr(host)
	return host == "" || (err == nil && ip.IsUnspecified())
}

func isLoopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || (err == nil && ip.IsLoopback())
}

// Check validates the settings and the files they name without starting a node. It fills in cfg's defaults and
// writes nothing to disk.
func Check(cfg *Config) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	n := &Node{cfg: *cfg}
	return n.loadSecrets()
}

// ParseOptions returns the options for parsing a new API spec. They include the data plane's own checks, so
// that any spec that is accepted can also be served.
func ParseOptions() reader.Options {
	return reader.Options{
		New:    true,
		Advise: true,
		Pattern: func(pattern string) error {
			_, err := route.Compile(pattern)
			return err
		},
		Endpoints:   proxy.Reach,
		Overlaps:    proxy.Overlaps,
		Detours:     proxy.Detours,
		Rewrite:     rewrite.Check,
		RewriteHint: rewrite.Hint,
		ErrorCode:   apierror.CheckCode,
		Schemas:     schemacheck.Check,
	}
}
