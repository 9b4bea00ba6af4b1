package openapi

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// MaxWays limits the alternatives in a security list.
const MaxWays = 32

const unknownType = "has type"

// Security reads a document's security requirements.
type Security struct {
	*Document
	plugins *config.APIPlugins
	// schemes holds the security scheme definitions by name.
	schemes map[string]source.Value
	// where is the location of the definitions, for error messages.
	where string
}

// Security returns a reader of the security requirements, given the API's authentication settings.
func (d *Document) Security(plugins *config.APIPlugins) *Security {
	a := &Security{Document: d, plugins: plugins, schemes: map[string]source.Value{}, where: "securityDefinitions"}
	if d.V3 {
		a.where = "components.securitySchemes"
	}

	found := []source.Value{d.root}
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

// Of reads the security field of the document or an operation. It returns nil if that field is missing.
func (a *Security) Of(object source.Value) *config.Access {
	const want = `a list of objects, such as [{"oauth":["read"]}]`
	v, ok := fieldsOf(object)["security"]
	if !ok {
		return nil
	}

	access := &config.Access{}
	if v.Kind() != source.KindArray {
		a.InvalidValue(v, want)
		return access
	}

	for _, item := range v.Items() {
		if item.Kind() != source.KindObject {
			a.InvalidValue(item, `an object, such as {"oauth":["read"]}`)
			continue
		}
		if fields := item.Fields(); len(fields) == 0 {
			access.Optional = true
		} else if way, ok := a.way(fields); ok {
			access.Ways = append(access.Ways, way)
		}
	}
	if len(access.Ways) > MaxWays {
		a.Fail(v, "has %d alternatives, but the limit is %d", len(access.Ways), MaxWays)
	}

	if access.Optional && len(access.Ways) == 0 { // accept any credential that the API supports
		if a.plugins.APIKey != nil {
			access.Ways = append(access.Ways, config.Way{Needs: config.WithKey})
		}
		if a.plugins.JWT != nil {
			access.Ways = append(access.Ways, config.Way{Needs: config.WithToken})
		}
	}
	return access
}

func (a *Security) way(schemes []source.Field) (way config.Way, ok bool) {
	ok = true
	for _, m := range schemes {
		isKey, fault := a.Scheme(m.Key)
		if strings.HasPrefix(fault, unknownType) {
			fault += ", or " + a.terms.StopEnforcing
		}

		var scopes []string
		if m.Kind() != source.KindArray {
			a.InvalidValue(m.Value, "a list of scopes, which may be empty")
			continue
		}
		for _, item := range m.Items() {
			if s, isText := a.Text(item, "the name of a scope"); isText && !slices.Contains(scopes, s) {
				scopes = append(scopes, s)
			}
		}

		switch {
		case fault != "":
		case isKey && len(scopes) > 0:
			fault = "has scopes, which API keys don't support: use an empty list"
		case len(scopes) > reader.MaxScopes:
			fault = fmt.Sprintf("has %d scopes, but the limit is %d", len(scopes), reader.MaxScopes)
		case slices.ContainsFunc(scopes, func(s string) bool { return !reader.IsScope(s) }):
			fault = "has a scope with a space, a quote or another invalid character"
		}
		if fault != "" {
			a.Fail(m.Value, "%s", fault)
			ok = false
		}

		if isKey {
			way.Needs |= config.WithKey
		} else {
			way.Needs |= config.WithToken
		}
		way.Scopes = append(way.Scopes, scopes...)
	}
	return way, ok
}

// Scheme classifies a security scheme: isKey is true for API keys and false for JWTs. If the scheme cannot
// be enforced, fault explains why.
func (a *Security) Scheme(name string) (isKey bool, fault string) {
	v, ok := a.schemes[name]
	if !ok {
		return false, fmt.Sprintf("is not defined in %s", a.where)
	}
	attrs := a.stringFields(v)

	kind := attrs["type"]
	isBearer := kind == "http" && strings.EqualFold(attrs["scheme"], "bearer")
	isBasic := kind == "basic" || (kind == "http" && strings.EqualFold(attrs["scheme"], "basic"))
	key, jwt := a.plugins.APIKey, a.plugins.JWT

	switch {
	case isBearer && key != nil && key.Bearer, isBasic && key != nil && key.Basic:
		return true, ""
	case isBearer || kind == "oauth2" || kind == "openIdConnect":
		if jwt == nil {
			return false, missingPlugin(a.terms.JWT)
		}
		return false, ""
	case kind != "apiKey":
		return false, fmt.Sprintf(unknownType+" %s, which the gateway cannot check: use bearer, oauth2, openIdConnect or apiKey",
			reader.Quoted(strings.TrimSpace(kind+" "+attrs["scheme"])))
	case jwt != nil && jwt.ReadsTokenFrom(attrs["in"], attrs["name"]):
		return false, "" // Swagger 2.0 has no other way to describe a bearer token
	}
	return true, a.keyFault(attrs["in"], attrs["name"])
}

// keyFault explains why the API would not find an API key where a scheme expects it, or returns "".
func (a *Security) keyFault(in, name string) string {
	key := a.plugins.APIKey
	if key == nil {
		return missingPlugin(a.terms.APIKey)
	}
	if key.ReadsKeyFrom(in, name) {
		return ""
	}

	if in == config.InQuery {
		in = "query parameter"
	}
	return fmt.Sprintf("expects the key in the %s %s, but %s reads %s: make them match",
		reader.Quoted(name), in, a.terms.APIKey, key.Sources())
}

func missingPlugin(name string) string {
	return fmt.Sprintf("needs %s, which the API does not have", name)
}

// stringFields returns the string fields of a scheme's definition, after following its $ref.
func (a *Security) stringFields(scheme source.Value) map[string]string {
	fields := map[string]string{}
	for _, m := range a.follow(scheme).Fields() {
		if m.Kind() == source.KindString {
			fields[m.Key] = m.Text()
		}
	}
	return fields
}
