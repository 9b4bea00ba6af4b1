package native

import (
	"cmp"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// backend reads the backend of an API, or that of a route if base is the API's. A route's keys override base.
func (p *parser) backend(owner *node, base *config.HTTPProxy) *config.HTTPProxy {
	n := owner.get("backend")
	proxy := &config.HTTPProxy{}
	if base != nil {
		*proxy = *base
	}
	p.host(owner, proxy)
	if n == nil {
		return proxy
	}

	if v := n.get("balance"); v != nil {
		proxy.Balance = v.word
		proxy.HashHeader = ""
	}
	p.exclusive(n, "url", "targets")
	if v := n.get("url"); v != nil {
		proxy.URL = p.URL(v.Value, false)
		proxy.Targets = nil
	} else if v := n.get("targets"); v != nil {
		proxy.URL = ""
		proxy.Targets = p.targets(v, proxy.Balance == config.InOrder)
	} else if base == nil {
		p.missing(n, "url", "must be %s; for several backends, set targets instead", webURL.Want)
	}

	if v := n.get("hashHeader"); v != nil {
		proxy.HashHeader = v.text
		if !reader.IsToken(v.text) || len(v.text) > reader.MaxHeaderNameBytes {
			p.InvalidValue(v.Value, header.Want)
		} else if proxy.Balance != config.Hash {
			p.Fail(v.Value, "has no effect without balance: hash")
		}
	}
	if v := n.get("healthCheck"); v != nil {
		proxy.HealthCheck = p.healthCheck(v)
	}

	proxy.RewriteRedirects = cmp.Or(n.get("rewriteRedirects").flag(), proxy.RewriteRedirects)
	proxy.MaxRequestBody = n.get("maxRequestBody").numberOr(proxy.MaxRequestBody)
	proxy.TimeoutMillis = n.get("timeout").numberOr(proxy.TimeoutMillis)
	p.retries(n, proxy)
	p.checkFailover(n, proxy)
	p.certificates(n, proxy)

	proxy.Protocol = cmp.Or(n.get("protocol").str(), proxy.Protocol)
	if fault := reader.ProtocolFault(proxy); fault != "" {
		p.conflict(cmp.Or(n.get("protocol"), n).Value, "%s", fault)
	}
	return proxy
}

// host reads the keys of an API or route that choose the backend's Host header. Each replaces an inherited choice.
func (p *parser) host(owner *node, proxy *config.HTTPProxy) {
	preserve := owner.get("backend").get("preserveHost")
	fixed := owner.get("backend").get("host")
	if v := hostEntry(owner); v != nil {
		if fixed != nil {
			p.Fail(v.Value, "can't be combined with backend.host; remove one of them")
		}
		fixed = v
		p.Needs = max(p.Needs, level8)
	}

	if preserve.isTrue() {
		proxy.HostHeader = config.HostOfClient
		proxy.Host = ""
	} else if preserve != nil {
		proxy.HostHeader = ""
	}

	switch {
	case fixed == nil:
	case fixed.is(none):
		proxy.Host = ""
	case preserve.isTrue():
		p.Fail(fixed.Value, "can't be combined with preserveHost: true; remove one of them")
	case reader.AuthorityFault(fixed.text) != "":
		p.InvalidValue(fixed.Value, fixedHost.Want)
	default:
		proxy.HostHeader = ""
		proxy.Host = fixed.text
	}
}

// hostEntry returns the entry of an API's or route's requestHeaders that sets Host, or nil.
func hostEntry(owner *node) *node {
	for _, entry := range owner.get("requestHeaders").all() {
		if strings.EqualFold(entry.key, "Host") && isScalar(entry.Value) {
			return entry
		}
	}
	return nil
}

func (p *parser) healthCheck(n *node) *config.HealthCheck {
	path := n.get("path")
	h := &config.HealthCheck{
		Path:            path.str(),
		GRPC:            n.get("grpc").isTrue(),
		Service:         n.get("service").str(),
		IntervalSeconds: n.get("interval").numberOr(0) / second,
		TimeoutMillis:   n.get("timeout").numberOr(0),
	}

	switch {
	case h.GRPC:
		p.exclusive(n, "grpc", "path")
	case n.get("service") != nil:
		p.Fail(n.get("service").Value, "has no effect without grpc: true")
	case path == nil:
		p.missing(n, "path", "must be %s; for the gRPC health service, set grpc: true instead", checkPath.Want)
	case !strings.HasPrefix(h.Path, "/"):
		p.InvalidValue(path.Value, checkPath.Want)
	default:
		if fault := reader.URLFault("http://h"+h.Path, true); fault != "" {
			p.Fail(path.Value, "%s %s", show(path.Value), fault)
		}
	}
	return h
}

func (p *parser) retries(n *node, proxy *config.HTTPProxy) {
	proxy.Retries = n.get("retries").numberOr(proxy.Retries)
	on := n.get("retryOn")
	if on == nil {
		return
	}

	proxy.RetryOn = nil
	for _, status := range on.all() {
		proxy.RetryOn = append(proxy.RetryOn, int(status.number))
	}
	if proxy.Retries == 0 {
		p.Warn(on.Value, "has no effect without retries; add retries: 1")
	}
}

func (p *parser) certificates(n *node, proxy *config.HTTPProxy) {
	if v := n.get("caCertificate"); v != nil {
		proxy.CACertificate = p.Certificates(v.Value)
	}
	if v := n.get("serverName"); v != nil {
		proxy.ServerName = v.text
		if !v.is(none) && (strings.Contains(v.text, ":") || reader.AuthorityFault(v.text) != "") {
			p.InvalidValue(v.Value, serverName.Want)
		}
	}

	v := n.get("clientCertificate")
	if v == nil {
		return
	}
	c := &config.ClientCertificate{
		Certificate: p.Certificates(v.get("certificate").Value),
		Key:         p.secret(v.get("key"), reader.MaxPrivateKeyPEM),
	}
	proxy.ClientCertificate = c

	hasLiteralKey := c.Key != "" && c.Key != config.SecretPlaceholder && config.SecretsIn(c.Key) == nil
	if c.Certificate != "" && hasLiteralKey {
		if _, err := c.Pair(); err != nil {
			p.Fail(v.get("key").Value, "%v", err)
		}
	}
}
