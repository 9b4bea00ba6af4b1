package native

import (
	"bytes"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/tollgate/tollgate/store/config/source"
)

func compileSchema(t testing.TB) *jsonschema.Schema {
	t.Helper()
	document, err := jsonschema.UnmarshalJSON(bytes.NewReader(Schema()))
	if err != nil {
		t.Fatal(err)
	}
	c := jsonschema.NewCompiler()
	if err := c.AddResource("urn:tollgate", document); err != nil {
		t.Fatal(err)
	}
	return c.MustCompile("urn:tollgate")
}

func validateJSON(schema *jsonschema.Schema, text string) error {
	instance, err := jsonschema.UnmarshalJSON(strings.NewReader(text))
	if err != nil {
		return err
	}
	return schema.Validate(instance)
}

// validateYAML validates a file as an editor would, with YAML's usual conversions.
func validateYAML(t *testing.T, schema *jsonschema.Schema, file string) error {
	t.Helper()
	text, _, err := source.ReadText([]byte(file))
	if err != nil {
		t.Fatalf("%v\n%s", err, file)
	}
	return validateJSON(schema, text)
}

func TestSchemaRejectsWrongFiles(t *testing.T) {
	schema := compileSchema(t)
	for _, c := range problemCases {
		if c.shape && validateYAML(t, schema, c.file) == nil {
			t.Errorf("the schema accepts:\n%s", c.file)
		}
	}
}

// TestSchemaAcceptsMergeKeys validates JSON, because reading YAML would expand the merge keys.
func TestSchemaAcceptsMergeKeys(t *testing.T) {
	schema := compileSchema(t)
	api := func(keys string) string { return `{"apis": {"shop": {"backend": "http://b", ` + keys + `}}}` }
	for file, valid := range map[string]bool{
		`{"apis": {"<<": {"shop": {"backend": "http://b"}}}}`:          true,
		api(`"<<": {"auth": "apiKey"}`):                                true,
		api(`"routes": {"<<": {"/a": {}}}`):                            true,
		api(`"routes": {"<<": [{"/a": {}}, {"/b": {}}], "/c": {}}`):    true,
		api(`"routes": {"/a": {"mcp": {"tools": {"<<": {"t": {}}}}}}`): true,
		api(`"routes": {"${env:ROUTE}": {}}`):                          true,
		api(`"requestHeaders": {"<<": {"X-A": "a"}}`):                  true,
		api(`"errors": {"statuses": {"<<": {"40400": 410}}}`):          true,
		api(`"routes": {"<<": "text"}`):                                false,
		api(`"routes": {"<<a": {}}`):                                   false,
	} {
		if err := validateJSON(schema, file); (err == nil) != valid {
			t.Errorf("%s: got %v", file, err)
		}
	}
}

// These are for the external test package, which can import package assembly.
var (
	CompileSchema = compileSchema
	ValidateYAML  = validateYAML
	MustParse     = mustParse
)
