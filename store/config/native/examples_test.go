package native_test

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config/assembly"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/overlay"
)

// yamlBlock matches a YAML block in the docs, and the note after its fence.
var yamlBlock = regexp.MustCompile("(?s)```yaml ?([^\n]*)\n(.*?)```")

// examples returns the native files that a page or example file contains. A block with the note "api" or
// "route" holds only the keys of one, so it is completed.
func examples(name, text string) []string {
	if strings.HasSuffix(name, ".yaml") {
		return []string{text}
	}
	const api = "apis:\n  example:\n    backend: http://127.0.0.1:3000\n"
	indent := func(text string, n int) string {
		return regexp.MustCompile(`(?m)^(.)`).ReplaceAllString(text, strings.Repeat(" ", n)+"$1")
	}
	var all []string
	for _, m := range yamlBlock.FindAllStringSubmatch(text, -1) {
		switch note, block := m[1], m[2]; {
		case note == "api":
			all = append(all, api+indent(block, 4))
		case note == "route":
			all = append(all, api+"    limits: 1_000_000/day\n    routes:\n      POST /example:\n"+indent(block, 8))
		case note == "" && !strings.HasSuffix(name, "toast.md"), strings.HasPrefix(block, "apis:"):
			all = append(all, block)
		}
	}
	return all
}

// TestExamples checks the examples in the docs with both the schema and the reader.
func TestExamples(t *testing.T) {
	repository := os.DirFS("../../..")
	names := []string{"README.md"}
	for _, pattern := range []string{"docs/*/*.md", "docs/examples/*.yaml"} {
		found, err := fs.Glob(repository, pattern)
		if err != nil || len(found) == 0 {
			t.Fatalf("found no %s: %v", pattern, err)
		}
		names = append(names, found...)
	}
	schema := native.CompileSchema(t)
	files := assembly.ConfigMap{
		"openapi.json": {Name: "openapi.json", Text: []byte(`{"openapi":"3.1.0","paths":{"/orders/{id}":{"get":{}}}}`)},
		"secret.key":   {Name: "secret.key", Text: []byte("a secret")},
	}
	for _, name := range names {
		text, err := fs.ReadFile(repository, name)
		if err != nil {
			t.Fatal(err)
		}
		for _, example := range examples(name, string(text)) {
			if err := native.ValidateYAML(t, schema, example); err != nil {
				t.Errorf("%s: %v\n%s", name, err, example)
			}
			file, err := assembly.Assemble(overlay.File{Name: assembly.DefaultName, Text: []byte(example)}, map[string]string{"PROVIDER_KEY": "k"}, files)
			if err != nil {
				t.Errorf("%s: %v\n%s", name, err, example)
				continue
			}
			for _, e := range file.Entries {
				if warnings := native.MustParse(t, string(e.Text)).Warnings; warnings != nil {
					t.Errorf("%s: %v\n%s", name, warnings, example)
				}
			}
		}
	}
}
