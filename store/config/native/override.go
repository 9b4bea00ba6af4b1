package native

import (
	"maps"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/openapi"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// override returns the JSON of an entry with the overrides of reader.Options written into it, so that the
// result is checked, stored and exported like anything else that the author wrote. The key is the entry's final
// name.
func (p *parser) override(e entry, key string) string {
	opts := &p.Opts
	v := e.Value
	if v.Kind() != source.KindObject {
		return v.Raw
	}

	if opts.Name != "" {
		v = withField(v, "title", quote(opts.Name))
	}
	if e.section == keyProducts {
		if opts.Backend != "" || opts.Scheme != "" || opts.PublicURLs != nil || len(opts.RouteBackends) > 0 {
			p.Fail(v, "is a product, which has no backend and no URLs to override")
		}
		return v.Raw
	}

	if opts.Scheme != "" {
		v = p.overrideScheme(v)
	}
	if key != e.Key || opts.PublicURLs != nil {
		v = p.overrideURLs(v, e.Key, key)
	}
	if opts.Backend != "" {
		v = withBackend(v, opts.Backend)
	}
	if opts.Backend != "" || len(opts.RouteBackends) > 0 {
		v = p.overrideRoutes(v)
	}
	return v.Raw
}

func (p *parser) overrideScheme(v source.Value) source.Value {
	plain := false
	for s := range strings.SplitSeq(p.Opts.Scheme, ",") {
		scheme := openapi.SchemeOf(strings.TrimSpace(s))
		if scheme == "" {
			p.Fail(v, "--scheme is %s: must be http, https, or both with a comma between", reader.Quoted(s))
		}
		plain = plain || scheme == "http"
	}

	if plain {
		return withoutField(v, "httpsOnly")
	}
	return withField(v, "httpsOnly", "true")
}

// overrideURLs applies reader.Options.PublicURLs. Like the flag in any format, it leaves the API at /NAME if it was
// served there, and that path follows a change of name.
func (p *parser) overrideURLs(v source.Value, oldKey, key string) source.Value {
	urls, present := child(v, "urls")
	given := p.Opts.PublicURLs
	if !present && given == nil {
		return v
	}

	var list []string
	for _, s := range given {
		if s != reader.OwnPublicURLs {
			list = append(list, quote(s))
		} else if spec, ok := child(v, "openapi"); !ok || spec.Kind() != source.KindObject {
			p.Fail(v, "--public-url %s needs an OpenAPI document; name one with openapi, or set urls", s)
		} else if doc := openapi.Open(&p.Parser, spec, terms, true); doc != nil {
			for _, u := range doc.PublicURLs() {
				list = append(list, quote(u.String()))
			}
		}
	}

	items := []source.Value{{Raw: quote("/" + oldKey)}}
	if present {
		items[0] = urls
		if urls.Kind() == source.KindArray {
			items = urls.Items()
		}
	}
	for _, item := range items {
		if item.Kind() == source.KindString && strings.TrimRight(item.Text(), "/") == "/"+oldKey {
			list = append(list, quote("/"+key))
		} else if given == nil {
			list = append(list, item.Raw)
		}
	}
	return withField(v, "urls", "["+strings.Join(list, ",")+"]")
}

// overrideRoutes applies reader.Options.RouteBackends. If the API's backend is overridden, so must be every
// route's, or a test deployment would send some of its requests to production.
func (p *parser) overrideRoutes(v source.Value) source.Value {
	unused := maps.Clone(p.Opts.RouteBackends)
	if routes, ok := child(v, "routes"); ok && routes.Kind() == source.KindObject {
		var list []string
		for _, m := range routes.Fields() {
			if m.Kind() == source.KindNull {
				m.Raw = "{}"
			}
			switch url, given := unused[m.Key]; {
			case m.Kind() != source.KindObject:
			case given:
				m.Value = withBackend(m.Value, url)
			case p.Opts.Backend != "" && hasOwnURL(m.Value):
				p.Fail(m.Value, "has its own backend, which --endpoint-server doesn't replace; "+
					"override it too, or set the backends in the file with ${env:NAME}")
			}
			delete(unused, m.Key)
			list = append(list, m.RawKey+":"+m.Raw)
		}
		v = withField(v, "routes", "{"+strings.Join(list, ",")+"}")
	}

	for _, key := range slices.Sorted(maps.Keys(unused)) {
		p.Fail(v, "has no route %s, for which --endpoint-server names a backend; add it under routes", reader.Quoted(key))
	}
	return v
}

func hasOwnURL(route source.Value) bool {
	b, ok := child(route, "backend")
	return ok && (b.Kind() != source.KindObject || len(b.Find([]string{"url", "targets"})) > 0)
}

// withBackend replaces the backend URLs of an API or route, and keeps the other backend settings.
func withBackend(v source.Value, url string) source.Value {
	if b, ok := child(v, "backend"); ok && b.Kind() == source.KindObject {
		b = withoutField(b, "targets")
		b = withField(b, "url", quote(url))
		return withField(v, "backend", b.Raw)
	}
	return withField(v, "backend", quote(url))
}

// quote returns text as a JSON string for a native document.
func quote(text string) string { return source.Quote(Escape(text)) }

func child(object source.Value, key string) (source.Value, bool) {
	for _, v := range object.Find([]string{key}) {
		return v, true
	}
	return source.Value{}, false
}

// withField returns a copy of an object in which a key has the given JSON.
func withField(object source.Value, key, raw string) source.Value {
	end := len(object.Raw) - 1
	switch old, ok := child(object, key); {
	case ok:
		at := old.At - object.At
		object.Raw = object.Raw[:at] + raw + object.Raw[at+len(old.Raw):]
	case object.Raw == "{}":
		object.Raw = "{" + source.Quote(key) + ":" + raw + "}"
	default:
		object.Raw = object.Raw[:end] + "," + source.Quote(key) + ":" + raw + "}"
	}
	return object
}

// withoutField returns a copy of an object that lacks the key.
func withoutField(object source.Value, key string) source.Value {
	fields := source.Value{Raw: object.Raw}.Fields()
	if i := slices.IndexFunc(fields, func(m source.Field) bool { return m.Key == key }); i >= 0 {
		object.Raw = string(source.Apply(object.Raw, []source.Edit{source.Cut(fields, i)}))
	}
	return object
}

// Rename returns a copy of a stored document with a new name and title, for cloning an API or product. The copy
// has no urls, because those must be unique. Its error is of type config.Problems, whose paths "$.key" and
// "$.name" refer to the clone request.
func Rename(stored []byte, key, title string) ([]byte, error) {
	var problems config.Problems
	if fault := keyFault(key); fault != "" {
		problems = append(problems, config.Problem{Path: "$.key", Message: fault})
	}
	if fault := reader.NameFault(title); fault != "" {
		problems = append(problems, config.Problem{Path: "$.name", Message: fault + ": must be " + wantTitle})
	}
	if problems != nil {
		return nil, problems
	}

	_, e, ok := openStored(stored)
	if !ok {
		return nil, source.RootProblem("the stored document is unreadable")
	}

	v := withoutField(e.Value, "urls")
	if title == key {
		v = withoutField(v, "title")
	} else {
		v = withField(v, "title", quote(title))
	}
	return []byte(document(e.section, source.Quote(key), v.Raw)), nil
}
