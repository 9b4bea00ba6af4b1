// Package openapi reads the parts of a Swagger 2.0 or OpenAPI 3 document that the gateway uses: its operations,
// their security requirements, and the schemas that requests are validated against. It knows nothing about
// gateway settings, which are the business of the readers that call it.
package openapi

import (
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// Document is an OpenAPI document that is being read. Its methods report problems to the Parser.
type Document struct {
	*reader.Parser
	// V3 is true for OpenAPI 3, and false for Swagger 2.0.
	V3 bool

	root      source.Value
	terms     Terms
	refs      References
	contracts *contractReader // nil until Contract is called
}

// Terms holds the names under which a configuration format knows the settings that messages refer to.
type Terms struct {
	Validate, APIKey, JWT string
	// StopEnforcing tells users how to make the gateway ignore the security requirements.
	StopEnforcing string
}

// Open checks the version of the document in root, which must be an object. It returns nil for an unknown
// version, because reading on would only produce noise. OpenAPI 3.2 is accepted only if latest is set.
func Open(p *reader.Parser, root source.Value, terms Terms, latest bool) *Document {
	const (
		want2     = `"2.0"`
		want3     = `"3.0.x", "3.1.x" or "3.2.x"`
		supported = "Swagger 2.0 and OpenAPI 3.0 to 3.2 are read"
	)

	d := &Document{Parser: p, root: root, terms: terms, refs: References{Root: root}}
	fields := fieldsOf(root)
	openapi, isOpenAPI := fields["openapi"]
	swagger, isSwagger := fields["swagger"]

	switch {
	case isOpenAPI && isSwagger:
		p.Fail(openapi, "cannot be combined with swagger: a document has one version, so keep one of the two")
	case isOpenAPI:
		if !isVersion(openapi, "3.0") && !isVersion(openapi, "3.1") && (!latest || !isVersion(openapi, "3.2")) {
			p.Fail(openapi, "must be %s, not %s: %s", want3, reader.Show(openapi), supported)
			return nil
		}
		d.V3 = true
	case !isSwagger:
		p.Missing(root, "swagger", want2+", or openapi "+want3)
	case spelled(swagger) != "2.0" && spelled(swagger) != "2":
		p.Fail(swagger, "must be %s, not %s: %s", want2, reader.Show(swagger), supported)
		return nil
	}
	return d
}

// spelled returns a version as text. It may be a number, because that is how YAML parses an unquoted one.
func spelled(v source.Value) string {
	if v.Kind() == source.KindString {
		return v.Text()
	}
	return v.Raw
}

func isVersion(v source.Value, minor string) bool {
	return strings.HasPrefix(spelled(v)+".", minor+".")
}

// Operation is one method on one path of a document.
type Operation struct {
	Method, Path string
	// Value is the operation object.
	source.Value
	// shared holds the parameters of the path item, or is zero.
	shared source.Value
}

// Operations returns the operations in document order. The resolve function returns a path item's fields.
//
// The paths object and its path items can hold other fields too. Operations offers each of them to the other
// function first, and reports those that look like operations unless it returns true.
func (d *Document) Operations(
	other func(source.Field) (handled bool), resolve func(item source.Value) []source.Field,
) (list []Operation) {
	const want = "an object of paths"
	paths, ok := fieldsOf(d.root)["paths"]
	switch {
	case !ok && d.V3:
		d.Warnings.Add(d.root.At, d.root.Path.Field("paths"),
			"is missing, so the document has no operations: every request fails with HTTP 404 (error 40401)")
		return nil
	case !ok:
		d.Missing(d.root, "paths", want)
		return nil
	case paths.Kind() != source.KindObject:
		d.InvalidValue(paths, want)
		return nil
	}

	for _, m := range paths.Fields() {
		switch {
		case strings.HasPrefix(m.Key, "x-"):
			other(m)
			continue
		case m.Key == "$ref":
			d.Fail(m.Value, "is not followed: bundle the files into one document first")
		default:
			d.Pattern(m.Value, m.Key)
		}

		if m.Kind() != source.KindObject {
			d.InvalidValue(m.Value, "an object with the path's operations: "+methodFields)
			continue
		}
		list = d.appendOperations(list, m, resolve(m.Value), other)
		if len(list) > config.MaxEndpoints {
			d.Fail(paths, "has more than %d operations, which is the most that one API may have", config.MaxEndpoints)
			return nil
		}
	}
	return list
}

const methodFields = "get, post, put, delete, head, patch, options"

func (d *Document) appendOperations(
	list []Operation, path source.Field, fields []source.Field, other func(source.Field) bool,
) []Operation {
	var parameters source.Value
	if i := slices.IndexFunc(fields, func(m source.Field) bool { return m.Key == "parameters" }); i >= 0 {
		parameters = fields[i].Value
	}

	for _, m := range fields {
		method := strings.ToUpper(m.Key)
		switch {
		case !reader.IsMethod(method) || m.Key != strings.ToLower(method):
			if !other(m) {
				d.notOperation(m, method)
			}
		case m.Kind() != source.KindObject:
			d.InvalidValue(m.Value, "an operation, which is an object")
		default:
			list = append(list, Operation{Method: method, Path: strings.Clone(path.Key), Value: m.Value, shared: parameters})
		}
	}
	return list
}

// notOperation reports path item fields that look like operations but would otherwise be silently ignored.
func (d *Document) notOperation(m source.Field, method string) {
	switch {
	case m.Key == "$ref":
		d.Warn(m.Value, "is not followed, so the path has only the operations that are written here: copy the others in, "+
			"or bundle the files into one document")
	case strings.HasPrefix(m.Key, "x-"):
	case d.V3 && m.Key == "trace":
		d.Warn(m.Value, "the method TRACE is not served: such requests fail with HTTP 501 (error 50100)")
	case method == "TRACE" || method == "CONNECT":
		d.Fail(m.Value, "the method %s is not served: must be one of %s", method, methodFields)
	case reader.IsMethod(method):
		d.Fail(m.Value, "must be spelled %q: methods are in lower case here", strings.ToLower(method))
	case m.Kind() == source.KindObject:
		d.Fail(m.Value, "is not a method: must be one of %s", methodFields)
	}
}

// PathItem returns the fields of a path item, followed by those that it inherits through $ref. A reference that
// leads outside the document, or nowhere, remains among the fields.
func (d *Document) PathItem(item source.Value) (list []source.Field) {
	seen := map[string]bool{}
	for range MaxReferences {
		next := source.Value{}
		for _, m := range item.Fields() {
			if m.Key == "$ref" && m.Kind() == source.KindString {
				if found, ok := d.refs.Find(m.Text()); ok && found.Kind() == source.KindObject {
					next = found
					continue
				}
			}
			if !seen[m.Key] {
				seen[m.Key] = true
				list = append(list, m)
			}
		}

		if next.Raw == "" {
			break
		}
		item = next
	}
	return list
}

// MaxReferences limits the length of a chain of references.
const MaxReferences = 20

// References resolves $ref values within a document.
type References struct {
	Root source.Value
	// objects caches the fields of visited values by JSON Pointer.
	objects map[string]map[string]source.Value
}

// Find resolves a reference such as "#/components/pathItems/a".
func (r *References) Find(reference string) (source.Value, bool) {
	pointer, local := strings.CutPrefix(reference, "#")
	if plain, err := url.PathUnescape(pointer); err == nil {
		pointer = plain
	}
	isPointer := pointer == "" || pointer[0] == '/'
	if !local || !isPointer || strings.Count(pointer, "/") > config.MaxDepth {
		return source.Value{}, false
	}
	return r.at(pointer)
}

func (r *References) at(pointer string) (source.Value, bool) {
	i := strings.LastIndexByte(pointer, '/')
	if i < 0 {
		return r.Root, true
	}

	children, known := r.objects[pointer[:i]]
	if !known {
		parent, ok := r.at(pointer[:i])
		if !ok {
			return source.Value{}, false
		}
		children = map[string]source.Value{}
		switch parent.Kind() {
		case source.KindObject:
			for _, m := range parent.Fields() {
				children[m.Key] = m.Value
			}
		case source.KindArray:
			for i, item := range parent.Items() {
				children[strconv.Itoa(i)] = item
			}
		}

		if r.objects == nil {
			r.objects = map[string]map[string]source.Value{}
		}
		r.objects[pointer[:i]] = children
	}

	v, ok := children[strings.NewReplacer("~1", "/", "~0", "~").Replace(pointer[i+1:])]
	return v, ok
}
