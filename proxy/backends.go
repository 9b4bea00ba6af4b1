package proxy

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/proxy/plugin/keysets"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/catalog"
)

// backends are the servers that the steps of a domain call: what must be started and
// stopped with it. Nothing is connected before it is used.
type backends struct {
	proxy *Proxy
	key   string // the domain's
	// groups are the targets of each HTTP_PROXY, preAPIs the servers of PRE_API by origin.
	groups  map[servers]*upstream.Group
	preAPIs map[string]*upstream.Server
	// keys are those of identity providers.
	keys []*keysets.Set
	// secured is how https servers are called, by certificates.
	secured map[certificates]*tls.Config
}

func newBackends(p *Proxy, key string) *backends {
	return &backends{
		proxy: p, key: key, groups: map[servers]*upstream.Group{},
		preAPIs: map[string]*upstream.Server{}, secured: map[certificates]*tls.Config{},
	}
}

// servers is what tells the targets of two HTTP_PROXY apart. Plugins that differ in anything
// else, such as a time limit, share connections and health.
type servers struct {
	connectOptions
	targets, balance string
	check            catalog.HealthCheck // the zero value for none
}

// connectOptions is how servers are called. In another manner, a server of the same URL may answer
// otherwise.
type connectOptions struct {
	certificates
	hostHeader, protocol string
}

type certificates struct {
	roots string
	own   catalog.ClientCertificate
}

func serversOf(from *catalog.HTTPProxy) servers {
	s := servers{connectOptions: connectOptions{certificates{roots: from.CACertificate}, from.HostHeader, from.Protocol}, balance: from.Balance}
	if from.ClientCertificate != nil {
		s.own = *from.ClientCertificate
	}
	if from.HealthCheck != nil {
		s.check = *from.HealthCheck
	}
	var targets strings.Builder
	for _, t := range from.Servers() {
		fmt.Fprintln(&targets, t.URL, t.Share())
	}
	s.targets = targets.String()
	return s
}

// group gives the targets of an HTTP_PROXY, the same for the same. had is what the domain
// has called so far, nil for nothing: targets that both have keep their health.
func (b *backends) group(from *catalog.HTTPProxy, had *backends) (*upstream.Group, error) {
	of := serversOf(from)
	if g := b.groups[of]; g != nil {
		return g, nil
	}
	secured, ok := b.secured[of.certificates]
	if !ok {
		var err error
		if secured, err = tlsOf(b.proxy.cfg.TLS, from); err != nil {
			return nil, err
		}
		b.secured[of.certificates] = secured
	}
	g, err := b.proxy.connectTargets(from, secured, b.key, had.former(of))
	if err == nil {
		b.groups[of] = g
	}
	return g, err
}

// former are the groups whose health goes on in a new one: that of the same targets first,
// then those that call them in the same manner.
func (b *backends) former(of servers) (list []*upstream.Group) {
	if b == nil {
		return nil
	}
	if g := b.groups[of]; g != nil {
		list = append(list, g)
	}
	for had, g := range b.groups {
		if had.connectOptions == of.connectOptions && had != of {
			list = append(list, g)
		}
	}
	return list
}

// preAPI gives the server of an "http://host:port", the same for the same.
func (b *backends) preAPI(origin string) (s *upstream.Server, err error) {
	if s = b.preAPIs[origin]; s == nil {
		if s, err = upstream.New(origin, b.proxy.upstreamConfig()); err == nil {
			b.preAPIs[origin] = s
		}
	}
	return s, err
}

// start begins to check the targets.
func (b *backends) start() {
	for _, g := range b.groups {
		g.Start()
	}
}

// stop ends the checks. What is called still can be.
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

// healthy tells by label which targets get requests. One that several groups have must get
// those of each.
func (b *backends) healthy() map[string]bool {
	all := map[string]bool{}
	for _, g := range b.groups {
		g.Healthy(func(target string, healthy bool) {
			had, known := all[target]
			all[target] = healthy && (had || !known)
		})
	}
	return all
}

// down tells by label which targets do not answer, and since when. One that several groups
// have must answer each.
func (b *backends) down() map[string]time.Time {
	all := map[string]time.Time{}
	for _, g := range b.groups {
		g.Down(func(target string, since time.Time) {
			if had, known := all[target]; !known || since.Before(had) {
				all[target] = since
			}
		})
	}
	return all
}

// labels are those of the targets in metrics.
func (b *backends) labels() (all []string) {
	if b != nil {
		for _, g := range b.groups {
			all = append(all, g.Labels()...)
		}
	}
	return all
}

// newKeySets makes the key sets of identity providers, which all domains share.
func newKeySets(cfg *Config) *keysets.Sets {
	dialer := &net.Dialer{Timeout: cfg.UpstreamConnectTimeout}
	return keysets.New(keysets.Config{
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, DialContext: dialer.DialContext, TLSClientConfig: cfg.TLS.Clone(), ForceAttemptHTTP2: true,
			TLSHandshakeTimeout: cfg.UpstreamConnectTimeout, MaxResponseHeaderBytes: 64 << 10,
			DisableKeepAlives: true, // the next request is minutes away
		},
		Allowed: cfg.KeysAllowed, Dir: cfg.KeysDir, Logger: cfg.Logger,
	})
}

// providerKeys are the keys of an identity provider. Those that must be fetched are in use until
// releaseKeys.
func (b *backends) providerKeys(from *catalog.Provider) (jwtauth.Keys, error) {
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

// connectTargets makes the group of an HTTP_PROXY's targets. Targets that one of former has
// keep their health. secured is how https servers are called.
func (p *Proxy) connectTargets(from *catalog.HTTPProxy, secured *tls.Config, key string, former []*upstream.Group) (*upstream.Group, error) {
	server := p.upstreamConfig()
	server.TLS = secured
	if from.Protocol == catalog.H2 || from.Protocol == catalog.H2C {
		server.Protocol = upstream.HTTP2
	}
	cfg := upstream.GroupConfig{
		Server:  server,
		Balance: map[string]upstream.Balance{catalog.RoundRobin: upstream.RoundRobin, catalog.Hash: upstream.HashBy}[from.Balance],
		Observer: func(target string) upstream.TargetObserver {
			return p.metrics.targets.observer(key, target, p.log)
		},
		Former: former,
	}
	for _, t := range from.Servers() {
		cfg.Targets = append(cfg.Targets, upstream.TargetConfig{URL: t.URL, Weight: int(t.Share())})
	}
	if h := from.HealthCheck; h != nil {
		cfg.Check = &upstream.Check{Path: h.Path, GRPC: h.GRPC, Service: h.Service, Interval: h.Interval(), Timeout: h.Timeout()}
	}
	return upstream.NewGroup(cfg)
}

// tlsOf is how a domain calls https servers; base is how the others do, nil for
// the system's roots.
func tlsOf(base *tls.Config, from *catalog.HTTPProxy) (*tls.Config, error) {
	if from.CACertificate == "" && from.ClientCertificate == nil {
		return base, nil
	}
	own := base.Clone()
	if own == nil {
		own = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	if roots, err := from.Roots(); err != nil {
		return nil, fmt.Errorf("%s: %w", catalog.PluginHTTPProxy, err)
	} else if roots != nil {
		own.RootCAs = roots
	}
	if from.ClientCertificate != nil {
		pair, err := from.ClientCertificate.Pair()
		if err != nil {
			return nil, fmt.Errorf("%s: clientCertificate.key %w", catalog.PluginHTTPProxy, err)
		}
		own.Certificates = []tls.Certificate{pair}
	}
	return own, nil
}

// targetMetrics are the metrics by target, for all domains.
type targetMetrics struct {
	requests, failures, ejections *prometheus.CounterVec
}

func newTargetMetrics() *targetMetrics {
	return &targetMetrics{
		requests:  counter("target_calls_total", "Requests to a target of HTTP_PROXY, with any result.", labelDomain, labelTarget),
		failures:  counter("target_failures_total", "Requests to a target without a usable response, by reason. Another target may have answered.", labelDomain, labelTarget, labelReason),
		ejections: counter("target_ejections_total", "How often a target lost its requests after failures in a row.", labelDomain, labelTarget),
	}
}

func (m *targetMetrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{m.requests, m.failures, m.ejections}
}

// forget drops the series of a domain's targets but for those that are kept.
func (m *targetMetrics) forget(domain string, had, kept []string) {
	for _, target := range had {
		if !slices.Contains(kept, target) {
			of := prometheus.Labels{labelDomain: domain, labelTarget: target}
			m.requests.DeletePartialMatch(of)
			m.failures.DeletePartialMatch(of)
			m.ejections.DeletePartialMatch(of)
		}
	}
}

func (m *targetMetrics) observer(domain, target string, log *slog.Logger) *targetObserver {
	o := &targetObserver{
		domain: domain, target: target, log: log,
		failures: failureLog{log: log, msg: "a backend failed, another one is called", domain: domain},
		requests: m.requests.WithLabelValues(domain, target), ejections: m.ejections.WithLabelValues(domain, target),
	}
	for r := range upstream.Reasons {
		if r != upstream.NoTarget {
			o.byReason[r] = m.failures.WithLabelValues(domain, target, r.String())
		}
	}
	return o
}

// targetObserver is the upstream.TargetObserver of one target.
type targetObserver struct {
	domain, target      string
	log                 *slog.Logger
	failures            failureLog
	requests, ejections prometheus.Counter
	byReason            [upstream.Reasons]prometheus.Counter
	lines               [upstream.Events]logThrottle
}

// Called implements upstream.TargetObserver.
func (o *targetObserver) Called(err error, goesOn bool) {
	o.requests.Inc()
	failed, ok := err.(*upstream.Error)
	if !ok {
		return
	}
	o.byReason[failed.Reason].Inc()
	if goesOn { // what does not is logged as the call's own failure
		o.failures.add(o.target, failed, time.Now())
	}
}

// What the log says of an event.
var eventLines = [upstream.Events]string{
	upstream.Ejected:  "a target is ejected after failures in a row",
	upstream.Returned: "a target is back after its ejection",
	upstream.Failing:  "a target fails its health check",
	upstream.Passing:  "a target passes its health check again",
}

// Changed implements upstream.TargetObserver.
func (o *targetObserver) Changed(c upstream.Change) {
	if c.Event == upstream.Ejected {
		o.ejections.Inc()
	}
	omitted, due := o.lines[c.Event].line(time.Now())
	if !due {
		return
	}
	args := []any{keyDomain, o.domain, keyServer, o.target}
	if c.Cause != nil {
		args = append(args, keyError, c.Cause)
	}
	if c.For > 0 {
		args = append(args, keySeconds, c.For.Seconds())
	}
	level := slog.LevelInfo
	if c.Cause != nil {
		level = slog.LevelWarn
	}
	o.log.Log(context.Background(), level, eventLines[c.Event], append(args, keyOmitted, omitted)...)
}

// healthyTargets is a gauge that is read when it is asked for: an ejection ends
// without anybody doing anything.
type healthyTargets struct{ proxy *Proxy }

var healthyDesc = prometheus.NewDesc("tollgate_proxy_target_healthy",
	"1 if a target gets requests, 0 after failures in a row or a failed health check.", []string{labelDomain, labelTarget}, nil)

// Describe implements prometheus.Collector.
func (healthyTargets) Describe(to chan<- *prometheus.Desc) { to <- healthyDesc }

// Collect implements prometheus.Collector.
func (h healthyTargets) Collect(to chan<- prometheus.Metric) {
	for key, d := range h.proxy.table.Load().domains {
		for target, healthy := range d.backends.healthy() {
			value := 0.0
			if healthy {
				value = 1
			}
			to <- prometheus.MustNewConstMetric(healthyDesc, prometheus.GaugeValue, value, key, target)
		}
	}
}

// DownTarget is a backend that does not answer this node.
type DownTarget struct {
	// Domain is the key, Target the host and port, as in metrics.
	Domain, Target string
	// Since is when the first of the calls or checks failed that have all failed since.
	Since time.Time
}

// Down lists the backends that fail their health check, and those whose last calls have all
// failed, in order of the domains and targets.
func (p *Proxy) Down() (list []DownTarget) {
	for key, d := range p.table.Load().domains {
		for target, since := range d.backends.down() {
			list = append(list, DownTarget{key, target, since})
		}
	}
	slices.SortFunc(list, func(a, b DownTarget) int {
		return cmp.Or(cmp.Compare(a.Domain, b.Domain), cmp.Compare(a.Target, b.Target))
	})
	return list
}

// ClientCertificates are, by domain, the certificates that backends get.
func (p *Proxy) ClientCertificates() map[string][]tls.Certificate {
	all := map[string][]tls.Certificate{}
	for key, d := range p.table.Load().domains {
		for of, c := range d.backends.secured {
			if of.own.Certificate != "" {
				all[key] = append(all[key], c.Certificates...)
			}
		}
	}
	return all
}
