package native_test

import (
	"os"
	"regexp"
	"testing"

	"github.com/tollgate/tollgate/store/config/assembly"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/overlay"
)

// TestExamples checks the examples in the docs with both the schema and the reader.
func TestExamples(t *testing.T) {
	page, err := os.ReadFile("../../../docs/config.md")
	if err != nil {
		t.Fatal(err)
	}
	schema := native.CompileSchema(t)
	files := assembly.ConfigMap{"openapi.json": {Name: "openapi.json", Text: []byte(`{"openapi":"3.1.0","paths":{"/orders/{id}":{"get":{}}}}`)}}
	examples := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	if len(examples) < 7 {
		t.Errorf("found only %d examples", len(examples))
	}
	for _, example := range examples {
		if err := native.ValidateYAML(t, schema, example[1]); err != nil {
			t.Errorf("%v\n%s", err, example[1])
		}
		file, err := assembly.Assemble(overlay.File{Name: assembly.DefaultName, Text: []byte(example[1])}, map[string]string{"PROVIDER_KEY": "k"}, files)
		if err != nil {
			t.Fatalf("%v\n%s", err, example[1])
		}
		for _, e := range file.Entries {
			if warnings := native.MustParse(t, string(e.Text)).Warnings; warnings != nil {
				t.Errorf("%v\n%s", warnings, example[1])
			}
		}
	}
}
