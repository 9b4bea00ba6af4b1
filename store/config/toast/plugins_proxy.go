package toast

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// readHTTPProxy reads HTTP_PROXY. For an endpoint, base is the API-level configuration that its fields
// override. At the API level, base is nil.
func readHTTPProxy(o *object, base *config.HTTPProxy) *config.HTTPProxy {
	p := &config.HTTPProxy{}
	if base != nil {
		*p = *base
	}

	if base == nil || o.has("url") || o.has("targets") {
		p.URL, p.Targets = readServers(o)
	}
	if o.has("balance") {
		p.Balance = o.oneOf("balance", config.LeastRequests, config.RoundRobin, config.Hash)
		p.HashHeader = ""
	}
	if o.has("hashHeader") {
		p.HashHeader = readHashHeader(o, p.Balance)
	}
	if o.has("healthCheck") {
		p.HealthCheck = readHealthCheck(o)
	}

	if o.has("caCertificate") {
		p.CACertificate = o.certificates("caCertificate")
	}
	if o.has("clientCertificate") {
		p.ClientCertificate = readClientCertificate(o)
	}

	if o.has("hostHeader") {
		p.HostHeader = o.oneOf("hostHeader", config.HostOfTarget, config.HostOfClient)
	}
	if o.has("rewriteRedirects") {
		on := o.boolean("rewriteRedirects", false,
			"true (rewrite a Location that points at the backend) or false (leave it unchanged)")
		p.RewriteRedirects = &on
	}

	if o.has("maxRequestBody") {
		p.MaxRequestBody = o.integer("maxRequestBody", 1, reader.MaxRequestBody)
	}
	if o.has("timeoutMillis") {
		o.requireLevel(4, "timeoutMillis")
		p.TimeoutMillis = o.integer("timeoutMillis", reader.MinTimeoutMillis, reader.MaxTimeoutMillis)
	}
	readRetries(o, p)
	readProtocol(o, p)
	return p
}

func readProtocol(o *object, p *config.HTTPProxy) {
	o.requireLevel(4, "protocol")
	if o.has("protocol") {
		p.Protocol = o.oneOf("protocol", config.HTTP1, config.H2, config.H2C)
	}
	v, ok := o.take("protocol")
	if !ok {
		v = o.in
	}
	if fault := reader.ProtocolFault(p); fault != "" {
		o.p.Fail(v, "%s", fault)
	}
}

func readRetries(o *object, p *config.HTTPProxy) {
	o.requireLevel(4, "retries")
	if o.has("retries") {
		p.Retries = o.integer("retries", 0, reader.MaxRetries)
	}

	o.requireLevel(4, "retryOn")
	if !o.has("retryOn") {
		return
	}
	const want = "a list of at least one HTTP status from 400 to 599, such as [502, 503, 504]"
	p.RetryOn = nil
	for _, item := range o.array("retryOn", true, want) {
		status, ok := reader.WholeNumber(item, 400, 599)
		if !ok {
			o.p.InvalidValue(item, "an HTTP status from 400 to 599")
		}
		p.RetryOn = append(p.RetryOn, int(status))
	}

	if v, _ := o.take("retryOn"); p.Retries == 0 {
		o.p.Warn(v, "has no effect without retries: add \"retries\":1")
	}
}

// warnUnusedTLS warns about TLS settings if no backend uses https. The in argument is the API-level HTTP_PROXY,
// or the zero value.
func (p *parser) warnUnusedTLS(d *config.API, in source.Value) {
	if in.Raw == "" || in.Kind() != source.KindObject || d.Plugins.HTTPProxy == nil || reader.UsesTLS(d) {
		return
	}
	for _, v := range in.Find([]string{"caCertificate", "clientCertificate"}) {
		p.Warn(v, "has no effect: none of the API's backends use https")
	}
}

// readServers reads url or targets, exactly one of which must be present.
func readServers(o *object) (url string, targets []config.Target) {
	single, isURL := o.take("url")
	list, isList := o.take("targets")
	switch {
	case isURL && isList:
		later := single
		if list.At > single.At {
			later = list
		}
		o.p.Fail(later, "url and targets are mutually exclusive: use url for one backend and targets for several")
		return o.url("url", false), readTargets(o)
	case isList:
		return "", readTargets(o)
	case !isURL:
		o.missingField("url", `an http or https URL, such as "http://10.0.0.5:8080"; for several backends, targets`)
		return "", nil
	}
	return o.url("url", false), nil
}

func readTargets(o *object) (targets []config.Target) {
	const want = `a list of at least one {"url":"http://10.0.0.5:8080","weight":1}`
	items := o.array("targets", true, want)
	if len(items) > config.MaxTargets {
		o.p.Fail(items[config.MaxTargets], "there are %d targets, but the limit is %d", len(items), config.MaxTargets)
		return nil
	}

	seen := map[string]bool{}
	for _, item := range items {
		entry, ok := o.p.object(item, `an object such as {"url":"http://10.0.0.5:8080","weight":1}`)
		if !ok {
			continue
		}

		t := config.Target{URL: entry.url("url", false)}
		if v, present := entry.take("weight"); present {
			weight := entry.integer("weight", 0, reader.MaxWeight)
			if _, valid := reader.WholeNumber(v, 0, 0); valid {
				entry.requireLevel(4, "weight") // older releases reject weight 0
			} else if weight == 0 {
				weight = 1 // invalid, and already reported
			}
			t.Weight = &weight
		}
		entry.done("an entry of targets")

		if same := reader.SameServer(t.URL); t.URL != "" && seen[same] {
			v, _ := entry.take("url")
			o.p.Fail(v, "%s is already a target: increase its weight instead", reader.ShowURL(t.URL))
		} else {
			seen[same] = true
		}
		targets = append(targets, t)
	}

	if len(targets) > 0 && !slices.ContainsFunc(targets, func(t config.Target) bool { return t.Share() > 0 }) {
		v, _ := o.take("targets")
		o.p.Fail(v, "all have weight 0, so no request could be forwarded")
	}
	return targets
}

func readHashHeader(o *object, balance string) string {
	const want = `the name of a header, such as "X-User"`
	v, ok := o.take("hashHeader")
	if !ok {
		return ""
	}
	name, ok := o.p.Text(v, want)
	switch {
	case !ok:
		return ""
	case name == "" || len(name) > reader.MaxHeaderNameBytes || reader.TokenFault(name) != "":
		o.p.InvalidValue(v, fmt.Sprintf("%s: 1 to %d letters, digits and !#$%%&'*+-.^_`|~", want, reader.MaxHeaderNameBytes))
	case balance != config.Hash:
		o.p.Fail(v, `requires "balance":"hash"`)
	}
	return name
}

func readHealthCheck(o *object) *config.HealthCheck {
	const want = `an object such as {"path":"/healthz","intervalSeconds":10,"timeoutMillis":2000}`
	v, ok := o.take("healthCheck")
	if !ok {
		return nil
	}
	in, ok := o.p.object(v, want)
	if !ok {
		return nil
	}

	h := &config.HealthCheck{}
	path, hasPath := in.take("path")
	in.requireLevel(6, "grpc")
	if in.has("grpc") {
		h.GRPC = in.boolean("grpc", false, "true (use the gRPC health service) or false (use a path)")
	}
	service, hasService := in.take("service")
	if hasService {
		h.Service = in.text("service", false, `the name of a service, such as "shop.Items"`)
	}

	switch {
	case h.GRPC && hasPath:
		o.p.Fail(path, `cannot be combined with "grpc":true, which uses a fixed path`)
	case !h.GRPC && hasService:
		o.p.Fail(service, `requires "grpc":true`)
	}
	if !h.GRPC { // the gRPC health service has a fixed path
		h.Path = readHealthPath(in)
	}

	h.IntervalSeconds = in.optional("intervalSeconds", 1, reader.MaxCheckSeconds)
	h.TimeoutMillis = in.optional("timeoutMillis", reader.MinCheckMillis, reader.MaxCheckMillis)
	in.done("healthCheck")
	return h
}

func readHealthPath(check *object) string {
	const want = `a full path from the server's root, such as "/healthz"`
	v, ok := check.need("path", want)
	if !ok {
		return ""
	}
	path, ok := check.p.Text(v, want)
	if !ok {
		return path
	}

	if !strings.HasPrefix(path, "/") {
		check.p.InvalidValue(v, want)
	} else if fault := reader.URLFault("http://h"+path, true); fault != "" {
		check.p.Fail(v, "%s %s", reader.Show(v), fault)
	}
	return path
}

// optional is like object.integer, but returns 0 if the field is missing.
func (o *object) optional(name string, low, high int64) int64 {
	if _, ok := o.take(name); !ok {
		return 0
	}
	return o.integer(name, low, high)
}

// certificates reads PEM that may contain only certificates.
func (o *object) certificates(name string) string {
	v, ok := o.need(name, reader.WantCertificates)
	if !ok {
		return ""
	}
	return o.p.Certificates(v)
}

func readClientCertificate(o *object) *config.ClientCertificate {
	v, ok := o.take("clientCertificate")
	if !ok {
		return nil
	}
	in, ok := o.p.object(v, `an object such as {"certificate":"-----BEGIN CERTIFICATE-----…",`+
		`"key":"-----BEGIN PRIVATE KEY-----…"}`)
	if !ok {
		return nil
	}

	c := &config.ClientCertificate{
		Certificate: in.certificates("certificate"),
		Key:         in.secretUpTo("key", reader.MaxPrivateKeyPEM),
	}
	in.done("clientCertificate")

	if c.Certificate == "" || c.Key == "" || c.Key == config.SecretPlaceholder {
		return c // already reported, or masked
	}
	if _, err := c.Pair(); err != nil {
		at, _ := in.take("key")
		o.p.Fail(at, "%v", err) // the error does not reveal the key
	}
	return c
}
