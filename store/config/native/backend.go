package native

import (
	"cmp"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// backend reads the backend of an API, or that of a route if base is the API's. A route's keys override base.
func (p *parser) backend(n *node, base *config.HTTPProxy) *config.HTTPProxy {
	b := &config.HTTPProxy{}
	if base != nil {
		*b = *base
	}
	if n == nil {
		return b
	}
	if v := n.get("balance"); v != nil {
		b.Balance, b.HashHeader = v.word, ""
	}
	p.exclusive(n, "url", "targets")
	if v := n.get("url"); v != nil {
		b.URL, b.Targets = p.URL(v.Value, false), nil
	} else if v := n.get("targets"); v != nil {
		b.URL, b.Targets = "", p.targets(v, b.Balance == config.InOrder)
	} else if base == nil {
		p.missing(n, "url", "must be %s; for several backends, set targets instead", webURL.Want)
	}
	if v := n.get("hashHeader"); v != nil {
		if b.HashHeader = v.text; !reader.IsToken(v.text) || len(v.text) > reader.MaxHeaderNameBytes {
			p.InvalidValue(v.Value, header.Want)
		} else if b.Balance != config.Hash {
			p.Fail(v.Value, "has no effect without balance: hash")
		}
	}
	if v := n.get("healthCheck"); v != nil {
		b.HealthCheck = p.healthCheck(v)
	}
	if v := n.get("preserveHost"); v.isTrue() {
		b.HostHeader = config.HostOfClient
	} else if v != nil {
		b.HostHeader = ""
	}
	b.RewriteRedirects = cmp.Or(n.get("rewriteRedirects").flag(), b.RewriteRedirects)
	b.MaxRequestBody = n.get("maxRequestBody").numberOr(b.MaxRequestBody)
	b.TimeoutMillis = n.get("timeout").numberOr(b.TimeoutMillis)
	p.retries(n, b)
	p.checkOverflow(n, b)
	p.certificates(n, b)
	b.Protocol = cmp.Or(n.get("protocol").str(), b.Protocol)
	if fault := reader.ProtocolFault(b); fault != "" {
		p.conflict(cmp.Or(n.get("protocol"), n).Value, "%s", fault)
	}
	return b
}

func (p *parser) healthCheck(n *node) *config.HealthCheck {
	path := n.get("path")
	h := &config.HealthCheck{
		Path: path.str(), GRPC: n.get("grpc").isTrue(), Service: n.get("service").str(),
		IntervalSeconds: n.get("interval").numberOr(0) / second, TimeoutMillis: n.get("timeout").numberOr(0),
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

func (p *parser) retries(n *node, b *config.HTTPProxy) {
	b.Retries = n.get("retries").numberOr(b.Retries)
	on := n.get("retryOn")
	if on == nil {
		return
	}
	b.RetryOn = nil
	for _, status := range on.all() {
		b.RetryOn = append(b.RetryOn, int(status.number))
	}
	if b.Retries == 0 {
		p.Warn(on.Value, "has no effect without retries; add retries: 1")
	}
}

func (p *parser) certificates(n *node, b *config.HTTPProxy) {
	if v := n.get("caCertificate"); v != nil {
		b.CACertificate = p.Certificates(v.Value)
	}
	v := n.get("clientCertificate")
	if v == nil {
		return
	}
	c := &config.ClientCertificate{Certificate: p.Certificates(v.get("certificate").Value), Key: p.secret(v.get("key"), reader.MaxPrivateKeyPEM)}
	if b.ClientCertificate = c; c.Certificate != "" && c.Key != "" && c.Key != config.SecretPlaceholder && config.SecretsIn(c.Key) == nil {
		if _, err := c.Pair(); err != nil {
			p.Fail(v.get("key").Value, "%v", err)
		}
	}
}
