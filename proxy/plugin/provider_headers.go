package plugin

import (
	"bytes"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
)

// providerAccount keeps the operator's accounts at providers apart from the customers. Providers never see a
// customer's credentials, and customers never see the state of an account. A nil providerAccount does nothing.
type providerAccount struct {
	// credentials names the client's headers that are removed. configured names the headers that any target sets, which
	// are removed for all targets, so that what a target gets doesn't depend on the targets that were tried before it.
	credentials, configured [][]byte
}

// clientCredentials lists the request headers that authenticate a client or select an account.
var clientCredentials = []string{"Authorization", "Cookie", "Api-Key", "X-Api-Key", "X-Goog-Api-Key", "X-Goog-User-Project", "OpenAI-Organization", "OpenAI-Project"}

// routingHeaders lists the lowercase prefixes of the request headers that a CDN in front of the gateway adds. Cloudflare,
// which is in front of many providers, rejects requests that already have them.
var routingHeaders = []string{"cf-", "cdn-loop"}

// accountHeaders lists the lowercase prefixes of the response headers that describe the operator's account or session.
var accountHeaders = []string{
	"set-cookie", "www-authenticate", "alt-svc", "ratelimit", "x-ratelimit-", "openai-organization", "openai-project",
	"anthropic-organization", "anthropic-workspace", "anthropic-ratelimit-", "anthropic-priority-",
}

func newProviderAccount(d *config.API, backend *config.HTTPProxy) *providerAccount {
	a := &providerAccount{}
	for _, name := range clientCredentials {
		a.credentials = append(a.credentials, []byte(name))
	}
	if jwt := d.Plugins.JWT; jwt != nil {
		if name, ok := strings.CutPrefix(jwt.From, "header:"); ok {
			a.credentials = append(a.credentials, []byte(name))
		}
	}
	for _, t := range backend.Targets {
		for _, name := range sortedNames(t.RequestHeaders) {
			a.configured = append(a.configured, []byte(name))
		}
	}
	return a
}

// hideClient removes the client's credentials from the request.
func (a *providerAccount) hideClient(c *Exchange) {
	if a == nil {
		return
	}
	u := &c.Upstream
	u.Interim = nil // early hints would bypass hideProvider
	for _, name := range a.credentials {
		u.Fields[:len(c.Request.Fields)].Mark(name, header.Ours) // the rest come from FORWARD_AUTH
		u.Announced.Mark(name, header.Ours)
	}
	for _, name := range a.configured {
		u.Hide(name, header.Replaced)
	}
	suitProvider(u)
}

// suitProvider removes the headers that would make a provider reject a request, or send an error that readError can't decode.
func suitProvider(u *upstream.Request) {
	for i := range u.Fields {
		switch f := &u.Fields[i]; {
		case hasPrefix(f.Name, routingHeaders):
			u.Hide(f.Name, header.Replaced)
		case bytes.EqualFold(f.Name, acceptEncoding):
			f.Value = onlyGzip(f.Value)
		}
	}
}

// onlyGzip narrows the value of Accept-Encoding down to gzip or no compression.
func onlyGzip(accepted []byte) []byte {
	for coding := range bytes.SplitSeq(accepted, []byte(",")) {
		if name, _, _ := bytes.Cut(coding, []byte(";")); bytes.EqualFold(header.Trim(name), gzipCodings[0]) {
			return header.Trim(coding)
		}
	}
	return identity
}

// hasPrefix reports whether a header's name starts with one of the lowercase prefixes.
func hasPrefix(name []byte, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool {
		return len(name) >= len(prefix) && equalFold(name[:len(prefix)], prefix)
	})
}

// hideProvider removes the accountHeaders and the target's keys from a response.
func (a *providerAccount) hideProvider(r *upstream.Response, keys providerKeys) {
	if a == nil {
		return
	}
	r.Fields = slices.DeleteFunc(r.Fields, func(f header.Field) bool { return hasPrefix(f.Name, accountHeaders) })
	keys.removeFrom(r)
}

// commonHeaders is the part of an upstream.Request that each target starts from, before its own headers are applied.
type commonHeaders struct {
	set, consumer []byte
	without       header.Traits
	traced        bool
}

// commonHeadersOf returns the headers that all targets get. If the gateway has read the body as JSON, they declare it
// as JSON, because the same bytes could name another model when read as a form.
func commonHeadersOf(c *Exchange) commonHeaders {
	u := &c.Upstream
	h := commonHeaders{u.Set, u.Consumer, u.Without, u.Traced}
	declared := u.Sends(contentTypeName, header.ContentType) && bytes.EqualFold(u.Fields.MediaType(), jsonMediaType)
	if (c.strictBody() != nil || c.LLM != nil) && !declared {
		u.Hide(contentTypeName, header.Replaced)
		h.set = header.AppendLine(linesWithout(h.set, contentTypeName), contentTypeName, jsonMediaType)
	}
	return h
}

var jsonMediaType = []byte("application/json")

// linesWithout returns a copy of HTTP/1.1 lines that lacks the named headers.
func linesWithout(lines []byte, names ...[]byte) (kept []byte) {
	for line := range bytes.Lines(lines) {
		name, _, _ := bytes.Cut(line, []byte(":"))
		if !slices.ContainsFunc(names, func(other []byte) bool { return bytes.EqualFold(name, other) }) {
			kept = append(kept, line...)
		}
	}
	return kept
}

// targetHeaders holds a target's requestHeaders, as names and as HTTP/1.1 lines.
type targetHeaders struct {
	names [][]byte
	lines []byte
}

func newTargetHeaders(from *config.Target) (h targetHeaders) {
	for _, name := range sortedNames(from.RequestHeaders) {
		h.names = append(h.names, []byte(name))
		h.lines = header.AppendLine(h.lines, []byte(name), header.Line(from.RequestHeaders[name]))
	}
	return h
}

// masked returns the headers with placeholders as their values, for Explain.
func (h targetHeaders) masked() targetHeaders {
	h.lines = nil
	for _, name := range h.names {
		h.lines = header.AppendLine(h.lines, name, []byte(config.SecretPlaceholder))
	}
	return h
}

// apply sets the headers of u to the common ones plus the target's, leaving nothing of an earlier target.
func (h targetHeaders) apply(u *upstream.Request, common commonHeaders) {
	u.Consumer, u.Without, u.Traced = slices.Clone(common.consumer), common.without, common.traced
	for _, name := range h.names {
		u.Override(name, header.Lookup(name))
	}
	u.Set = append(linesWithout(common.set, h.names...), h.lines...)
}
