package toast

import (
	"fmt"
	"slices"
	"strings"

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
const beside = "or send it with the document"

var extensionPath = (*source.Path)(nil).Field(source.Extension)

// set schedules an extension field to be stored with the JSON value raw.
func (p *parser) set(name, raw string) { p.sets = append(p.sets, [2]string{name, raw}) }

// store turns the scheduled extension fields into edits. The ext argument is nil if the document has no
// extension.
func (p *parser) store(root, ext *object) {
	added := ""
	for _, s := range p.sets {
		if ext != nil {
			if v, ok := ext.take(s[0]); ok {
				if v.Raw != s[1] {
					p.edits = append(p.edits, source.Edit{From: v.At, To: v.At + len(v.Raw), With: s[1]})
				}
				continue
			}
		}
		added += source.Quote(s[0]) + ":" + s[1] + ","
	}
	if added == "" {
		return
	}
	if ext != nil {
		if ext.in.Raw == "{}" {
			added = strings.TrimSuffix(added, ",")
		}
		p.edits = append(p.edits, source.Edit{From: ext.in.At + 1, To: ext.in.At + 1, With: added})
		return
	}
	end := root.in.At + len(root.in.Raw) - 1
	p.edits = append(p.edits, source.Edit{From: end, To: end, With: "," + source.Quote(source.Extension) + ":{" + strings.TrimSuffix(added, ",") + "}"})
}

// given reports a problem with a value from reader.Options.
func (p *parser) given(o *object, field, what, fault string) {
	p.problems.Add(o.in.At, extensionPath.Field(field), what+" sent with the document "+fault)
}

// title returns info.title, or "" if it is missing.
func (p *parser) title(o *object, needed bool) (title string) {
	const want = "an object with the domain's name as its title"
	v, ok := o.take("info")
	if !ok {
		if needed && !p.opts.New {
			o.missingField("info", want)
		}
		return ""
	}
	info, ok := p.object(v, want)
	if !ok {
		return ""
	}
	v, ok = info.take("title")
	if !ok && needed && !p.opts.New {
		info.missingField("title", wantName)
	}
	if !ok {
		return ""
	}
	title, ok = p.text(v, wantName)
	if p.opts.New && strings.TrimSpace(title) == "" {
		return "" // nameByKey supplies a name
	}
	if fault := nameFault(title); ok && fault != "" && needed {
		p.fail(v, "%s: must be %s; %s (?name=, --name)", fault, wantName, beside)
	}
	return title
}

// nameByKey names an untitled API after its key.
func (p *parser) nameByKey(o *object, key string) {
	p.set(fieldName, source.Quote(key))
	p.warnings.Add(o.in.At, o.in.Path.Field("info").Field("title"), fmt.Sprintf("is empty: the domain takes its key, %s, for its name; --name (?name=) gives it another", key))
}

// names returns the API's name, and the title that a replacement document must have.
func (p *parser) names(o, ext *object) (name, title string) {
	var own source.Value
	present := false
	if ext != nil {
		own, present = ext.take(fieldName)
	}
	if name = p.title(o, !present && p.opts.Name == ""); name != "" {
		title = name
	}
	if present {
		if s, ok := p.text(own, wantName); ok {
			if fault := nameFault(s); fault != "" {
				p.fail(own, "%s: must be %s", fault, wantName)
			}
			name = s
		}
	}
	if given := p.opts.Name; given != "" && given != name {
		if fault := nameFault(given); fault != "" {
			p.given(o, fieldName, "the name", fault+": must be "+wantName)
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
	var own source.Value
	present := false
	if ext != nil {
		if own, present = ext.take(fieldKey); present {
			s, ok := p.text(own, wantKey)
			if fault := keyFault(s); ok && fault != "" {
				p.fail(own, "%s: must be %s", fault, wantKey)
			}
			key = s
		}
	}
	given := p.opts.Key
	switch {
	case given != "":
		if fault := keyFault(given); fault != "" {
			p.given(o, fieldKey, "the key", fault+": must be "+wantKey)
		}
		if given != key {
			p.set(fieldKey, source.Quote(given))
		}
		return given
	case present:
		return key
	case p.public != nil && (p.opts.PublicURLs != nil || !b.present || keyFault(key) != ""):
		key = keyOf(p.public[0])
		p.set(fieldKey, source.Quote(key))
		return key
	case !b.present:
		p.problems.Add(o.in.At, o.in.Path.Field(b.owner), fmt.Sprintf(`is missing: must name the domain's key, such as "/my-api"; %s (?key=, --key)`, beside))
		return ""
	case b.Kind() != source.KindString || b.path == "" && !p.openapi && strings.Trim(b.Text(), "/") != "":
		return "" // reported by basePath
	}
	if fault := keyFault(key); fault != "" && !p.missingDefault(b) {
		p.fail(b.Value, `%s; must be "/" and the domain's key, %s; %s (?key=, --key)`, fault, wantKey, beside)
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
	if ext != nil {
		if own, ok := ext.take(fieldSchemes); ok {
			v, present = own, true
		}
	}
	if present {
		list = p.schemeList(v)
	}
	if p.opts.Scheme == "" {
		return list
	}
	given := strings.Split(p.opts.Scheme, ",")
	for i, s := range given {
		if given[i] = schemeOf(strings.TrimSpace(s)); given[i] == "" {
			p.given(o, fieldSchemes, "the scheme", fmt.Sprintf("is %s: must be http, https, or both with a comma between", source.Shorten(source.Quote(s), source.MaxShown)))
			return list
		}
	}
	slices.Sort(given)
	if given = slices.Compact(given); !slices.Equal(given, list) {
		p.set(fieldSchemes, `["`+strings.Join(given, `","`)+`"]`)
	}
	return given
}

func (p *parser) schemeList(v source.Value) []string {
	const want = `a list of "http", "https", "ws" and "wss"`
	if v.Kind() != source.KindArray {
		p.invalidValue(v, want)
		return nil
	}
	var list []string
	for _, item := range v.Items() {
		scheme := ""
		if item.Kind() == source.KindString {
			scheme = schemeOf(item.Text())
		}
		if scheme == "" {
			p.invalidValue(item, `"http", "https", "ws" or "wss"`)
		}
		list = append(list, scheme)
	}
	if list == nil {
		return []string{"http", "https"}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// schemeOf maps a scheme to http or https, or to "" if it is unknown. A WebSocket starts as an HTTP request.
func schemeOf(s string) string {
	switch s {
	case "http", "ws":
		return "http"
	case "https", "wss":
		return "https"
	}
	return ""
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
	const want = `"/" and the domain's key, such as "/my-api"`
	b := base{owner: "basePath"}
	if b.Value, b.present = o.take("basePath"); !b.present {
		return b
	}
	s, ok := p.text(b.Value, want)
	switch {
	case !ok:
	case s != "" && !strings.HasPrefix(s, "/"):
		p.invalidValue(b.Value, want)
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
		p.invalidValue(v, `a list of servers, such as [{"url":"/my-api"}]`)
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
	if b.Value, b.present = server.take("url"); !b.present {
		return b
	}
	s, ok := p.text(b.Value, "a URL")
	if !ok {
		return b
	}
	if original, ok := server.take(keptURL); ok {
		p.warn(b.Value, "%s begins with a placeholder, which stands for the backend: only the path behind it counts", show(original))
	}
	s = withDefaults(items[0], s, false)
	if _, rest, absolute := strings.Cut(s, "://"); absolute {
		_, s, _ = strings.Cut(rest, "/")
	} else if rest, ok := strings.CutPrefix(s, "//"); ok {
		_, s, _ = strings.Cut(rest, "/")
	}
	s, _, _ = strings.Cut(s, "?")
	s, _, _ = strings.Cut(s, "#")
	if s = strings.Trim(strings.TrimPrefix(s, "./"), "/"); s != "" {
		b.path = "/" + s
	}
	return b
}

// withDefaults substitutes default values for the variables in a server URL. Stored documents are read without
// numeric defaults, so those are used only if the numbers argument is true.
func withDefaults(server source.Value, url string, numbers bool) string {
	for _, variable := range source.Find([]source.Value{server}, []string{"variables"}, nil) {
		for _, d := range source.Find([]source.Value{variable}, []string{"default"}) {
			text := d.Raw
			if d.Kind() == source.KindString {
				text = d.Text()
			} else if !numbers || d.Kind() != source.KindNumber {
				continue
			}
			url = strings.ReplaceAll(url, "{"+variable.Path.Key+"}", text)
		}
	}
	return url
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
		p.fail(b.Value, "has the variable {%s}, which has no default: add one, as in variables: {%s: {default: v1}}", source.Shorten(name, source.MaxShown), source.Shorten(name, source.MaxShown))
	}
	p.isMissing = true
	return true
}
