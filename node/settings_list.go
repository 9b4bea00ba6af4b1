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
	{
		Name:  "id",
		Kind:  Text,
		field: func(c *Config) any { return &c.ID },
		Help:  "this node's permanent ID in the cluster: 1 to 64 characters from A-Z a-z 0-9 . _ -",
	},
	{
		Name:  "data-dir",
		Kind:  File,
		field: func(c *Config) any { return &c.DataDir },
		Help:  "directory for this node's state, created if it doesn't exist",
	},
	{
		Name:    "listen",
		Kind:    Address,
		Default: "127.0.0.1:8001",
		field:   func(c *Config) any { return &c.Listen },
		Help:    "address to listen on for client requests",
		Note:    "Port 0 picks a free port, as it does for `--admin` and `--cluster`.",
	},
	{
		Name:    "admin",
		Kind:    Address,
		Default: "127.0.0.1:9001",
		field:   func(c *Config) any { return &c.Admin },
		Help:    "address to listen on for the admin API and console",
	},
	{
		Name:    "cluster",
		Kind:    Address,
		Default: "127.0.0.1:7001",
		field:   func(c *Config) any { return &c.Cluster },
		Help:    "address to listen on for traffic from other nodes",
	},
	{
		Name:  "advertise-listen",
		Kind:  Address,
		field: func(c *Config) any { return &c.AdvertiseListen },
		Help:  "client address to advertise, if it differs from --listen",
	},
	{
		Name:  "advertise-admin",
		Kind:  Address,
		field: func(c *Config) any { return &c.AdvertiseAdmin },
		Help:  "admin address to advertise, if it differs from --admin",
	},
	{
		Name:  "advertise-cluster",
		Kind:  Address,
		field: func(c *Config) any { return &c.AdvertiseCluster },
		Help:  "cluster address to advertise, if it differs from --cluster",
	},
	{
		Name:  flagClientCert,
		Kind:  Files,
		field: func(c *Config) any { return &c.TLSCert },
		Help:  "PEM certificate files for the client port, which then accepts only TLS",
		Note:  "See [TLS](../operations/tls.md).",
	},
	{
		Name:  flagClientKey,
		Kind:  Files,
		field: func(c *Config) any { return &c.TLSKey },
		Help:  "PEM private key files for --tls-cert, in the same order",
	},
	{
		Name:  flagClientCA,
		Kind:  File,
		field: func(c *Config) any { return &c.ClientCA },
		Help:  "PEM file with the CAs that verify client certificates; clients without a certificate are still accepted",
	},
	{
		Name:  flagACMEEmail,
		Kind:  Text,
		field: func(c *Config) any { return &c.ACME.Email },
		Help:  "ACME account email; enables automatic certificates for the hosts of all live public URLs, and accepts the CA's terms of service",
		Note:  "The client port then accepts only TLS. See [TLS and ACME](../operations/tls.md).",
	},
	{
		Name:    flagACMECA,
		Kind:    Text,
		Default: acme.LetsEncrypt,
		field:   func(c *Config) any { return &c.ACME.CA },
		Help:    "URL of the CA's ACME directory",
	},
	{
		Name:  flagACMERoot,
		Kind:  File,
		field: func(c *Config) any { return &c.ACME.Root },
		Help:  "PEM file with the CAs to trust for --acme-ca, instead of the system's",
	},
	{
		Name:  flagEABKeyID,
		Kind:  Text,
		field: func(c *Config) any { return &c.ACME.ExternalKeyID },
		Help:  "key ID for CAs that require external account binding",
	},
	{
		Name:  flagEABKeyFile,
		Kind:  File,
		field: func(c *Config) any { return &c.ACME.ExternalKeyFile },
		Help:  "file with the HMAC key for --acme-eab-kid",
	},
	{
		Name:  flagHTTPListen,
		Kind:  Address,
		field: func(c *Config) any { return &c.HTTPListen },
		Help:  "address for plain HTTP, such as 0.0.0.0:80, which redirects to https and serves ACME challenges",
	},
	{
		Name:  flagTrustedProxies,
		Kind:  Subnets,
		field: func(c *Config) any { return &c.TrustedProxies },
		Help:  "addresses and subnets of trusted proxies, which alone may set X-Forwarded-For, -Proto, -Host and -Prefix",
		Note:  "See [Behind a load balancer](../operations/load-balancer.md).",
	},
	{
		Name:    "proxy-protocol",
		Kind:    Toggle,
		Default: false,
		field:   func(c *Config) any { return &c.DataPlane.ProxyProtocol },
		Help:    "require a PROXY protocol header (version 1 or 2) from --trusted-proxies, and reject it from anyone else",
	},
	{
		Name:    "h2c",
		Kind:    Toggle,
		Default: false,
		field:   func(c *Config) any { return &c.DataPlane.H2C },
		Help:    "accept HTTP/2 without TLS (prior knowledge)",
		Note:    "HTTP/2 is always available over TLS.",
	},
	{
		Name:    "require-https",
		Kind:    Toggle,
		Default: false,
		field:   func(c *Config) any { return &c.DataPlane.RequireHTTPS },
		Help:    "reject plain HTTP with HTTP 403 (error 40301) for APIs whose only scheme is https",
	},
	{
		Name:  flagRateLimitListen,
		Kind:  Address,
		field: func(c *Config) any { return &c.RateLimit.Listen },
		Help:  "enable the Envoy rate limit service (gRPC) on this address, such as 10.0.0.1:8081",
		Note:  "Anyone who can reach this port can consume limits.",
	},
	{
		Name:  flagRateLimitHTTP,
		Kind:  Address,
		field: func(c *Config) any { return &c.RateLimit.HTTP },
		Help:  "address for the rate limit service's HTTP interface (POST /json and GET /healthcheck)",
	},
	{
		Name:  flagRateLimitCert,
		Kind:  File,
		field: func(c *Config) any { return &c.RateLimit.TLSCert },
		Help:  "PEM certificate file that enables TLS for the rate limit service",
	},
	{
		Name:  flagRateLimitKey,
		Kind:  File,
		field: func(c *Config) any { return &c.RateLimit.TLSKey },
		Help:  "PEM private key file for --" + flagRateLimitCert,
	},
	{
		Name:  flagRateLimitCA,
		Kind:  File,
		field: func(c *Config) any { return &c.RateLimit.ClientCA },
		Help:  "PEM file with the CAs for the rate limit service's clients, which must then present a certificate",
	},
	{
		Name:    "ratelimit-headers",
		Kind:    Toggle,
		Default: false,
		field:   func(c *Config) any { return &c.RateLimit.Headers },
		Help:    "tell Envoy to add the RateLimit-Limit, RateLimit-Remaining and RateLimit-Reset headers to its responses",
	},
	{
		Name:    "bootstrap",
		Kind:    Toggle,
		Default: false,
		field:   func(c *Config) any { return &c.Bootstrap },
		Help:    "create a new cluster, unless the data directory already has state",
		Note:    "With `--join`, only the node with the smallest ID creates it, once every listed node has confirmed that it has no state.",
	},
	{
		Name:  "join",
		Kind:  List,
		field: func(c *Config) any { return &c.Join },
		Help:  "admin URLs of nodes whose cluster a new node should join",
		Note:  "A node that already has state uses them only to find its cluster after addresses change.",
	},
	{
		Name:    "nonvoter",
		Kind:    Toggle,
		Default: false,
		field:   func(c *Config) any { return &c.Nonvoter },
		Help:    "join as a non-voter, which serves requests but doesn't count toward quorum",
	},
	{
		Name: ClusterKeyFile,
		Kind: File,
		Help: "file with the cluster key, from which nodes derive their certificates (generate it with tollgate keygen; " +
			EnvClusterKey + " can hold the secret instead)",
		Note: "With a key, the admin port accepts only TLS; without one, the cluster port must stay on loopback. " +
			"During [key rotation](../concepts/security.md), the file holds two keys.",
	},
	{
		Name:  flagRegion,
		Kind:  Text,
		field: func(c *Config) any { return &c.Links.Region },
		Help:  "this cluster's region name, such as eu; must be the same on all its nodes",
		Note:  "See [Multiple regions](../operations/regions.md).",
	},
	{
		Name:  flagLink,
		Kind:  Regions,
		field: func(c *Config) any { return &c.Links.Others },
		Help:  "another region to share quotas with, and its nodes' --link-listen URLs; repeat for each region",
	},
	{
		Name:  flagLinkListen,
		Kind:  Address,
		field: func(c *Config) any { return &c.Links.Listen },
		Help:  "address to listen on for other regions, such as 0.0.0.0:9443",
	},
	{
		Name:  flagLinkKeyFile,
		Kind:  File,
		field: func(c *Config) any { return &c.Links.KeyFile },
		Help:  "file with the key shared by all regions, which grants access only to --link-listen (generate it with tollgate keygen)",
		Note:  "During key rotation, the file has two lines: the new key and the old one.",
	},
	{
		Name:  AdminTokenFile,
		Kind:  File,
		field: func(c *Config) any { return &c.AdminTokenFile },
		Help: "file with admin API tokens, one ROLE NAME TOKEN per line; the roles are read, support, deploy, admin " +
			"and metrics, and a role such as deploy:shop-* is limited to those APIs and products",
		Note: "Without tokens, every request has the admin role and the admin port must stay on loopback. The node " +
			"reloads the file when it changes, but the systemd unit passes it a copy, so a change there needs a restart.",
	},
	{
		Name:  "admin-tls-cert",
		Kind:  File,
		field: func(c *Config) any { return &c.AdminTLSCert },
		Help:  "PEM certificate file for the admin port, instead of a certificate derived from the cluster key",
	},
	{
		Name:  "admin-tls-key",
		Kind:  File,
		field: func(c *Config) any { return &c.AdminTLSKey },
		Help:  "PEM private key file for --admin-tls-cert",
	},
	{
		Name:  AdminCA,
		Kind:  File,
		field: func(c *Config) any { return &c.AdminCA },
		Help:  "PEM file with the CAs to trust for the admin URLs in --join, instead of the cluster key's CA",
	},
	{
		Name:    "quota-wait",
		Kind:    Duration,
		Default: 2 * time.Second,
		Low:     time.Duration(1),
		High:    time.Minute,
		field:   func(c *Config) any { return &c.QuotaWait },
		Help:    "how long a request waits for a quota decision",
		Note:    "After that it fails with HTTP 503 (error 50300), unless the limit fails open.",
	},
	{
		Name:    "lease-time",
		Kind:    Duration,
		Default: leaseTime(quota.DefaultLeaseMillis),
		Low:     leaseTime(quota.MinLeaseMillis),
		High:    leaseTime(quota.MaxLeaseMillis),
		field:   func(c *Config) any { return &c.LeaseTime },
		Help:    "lease duration when a quota is nearly exhausted; the leader's value applies",
		Note: "If a node fails, the cluster waits this long for its units, or up to 500 ms for a bulk lease. " +
			"Between this value and `--long-lease-time`, a lease lasts a twentieth of the time until the quota runs " +
			"out, and at most a tenth of the window.",
	},
	{
		Name:    "long-lease-time",
		Kind:    Duration,
		Default: leaseTime(quota.DefaultLongLeaseMillis),
		Low:     leaseTime(quota.MinLeaseMillis),
		High:    leaseTime(quota.MaxLeaseMillis),
		field:   func(c *Config) any { return &c.LongLeaseTime },
		Help:    "lease duration when a quota is well below its limit; the leader's value applies",
	},
	{
		Name:    "min-lease",
		Kind:    Number,
		Default: int(quota.DefaultMinLease),
		Low:     1,
		High:    int(quota.MaxMinLease),
		field:   func(c *Config) any { return &c.MinLease },
		Help:    "minimum number of units in a lease; when fewer remain, the leader decides each request",
		Note:    "The leader's value applies.",
	},
	{
		Name:    "no-bulk-leases",
		Kind:    Toggle,
		Default: false,
		field:   func(c *Config) any { return &c.NoBulkLeases },
		Help:    "turn off bulk leases on this node, so that its crash costs idle callers no units",
		Note:    "The leader then decides every request of a rare caller, which takes more time and CPU.",
	},
	{
		Name:    "lame-duck",
		Kind:    Duration,
		Default: time.Duration(0),
		Low:     time.Duration(0),
		High:    MaxLameDuck,
		field:   func(c *Config) any { return &c.LameDuck },
		Help:    "how long a node keeps accepting requests during shutdown, while /readyz already fails",
	},
	{
		Name:    "founding-wait",
		Kind:    Duration,
		Default: 2 * time.Second,
		Low:     time.Duration(1),
		High:    time.Minute,
		field:   func(c *Config) any { return &c.FoundingWait },
		Help:    "how long a new node waits to hear from an existing cluster before creating one",
	},
	{
		Name:    "log-store",
		Kind:    Text,
		Default: string(store.BoltDB),
		OneOf:   []string{string(store.BoltDB), string(store.WAL)},
		field:   func(c *Config) any { return &c.LogStore },
		Help:    "storage for the Raft log: a single file (boltdb) or append-only files (wal), which need fewer writes",
		Note:    "After a change, the node converts its log at the next start.",
	},
	{
		Name:    "disk-timeout",
		Kind:    Duration,
		Default: 3 * time.Second,
		Low:     100 * time.Millisecond,
		High:    MaxDiskTimeout,
		field:   func(c *Config) any { return &c.DiskTimeout },
		Help:    "how long a disk write may take before the leader exits so that another node can take over",
	},
	{
		Name:    "election-timeout",
		Kind:    Duration,
		Default: store.DefaultElectionTimeout,
		Low:     100 * time.Millisecond,
		High:    30 * time.Second,
		field:   func(c *Config) any { return &c.ElectionTimeout },
		Help:    "how long a node waits to hear from the leader before starting an election; use the same value on all nodes",
		Note:    "Losing the leader can affect requests for up to three times this long. Increase it for busy or distant nodes.",
	},
	{
		Name:    "drain-timeout",
		Kind:    Duration,
		Default: 10 * time.Second,
		Low:     time.Duration(1),
		High:    10 * time.Minute,
		field:   func(c *Config) any { return &c.DrainTimeout },
		Help:    "how long a node waits for in-flight requests during shutdown",
		Note:    "The process exits at most 5 s later, even if a shutdown step hangs.",
	},
	{
		Name:  "max-conns",
		Kind:  Number,
		limit: "MaxConns",
		field: func(c *Config) any { return &c.DataPlane.MaxConns },
		Help:  "maximum number of client connections; further ones get HTTP 503 (error 50301)",
		Note:  "Keep it below the open file limit.",
	},
	{
		Name:  "max-conns-per-client",
		Kind:  Number,
		limit: "MaxConnsPerClient",
		field: func(c *Config) any { return &c.DataPlane.MaxConnsPerClient },
		Help:  "maximum connections per client (default half of --max-conns); further ones get HTTP 429 (error 42900)",
		Note:  "A client is an IPv4 address or an IPv6 /64 network. Trusted proxies are exempt.",
	},
	{
		Name:  "max-calls-per-client",
		Kind:  Number,
		limit: "MaxCallsPerClient",
		field: func(c *Config) any { return &c.DataPlane.MaxCallsPerClient },
		Help:  "maximum in-flight requests per client; further ones get HTTP 429 (error 42900)",
	},
	{
		Name:  "max-header",
		Kind:  Bytes,
		limit: "MaxHeader",
		field: func(c *Config) any { return &c.DataPlane.MaxHeader },
		Help:  "maximum size of the request line and headers; larger requests get HTTP 431 (error 43100)",
		Note:  "A backend response with larger headers fails with HTTP 502 (error 50200). Each connection uses a buffer of this size.",
	},
	{
		Name:  "max-header-fields",
		Kind:  Number,
		limit: "MaxHeaderFields",
		field: func(c *Config) any { return &c.DataPlane.MaxHeaderFields },
		Help:  "maximum number of request headers; requests with more get HTTP 431 (error 43100)",
	},
	{
		Name:  "header-timeout",
		Kind:  Duration,
		limit: "HeaderTimeout",
		field: func(c *Config) any { return &c.DataPlane.HeaderTimeout },
		Help:  "how long a client may take to send its request headers",
		Note:  "On a new connection, this includes the PROXY header and the TLS handshake.",
	},
	{
		Name:  "max-request-body",
		Kind:  Bytes,
		limit: "MaxRequestBody",
		field: func(c *Config) any { return &c.DataPlane.MaxRequestBody },
		Help:  "maximum request body size, or 0 for no limit; larger requests get HTTP 413 (error 41300)",
	},
	{
		Name:  "body-memory",
		Kind:  Bytes,
		limit: "BodyMemory",
		field: func(c *Config) any { return &c.DataPlane.BodyMemory },
		Help:  "total memory for request bodies; when it runs out, requests get HTTP 503 (error 50301)",
		Note:  "A single client can use at most an eighth of it.",
	},
	{
		Name:  "body-timeout",
		Kind:  Duration,
		limit: "BodyTimeout",
		field: func(c *Config) any { return &c.DataPlane.BodyTimeout },
		Help:  "how long a client may stall while sending a body before it gets HTTP 408 (error 40800)",
		Note:  "After 10 s, the client must also average 240 bytes per second. There is no timeout for the body as a whole.",
	},
	{
		Name:  "write-timeout",
		Kind:  Duration,
		limit: "WriteTimeout",
		field: func(c *Config) any { return &c.DataPlane.WriteTimeout },
		Help:  "how long a client may stall while reading a response before the node closes the connection",
		Note:  "Detecting a stall can take three times as long. After 10 s, the client must also average 240 bytes per second.",
	},
	{
		Name:  "idle-timeout",
		Kind:  Duration,
		limit: "IdleTimeout",
		field: func(c *Config) any { return &c.DataPlane.IdleTimeout },
		Help:  "how long an idle client connection stays open",
	},
	{
		Name:  "trusted-idle-timeout",
		Kind:  Duration,
		limit: "TrustedIdleTimeout",
		field: func(c *Config) any { return &c.DataPlane.TrustedIdleTimeout },
		Help: "how long an idle connection from --" + flagTrustedProxies +
			" stays open (default 10m50s, or --idle-timeout if that is longer)",
		Note: "See [Behind a load balancer](../operations/load-balancer.md).",
	},
	{
		Name:  "body-buffer",
		Kind:  Bytes,
		limit: "BodyBuffer",
		field: func(c *Config) any { return &c.DataPlane.BodyBuffer },
		Help:  "buffer size per request or response body; larger bodies are streamed",
		Note:  "Responses can use an additional quarter of `--body-memory` in total.",
	},
	{
		Name:  "upstream-timeout",
		Kind:  Duration,
		limit: "UpstreamTimeout",
		field: func(c *Config) any { return &c.DataPlane.UpstreamTimeout },
		Help:  "how long to wait for a backend's response headers before returning HTTP 504 (error 50400)",
		Note:  "The same timeout applies to a stall in the response body. There is no timeout for the response as a whole.",
	},
	{
		Name:  "upstream-max-conn-age",
		Kind:  Duration,
		limit: "UpstreamMaxConnAge",
		field: func(c *Config) any { return &c.DataPlane.UpstreamMaxConnAge },
		Help:  "how long a connection to a backend or pre-check server is reused for new requests",
		Note:  "The node re-resolves host names every 15 to 30 s.",
	},
	{
		Name:  "upstream-idle-timeout",
		Kind:  Duration,
		limit: "UpstreamIdleTimeout",
		field: func(c *Config) any { return &c.DataPlane.UpstreamIdleTimeout },
		Help:  "how long an idle connection to a backend or pre-check server stays open",
		Note:  "Keep it shorter than the backend's idle timeout, which is at least 5 s on common servers.",
	},
	{
		Name:  "upstream-max-conns",
		Kind:  Number,
		limit: "UpstreamMaxConns",
		field: func(c *Config) any { return &c.DataPlane.UpstreamMaxConns },
		Help:  "maximum connections from one API to each of its backends and pre-check servers",
	},
	{
		Name:  "upstream-conn-wait",
		Kind:  Duration,
		limit: "UpstreamConnWait",
		field: func(c *Config) any { return &c.DataPlane.UpstreamConnWait },
		Help:  "how long a request waits for a free backend connection before it gets HTTP 502 (error 50200)",
		Note:  "For a pre-check server, the error is 20008.",
	},
	{
		Name:  "upstream-connect-timeout",
		Kind:  Duration,
		limit: "UpstreamConnectTimeout",
		field: func(c *Config) any { return &c.DataPlane.UpstreamConnectTimeout },
		Help:  "timeout for connecting to a backend or pre-check server, including DNS and the TLS handshake",
	},
	{
		Name:  "upstream-ca",
		Kind:  File,
		field: func(c *Config) any { return &c.UpstreamCA },
		Help:  "PEM file with the CAs to trust for https backends and pre-check servers, instead of the system's",
	},
	{
		Name:    "access-log",
		Kind:    File,
		Default: accessLogOff,
		field:   func(c *Config) any { return &c.AccessLog },
		Help:    "access log file, with one line of JSON per request; use - for standard output or off to disable it",
		Note:    "SIGHUP reopens the file. See [Monitoring](../operations/monitoring.md).",
	},
	{
		Name:    "access-log-query",
		Kind:    Toggle,
		Default: false,
		field:   func(c *Config) any { return &c.DataPlane.LogQueries },
		Help:    "include query strings in the access log, even though they may contain secrets",
	},
	{
		Name:    "stats-max-bytes",
		Kind:    Bytes,
		Default: Size(1 << 30),
		Low:     Size(1 << 20),
		High:    Size(1 << 40),
		field:   func(c *Config) any { return &c.StatsMaxBytes },
		Help:    "maximum size of the statistics file; the oldest per-minute data is dropped first",
		Note:    "[Statistics](../operations/monitoring.md#built-in-statistics).",
	},
	{
		Name:    "usage-days",
		Kind:    Number,
		Default: 400,
		Low:     1,
		High:    36_500,
		field:   func(c *Config) any { return &c.UsageDays },
		Help:    "how many days to keep usage records for billing",
	},
	{
		Name:  "event-webhook",
		Kind:  Text,
		field: func(c *Config) any { return &c.EventWebhook },
		Help:  "URL to which the leader posts events, such as a quota reaching an alert threshold",
		Note:  "[Events](../operations/monitoring.md#events-and-webhooks).",
	},
	{
		Name:  "event-webhook-key-file",
		Kind:  Text,
		field: func(c *Config) any { return &c.EventWebhookKeyFile },
		Help:  "file with the signing key for --event-webhook",
	},
	{
		Name:  "usage-webhook",
		Kind:  Text,
		field: func(c *Config) any { return &c.UsageWebhook },
		Help:  "URL to which the leader posts usage records as CloudEvents, with at-least-once delivery",
		Note:  "See [Usage billing](../guides/billing.md).",
	},
	{
		Name:  "usage-webhook-key-file",
		Kind:  Text,
		field: func(c *Config) any { return &c.UsageWebhookKeyFile },
		Help:  "file with the signing key for --usage-webhook",
	},
	{
		Name:  "usage-webhook-token-file",
		Kind:  Text,
		field: func(c *Config) any { return &c.UsageWebhookTokenFile },
		Help:  "file with the bearer token for --usage-webhook, such as an OpenMeter Cloud API key",
	},
	{
		Name:  "otlp-endpoint",
		Kind:  Text,
		field: func(c *Config) any { return &c.OTLPEndpoint },
		Help:  "URL of an OpenTelemetry collector for traces (OTLP over HTTP), such as http://127.0.0.1:4318",
		Note:  "Without a collector, the node forwards `traceparent` unchanged. See [Monitoring](../operations/monitoring.md).",
	},
	{
		Name:    "trace-ratio",
		Kind:    Ratio,
		Default: 1.0,
		field:   func(c *Config) any { return &c.TraceRatio },
		Help:    "fraction of new traces to sample; a request that is already part of a trace follows that trace's decision",
	},
	{
		Name:  "metrics-endpoints",
		Kind:  Number,
		limit: "MetricsEndpoints",
		field: func(c *Config) any { return &c.DataPlane.MetricsEndpoints },
		Help:  "maximum number of routes, across all APIs, that get their own metrics and statistics; the rest are reported as other",
		Note:  "The same maximum applies to the number of limits with metrics.",
	},
	{
		Name:    LogLevel,
		Kind:    Text,
		Default: "info",
		OneOf:   []string{"debug", "info", "warn", "error"},
		Help:    "minimum level of log messages",
	},
	{
		Name:    LogFormat,
		Kind:    Text,
		Default: "text",
		OneOf:   []string{"text", "json"},
		Help:    "format of the log, which goes to standard error",
	},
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
		s.Default = s.convert(l.Default)
		s.Low = s.convert(l.Low)
		s.High = s.convert(l.High)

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

// SettingGroups organizes the settings in the help and in docs/reference/settings.md.
var SettingGroups = []SettingGroup{
	{"Node and addresses", []string{
		"id", "data-dir", "listen", "admin", "cluster", "advertise-listen", "advertise-admin", "advertise-cluster",
	}},
	{"Cluster", []string{"bootstrap", "join", "nonvoter", "founding-wait", "cluster-key-file"}},
	{"Multiple regions", []string{"region", "link", "link-listen", "link-key-file"}},
	{"Client port: TLS and proxies", []string{
		"tls-cert", "tls-key", "client-ca", "acme-email", "acme-ca", "acme-ca-root", "acme-eab-kid",
		"acme-eab-key-file", "http-listen", "h2c", "require-https", "trusted-proxies", "proxy-protocol",
	}},
	{"Rate limit service", []string{
		"ratelimit-listen", "ratelimit-http", "ratelimit-tls-cert", "ratelimit-tls-key", "ratelimit-client-ca",
		"ratelimit-headers",
	}},
	{"Admin port", []string{"admin-token-file", "admin-tls-cert", "admin-tls-key", "admin-ca"}},
	{"Backends", []string{
		"upstream-timeout", "upstream-connect-timeout", "upstream-max-conns", "upstream-conn-wait",
		"upstream-idle-timeout", "upstream-max-conn-age", "upstream-ca",
	}},
	{"Logs, metrics and events", []string{
		"log-level", "log-format", "access-log", "access-log-query", "metrics-endpoints", "stats-max-bytes",
		"usage-days", "otlp-endpoint", "trace-ratio", "event-webhook", "event-webhook-key-file", "usage-webhook",
		"usage-webhook-key-file", "usage-webhook-token-file",
	}},
	{"Client limits", []string{
		"max-conns", "max-conns-per-client", "max-calls-per-client", "max-header", "max-header-fields",
		"max-request-body", "body-memory", "body-buffer", "header-timeout", "body-timeout", "write-timeout",
		"idle-timeout", "trusted-idle-timeout",
	}},
	{"Shutdown", []string{"lame-duck", "drain-timeout"}},
	{"Quotas and Raft", []string{
		"quota-wait", "lease-time", "long-lease-time", "min-lease", "no-bulk-leases", "log-store", "disk-timeout",
		"election-timeout",
	}},
}
