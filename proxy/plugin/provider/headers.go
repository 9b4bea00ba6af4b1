// Package provider keeps the operator's accounts at model providers apart from the customers. It removes a customer's
// credentials from requests, removes keys and account names from responses, and interprets a provider's errors.
// Choosing a provider and charging for the request are left to package plugin.
package provider

import (
	"bytes"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin/content"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
)

// Account keeps the operator's accounts at providers apart from the customers. Providers never see a
// customer's credentials, and customers never see the state of an account. A nil Account does nothing.
type Account struct {
	// credentials names the client's headers that are removed. configured names the headers that any target sets, which
	// are removed for all targets, so that what a target gets doesn't depend on the targets that were tried before it.
	credentials, configured [][]byte
}

// clientCredentials lists the request headers that authenticate a client or select an account.
var clientCredentials = []string{
	"Authorization", "Cookie", "Api-Key", "X-Api-Key", "X-Goog-Api-Key", "X-Goog-User-Project",
	"OpenAI-Organization", "OpenAI-Project",
}

// routingHeaders lists the lowercase prefixes of the request headers that a CDN in front of the gateway adds. Cloudflare,
// which is in front of many providers, rejects requests that already have them.
var routingHeaders = []string{"cf-", "cdn-loop"}

// accountHeaders lists the lowercase prefixes of the response headers that describe the operator's account or session.
var accountHeaders = []string{
	"set-cookie", "www-authenticate", "alt-svc", "ratelimit", "x-ratelimit-", "openai-organization", "openai-project",
	"anthropic-organization", "anthropic-workspace", "anthropic-ratelimit-", "anthropic-priority-",
}

// NewAccount returns the Account for an API's backend, whose targets must be providers.
func NewAccount(api *config.API, backend *config.HTTPProxy) *Account {
	a := &Account{}
	for _, name := range clientCredentials {
		a.credentials = append(a.credentials, []byte(name))
	}
	if jwt := api.Plugins.JWT; jwt != nil {
		if name, ok := strings.CutPrefix(jwt.From, "header:"); ok {
			a.credentials = append(a.credentials, []byte(name))
		}
	}

	for _, t := range backend.Targets {
		for _, name := range header.SettableNames(t.RequestHeaders) {
			a.configured = append(a.configured, []byte(name))
		}
	}
	return a
}

// HideClient removes the client's credentials from a request, whose first clientFields headers come from the client.
func (a *Account) HideClient(u *upstream.Request, clientFields int) {
	if a == nil {
		return
	}

	u.Interim = nil // early hints would bypass HideProvider
	for _, name := range a.credentials {
		u.Fields[:clientFields].Mark(name, header.Ours) // the rest come from FORWARD_AUTH
		u.Announced.Mark(name, header.Ours)
	}
	for _, name := range a.configured {
		u.Hide(name, header.Replaced)
	}
	AdaptRequest(u)
}

// AdaptRequest removes the headers that would make a provider reject a request, or send an error that ReadError can't decode.
func AdaptRequest(u *upstream.Request) {
	for i := range u.Fields {
		switch f := &u.Fields[i]; {
		case header.HasAnyPrefix(f.Name, routingHeaders):
			u.Hide(f.Name, header.Replaced)
		case bytes.EqualFold(f.Name, content.AcceptEncodingHeader):
			f.Value = content.OnlyGzip(f.Value)
		}
	}
}

// HideProvider removes the accountHeaders and the target's keys from a response.
func (a *Account) HideProvider(r *upstream.Response, keys Keys) {
	if a == nil {
		return
	}
	r.Fields = slices.DeleteFunc(r.Fields, func(f header.Field) bool { return header.HasAnyPrefix(f.Name, accountHeaders) })
	keys.RemoveFrom(r)
}

// CommonHeaders is the part of an upstream.Request that each target starts from, before its own headers are applied.
type CommonHeaders struct {
	set, consumer []byte
	without       header.Traits
	traced        bool
}

// NewCommonHeaders returns the headers that all targets get. If the gateway has read the body as JSON, they declare it
// as JSON, because the same bytes could name another model when read as a form.
func NewCommonHeaders(u *upstream.Request, readAsJSON bool) CommonHeaders {
	h := CommonHeaders{set: u.Set, consumer: u.Consumer, without: u.Without, traced: u.Traced}
	declared := u.Sends(content.TypeHeader, header.ContentType) && bytes.EqualFold(u.Fields.MediaType(), jsonMediaType)
	if readAsJSON && !declared {
		u.Hide(content.TypeHeader, header.Replaced)
		h.set = header.AppendLine(linesWithout(h.set, content.TypeHeader), content.TypeHeader, jsonMediaType)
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

// TargetHeaders holds a target's requestHeaders, as names and as HTTP/1.1 lines.
type TargetHeaders struct {
	names [][]byte
	lines []byte
}

// NewTargetHeaders prepares a target's requestHeaders.
func NewTargetHeaders(from *config.Target) (h TargetHeaders) {
	for _, name := range header.SettableNames(from.RequestHeaders) {
		h.names = append(h.names, []byte(name))
		h.lines = header.AppendLine(h.lines, []byte(name), header.Line(from.RequestHeaders[name]))
	}
	return h
}

// Masked returns the headers with placeholders as their values, for Explain.
func (h TargetHeaders) Masked() TargetHeaders {
	h.lines = nil
	for _, name := range h.names {
		h.lines = header.AppendLine(h.lines, name, []byte(config.SecretPlaceholder))
	}
	return h
}

// Apply sets the headers of u to the common ones plus the target's, leaving nothing of an earlier target.
func (h TargetHeaders) Apply(u *upstream.Request, common CommonHeaders) {
	u.Consumer = slices.Clone(common.consumer)
	u.Without = common.without
	u.Traced = common.traced
	for _, name := range h.names {
		u.Override(name, header.Lookup(name))
	}
	u.Set = append(linesWithout(common.set, h.names...), h.lines...)
}
