package source

import (
	"strings"
	"testing"
)

func TestIndentedSize(t *testing.T) {
	for _, text := range []string{`{}`, `[]`, `{"a":[],"b":{"c":[1,2,{"d:,[]{}\"":null}]},"e":"\\"}`, `7`, `[[[[]]]]`, `[{},{"a":{}}]`} {
		if got, want := indentedSize(text), len(Indent(text)); got != want {
			t.Errorf("%s: %d, indented it has %d bytes", text, got, want)
		}
	}
}

// TestEscapedSlash checks that "\/" is a slash inside double quotes, and two characters elsewhere.
func TestEscapedSlash(t *testing.T) {
	const text = `"Orders\/Returns": "a\/b\\/c\\\/d"
plain: ^\/a\\/$
single: '\/a'
block: |
  "\/a"
list: ["\/", \/, "it's"]
`
	got, err := YAMLToJSON([]byte(text))
	if want := `{"Orders/Returns":"a/b\\/c\\/d","plain":"^\\/a\\\\/$","single":"\\/a","block":"\"\\/a\"\n","list":["/","\\/","it's"]}`; got != want {
		t.Errorf("%v\n got %s\nwant %s", err, got, want)
	}
	if _, err := YAMLToJSON([]byte("a: \"\\/\\q\"\n")); err == nil || !strings.Contains(err.Error(), "unknown escape character") {
		t.Errorf("another escape: %v", err)
	}
}
