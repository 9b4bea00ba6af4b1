package node

// SettingGroup is a group of settings.
type SettingGroup struct {
	Title string
	Names []string
}

// SettingGroups are the groups in which the help and docs/settings.md show the settings.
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
