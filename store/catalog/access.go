package catalog

import (
	"fmt"
	"slices"
	"strings"
)

// Access is what a request to an endpoint must bring, as the document's own security says.
type Access struct {
	// Ways are the alternatives: each is enough by itself. None: nothing is needed.
	Ways []Way
	// Optional lets in who sends no credentials at all. Credentials that are sent must be good.
	Optional bool
}

// Way is credentials that are needed together.
type Way struct {
	// Key is the key of a consumer (API_KEY), Token a token (JWT).
	Key, Token bool
	// Scopes are those that the token must have.
	Scopes []string
}

// fieldSecurity is the member of Extension that has the document's security count.
const fieldSecurity = "security"

const securityOfDocument = "document"

// MaxWays bounds the alternatives of one security, and maxScopes the scopes of each.
const (
	MaxWays   = 32
	maxScopes = 64
)

// accessReader reads the security of a document.
type accessReader struct {
	*parser
	refs    references
	plugins *DomainPlugins
	// schemes are the definitions by name.
	schemes map[string]value
	// where is the place of the definitions, for people.
	where string
	// common is what holds for operations that say nothing; nil: the domain's plugins do.
	common *Access
}

// readSecurity begins to read the document's security, if Extension says that it counts.
func (p *parser) readSecurity(root, ext *object, plugins *DomainPlugins) {
	if ext == nil {
		return
	}
	ext.since(4, fieldSecurity)
	if v, ok := ext.take(fieldSecurity); !ok {
		if plugins.JWT != nil && plugins.JWT.ScopeClaims != nil {
			p.warn(ext.in, "has scopeClaims in %s, which have no effect without \"security\":\"document\"", PluginJWT)
		}
		return
	} else if v.kind() != kindString || v.text() != securityOfDocument {
		p.wrong(v, quote(securityOfDocument)+", which has the security of the document decide who needs which credentials")
		return
	}
	a := p.newAccessReader(root.in, plugins)
	a.common = a.of(root)
	p.access = a
}

func (p *parser) newAccessReader(root value, plugins *DomainPlugins) *accessReader {
	a := &accessReader{parser: p, refs: references{root: root}, plugins: plugins, schemes: map[string]value{}, where: "securityDefinitions"}
	if p.openapi {
		a.where = "components.securitySchemes"
	}
	found := []value{root}
	for name := range strings.SplitSeq(a.where, ".") {
		found = find(found, []string{name})
	}
	for _, v := range found {
		if v.kind() == kindObject {
			for _, m := range v.fields() {
				a.schemes[m.key] = m.value
			}
		}
	}
	return a
}

// of reads the security of the document or of an operation; nil: it says nothing.
func (a *accessReader) of(o *object) *Access {
	const want = `a list of objects, such as [{"oauth":["read"]}]`
	v, ok := o.take("security")
	if !ok {
		return nil
	}
	access := &Access{}
	if v.kind() != kindArray {
		a.wrong(v, want)
		return access
	}
	for _, item := range v.items() {
		if item.kind() != kindObject {
			a.wrong(item, `an object, such as {"oauth":["read"]}`)
			continue
		}
		if fields := item.fields(); len(fields) == 0 {
			access.Optional = true
		} else if way, ok := a.way(fields); ok {
			access.Ways = append(access.Ways, way)
		}
	}
	if len(access.Ways) > MaxWays {
		a.fail(v, "has %d alternatives, at most %d are allowed", len(access.Ways), MaxWays)
	}
	if access.Optional && len(access.Ways) == 0 { // then whatever the domain knows may be sent
		if a.plugins.APIKey != nil {
			access.Ways = append(access.Ways, Way{Key: true})
		}
		if a.plugins.JWT != nil {
			access.Ways = append(access.Ways, Way{Token: true})
		}
	}
	return access
}

func (a *accessReader) way(schemes []field) (way Way, ok bool) {
	ok = true
	for _, m := range schemes {
		isKey, fault := a.scheme(m.key)
		var scopes []string
		if m.kind() != kindArray {
			a.wrong(m.value, "a list of scopes, which may be empty")
			continue
		}
		for _, item := range m.items() {
			if s, isText := a.text(item, "the name of a scope"); isText && !slices.Contains(scopes, s) {
				scopes = append(scopes, s)
			}
		}
		switch {
		case fault != "":
		case isKey && len(scopes) > 0:
			fault = "has scopes, which keys do not have: write an empty list"
		case len(scopes) > maxScopes:
			fault = fmt.Sprintf("has %d scopes, at most %d are allowed", len(scopes), maxScopes)
		case slices.ContainsFunc(scopes, func(s string) bool { return scopeFault(s) }):
			fault = "has a scope with a space, a quote or another character that no scope can have"
		}
		if fault != "" {
			a.fail(m.value, "%s", fault)
			ok = false
		}
		way.Key, way.Token = way.Key || isKey, way.Token || !isKey
		way.Scopes = append(way.Scopes, scopes...)
	}
	return way, ok
}

// scopeFault tells whether a scope has a character that none can have (RFC 6749 3.3).
func scopeFault(scope string) bool {
	return scope == "" || strings.ContainsFunc(scope, func(r rune) bool { return r <= ' ' || r >= 0x7f || r == '"' || r == '\\' })
}

// scheme tells which plugin a security scheme means, API_KEY or JWT, or what is wrong with it.
func (a *accessReader) scheme(name string) (isKey bool, fault string) {
	v, ok := a.schemes[name]
	if !ok {
		return false, fmt.Sprintf("is not defined in %s", a.where)
	}
	for _, ref := range find([]value{v}, []string{"$ref"}) {
		if ref.kind() == kindString {
			if found, ok := a.refs.find(ref.text()); ok {
				v = found
			}
		}
	}
	said := map[string]string{}
	if v.kind() == kindObject {
		for _, m := range v.fields() {
			if m.kind() == kindString {
				said[m.key] = m.text()
			}
		}
	}
	needs := PluginJWT
	switch {
	case said["type"] == "oauth2" || said["type"] == "openIdConnect" || said["type"] == "http" && strings.EqualFold(said["scheme"], "bearer"):
	case said["type"] != "apiKey":
		return false, fmt.Sprintf("is of the type %s, which no plugin checks: use bearer, oauth2, openIdConnect or apiKey, or remove \"security\" from %s",
			shorten(quote(strings.TrimSpace(said["type"]+" "+said["scheme"])), maxShown), Extension)
	case a.plugins.JWT != nil && a.plugins.JWT.isAt(said["in"], said["name"]): // Swagger 2.0 has no other way to say bearer
	default:
		isKey, needs = true, PluginAPIKey
		if key := a.plugins.APIKey; key != nil && (said["in"] != "header" || !strings.EqualFold(said["name"], key.header())) {
			return true, fmt.Sprintf("is a key in the %s %s, and %s reads the header %s: write the same in both", said["in"], shorten(quote(said["name"]), maxShown), PluginAPIKey, key.header())
		}
	}
	if needs == PluginJWT && a.plugins.JWT == nil || isKey && a.plugins.APIKey == nil {
		return isKey, fmt.Sprintf("needs the plugin %s, which the domain does not have", needs)
	}
	return isKey, ""
}

// isAt tells whether tokens stand in this place of a request.
func (j *JWT) isAt(in, name string) bool {
	if j.From == "" {
		return in == "header" && strings.EqualFold(name, "Authorization")
	}
	location, of, _ := strings.Cut(j.From, ":")
	return location == in && (name == of || in == "header" && strings.EqualFold(name, of))
}

func (k *APIKey) header() string {
	if k.Header == "" {
		return DefaultAPIKeyHeader
	}
	return k.Header
}
