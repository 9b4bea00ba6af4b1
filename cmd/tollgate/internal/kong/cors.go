package kong

import (
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// noOrigin is an origin that no website has. An API that admits no website still needs CORS settings, because the
// backend's own CORS headers would pass through otherwise.
const noOrigin = "https://no-origin.invalid"

// safelistedMethods are those that browsers allow even if the response to their preflight doesn't list them.
var safelistedMethods = []string{"GET", "HEAD", "POST"}

// commonHeaders stands in for all request headers where Tollgate needs a list.
var commonHeaders = []string{
	"Accept", "Accept-Language", "Authorization", "Content-Language", "Content-Type", "X-Requested-With",
}

// credentialFields maps each authentication plugin to the field that lists its headers.
var credentialFields = map[string]string{"key-auth": "key_names", "jwt": "header_names"}

func (f *file) cors(p *plugin) effect {
	c := p.config
	result := &corsSettings{
		Origins:       f.origins(p),
		Credentials:   c.flag("credentials"),
		Headers:       headerNames(p, "headers"),
		ExposeHeaders: headerNames(p, "exposed_headers"),
	}
	if result.admitsAll() && result.Credentials {
		result.Credentials = false
		p.note(different, "browsers send no credentials, because every website could use its visitors' cookies; "+
			"name the websites with --origin")
	}

	if listed := c.texts("methods"); listed != nil || result.Credentials {
		result.Methods = slices.DeleteFunc(slices.Clone(methods), func(m string) bool {
			return listed != nil && !slices.Contains(listed, m) && !slices.Contains(safelistedMethods, m)
		})
	}
	if age := c.number("max_age"); age > 0 {
		result.MaxAge = seconds(min(age, config.MaxCORSAge))
	}

	// Credentials need explicit lists, and an empty list would be left out of the file, which allows every header.
	invalidWildcard := result.Credentials && slices.Contains(result.Headers, "*")
	missingList := result.Headers == nil && (result.Credentials || c.has("headers"))
	if invalidWildcard || missingList {
		result.Headers = f.requestHeaders()
		p.note(different, "scripts may only send the headers %s", strings.Join(result.Headers, ", "))
	}
	if result.Credentials {
		result.ExposeHeaders = slices.DeleteFunc(result.ExposeHeaders, func(h string) bool { return h == "*" })
	}

	return effect{apply: func(pol *policy) { pol.CORS = result }}
}

// origins returns the origins that a cors plugin admits, which is never an empty list.
func (f *file) origins(p *plugin) []string {
	entries := p.config.texts("origins")
	if entries == nil || slices.Contains(entries, "*") || slices.Contains(entries, ".*") {
		if f.opts.Origins != nil {
			return f.opts.Origins
		}
		return []string{"*"}
	}

	var plain, named set
	for _, entry := range entries {
		if origin, ok := plainOrigin(entry); ok {
			plain.add(origin)
			continue
		}
		p.note(different, "the origin %s is not allowed, because it isn't a plain URL; name the websites with --origin", entry)
		if re, err := regexp.Compile("^(?:" + entry + ")$"); err == nil {
			named.add(slices.DeleteFunc(slices.Clone(f.opts.Origins), func(o string) bool { return !re.MatchString(o) })...)
		}
	}

	switch {
	case plain.items != nil:
		plain.add(named.items...)
		return plain.items
	case f.opts.Origins != nil:
		return f.opts.Origins
	}
	p.note(different, "no website is allowed, which the converted file expresses with the origin %s", noOrigin)
	return []string{noOrigin}
}

// plainOrigin spells an origin as browsers send it. It returns false for a regular expression or anything else.
func plainOrigin(entry string) (string, bool) {
	scheme, rest, ok := strings.Cut(strings.ToLower(strings.TrimSpace(entry)), "://")
	authority, _, _ := strings.Cut(rest, "/")
	plain := scheme + "://" + strings.TrimSuffix(authority, defaultPorts[scheme])
	return plain, ok && !strings.ContainsAny(entry, `*\()[]+?^$|<{`) && reader.OriginFault(plain) == ""
}

// headerNames returns a list of header names. Kong joins the items with commas, so one item may hold several.
func headerNames(p *plugin, field string) []string {
	var names set
	for name := range strings.SplitSeq(strings.Join(p.config.texts(field), ","), ",") {
		name = strings.TrimSpace(name)
		if name != "" && reader.TokenFault(name) != "" {
			p.note(different, "%s is left out of %s, because it isn't a header name", name, field)
		} else {
			names.add(name)
		}
	}
	return names.items
}

// requestHeaders returns commonHeaders and every header that carries a credential somewhere in the file, since a web
// app usually sends its credential with all requests.
func (f *file) requestHeaders() []string {
	if f.corsHeaders != nil {
		return f.corsHeaders
	}

	list := slices.Clone(commonHeaders)
	for _, r := range f.routes {
		for _, p := range f.pluginsFor(r) {
			field := credentialFields[p.name]
			if field == "" {
				continue
			}
			for _, name := range p.config.texts(field) {
				sameName := func(h string) bool { return strings.EqualFold(h, name) }
				if reader.TokenFault(name) == "" && !slices.ContainsFunc(list, sameName) {
					list = append(list, name)
				}
			}
		}
	}

	f.corsHeaders = list
	return list
}

func (c *corsSettings) admitsAll() bool { return slices.Contains(c.Origins, "*") }

// within returns an API's CORS settings, narrowed so that they admit no website that one of its routes doesn't. Nil
// settings leave the decision to the backend.
func (c *corsSettings) within(route *corsSettings) *corsSettings {
	if route == nil || route.admitsAll() {
		return c
	}
	if c == nil {
		adopted := *route
		adopted.Credentials = false // the API's other routes don't allow them
		return &adopted
	}

	narrowed := *c
	narrowed.Origins = route.Origins
	if !c.admitsAll() {
		narrowed.Origins = slices.DeleteFunc(slices.Clone(c.Origins), func(o string) bool {
			return !slices.Contains(route.Origins, o)
		})
	}
	if len(narrowed.Origins) == 0 {
		narrowed.Origins = []string{noOrigin}
	}
	return &narrowed
}
