package proxy

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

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
	manner
	targets, balance string
	check            catalog.HealthCheck // the zero value for none
}

// manner is how servers are called. In another manner, a server of the same URL may answer
// otherwise.
type manner struct {
	certificates
	hostHeader, protocol string
}

type certificates struct {
	roots string
	own   catalog.ClientCertificate
}

func serversOf(from *catalog.HTTPProxy) servers {
	s := servers{manner: manner{certificates{roots: from.CACertificate}, from.HostHeader, from.Protocol}, balance: from.Balance}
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
		if had.manner == of.manner && had != of {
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
