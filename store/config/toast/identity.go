package toast

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config/openapi"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// Extension fields other than plugins. They supplement or override the rest of the document, and are read
// first.
const (
	fieldKey            = "key"
	fieldName           = "name"
	fieldSchemes        = "schemes"
	fieldEndpointServer = "endpointServer"
	// fieldFormat records the format that the document was imported in. Exports omit it.
	fieldFormat = "format"
)

const formatYAML = "yaml"

// beside is the part of an error message that suggests passing the value with the import.
const beside = "or pass it with the document"

var extensionPath = (*source.Path)(nil).Field(source.Extension)

// extensionNames lists the names that the extension can have in an imported document.
var extensionNames = []string{source.Extension, source.ExtensionAlias}

// extensionField is a field to store in the extension.
type extensionField struct {
	name string
	raw  string // JSON
}

// set schedules an extension field to be stored with the JSON value raw.
func (p *parser) set(name, raw string) {
	p.pendingFields = append(p.pendingFields, extensionField{name, raw})
}

// store turns the scheduled extension fields into edits. The ext argument is nil if the document has no
// extension.
func (p *parser) store(root, ext *object) {
	added := ""
	for _, field := range p.pendingFields {
		v, exists := ext.take(field.name)
		switch {
		case !exists:
			added += source.Quote(field.name) + ":" + field.raw + ","
		case v.Raw != field.raw:
			p.Edits = append(p.Edits, source.Replace(v, field.raw))
		}
	}
	if added == "" {
		return
	}

	if ext != nil {
		if ext.in.Raw == "{}" {
			added = strings.TrimSuffix(added, ",")
		}
		p.Edits = append(p.Edits, source.Prepend(ext.in, added))
		return
	}

	end := root.in.At + len(root.in.Raw) - 1
	p.Edits = append(p.Edits, source.Edit{
		From: end,
		To:   end,
		With: "," + source.Quote(source.Extension) + ":{" + strings.TrimSuffix(added, ",") + "}",
	})
}

// given reports a problem with a value from reader.Options.
func (p *parser) given(o *object, field, what, fault string) {
	p.Problems.Add(o.in.At, extensionPath.Field(field), what+" passed with the document "+fault)
}

// title returns info.title, or "" if it is missing.
func (p *parser) title(o *object, needed bool) (title string) {
	const want = "an object with the API's title"
	v, ok := o.take("info")
	if !ok {
		if needed && !p.Opts.New {
			o.missingField("info", want)
		}
		return ""
	}
	info, ok := p.object(v, want)
	if !ok {
		return ""
	}

	v, ok = info.take("title")
	if !ok && needed && !p.Opts.New {
		info.missingField("title", wantName)
	}
	if !ok {
		return ""
	}

	title, ok = p.Text(v, wantName)
	if p.Opts.New && strings.TrimSpace(title) == "" {
		return "" // nameByKey supplies a name
	}
	if fault := reader.NameFault(title); ok && fault != "" && needed {
		p.Fail(v, "%s: must be %s; %s (--title, ?name=)", fault, wantName, beside)
	}
	return title
}

// nameByKey names an untitled API after its key.
func (p *parser) nameByKey(o *object, key string) {
	p.set(fieldName, source.Quote(key))
	p.Warnings.Add(o.in.At, o.in.Path.Field("info").Field("title"),
		fmt.Sprintf("is empty, so the API's name, %s, is used as its title; set a different one with --title (?name=)", key))
}

// names returns the API's name, and the title that a replacement document must have.
func (p *parser) names(o, ext *object) (name, title string) {
	field, present := ext.take(fieldName)
	name = p.title(o, !present && p.Opts.Name == "")
	if name != "" {
		title = name
	}

	if present {
		if s, ok := p.Text(field, wantName); ok {
			if fault := reader.NameFault(s); fault != "" {
				p.Fail(field, "%s: must be %s", fault, wantName)
			}
			name = s
		}
	}

	if given := p.Opts.Name; given != "" && given != name {
		if fault := reader.NameFault(given); fault != "" {
			p.given(o, fieldName, "the title", fault+": must be "+wantName)
		}
		p.set(fieldName, source.Quote(given))
		name = given
	}

	if title == "" {
		title = name
	}
	return name, title
}

// key determines the API's key.
func (p *parser) key(o, ext *object, b base) string {
	key := strings.TrimPrefix(b.path, "/")
	field, present := ext.take(fieldKey)
	if present {
		s, ok := p.Text(field, reader.WantKey)
		if fault := keyFault(s); ok && fault != "" {
			p.Fail(field, "%s: must be %s", fault, reader.WantKey)
		}
		key = s
	}

	given := p.Opts.Key
	switch {
	case given != "":
		if fault := keyFault(given); fault != "" {
			p.given(o, fieldKey, "the name", fault+": must be "+reader.WantKey)
		}
		if given != key {
			p.set(fieldKey, source.Quote(given))
		}
		return given
	case present:
		return key
	case p.public != nil && (p.Opts.PublicURLs != nil || !b.present || keyFault(key) != ""):
		key = keyOf(p.public[0])
		p.set(fieldKey, source.Quote(key))
		return key
	case !b.present:
		p.Problems.Add(o.in.At, o.in.Path.Field(b.owner),
			fmt.Sprintf(`is missing: must be the API's name, such as "/my-api"; %s (--key, ?key=)`, beside))
		return ""
	case b.Kind() != source.KindString, b.path == "" && !p.openapi && strings.Trim(b.Text(), "/") != "":
		return "" // reported by basePath
	}

	if fault := keyFault(key); fault != "" && !p.missingDefault(b) {
		p.Fail(b.Value, `%s; must be "/" followed by the API's name, %s; %s (--key, ?key=)`, fault, reader.WantKey, beside)
	}
	return key
}

// schemes returns the schemes that clients may use, which default to both http and https. It ignores the
// servers field, which describes the backend.
func (p *parser) schemes(o, ext *object) []string {
	list := []string{"http", "https"}
	v, present := source.Value{}, false
	if !p.openapi {
		v, present = o.take("schemes")
	}
	if override, ok := ext.take(fieldSchemes); ok {
		v, present = override, true
	}
	if present {
		list = p.schemeList(v)
	}
	if p.Opts.Scheme == "" {
		return list
	}

	given := strings.Split(p.Opts.Scheme, ",")
	for i, s := range given {
		given[i] = openapi.SchemeOf(strings.TrimSpace(s))
		if given[i] == "" {
			p.given(o, fieldSchemes, "the scheme",
				fmt.Sprintf("is %s: must be http, https, or both separated by a comma", reader.Quoted(s)))
			return list
		}
	}

	slices.Sort(given)
	given = slices.Compact(given)
	if !slices.Equal(given, list) {
		p.set(fieldSchemes, `["`+strings.Join(given, `","`)+`"]`)
	}
	return given
}

func (p *parser) schemeList(v source.Value) []string {
	const want = `a list of "http", "https", "ws" and "wss"`
	if v.Kind() != source.KindArray {
		p.InvalidValue(v, want)
		return nil
	}

	var list []string
	for _, item := range v.Items() {
		scheme := ""
		if item.Kind() == source.KindString {
			scheme = openapi.SchemeOf(item.Text())
		}
		if scheme == "" {
			p.InvalidValue(item, `"http", "https", "ws" or "wss"`)
		}
		list = append(list, scheme)
	}

	if list == nil {
		return []string{"http", "https"}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// base is the document's base path, taken from basePath or from the first entry of servers.
type base struct {
	source.Value        // valid only if present is set
	present      bool   // the document specifies it
	path         string // no trailing slash; may be empty
	owner        string // name of the field it comes from
}

func (p *parser) basePath(o *object) base {
	if p.openapi {
		return p.serverPath(o)
	}

	const want = `"/" followed by the API's name, such as "/my-api"`
	b := base{owner: "basePath"}
	b.Value, b.present = o.take("basePath")
	if !b.present {
		return b
	}

	s, ok := p.Text(b.Value, want)
	switch {
	case !ok:
	case s != "" && !strings.HasPrefix(s, "/"):
		p.InvalidValue(b.Value, want)
	default:
		b.path = strings.TrimRight(s, "/")
	}
	return b
}

// serverPath reads the path of servers[0], using the default values of its variables.
func (p *parser) serverPath(o *object) base {
	b := base{owner: "servers"}
	v, ok := o.take("servers")
	if !ok {
		return b
	}
	if v.Kind() != source.KindArray {
		p.InvalidValue(v, `a list of servers, such as [{"url":"/my-api"}]`)
		return b
	}
	items := v.Items()
	if len(items) == 0 {
		return b
	}

	server, ok := p.object(items[0], `a server, such as {"url":"/my-api"}`)
	if !ok {
		return b
	}
	b.Value, b.present = server.take("url")
	if !b.present {
		return b
	}
	s, ok := p.Text(b.Value, "a URL")
	if !ok {
		return b
	}

	if original, ok := server.take(keptURL); ok {
		p.Warn(b.Value, "%s begins with a placeholder for the backend, so only the path after it is used", reader.Show(original))
	}
	b.path = openapi.PathOf(openapi.WithDefaults(items[0], s, false))
	return b
}

// missingDefault checks whether the base path contains a variable without a default. If so, it records a
// problem and returns true.
func (p *parser) missingDefault(b base) (ok bool) {
	_, rest, ok := strings.Cut(b.path, "{")
	name, _, closed := strings.Cut(rest, "}")
	if !ok || !closed || !p.openapi {
		return false
	}
	if !p.isMissing {
		p.Fail(b.Value, "has the variable {%s}, which has no default: add one, as in variables: {%s: {default: v1}}",
			source.Shorten(name, source.MaxShown), source.Shorten(name, source.MaxShown))
	}
	p.isMissing = true
	return true
}
