package toast

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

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
	plugins *config.DomainPlugins
	// schemes are the definitions by name.
	schemes map[string]source.Value
	// where is the place of the definitions, for people.
	where string
	// common is what holds for operations that say nothing; nil: the domain's plugins do.
	common *config.Access
}

// readSecurity begins to read the document's security, if Extension says that it counts.
func (p *parser) readSecurity(root, ext *object, plugins *config.DomainPlugins) {
	if ext == nil {
		return
	}
	ext.since(4, fieldSecurity)
	if v, ok := ext.take(fieldSecurity); !ok {
		if plugins.JWT != nil && plugins.JWT.ScopeClaims != nil {
			p.warn(ext.in, "has scopeClaims in %s, which have no effect without \"security\":\"document\"", config.PluginJWT)
		}
		return
	} else if v.Kind() != source.KindString || v.Text() != securityOfDocument {
		p.wrong(v, source.Quote(securityOfDocument)+", which has the security of the document decide who needs which credentials")
		return
	}
	a := p.newAccessReader(root.in, plugins)
	a.common = a.of(root)
	p.access = a
}

func (p *parser) newAccessReader(root source.Value, plugins *config.DomainPlugins) *accessReader {
	a := &accessReader{parser: p, refs: references{root: root}, plugins: plugins, schemes: map[string]source.Value{}, where: "securityDefinitions"}
	if p.openapi {
		a.where = "components.securitySchemes"
	}
	found := []source.Value{root}
	for name := range strings.SplitSeq(a.where, ".") {
		found = source.Find(found, []string{name})
	}
	for _, v := range found {
		if v.Kind() == source.KindObject {
			for _, m := range v.Fields() {
				a.schemes[m.Key] = m.Value
			}
		}
	}
	return a
}

// of reads the security of the document or of an operation; nil: it says nothing.
func (a *accessReader) of(o *object) *config.Access {
	const want = `a list of objects, such as [{"oauth":["read"]}]`
	v, ok := o.take("security")
	if !ok {
		return nil
	}
	access := &config.Access{}
	if v.Kind() != source.KindArray {
		a.wrong(v, want)
		return access
	}
	for _, item := range v.Items() {
		if item.Kind() != source.KindObject {
			a.wrong(item, `an object, such as {"oauth":["read"]}`)
			continue
		}
		if fields := item.Fields(); len(fields) == 0 {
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
			access.Ways = append(access.Ways, config.Way{Key: true})
		}
		if a.plugins.JWT != nil {
			access.Ways = append(access.Ways, config.Way{Token: true})
		}
	}
	return access
}

func (a *accessReader) way(schemes []source.Field) (way config.Way, ok bool) {
	ok = true
	for _, m := range schemes {
		isKey, fault := a.scheme(m.Key)
		var scopes []string
		if m.Kind() != source.KindArray {
			a.wrong(m.Value, "a list of scopes, which may be empty")
			continue
		}
		for _, item := range m.Items() {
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
			a.fail(m.Value, "%s", fault)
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
	for _, ref := range source.Find([]source.Value{v}, []string{"$ref"}) {
		if ref.Kind() == source.KindString {
			if found, ok := a.refs.find(ref.Text()); ok {
				v = found
			}
		}
	}
	said := map[string]string{}
	if v.Kind() == source.KindObject {
		for _, m := range v.Fields() {
			if m.Kind() == source.KindString {
				said[m.Key] = m.Text()
			}
		}
	}
	needs := config.PluginJWT
	switch {
	case said["type"] == "oauth2" || said["type"] == "openIdConnect" || said["type"] == "http" && strings.EqualFold(said["scheme"], "bearer"):
	case said["type"] != "apiKey":
		return false, fmt.Sprintf("is of the type %s, which no plugin checks: use bearer, oauth2, openIdConnect or apiKey, or remove \"security\" from %s",
			source.Shorten(source.Quote(strings.TrimSpace(said["type"]+" "+said["scheme"])), source.MaxShown), source.Extension)
	case a.plugins.JWT != nil && a.plugins.JWT.ReadsTokenFrom(said["in"], said["name"]): // Swagger 2.0 has no other way to say bearer
	default:
		isKey, needs = true, config.PluginAPIKey
		if key := a.plugins.APIKey; key != nil && (said["in"] != "header" || !strings.EqualFold(said["name"], key.HeaderName())) {
			return true, fmt.Sprintf("is a key in the %s %s, and %s reads the header %s: write the same in both", said["in"], source.Shorten(source.Quote(said["name"]), source.MaxShown), config.PluginAPIKey, key.HeaderName())
		}
	}
	if needs == config.PluginJWT && a.plugins.JWT == nil || isKey && a.plugins.APIKey == nil {
		return isKey, fmt.Sprintf("needs the plugin %s, which the domain does not have", needs)
	}
	return isKey, ""
}
