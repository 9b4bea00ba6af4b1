package kong

import (
	"fmt"
	"net"
	"strconv"
	"strings"
)

// baseOf is the path that the backend gets for a place with a prefix: the path of the service, and what
// strip_path leaves of the prefix.
func (r *routePath) baseOf(prefix string) string {
	if r.route.strip && r.regex != nil {
		prefix = ""
	} else if r.route.strip {
		prefix = strings.TrimPrefix(prefix, strings.TrimRight(r.path, "/"))
	}
	if prefix != "" && prefix[0] != '/' {
		prefix = "/" + prefix
	}
	return r.route.service.path + prefix
}

// proxyOf is HTTP_PROXY for a rule, with the path base in the URL.
func (f *file) proxyOf(r *routePath, base string, t *traits) map[string]any {
	s := r.route.service
	if base == "" {
		base = "/"
	}
	scheme := map[string]string{"grpc": "http", "grpcs": "https"}[s.protocol]
	if scheme == "" {
		scheme = s.protocol
	}
	address := func(host string, port int64) string {
		if port == map[string]int64{"http": 80, "https": 443}[scheme] {
			if strings.Contains(host, ":") {
				host = "[" + host + "]"
			}
			return scheme + "://" + host + base
		}
		return scheme + "://" + net.JoinHostPort(host, fmt.Sprint(port)) + base
	}
	p := map[string]any{"timeoutMillis": min(max(s.number("read_timeout", 60_000), 10), 3_600_000), "rewriteRedirects": false}
	if u := f.upstreams[s.host]; u != nil {
		f.balance(u, p, address)
	} else {
		p["url"] = address(s.host, s.port)
	}
	switch {
	case s.protocol == "grpc":
		p["protocol"] = "h2c"
	case s.protocol == "grpcs":
		p["protocol"] = "h2"
	}
	if r.route.preserveHost {
		p["hostHeader"] = "client"
	}
	for name, value := range t.proxy {
		p[name] = value
	}
	f.tellService(s, scheme)
	return p
}

// tellService reports what a service has that HTTP_PROXY does not.
func (f *file) tellService(s *service, scheme string) {
	if n := s.number("connect_timeout", 60_000); n != 60_000 {
		f.report.add(settings, s.subject, "connect_timeout is %d ms: --upstream-connect-timeout is for all backends", n)
	}
	if s.number("retries", 5) > 0 {
		f.report.add(differs, "", "retries: the nodes repeat requests that a backend cannot have seen. HTTP_PROXY has `retries` for more")
	}
	if scheme == "https" && !s.flag("tls_verify", false) {
		f.report.add(differs, s.subject, "the nodes check the certificate of the backend. If its CA is your own, set --upstream-ca")
	}
	for _, name := range []string{"ca_certificates", "client_certificate", "tls_verify_depth", "tls_sans"} {
		if s.has(name) {
			f.report.add(missing, s.subject, "%s: HTTP_PROXY has caCertificate and clientCertificate", name)
		}
	}
}

// balance puts the targets of an upstream into HTTP_PROXY.
func (f *file) balance(u *upstream, p map[string]any, address func(string, int64) string) {
	most := int64(1)
	for _, t := range u.targets {
		most = max(most, t.number("weight", 100))
	}
	targets := []any{}
	for _, t := range u.targets {
		host, port, err := net.SplitHostPort(t.text("target"))
		number, _ := strconv.ParseInt(port, 10, 64)
		if err != nil {
			host, number = strings.Trim(t.text("target"), "[]"), 8000
		}
		weight := t.number("weight", 100)
		if most > 1000 && weight > 0 {
			weight = max(1, weight*1000/most)
		}
		targets = append(targets, map[string]any{"url": address(host, number), "weight": weight})
	}
	p["targets"] = targets
	switch u.text("algorithm") {
	case "least-connections", "latency":
		p["balance"] = "leastRequests"
	case "consistent-hashing":
		p["balance"] = "hash"
	default:
		p["balance"] = "roundRobin"
	}
	switch on := u.text("hash_on"); on {
	case "", "none":
	case "header":
		p["balance"], p["hashHeader"] = "hash", u.text("hash_on_header")
	default:
		if p["balance"] = "hash"; on != "ip" {
			f.report.add(differs, u.subject, "Kong selects the target by %s, here by the address of the client", on)
		}
	}
	active := u.inner("healthchecks").inner("active")
	if interval := active.inner("healthy").number("interval", 0); interval > 0 && active.text("type") != "tcp" {
		p["healthCheck"] = map[string]any{"path": or(active.text("http_path"), "/"), "intervalSeconds": interval, "timeoutMillis": min(60_000, 1000*active.number("timeout", 1))}
	}
	if u.has("host_header") {
		f.report.add(differs, u.subject, "the backend gets the host of its own address, not host_header: HEADER cannot set Host")
	} else {
		f.report.add(differs, u.subject, "the backend gets the host of its own address, not the name of the upstream")
	}
	u.known("slots", "hash_fallback", "hash_on_cookie_path", "use_srv_name", "hash_on_cookie", "hash_on_query_arg", "hash_on_uri_capture", "hash_fallback_header")
}
