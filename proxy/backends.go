package proxy

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/proxy/plugin/keysets"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
)

// backends holds the servers that an API's plugins call. They start and stop with the API, and connections are
// opened on first use.
type backends struct {
	proxy *Proxy
	key   string // API name
	// groups holds the targets of each HTTP_PROXY plugin, and preAPIs holds the PRE_API servers by origin.
	groups  map[groupKey]*upstream.Group
	preAPIs map[string]*upstream.Server
	// keys holds the key sets of the API's identity providers.
	keys []*keysets.Set
	// tlsConfigs caches the TLS configuration for each combination of certificates.
	tlsConfigs map[certificates]*tls.Config
}

func newBackends(p *Proxy, key string) *backends {
	return &backends{
		proxy:      p,
		key:        key,
		groups:     map[groupKey]*upstream.Group{},
		preAPIs:    map[string]*upstream.Server{},
		tlsConfigs: map[certificates]*tls.Config{},
	}
}

// groupKey identifies the target group of an HTTP_PROXY plugin. Plugins that differ only in other settings, such
// as timeouts, share connections and health state.
type groupKey struct {
	connectOptions
	targets, balance string
	check            config.HealthCheck // zero if there is no health check
}

// connectOptions describes how to connect to a backend. The same URL may behave differently with different
// options.
type connectOptions struct {
	certificates
	hostHeader, host, serverName, protocol string
}

type certificates struct {
	roots  string
	client config.ClientCertificate
}

func groupKeyOf(backend *config.HTTPProxy) groupKey {
	key := groupKey{
		connectOptions: connectOptions{
			certificates: certificates{roots: backend.CACertificate},
			hostHeader:   backend.HostHeader,
			host:         backend.Host,
			serverName:   backend.ServerName,
			protocol:     backend.Protocol,
		},
		balance: backend.Balance,
	}
	if backend.ClientCertificate != nil {
		key.client = *backend.ClientCertificate
	}
	if backend.HealthCheck != nil {
		key.check = *backend.HealthCheck
	}

	var targets strings.Builder
	for _, t := range backend.Servers() {
		fmt.Fprintln(&targets, t.URL, t.Share(), t.Name)
	}
	key.targets = targets.String()
	return key
}

// group returns the target group for an HTTP_PROXY plugin, reusing an existing group with the same settings.
// New targets inherit their health state from the previous deployment's backends, if any.
func (b *backends) group(backend *config.HTTPProxy, previous *backends) (*upstream.Group, error) {
	key := groupKeyOf(backend)
	if g := b.groups[key]; g != nil {
		return g, nil
	}

	tlsConfig, ok := b.tlsConfigs[key.certificates]
	if !ok {
		var err error
		if tlsConfig, err = backendTLS(b.proxy.cfg.TLS, backend); err != nil {
			return nil, err
		}
		b.tlsConfigs[key.certificates] = tlsConfig
	}

	g, err := b.proxy.connectTargets(backend, tlsConfig, b.key, previous.former(key))
	if err == nil {
		b.groups[key] = g
	}
	return g, err
}

// former returns the groups that a new group inherits health state from: first the one with identical settings,
// then any with the same connection options.
func (b *backends) former(key groupKey) (list []*upstream.Group) {
	if b == nil {
		return nil
	}
	if g := b.groups[key]; g != nil {
		list = append(list, g)
	}
	for other, g := range b.groups {
		if other.connectOptions == key.connectOptions && other != key {
			list = append(list, g)
		}
	}
	return list
}

// preAPI returns the server for an origin ("http://host:port"), creating it on first use.
func (b *backends) preAPI(origin string) (s *upstream.Server, err error) {
	s = b.preAPIs[origin]
	if s == nil {
		if s, err = upstream.New(origin, b.proxy.upstreamConfig()); err == nil {
			b.preAPIs[origin] = s
		}
	}
	return s, err
}

// start starts the health checks.
func (b *backends) start() {
	for _, g := range b.groups {
		g.Start()
	}
}

// stop stops the health checks and releases the key sets. The backends remain usable.
func (b *backends) stop() {
	for _, g := range b.groups {
		g.Stop()
	}
	b.releaseKeys()
}

func (b *backends) closeIdle() {
	for _, g := range b.groups {
		g.CloseIdle()
	}
	for _, s := range b.preAPIs {
		s.CloseIdle()
	}
}

// healthy reports, by label, whether each target is healthy. A target in several groups must be healthy in all
// of them.
func (b *backends) healthy() map[string]bool {
	all := map[string]bool{}
	for _, g := range b.groups {
		g.Healthy(func(target string, healthy bool) {
			healthyElsewhere, known := all[target]
			all[target] = healthy && (healthyElsewhere || !known)
		})
	}
	return all
}

// down maps the label of each unresponsive target to the time it went down. A target counts as down if it is
// down in any of its groups.
func (b *backends) down() map[string]time.Time {
	all := map[string]time.Time{}
	for _, g := range b.groups {
		g.Down(func(target string, since time.Time) {
			if earliest, known := all[target]; !known || since.Before(earliest) {
				all[target] = since
			}
		})
	}
	return all
}

// labels returns the targets' metric labels.
func (b *backends) labels() (all []string) {
	if b != nil {
		for _, g := range b.groups {
			all = append(all, g.Labels()...)
		}
	}
	return all
}

// newKeySets creates the cache of identity provider keys that all APIs share.
func newKeySets(cfg *Config) *keysets.Sets {
	dialer := &net.Dialer{Timeout: cfg.UpstreamConnectTimeout}
	return keysets.New(keysets.Config{
		Transport: &http.Transport{
			Proxy:                  http.ProxyFromEnvironment,
			DialContext:            dialer.DialContext,
			TLSClientConfig:        cfg.TLS.Clone(),
			ForceAttemptHTTP2:      true,
			TLSHandshakeTimeout:    cfg.UpstreamConnectTimeout,
			MaxResponseHeaderBytes: 64 << 10,
			DisableKeepAlives:      true, // fetches are minutes apart
		},
		Allowed: cfg.KeysAllowed,
		Dir:     cfg.KeysDir,
		Logger:  cfg.Logger,
	})
}

// providerKeys returns an identity provider's keys. A remote key set stays in use until releaseKeys is called.
func (b *backends) providerKeys(from *config.Provider) (jwtauth.Keys, error) {
	if set, err := from.KeySet(); set != nil || err != nil {
		return jwtauth.Fixed{Set: set}, err
	}

	source := keysets.Source{URL: from.JWKSURL}
	if source.URL == "" {
		source.Issuer = from.Issuer
	}

	set := b.proxy.keys.Use(source)
	b.keys = append(b.keys, set)
	return set, nil
}

func (b *backends) releaseKeys() {
	for _, set := range b.keys {
		b.proxy.keys.Release(set)
	}
	b.keys = nil
}

// connectTargets creates the target group for an HTTP_PROXY plugin, with tlsConfig as the configuration for
// HTTPS targets. Targets that also belong to one of the former groups keep their health state.
func (p *Proxy) connectTargets(
	backend *config.HTTPProxy, tlsConfig *tls.Config, api string, former []*upstream.Group,
) (*upstream.Group, error) {
	server := p.upstreamConfig()
	server.TLS = tlsConfig
	server.Host = backend.Host
	server.ServerName = backend.ServerName
	if backend.Protocol == config.H2 || backend.Protocol == config.H2C {
		server.Protocol = upstream.HTTP2
	}

	cfg := upstream.GroupConfig{
		Server: server,
		Observer: func(target string) upstream.TargetObserver {
			return p.metrics.targets.observer(api, target, p.log)
		},
		Former: former,
	}
	switch backend.Balance {
	case config.RoundRobin:
		cfg.Balance = upstream.RoundRobin
	case config.Hash:
		cfg.Balance = upstream.HashBy
	}

	for _, t := range backend.Servers() {
		cfg.Targets = append(cfg.Targets, upstream.TargetConfig{URL: t.URL, Weight: int(t.Share()), Name: t.Name})
	}
	if h := backend.HealthCheck; h != nil {
		cfg.Check = &upstream.Check{
			Path:     h.Path,
			GRPC:     h.GRPC,
			Service:  h.Service,
			Interval: h.Interval(),
			Timeout:  h.Timeout(),
		}
	}

	return upstream.NewGroup(cfg)
}

// backendTLS returns base with the plugin's CA and client certificates applied. A nil base uses the system roots.
func backendTLS(base *tls.Config, backend *config.HTTPProxy) (*tls.Config, error) {
	if backend.CACertificate == "" && backend.ClientCertificate == nil {
		return base, nil
	}

	cfg := base.Clone()
	if cfg == nil {
		cfg = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	if roots, err := backend.Roots(); err != nil {
		return nil, fmt.Errorf("%s: %w", config.PluginHTTPProxy, err)
	} else if roots != nil {
		cfg.RootCAs = roots
	}

	if backend.ClientCertificate != nil {
		pair, err := backend.ClientCertificate.Pair()
		if err != nil {
			return nil, fmt.Errorf("%s: clientCertificate.key %w", config.PluginHTTPProxy, err)
		}
		cfg.Certificates = []tls.Certificate{pair}
	}
	return cfg, nil
}

// DownTarget is a backend that is not responding to this node.
type DownTarget struct {
	// API is the API name, and Target is the label in metrics.
	API, Target string
	// Since is when the current run of failed requests or health checks began.
	Since time.Time
}

// Down returns the backends that are failing their health check or whose recent requests have all failed,
// sorted by API and target.
func (p *Proxy) Down() (list []DownTarget) {
	for key, api := range p.table.Load().apis {
		for target, since := range api.backends.down() {
			list = append(list, DownTarget{key, target, since})
		}
	}

	slices.SortFunc(list, func(a, b DownTarget) int {
		return cmp.Or(cmp.Compare(a.API, b.API), cmp.Compare(a.Target, b.Target))
	})
	return list
}

// ClientCertificates returns the certificates that each API presents to its backends.
func (p *Proxy) ClientCertificates() map[string][]tls.Certificate {
	all := map[string][]tls.Certificate{}
	for key, api := range p.table.Load().apis {
		for certs, cfg := range api.backends.tlsConfigs {
			if certs.client.Certificate != "" {
				all[key] = append(all[key], cfg.Certificates...)
			}
		}
	}
	return all
}
