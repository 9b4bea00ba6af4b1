package toast

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// TestDescriptions checks each plugin's documented names, kinds, bounds and required fields against the parser.
func TestDescriptions(t *testing.T) {
	for _, d := range Descriptions() {
		t.Run(d.Name, func(t *testing.T) {
			if d.Help == "" || len(d.Fields) == 0 {
				t.Fatal("it has no description")
			}
			compareNames(t, &d)
			eachField(d.Fields, "", func(path string, f *Field) {
				compareRequired(t, &d, path, f)
				compareKind(t, &d, path, f)
			})
		})
	}
}

// unknown is a field name that no object accepts.
const unknown = "noSuchField"

// knownNames matches the parser's list of allowed fields.
var knownNames = regexp.MustCompile(`^is unknown: .* has (.*)$`)

// compareNames checks that the parser reads exactly the documented fields.
func compareNames(t *testing.T, d *Description) {
	t.Helper()
	said := complaints(t, d, probe(d.Fields, nil, nil, map[string]any{unknown: 1}))
	compare := func(object string, fields []Field) {
		var reads []string
		for _, message := range said[strings.TrimPrefix(object+"."+unknown, ".")] {
			if m := knownNames.FindStringSubmatch(message); m != nil {
				reads = strings.Split(m[1], ", ")
			}
		}
		var described []string
		for _, f := range fields {
			described = append(described, f.Name)
			if f.Help == "" {
				t.Errorf("%s.%s has no help", object, f.Name)
			}
		}
		slices.Sort(reads)
		slices.Sort(described)
		if !slices.Equal(reads, described) {
			t.Errorf("object %q: the parser reads %v, and described are %v", object, reads, described)
		}
	}
	compare("", d.Fields)
	eachField(d.Fields, "", func(path string, f *Field) {
		if f.Fields != nil {
			compare(path, f.Fields)
		}
	})
}

// compareRequired checks that the parser reports a missing field if and only if it is required.
func compareRequired(t *testing.T, d *Description, path string, f *Field) {
	t.Helper()
	said := complaints(t, d, probe(d.Fields, f, nil, nil))[path]
	misses := slices.ContainsFunc(said, func(m string) bool { return strings.HasPrefix(m, "is missing") })
	if misses != f.Required {
		t.Errorf("%s: the parser requires it: %v, described: %v", path, misses, f.Required)
	}
}

// compareKind checks that the parser demands the documented kind and bounds.
func compareKind(t *testing.T, d *Description, path string, f *Field) {
	t.Helper()
	wrong := probe(d.Fields, f, []any{[]any{}}, nil) // invalid for every kind
	want := map[FieldKind]string{
		Text: "must be ", Number: fmt.Sprintf("an integer from %d to %d", f.Low, f.High), Boolean: "true", Word: `"` + strings.Join(f.Words, `" or "`) + `"`,
		Fraction: fmt.Sprintf("a number from %d to %d", f.Low, f.High),
		List:     "must be ", Object: "must be an object", Map: "must be an object",
	}[f.Kind]
	at := complaints(t, d, wrong)
	if f.Kind == List { // the problem is reported at the item
		at[path] = append(at[path], at[path+"[]"]...)
	}
	if said := strings.Join(at[path], "; "); !strings.Contains(said, want) || f.Kind == Text && strings.Contains(said, "whole number") {
		t.Errorf("%s: the parser says %q, want %q", path, said, want)
	}
}

// probe builds an object with all of its nested objects and lists, and sets one field to value, or omits it if
// value is nil. The fields in more are added to every object.
func probe(fields []Field, one *Field, value any, more map[string]any) map[string]any {
	object := map[string]any{}
	for name, v := range more {
		object[name] = v
	}
	for i := range fields {
		switch f := &fields[i]; {
		case f == one && value == nil, f.Fields == nil && f != one:
		case f == one:
			object[f.Name] = value
		case f.Kind == List:
			object[f.Name] = []any{probe(f.Fields, one, value, more)}
		default:
			object[f.Name] = probe(f.Fields, one, value, more)
		}
	}
	for i := range fields {
		if f := &fields[i]; f == one && f.Required {
			delete(object, f.Default) // the field that can replace it
		}
	}
	return object
}

// eachField visits all fields with their paths, such as targets.url.
func eachField(fields []Field, in string, visit func(path string, f *Field)) {
	for i := range fields {
		path := strings.TrimPrefix(in+"."+fields[i].Name, ".")
		visit(path, &fields[i])
		eachField(fields[i].Fields, path, visit)
	}
}

var itemOfList = regexp.MustCompile(`\[\d+\]`)

// complaints returns the problems that Parse finds in a plugin object, by field path. A path that ends in a
// list item ends in [].
func complaints(t *testing.T, d *Description, object map[string]any) map[string][]string {
	t.Helper()
	plugins := map[string]any{"plugins": map[string]any{d.Name: object}}
	operation, root := map[string]any{}, map[string]any{}
	if d.API {
		root = plugins
	} else {
		operation = plugins
	}
	document, err := json.Marshal(map[string]any{
		"swagger": "2.0", "info": map[string]any{"title": "x", "version": "1"}, "basePath": "/x",
		"paths": map[string]any{"/x": map[string]any{"get": map[string]any{source.Extension: operation}}}, source.Extension: root,
	})
	if err != nil {
		t.Fatal(err)
	}
	_, err = Parse(document, reader.Options{})
	var problems config.Problems
	if !errors.As(err, &problems) {
		t.Fatalf("%s: %v", document, err)
	}
	said := map[string][]string{}
	for _, p := range problems {
		_, path, ok := strings.Cut(p.Path, ".plugins."+d.Name+".")
		if !ok {
			continue
		}
		isItem := strings.HasSuffix(path, "]")
		path = itemOfList.ReplaceAllString(path, "")
		if isItem {
			path += "[]"
		}
		said[path] = append(said[path], p.Message)
	}
	return said
}

// TestProductFields checks that ProductFields lists the fields that the parser reads.
func TestProductFields(t *testing.T) {
	_, err := Parse([]byte(`{"product":"p","apis":["a"],"consumerClaim":{"issuer":"i","claim":"c","x":1},"x":1}`), reader.Options{})
	var problems config.Problems
	if !errors.As(err, &problems) || len(problems) != 2 {
		t.Fatal(err)
	}
	compare := func(problem config.Problem, fields []Field) {
		var names []string
		for _, f := range fields {
			names = append(names, f.Name)
		}
		_, reads, _ := strings.Cut(problem.Message, " has ")
		got := strings.Split(reads, ", ")
		slices.Sort(got)
		slices.Sort(names)
		if !slices.Equal(got, names) {
			t.Errorf("%s: the parser reads %v, and described are %v", problem.Path, got, names)
		}
	}
	compare(problems[0], ProductFields[slices.IndexFunc(ProductFields, func(f Field) bool { return f.Name == "consumerClaim" })].Fields)
	compare(problems[1], ProductFields)
}
