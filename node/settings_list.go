package node

import (
	"slices"
	"time"

	"github.com/tollgate/tollgate/node/acme"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
)

// Setting names that are used outside this list.
const (
	ClusterKeyFile = "cluster-key-file"
	AdminTokenFile = "admin-token-file"
	AdminCA        = "admin-ca"
	LogLevel       = "log-level"
	LogFormat      = "log-format"
)

const (
	// EnvClusterKey is the environment variable that can contain the cluster key itself.
	EnvClusterKey = EnvPrefix + "CLUSTER_KEY"
	// MaxLameDuck is the largest allowed --lame-duck.
	MaxLameDuck = 10 * time.Minute
	// MaxDiskTimeout is the largest allowed --disk-timeout.
	MaxDiskTimeout = time.Minute
)

// Settings lists every node setting, in help order.
var Settings = withLimits([]Setting{
	{Name: "id", Kind: Text, field: func(c *Config) any { return &c.ID },
		Help: "permanent name of this node in the cluster: 1 to 64 of A-Z a-z 0-9 . _ -"},
	{Name: "data-dir", Kind: File, field: func(c *Config) any { return &c.DataDir },
		Help: "directory for the state of this node; created if it is missing"},
	{Name: "listen", Kind: Address, Default: "127.0.0.1:8001", field: func(c *Config) any { return &c.Listen },
		Help: "address for clients",
		Note: "Port 0 selects a free port, also for `--admin` and `--cluster`."},
	{Name: "admin", Kind: Address, Default: "127.0.0.1:9001", field: func(c *Config) any { return &c.Admin },
		Help: "address of the admin API and the console"},
	{Name: "cluster", Kind: Address, Default: "127.0.0.1:7001", field: func(c *Config) any { return &c.Cluster },
		Help: "address for the other nodes"},
	{Name: "advertise-listen", Kind: Address, field: func(c *Config) any { return &c.AdvertiseListen },
		Help: "address of --listen for others, if it is not the same"},
	{Name: "advertise-admin", Kind: Address, field: func(c *Config) any { return &c.AdvertiseAdmin },
		Help: "address of --admin for others, if it is not the same"},
	{Name: "advertise-cluster", Kind: Address, field: func(c *Config) any { return &c.AdvertiseCluster },
		Help: "address of --cluster for others, if it is not the same"},
	{Name: flagClientCert, Kind: Files, field: func(c *Config) any { return &c.TLSCert },
		Help: "PEM files with certificates for the client port, which then accepts only TLS",
		Note: "[TLS for clients](operate.md#tls-for-clients)."},
	{Name: flagClientKey, Kind: Files, field: func(c *Config) any { return &c.TLSKey },
		Help: "PEM files with the private keys of --tls-cert, in the same order"},
	{Name: flagClientCA, Kind: File, field: func(c *Config) any { return &c.ClientCA },
		Help: "PEM file with the CA certificates for client certificates; clients without a certificate are accepted"},
	{Name: flagACMEEmail, Kind: Text, field: func(c *Config) any { return &c.ACME.Email },
		Help: "email address of an account at a CA, from which the cluster then orders certificates for the hosts of all live public URLs; you agree to the terms of the CA",
		Note: "The client port then accepts only TLS. [Certificates that the cluster orders](operate.md#certificates-that-the-cluster-orders)."},
	{Name: flagACMECA, Kind: Text, Default: acme.LetsEncrypt, field: func(c *Config) any { return &c.ACME.CA },
		Help: "URL of the ACME directory of the CA"},
	{Name: flagACMERoot, Kind: File, field: func(c *Config) any { return &c.ACME.Root },
		Help: "PEM file with the CA certificates for the URL of --acme-ca, in place of those of the system"},
	{Name: flagEABKeyID, Kind: Text, field: func(c *Config) any { return &c.ACME.ExternalKeyID },
		Help: "ID of your account at the CA, for CAs that need external account binding"},
	{Name: flagEABKeyFile, Kind: File, field: func(c *Config) any { return &c.ACME.ExternalKeyFile },
		Help: "file with the key of the account of --acme-eab-kid, which the CA calls HMAC key"},
	{Name: flagHTTPListen, Kind: Address, field: func(c *Config) any { return &c.HTTPListen },
		Help: "address for clients without TLS, such as 0.0.0.0:80: it redirects them to https, and answers challenges of the CA"},
	{Name: flagTrustedProxies, Kind: Subnets, field: func(c *Config) any { return &c.TrustedProxies },
		Help: "addresses and subnets of the proxies in front of the nodes; only they can set X-Forwarded-For, -Proto, -Host and -Prefix",
		Note: "[What stands in front](operate.md#what-stands-in-front)."},
	{Name: "proxy-protocol", Kind: Toggle, Default: false, field: func(c *Config) any { return &c.DataPlane.ProxyProtocol },
		Help: "require a PROXY header (version 1 or 2) from --trusted-proxies, and accept none from others"},
	{Name: "h2c", Kind: Toggle, Default: false, field: func(c *Config) any { return &c.DataPlane.H2C },
		Help: "accept HTTP/2 without TLS from clients that begin with it (prior knowledge)",
		Note: "With TLS, clients can always use HTTP/2."},
	{Name: "require-https", Kind: Toggle, Default: false, field: func(c *Config) any { return &c.DataPlane.RequireHTTPS },
		Help: "answer 40301 to plain HTTP requests for domains whose only scheme is https"},
	{Name: flagRateLimitListen, Kind: Address, field: func(c *Config) any { return &c.RateLimit.Listen },
		Help: "address of Envoy's rate limit service (gRPC), such as 10.0.0.1:8081; without it, there is none",
		Note: "Everybody who can reach the port can use up limits."},
	{Name: flagRateLimitHTTP, Kind: Address, field: func(c *Config) any { return &c.RateLimit.HTTP },
		Help: "address of the rate limit service for JSON over HTTP: POST /json and GET /healthcheck"},
	{Name: flagRateLimitCert, Kind: File, field: func(c *Config) any { return &c.RateLimit.TLSCert },
		Help: "PEM file with the certificate of the rate limit service; without it, the service accepts no TLS"},
	{Name: flagRateLimitKey, Kind: File, field: func(c *Config) any { return &c.RateLimit.TLSKey },
		Help: "PEM file with the private key of --" + flagRateLimitCert},
	{Name: flagRateLimitCA, Kind: File, field: func(c *Config) any { return &c.RateLimit.ClientCA },
		Help: "PEM file with the CA certificates of the clients of the rate limit service, which then need a certificate"},
	{Name: "ratelimit-headers", Kind: Toggle, Default: false, field: func(c *Config) any { return &c.RateLimit.Headers },
		Help: "have Envoy add the headers RateLimit-Limit, RateLimit-Remaining and RateLimit-Reset to its responses"},
	{Name: "bootstrap", Kind: Toggle, Default: false, field: func(c *Config) any { return &c.Bootstrap },
		Help: "create a new cluster, unless the data directory has state",
		Note: "With `--join`, only the node with the smallest ID creates it, after all nodes of the list have answered that they have no state."},
	{Name: "join", Kind: List, field: func(c *Config) any { return &c.Join },
		Help: "admin URLs of other nodes; a new node joins their cluster",
		Note: "A node with state uses them only to find its cluster if addresses have changed."},
	{Name: "nonvoter", Kind: Toggle, Default: false, field: func(c *Config) any { return &c.Nonvoter },
		Help: "join without a vote: the node serves requests, but does not count for the majority"},
	{Name: ClusterKeyFile, Kind: File,
		Help: "file with the secret of all nodes, from which they make their certificates (tollgate keygen creates it; " + EnvClusterKey + " can hold the secret instead)",
		Note: "With a key, the admin port accepts only TLS. Without a key, the cluster port must stay on loopback. While [the key changes](operate.md#change-the-cluster-key), the file has two."},
	{Name: flagRegion, Kind: Text, field: func(c *Config) any { return &c.Links.Region },
		Help: "name of the region that this cluster is, such as eu; the same on all its nodes",
		Note: "[One quota over several regions](regions.md)."},
	{Name: flagLink, Kind: Regions, field: func(c *Config) any { return &c.Links.Others },
		Help: "another region that shares quotas, with the URLs of --link-listen of its nodes; once for each region"},
	{Name: flagLinkListen, Kind: Address, field: func(c *Config) any { return &c.Links.Listen },
		Help: "address for the nodes of other regions, such as 0.0.0.0:9443"},
	{Name: flagLinkKeyFile, Kind: File, field: func(c *Config) any { return &c.Links.KeyFile },
		Help: "file with the secret of all regions (tollgate keygen creates it), which opens nothing but --link-listen",
		Note: "While the key changes, the file has two lines: the new key and the old one."},
	{Name: AdminTokenFile, Kind: File, field: func(c *Config) any { return &c.AdminTokenFile },
		Help: "file with the tokens for the admin API, a line of ROLE NAME TOKEN for each; the roles are read, deploy, admin and metrics",
		Note: "Without tokens, everybody is an administrator, and the admin port must stay on loopback."},
	{Name: "admin-tls-cert", Kind: File, field: func(c *Config) any { return &c.AdminTLSCert },
		Help: "PEM file with the certificate of the admin port, in place of one from the cluster key"},
	{Name: "admin-tls-key", Kind: File, field: func(c *Config) any { return &c.AdminTLSKey },
		Help: "PEM file with the private key of --admin-tls-cert"},
	{Name: AdminCA, Kind: File, field: func(c *Config) any { return &c.AdminCA },
		Help: "PEM file with the CA certificates for the admin ports in --join, in place of the one from the cluster key"},
	{Name: "quota-wait", Kind: Duration, Default: 2 * time.Second, Low: time.Duration(1), High: time.Minute, field: func(c *Config) any { return &c.QuotaWait },
		Help: "how long a request waits for the decision about its quota",
		Note: "Then the client gets 50300, or `onUnavailable` of the quota lets the request pass."},
	{Name: "lease-time", Kind: Duration, Default: leaseTime(quota.DefaultLeaseMillis), Low: leaseTime(quota.MinLeaseMillis), High: leaseTime(quota.MaxLeaseMillis), field: func(c *Config) any { return &c.LeaseTime },
		Help: "how long a node may use leased quota units near the end of a quota; the value of the leader counts",
		Note: "If a node fails, the cluster waits this long for its units. In between, a lease lasts a twentieth of the time until the quota is used up, and at most a tenth of the window."},
	{Name: "long-lease-time", Kind: Duration, Default: leaseTime(quota.DefaultLongLeaseMillis), Low: leaseTime(quota.MinLeaseMillis), High: leaseTime(quota.MaxLeaseMillis), field: func(c *Config) any { return &c.LongLeaseTime },
		Help: "how long a node may use leased quota units far from the end of a quota; the value of the leader counts"},
	{Name: "min-lease", Kind: Number, Default: int(quota.DefaultMinLease), Low: 1, High: int(quota.MaxMinLease), field: func(c *Config) any { return &c.MinLease },
		Help: "smallest number of quota units in a lease; with fewer units left, the leader decides each request",
		Note: "The value of the leader counts."},
	{Name: "lame-duck", Kind: Duration, Default: time.Duration(0), Low: time.Duration(0), High: MaxLameDuck, field: func(c *Config) any { return &c.LameDuck },
		Help: "how long a stopping node still accepts requests while /readyz reports the stop"},
	{Name: "founding-wait", Kind: Duration, Default: 2 * time.Second, Low: time.Duration(1), High: time.Minute, field: func(c *Config) any { return &c.FoundingWait },
		Help: "how long a new node waits for an existing cluster to contact it before it creates one"},
	{Name: "log-store", Kind: Text, Default: string(store.BoltDB), OneOf: []string{string(store.BoltDB), string(store.WAL)}, field: func(c *Config) any { return &c.LogStore },
		Help: "format of the replicated log on disk: one file (boltdb) or append-only files (wal), which need fewer writes",
		Note: "The node converts its log at the next start."},
	{Name: "disk-timeout", Kind: Duration, Default: 3 * time.Second, Low: 100 * time.Millisecond, High: MaxDiskTimeout, field: func(c *Config) any { return &c.DiskTimeout },
		Help: "how long a write to disk may take before a leader exits, so that another node leads"},
	{Name: "election-timeout", Kind: Duration, Default: store.DefaultElectionTimeout, Low: 100 * time.Millisecond, High: 30 * time.Second, field: func(c *Config) any { return &c.ElectionTimeout },
		Help: "how long a node waits for a sign of the leader before it starts an election; the same on all nodes",
		Note: "Requests can notice a lost leader for up to three times as long. Busy or distant nodes need more."},
	{Name: "drain-timeout", Kind: Duration, Default: 10 * time.Second, Low: time.Duration(1), High: 10 * time.Minute, field: func(c *Config) any { return &c.DrainTimeout },
		Help: "how long a stopping node waits for running requests",
		Note: "The process ends at most 5 s later, even if a step of the stop hangs."},
	{Name: "max-conns", Kind: Number, limit: "MaxConns", field: func(c *Config) any { return &c.DataPlane.MaxConns },
		Help: "connections of all clients together; more get 50301",
		Note: "Keep the number below the limit of open files."},
	{Name: "max-conns-per-client", Kind: Number, limit: "MaxConnsPerClient", field: func(c *Config) any { return &c.DataPlane.MaxConnsPerClient },
		Help: "connections of one client (default half of --max-conns); more get 42900",
		Note: "A client is an IPv4 address or an IPv6 /64 network. Trusted proxies have no limit."},
	{Name: "max-calls-per-client", Kind: Number, limit: "MaxCallsPerClient", field: func(c *Config) any { return &c.DataPlane.MaxCallsPerClient },
		Help: "running requests of one client; more get 42900"},
	{Name: "max-header", Kind: Bytes, limit: "MaxHeader", field: func(c *Config) any { return &c.DataPlane.MaxHeader },
		Help: "size of the request line and the headers; larger requests get 43100",
		Note: "A backend response with larger headers becomes 50200. Each connection needs this memory once."},
	{Name: "max-header-fields", Kind: Number, limit: "MaxHeaderFields", field: func(c *Config) any { return &c.DataPlane.MaxHeaderFields },
		Help: "number of headers in a request; requests with more get 43100"},
	{Name: "header-timeout", Kind: Duration, limit: "HeaderTimeout", field: func(c *Config) any { return &c.DataPlane.HeaderTimeout },
		Help: "how long a client may take to send the headers of a request",
		Note: "The PROXY header and the TLS handshake of a new connection count, too."},
	{Name: "max-request-body", Kind: Bytes, limit: "MaxRequestBody", field: func(c *Config) any { return &c.DataPlane.MaxRequestBody },
		Help: "size of a request body; larger requests get 41300; 0 is no limit"},
	{Name: "body-memory", Kind: Bytes, limit: "BodyMemory", field: func(c *Config) any { return &c.DataPlane.BodyMemory },
		Help: "memory for the request bodies of all clients; requests that need more get 50301",
		Note: "One client gets an eighth at most."},
	{Name: "body-timeout", Kind: Duration, limit: "BodyTimeout", field: func(c *Config) any { return &c.DataPlane.BodyTimeout },
		Help: "how long a client may pause while it sends a body, before it gets 40800",
		Note: "After 10 s, the client must also have sent 240 bytes a second. The whole body has no time limit."},
	{Name: "write-timeout", Kind: Duration, limit: "WriteTimeout", field: func(c *Config) any { return &c.DataPlane.WriteTimeout },
		Help: "how long a client may pause while it reads a response, before the node closes the connection",
		Note: "After 10 s, the client must also have read 240 bytes a second."},
	{Name: "idle-timeout", Kind: Duration, limit: "IdleTimeout", field: func(c *Config) any { return &c.DataPlane.IdleTimeout },
		Help: "how long a client connection stays open without a request"},
	{Name: "trusted-idle-timeout", Kind: Duration, limit: "TrustedIdleTimeout", field: func(c *Config) any { return &c.DataPlane.TrustedIdleTimeout },
		Help: "how long a connection of --" + flagTrustedProxies + " stays open without a request (default 10m50s, or --idle-timeout if that is longer)",
		Note: "[What load balancers need](operate.md#idle-connections-of-balancers)."},
	{Name: "body-buffer", Kind: Bytes, limit: "BodyBuffer", field: func(c *Config) any { return &c.DataPlane.BodyBuffer },
		Help: "memory for one request or response body; the node streams larger bodies",
		Note: "All responses together can use a quarter of `--body-memory` in addition."},
	{Name: "upstream-timeout", Kind: Duration, limit: "UpstreamTimeout", field: func(c *Config) any { return &c.DataPlane.UpstreamTimeout },
		Help: "how long a backend may take to send response headers, before the client gets 50400",
		Note: "The same limit holds for a pause in the response body. The whole response has no time limit."},
	{Name: "upstream-max-conn-age", Kind: Duration, limit: "UpstreamMaxConnAge", field: func(c *Config) any { return &c.DataPlane.UpstreamMaxConnAge },
		Help: "how long the node uses a connection to a backend or Pre API for new requests",
		Note: "The node resolves host names again every 15 to 30 s."},
	{Name: "upstream-idle-timeout", Kind: Duration, limit: "UpstreamIdleTimeout", field: func(c *Config) any { return &c.DataPlane.UpstreamIdleTimeout },
		Help: "how long the node keeps an unused connection to a backend or Pre API",
		Note: "Keep it shorter than the idle timeout of the backend, which is 5 s or more on common servers."},
	{Name: "upstream-max-conns", Kind: Number, limit: "UpstreamMaxConns", field: func(c *Config) any { return &c.DataPlane.UpstreamMaxConns },
		Help: "connections to each backend of a domain, and to each server of its Pre APIs"},
	{Name: "upstream-conn-wait", Kind: Duration, limit: "UpstreamConnWait", field: func(c *Config) any { return &c.DataPlane.UpstreamConnWait },
		Help: "how long a request waits for a free connection to a backend, before the client gets 50200",
		Note: "For a Pre API, the client gets 20008."},
	{Name: "upstream-connect-timeout", Kind: Duration, limit: "UpstreamConnectTimeout", field: func(c *Config) any { return &c.DataPlane.UpstreamConnectTimeout },
		Help: "how long a new connection to a backend or Pre API may take, with name resolution and TLS handshake"},
	{Name: "upstream-ca", Kind: File, field: func(c *Config) any { return &c.UpstreamCA },
		Help: "PEM file with the CA certificates for https backends and Pre APIs, in place of those of the system"},
	{Name: "access-log", Kind: File, Default: accessLogOff, field: func(c *Config) any { return &c.AccessLog },
		Help: "file for the access log, a line of JSON for each request; - is standard output, off is none",
		Note: "SIGHUP opens the file again. [Fields of the log](monitor.md#the-access-log)."},
	{Name: "access-log-query", Kind: Toggle, Default: false, field: func(c *Config) any { return &c.DataPlane.LogQueries },
		Help: "write query strings to the access log; they can contain secrets"},
	{Name: "stats-max-bytes", Kind: Bytes, Default: Size(1 << 30), Low: Size(1 << 20), High: Size(1 << 40), field: func(c *Config) any { return &c.StatsMaxBytes },
		Help: "size of the statistics file; beyond it, the node removes the oldest minutes first",
		Note: "[Statistics](monitor.md#statistics)."},
	{Name: "usage-days", Kind: Number, Default: 400, Low: 1, High: 36_500, field: func(c *Config) any { return &c.UsageDays },
		Help: "how many days the node keeps usage records, which invoices are made from"},
	{Name: "event-webhook", Kind: Text, field: func(c *Config) any { return &c.EventWebhook },
		Help: "URL to which the leader posts events, such as a quota that reaches its alertPercent",
		Note: "[Events](quotas.md#tell-clients-and-yourself)."},
	{Name: "event-webhook-key-file", Kind: Text, field: func(c *Config) any { return &c.EventWebhookKeyFile },
		Help: "file with the key that signs the posts to --event-webhook"},
	{Name: "usage-webhook", Kind: Text, field: func(c *Config) any { return &c.UsageWebhook },
		Help: "URL to which the leader posts usage records as CloudEvents, each at least once",
		Note: "[Records for a billing system](usage.md#records-for-a-billing-system)."},
	{Name: "usage-webhook-key-file", Kind: Text, field: func(c *Config) any { return &c.UsageWebhookKeyFile },
		Help: "file with the key that signs the posts to --usage-webhook"},
	{Name: "usage-webhook-token-file", Kind: Text, field: func(c *Config) any { return &c.UsageWebhookTokenFile },
		Help: "file with the bearer token for --usage-webhook, such as an OpenMeter Cloud API key"},
	{Name: "otlp-endpoint", Kind: Text, field: func(c *Config) any { return &c.OTLPEndpoint },
		Help: "URL of an OpenTelemetry collector for traces (OTLP over HTTP), such as http://127.0.0.1:4318",
		Note: "[Traces](monitor.md#traces). Without a collector, the node passes `traceparent` on unchanged."},
	{Name: "trace-ratio", Kind: Ratio, Default: 1.0, field: func(c *Config) any { return &c.TraceRatio },
		Help: "part of the new traces that the node records; requests that belong to a trace follow that trace"},
	{Name: "metrics-endpoints", Kind: Number, limit: "MetricsEndpoints", field: func(c *Config) any { return &c.DataPlane.MetricsEndpoints },
		Help: "number of endpoints with metrics and statistics of their own, in all domains; the others count as other",
		Note: "The same number of quota conditions has metrics."},
	{Name: LogLevel, Kind: Text, Default: "info", OneOf: []string{"debug", "info", "warn", "error"},
		Help: "least severe messages in the log"},
	{Name: LogFormat, Kind: Text, Default: "text", OneOf: []string{"text", "json"},
		Help: "format of the log on standard error"},
})

// Former lists deprecated settings. They still work, but produce a warning that names the replacement.
var Former = []Setting{
	{Name: "token", Kind: Text, Help: "the cluster's shared secret"},
	{Name: "token-file", Kind: File, Help: "file that holds the cluster's shared secret"},
}

// withLimits copies the data plane's defaults and bounds into the corresponding settings.
func withLimits(settings []Setting) []Setting {
	limits := proxy.Limits()
	for i := range settings {
		s := &settings[i]
		at := slices.IndexFunc(limits, func(l proxy.Limit) bool { return l.Setting == s.limit })
		if at < 0 {
			continue
		}
		l := limits[at]
		s.Default, s.Low, s.High = s.convert(l.Default), s.convert(l.Low), s.convert(l.High)
		switch s.limit {
		case "MaxConnsPerClient": // half of --max-conns
			s.Default = nil
		case "TrustedIdleTimeout": // at least --idle-timeout
			s.Default = nil
		}
	}
	return settings
}

// convert converts a data plane value to the setting's Go type.
func (s Setting) convert(value any) any {
	if s.Kind != Bytes {
		return value
	}
	if n, ok := value.(int); ok {
		return Size(n)
	}
	return Size(value.(int64))
}

func leaseTime(millis int) time.Duration { return time.Duration(millis) * time.Millisecond }

// SettingGroup is a titled section of settings.
type SettingGroup struct {
	Title string
	Names []string
}

// SettingGroups organizes the settings in the help and in docs/settings.md.
var SettingGroups = []SettingGroup{
	{"Node and addresses", []string{"id", "data-dir", "listen", "admin", "cluster", "advertise-listen", "advertise-admin", "advertise-cluster"}},
	{"Cluster", []string{"bootstrap", "join", "nonvoter", "founding-wait", "cluster-key-file"}},
	{"Other regions", []string{"region", "link", "link-listen", "link-key-file"}},
	{"Client port: TLS and proxies", []string{"tls-cert", "tls-key", "client-ca", "acme-email", "acme-ca", "acme-ca-root", "acme-eab-kid", "acme-eab-key-file", "http-listen", "h2c", "require-https", "trusted-proxies", "proxy-protocol"}},
	{"Rate limit service", []string{"ratelimit-listen", "ratelimit-http", "ratelimit-tls-cert", "ratelimit-tls-key", "ratelimit-client-ca", "ratelimit-headers"}},
	{"Admin port", []string{"admin-token-file", "admin-tls-cert", "admin-tls-key", "admin-ca"}},
	{"Backends", []string{"upstream-timeout", "upstream-connect-timeout", "upstream-max-conns", "upstream-conn-wait", "upstream-idle-timeout", "upstream-max-conn-age", "upstream-ca"}},
	{"Logs, metrics, events", []string{"log-level", "log-format", "access-log", "access-log-query", "metrics-endpoints", "stats-max-bytes", "usage-days", "otlp-endpoint", "trace-ratio", "event-webhook", "event-webhook-key-file", "usage-webhook", "usage-webhook-key-file", "usage-webhook-token-file"}},
	{"Limits for clients", []string{"max-conns", "max-conns-per-client", "max-calls-per-client", "max-header", "max-header-fields", "max-request-body", "body-memory", "body-buffer", "header-timeout", "body-timeout", "write-timeout", "idle-timeout", "trusted-idle-timeout"}},
	{"Stop", []string{"lame-duck", "drain-timeout"}},
	{"Quotas and the replicated log", []string{"quota-wait", "lease-time", "long-lease-time", "min-lease", "log-store", "disk-timeout", "election-timeout"}},
}
