// Package convert rewrites TOAST documents in the native format. It spells out the old defaults, and keeps route
// IDs and windows, so that clients see the same responses and running counters continue. Each result is read
// back and compared with its source before it is returned.
package convert

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/config/toast"
)

// Options configures Write.
type Options struct {
	// RequireHTTPS says that the nodes run with --require-https, which is what makes them enforce schemes.
	RequireHTTPS bool
	// Check holds the checks that the result must pass, which should be those of a node.
	Check reader.Options
}

// Result is a converted set of documents.
type Result struct {
	// YAML is the native file.
	YAML []byte
	// Specs holds the OpenAPI documents that it names.
	Specs []File
	// Report explains what differs, and what to do next.
	Report string
}

// File is a file that belongs next to the native file.
type File struct {
	Name string
	Text []byte
}

// Write converts parsed TOAST documents and products into one native file. A secret whose value is
// config.SecretPlaceholder becomes a reference to an environment variable.
func Write(docs []*reader.Document, opts Options) (*Result, error) {
	result := &Result{}
	var apis, products object
	var report report
	for _, doc := range docs {
		key := doc.API.Key
		if apis.has(key) || products.has(key) {
			return nil, fmt.Errorf("two documents have the name %s", key)
		}

		w := &writer{model: doc.API, requireHTTPS: opts.RequireHTTPS}
		if _, err := w.verified(doc, opts.Check); err != nil {
			return nil, err
		}

		w.variables = map[string]string{}
		if doc.API.Product != nil {
			products.put(key, w.product())
		} else {
			file := File{Name: key + ".openapi.json", Text: source.Indent(plainSpec(doc))}
			if toast.CameAsYAML(doc.JSON) {
				file = File{Name: key + ".openapi.yaml", Text: source.ToYAML(plainSpec(doc))}
			}
			result.Specs = append(result.Specs, file)
			apis.put(key, w.api(text(file.Name)))
		}
		report.add(w)
	}

	var file object
	file.put("apis", apis.optional())
	file.put("products", products.optional())
	result.YAML = append([]byte(native.SchemaComment), source.ToYAML(string(file.json()))...)
	result.Report = report.String()
	return result, nil
}

// Document converts one parsed TOAST document or product into the form in which a node would store it.
func Document(doc *reader.Document) (*reader.Document, error) {
	return (&writer{model: doc.API}).verified(doc, reader.Options{})
}

// verified writes a self-contained native document, reads it back, and compares it with the original.
func (w *writer) verified(doc *reader.Document, opts reader.Options) (*reader.Document, error) {
	api := w.model
	var entries, file object
	switch {
	case doc.Native:
		return nil, fmt.Errorf("%s is already in the native format", api.Key)
	case api.Limits != nil:
		return nil, fmt.Errorf("%s configures the rate limit service, whose files keep Envoy's format", api.Key)
	case api.Product != nil:
		entries.put(api.Key, w.product())
		file.put("products", entries.json())
	default:
		entries.put(api.Key, w.api(value(plainSpec(doc))))
		file.put("apis", entries.json())
	}

	opts.KeepPlaceholders = true
	converted, err := native.Parse([]byte(file.json()), opts)
	if err != nil {
		return nil, fmt.Errorf("%s can't be written in the native format:\n%w", api.Key, err)
	}
	if where := difference(api, converted.API); where != "" {
		return nil, fmt.Errorf("%s can't be written in the native format, because %s would behave differently", api.Key, where)
	}
	return converted, nil
}

// plainSpec returns a document as its author wrote it, but without the gateway extension.
func plainSpec(doc *reader.Document) string {
	text, _, _ := source.ReadText(toast.Export(doc.JSON, true)) // an export is always readable
	return withoutExtension(source.Value{Raw: text})
}

func withoutExtension(v source.Value) string {
	if v.Kind() != source.KindObject {
		return v.Raw
	}
	if !strings.Contains(v.Raw, source.Extension) && !strings.Contains(v.Raw, source.ExtensionAlias) {
		return v.Raw
	}

	var fields []string
	for _, m := range v.Fields() {
		if !source.IsExtension(m.Key) {
			fields = append(fields, m.RawKey+":"+withoutExtension(m.Value))
		}
	}
	return "{" + strings.Join(fields, ",") + "}"
}

var notInVariable = regexp.MustCompile(`[^A-Z0-9]+`)

// secret writes a secret, or a reference if it is masked. The what argument names it within the API.
func (w *writer) secret(secret, what string) value {
	if secret != config.SecretPlaceholder || w.variables == nil {
		return text(secret)
	}

	name := strings.ToUpper(w.model.Key + "_" + what)
	name = strings.Trim(notInVariable.ReplaceAllString(name, "_"), "_")
	if name[0] <= '9' || strings.HasPrefix(name, "TOLLGATE_") { // the command would refuse these
		name = "API_" + name
	}
	for w.variables[name] != "" {
		name += "_2"
	}

	w.variables[name] = what
	return value(source.Quote("${env:" + name + "}"))
}

// value is the JSON of a value. The empty value stands for a key that is left out.
type value string

// object is a JSON object under construction.
type object struct {
	keys   []string
	values []value
}

// put adds a key, unless its value is empty.
func (o *object) put(key string, v value) {
	if v != "" {
		o.keys = append(o.keys, key)
		o.values = append(o.values, v)
	}
}

// putIf adds a key if the condition holds.
func (o *object) putIf(condition bool, key string, v value) {
	if condition {
		o.put(key, v)
	}
}

func (o *object) has(key string) bool { return slices.Contains(o.keys, key) }

func (o *object) json() value {
	fields := make([]string, len(o.keys))
	for i, key := range o.keys {
		fields[i] = source.Quote(key) + ":" + string(o.values[i])
	}
	return value("{" + strings.Join(fields, ",") + "}")
}

// optional is like json, but leaves an empty object out.
func (o *object) optional() value {
	if o.keys == nil {
		return ""
	}
	return o.json()
}

// short is like json, but uses the shorthand if key is the object's only one.
func (o *object) short(key string) value {
	if len(o.keys) == 1 && o.keys[0] == key {
		return o.values[0]
	}
	return o.json()
}

func text(s string) value  { return value(source.Quote(native.Escape(s))) }
func boolean(b bool) value { return value(fmt.Sprint(b)) }

// optionalText leaves an empty string out.
func optionalText(s string) value {
	if s == "" {
		return ""
	}
	return text(s)
}

func number[N int | int64 | uint8 | uint32 | uint64](n N) value { return value(fmt.Sprint(n)) }

func duration(millis int64) value { return text(native.FormatDuration(millis)) }

// list writes a list, even if it is empty.
func list[T any](items []T, write func(T) value) value {
	written := make([]string, len(items))
	for i, item := range items {
		written[i] = string(write(item))
	}
	return value("[" + strings.Join(written, ",") + "]")
}

// optionalList leaves an empty list out.
func optionalList[T any](items []T, write func(T) value) value {
	if len(items) == 0 {
		return ""
	}
	return list(items, write)
}
