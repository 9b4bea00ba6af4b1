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
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/rewrite"
	"github.com/tollgate/tollgate/proxy/plugin/schemacheck"
	"github.com/tollgate/tollgate/proxy/route"
	"github.com/tollgate/tollgate/proxy/server/subnet"
	"github.com/tollgate/tollgate/proxy/telemetry/tracing"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// Flags for the certificates of the admin port and the client port, and for trusted proxies.
const (
	flagTLSCert        = "admin-tls-cert"
	flagTLSKey         = "admin-tls-key"
	flagClientCert     = "tls-cert"
	flagClientKey      = "tls-key"
	flagClientCA       = "client-ca"
	flagTrustedProxies = "trusted-proxies"
)

// Config configures a node. Each optional field says what its zero value means. Settings has the
// defaults and limits.
type Config struct {
	// ID is the permanent name of the node in the cluster: 1 to 64 characters of A-Z a-z 0-9 . _ -.
	ID string
	// DataDir is the directory for the state of the node. It is created if it is missing.
	DataDir string
	// Listen is the host:port for clients, Admin the one for the admin API, and Cluster the one for
	// other nodes. Port 0 selects a free port.
	Listen, Admin, Cluster string
	// AdvertiseListen, AdvertiseAdmin and AdvertiseCluster are the addresses of these ports for
	// others. Empty: the same.
	AdvertiseListen, AdvertiseAdmin, AdvertiseCluster string
	// Bootstrap creates a new cluster, unless DataDir has state. Together with Join, one of the
	// nodes creates the cluster: the one with the smallest ID, as soon as all nodes answer and none
	// has state.
	Bootstrap bool
	// FoundingWait is how long the node listens before it creates a cluster. Meanwhile, members of
	// an existing cluster could claim it. 0 is the default.
	FoundingWait time.Duration
	// DiskTimeout limits a write to DataDir while this node leads. The node then ends, so that
	// another one can lead. 0 is the default.
	DiskTimeout time.Duration
	// ElectionTimeout is how long a follower waits for the leader before it starts an election; 0
	// is the default. Without a leader, the cluster may decide no quotas for up to three timeouts.
	// All nodes need the same value.
	ElectionTimeout time.Duration
	// Join are admin URLs of members. The node tries them in turn until one adds it to the cluster.
	// A node that is already a member needs none.
	Join []string
	// Nonvoter makes the node a member without a vote.
	Nonvoter bool
	// ClusterKey is the secret of all nodes, with at least pki.MinKeyLength characters. The
	// certificates of the nodes come from it, and the admin API then always uses TLS. Without a
	// key, the cluster port must stay on loopback. While the key changes, the field has two lines:
	// the new key, which the node uses, and the old key, which it still accepts.
	ClusterKey string
	// Token is the single secret of earlier releases, with at least pki.MinKeyLength characters, or
	// empty. Without ClusterKey, it is the key of the cluster, and the admin port uses plain HTTP
	// unless AdminTLSCert is set. Without AdminTokenFile, it is the token of an administrator.
	Token string
	// AdminTokenFile contains the tokens of the admin API (admin.ParseTokens). The node reads the
	// file again when it changes. Without the file, everybody is an administrator, and the admin
	// API must stay on loopback.
	AdminTokenFile string
	// AdminTLSCert and AdminTLSKey are PEM files for the admin port. The node reads them again when
	// they change. Without them, the certificate comes from ClusterKey. Without that, the port uses
	// plain HTTP.
	AdminTLSCert, AdminTLSKey string
	// AdminCA is a PEM file with the CA certificates for the URLs in Join. Without the file, the
	// node trusts certificates that belong to ClusterKey. Without that, it trusts those of the
	// system.
	AdminCA string
	// QuotaWait limits the wait for a quota decision. The call then gets 50300. 0 is the default.
	QuotaWait time.Duration
	// LeaseTime is how long nodes may spend leased units near the end of a quota, while this node
	// leads; 0 is the default. In windows shorter than ten leases, a lease lasts a tenth of the
	// window.
	LeaseTime time.Duration
	// LongLeaseTime is the same far from the end of a quota. 0 is the default. A value below
	// LeaseTime counts as LeaseTime.
	LongLeaseTime time.Duration
	// MinLease is the smallest lease in units; 0 is the default. If the share of a node is smaller,
	// the log decides each call.
	MinLease int
	// LameDuck is how long a node still serves after it was told to stop. Meanwhile, /readyz
	// reports that it is not ready, so that load balancers notice. The limit is MaxLameDuck.
	LameDuck time.Duration
	// DrainTimeout is how long the node then waits for running calls; 0 is the default.
	DrainTimeout time.Duration
	// TLSCert and TLSKey are PEM files for the client port, in the same order. The node reads them
	// again when they change. Clients that ask for an unknown name get the first certificate.
	// Without files, the port uses plain HTTP.
	TLSCert, TLSKey []string
	// ClientCA is a PEM file with the CA certificates for client certificates. Empty: the node asks
	// for none.
	ClientCA string
	// ACME makes the cluster order certificates. The client port then accepts only TLS.
	ACME ACMEConfig
	// HTTPListen is the host:port that redirects clients to https and answers the challenges of a
	// CA. Empty: there is no such port.
	HTTPListen string
	// RateLimit configures the ports of the rate limit service.
	RateLimit RateLimitConfig
	// Links connect the cluster to other regions.
	Links LinkConfig
	// TrustedProxies are addresses and subnets of proxies that may tell who the client is. Validate
	// copies them to DataPlane.
	TrustedProxies []string
	// UpstreamCA is a PEM file with the CA certificates for https backends and Pre APIs. Empty:
	// those of the system.
	UpstreamCA string
	// LogStore is the store.Engine of the log. Empty: the engine that has the log now.
	LogStore string
	// AccessLog is the path of the access log. accesslog.Stdout is standard output. Empty or "off":
	// there is no log.
	AccessLog string
	// AccessLogTo replaces AccessLog, if it is not nil. Its Write is called once at a time.
	AccessLogTo io.Writer
	// StatsMaxBytes limits the statistics file in DataDir; 0 is the default.
	StatsMaxBytes int64
	// UsageDays is how many days the node keeps usage records; 0 is the default.
	UsageDays int
	// EventWebhook is the URL that receives events, such as alerts of quotas. Empty: there is none.
	// EventWebhookKeyFile contains the key that signs them. Empty: they are not signed.
	EventWebhook, EventWebhookKeyFile string
	// UsageWebhook and UsageWebhookKeyFile are the same for usage records.
	UsageWebhook, UsageWebhookKeyFile string
	// UsageWebhookTokenFile contains the bearer token for UsageWebhook. Empty: no token is sent.
	UsageWebhookTokenFile string
	// OTLPEndpoint is the URL of the collector for traces. Empty: there are no traces. TraceRatio
	// is the part of new traces that the node records, from 0 to 1.
	OTLPEndpoint string
	TraceRatio   float64
	// Version is the version of the program, for metrics and traces.
	Version string
	// DataPlane has the limits for clients, backends and Pre APIs. The node sets all other fields
	// of DataPlane.
	DataPlane proxy.Config
	// Logger receives messages for operators; nil discards them.
	Logger *slog.Logger
	// Network connects the node to others; nil is TCP. Tests use it to cut nodes off.
	Network cluster.Network
	// CheckpointEvery is the time between two comparisons of all replicas while this node leads; 0
	// is 30 s. Tests use less.
	CheckpointEvery time.Duration
	// Clock returns the time; nil is time.Now. Tests use it for nodes with a wrong clock.
	Clock func() time.Time
}

// Validate adds the defaults. It returns all mistakes at once, each with its flag.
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
		bad("--bootstrap and --nonvoter: the founder of a cluster must vote")
	}
	for _, u := range c.Join {
		p, err := url.Parse(u)
		switch {
		case err != nil || (p.Scheme != "http" && p.Scheme != "https") || p.Host == "":
			bad("--join %q: must be an admin URL of a member, such as %s://127.0.0.1:9001", u, c.adminScheme())
		case c.ClusterKey != "" && p.Scheme == "http":
			bad("--join %q: with a cluster key every member's admin API is TLS: must begin with https://", u)
		}
	}
	if err := pki.CheckKeys(c.ClusterKey); err != nil {
		bad("--%s: %w", ClusterKeyFile, err)
	}
	if c.Token != "" && len(c.Token) < pki.MinKeyLength {
		bad("--token-file: the token has %d characters, must have at least %d; `openssl rand -hex 32` makes one", len(c.Token), pki.MinKeyLength)
	}
	if c.UsageWebhookTokenFile != "" && c.UsageWebhook == "" {
		bad("--usage-webhook-token-file: requires --usage-webhook, which is where the token is sent")
	}
	for _, hook := range []struct{ name, url, keyFile string }{{"event-webhook", c.EventWebhook, c.EventWebhookKeyFile}, {"usage-webhook", c.UsageWebhook, c.UsageWebhookKeyFile}} {
		if u, err := url.Parse(hook.url); hook.url != "" && (err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil) {
			bad("--%s: must be the URL of a server, such as https://alerts.example/tollgate, without a user or a password", hook.name)
		}
		if hook.keyFile != "" && hook.url == "" {
			bad("--%s-key-file: give --%[1]s too: it signs what is sent there", hook.name)
		}
	}
	if c.OTLPEndpoint != "" {
		if err := tracing.CheckEndpoint(c.OTLPEndpoint); err != nil {
			bad("--otlp-endpoint: %w", err) // without the URL, which may contain a password
		}
	}
	if (c.AdminTLSCert == "") != (c.AdminTLSKey == "") {
		bad("--%s and --%s: give both, or neither", flagTLSCert, flagTLSKey)
	}
	errs = append(errs, c.clientProblems()...)
	errs = append(errs, c.acmeProblems()...)
	errs = append(errs, c.RateLimit.problems()...)
	errs = append(errs, c.Links.problems()...)
	errs = append(errs, c.applyDefaults()...)
	return errors.Join(append(errs, c.addressProblems()...)...)
}

// clientProblems returns the mistakes in the settings of the client port. It copies the trusted
// proxies to DataPlane.
func (c *Config) clientProblems() (errs []error) {
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if certs, keys := len(c.TLSCert), len(c.TLSKey); certs != keys {
		bad("--%s and --%s: give a key for each certificate, in the same order: %d and %d are given", flagClientCert, flagClientKey, certs, keys)
	}
	if c.ClientCA != "" && !c.clientsUseTLS() {
		bad("--%s: clients show certificates over TLS only: give --%s and --%s too", flagClientCA, flagClientCert, flagClientKey)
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
		bad("--proxy-protocol: only trusted proxies are asked for a PROXY header: give --%s too", flagTrustedProxies)
	}
	return errs
}

// addressProblems returns the mistakes in the addresses. An address is wrong if nobody can use it,
// or if others can reach it although the secret for it is missing.
func (c *Config) addressProblems() (errs []error) {
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	for _, a := range []struct {
		flag, listen, advertise string
		missing                 string // the secrets that the port lacks
	}{
		{"listen", c.Listen, c.AdvertiseListen, ""},
		{"admin", c.Admin, c.AdvertiseAdmin, c.missingForAdmin()},
		{"cluster", c.Cluster, c.AdvertiseCluster, c.missingForCluster()},
	} {
		if err := cluster.CheckListen(a.listen); err != nil {
			bad("--%s %q: %w", a.flag, a.listen, err)
			continue
		}
		if a.missing != "" && !loopback(a.listen) {
			bad("--%s %s can be reached by others: give %s, or listen on 127.0.0.1", a.flag, a.listen, a.missing)
		}
		if a.advertise != "" {
			if err := cluster.CheckAddress(a.advertise); err != nil {
				bad("--advertise-%s %q: %w", a.flag, a.advertise, err)
			}
		} else if !reachable(a.listen) {
			bad("--%s %s names no address that others could reach: give --advertise-%s HOST:PORT too", a.flag, a.listen, a.flag)
		}
	}
	return errs
}

// missingForAdmin returns the flags that are missing if others can reach the admin port.
func (c *Config) missingForAdmin() string {
	var missing []string
	// Clusters with the single secret of earlier releases may use this port without TLS, and must
	// still start.
	if c.nodesSecret() == "" && c.AdminTLSCert == "" {
		missing = append(missing, "--"+ClusterKeyFile)
	}
	if c.AdminTokenFile == "" && c.Token == "" {
		missing = append(missing, "--"+AdminTokenFile)
	}
	return strings.Join(missing, " and ")
}

// missingForCluster returns the flag that is missing if others can reach the cluster port.
func (c *Config) missingForCluster() string {
	if c.nodesSecret() == "" {
		return "--" + ClusterKeyFile
	}
	return ""
}

// nodesSecret returns the secret from which the certificates of the nodes come. Empty: they have
// none.
func (c *Config) nodesSecret() string { return cmp.Or(c.ClusterKey, c.Token) }

// adminScheme returns the URL scheme of the admin API.
func (c *Config) adminScheme() string {
	if c.ClusterKey != "" || c.AdminTLSCert != "" {
		return "https"
	}
	return "http"
}

func (c *Config) leases() quota.Params {
	return quota.Params{
		LeaseMillis: uint32(c.LeaseTime.Milliseconds()), LongLeaseMillis: uint32(c.LongLeaseTime.Milliseconds()),
		MinLease: uint32(c.MinLease),
	}
}

// reachable reports whether others could connect to an address to listen on. The port does not
// matter.
func reachable(listen string) bool {
	host, _, err := net.SplitHostPort(listen)
	return err == nil && cluster.CheckAddress(net.JoinHostPort(host, "1")) == nil
}

func unspecified(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	ip, err := netip.ParseAddr(host)
	return host == "" || err == nil && ip.IsUnspecified()
}

func loopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}

// Check finds mistakes in the settings and their files, without starting a node. It adds the
// defaults to cfg and writes nothing.
func Check(cfg *Config) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	n := &Node{cfg: *cfg}
	return n.loadSecrets()
}

// ParseOptions returns the options for new documents. They include the checks of the data plane, so
// that it can serve every accepted document.
func ParseOptions() catalog.ParseOptions {
	return catalog.ParseOptions{
		New: true, Advise: true,
		Pattern: func(pattern string) error {
			_, err := route.Compile(pattern)
			return err
		},
		Endpoints:   proxy.Reach,
		Rewrite:     rewrite.Check,
		RewriteHint: rewrite.Hint,
		ErrorCode:   apierror.CheckCode,
		Schemas:     schemacheck.Check,
	}
}
