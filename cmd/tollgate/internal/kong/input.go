package kong

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// versionKey is the field that identifies a Kong file.
const versionKey = "_format_version"

var (
	markdownFence = regexp.MustCompile("(?ms)^```[^\n]*\n(.*?)^```")
	versionField  = regexp.MustCompile(versionKey + `["']?\s*:`)
	fragment      = regexp.MustCompile(`(?m)^(plugins|routes|consumers|acls):`)
	templateLine  = regexp.MustCompile(`(?m)^\s*(\{\{|\{%)`)
)

// locate finds the Kong configuration in a file. That is usually the whole file, but it may also be inside a
// ConfigMap, Helm values or a Markdown code block.
func locate(text string) (*yaml.Node, error) {
	var found []*yaml.Node
	blocks := markdownFence.FindAllStringSubmatch(text, -1)
	if blocks == nil {
		blocks = [][]string{{text, text}}
	}

	for _, block := range blocks {
		if block[1] != text && !strings.Contains(block[1], versionKey) {
			if fragment.MatchString(block[1]) {
				return nil, errors.New("has a code block with only part of a Kong configuration: " +
					"save the complete configuration as a YAML file")
			}
			continue
		}
		more, err := configsInText(block[1], 0)
		if err != nil {
			return nil, err
		}
		found = append(found, more...)
	}

	switch {
	case len(found) > 1:
		return nil, fmt.Errorf("contains %d Kong configurations: save each in a separate file, "+
			"and join them with `deck file merge`", len(found))
	case len(found) == 1:
		return found[0], nil
	case strings.Contains(text, "apiVersion:") && strings.Contains(text, "kind:"):
		return nil, errors.New("is a Kubernetes manifest without a declarative Kong file in it: " +
			"export the running configuration with `deck gateway dump`")
	}
	return nil, errors.New("has no _format_version, so it is not a Kong file: `deck gateway dump` writes one")
}

// maxEmbedding is how deeply YAML may be nested in the strings of other YAML.
const maxEmbedding = 2

func configsInText(text string, depth int) (found []*yaml.Node, err error) {
	decoder := yaml.NewDecoder(strings.NewReader(text))
	fragments := 0
	for {
		var document yaml.Node
		err := decoder.Decode(&document)
		switch {
		case errors.Is(err, io.EOF) && fragments > 0 && len(found) > 0:
			return nil, errors.New("has several YAML documents, but Kong reads only one: join them with `deck file merge`")
		case errors.Is(err, io.EOF):
			return found, nil
		case err != nil && templateLine.MatchString(text):
			return nil, fmt.Errorf("is a template, so render it first: %w", err)
		case err != nil:
			return nil, fmt.Errorf("is neither YAML nor JSON: %w", err)
		}

		more, err := configsIn(&document, depth)
		if err != nil {
			return nil, err
		}

		// Skipping a document that isn't a Kubernetes object might lose plugins.
		if root := document.Content[0]; more == nil && root.Kind != yaml.ScalarNode && !hasKey(root, "apiVersion") {
			fragments++
		}
		found = append(found, more...)
	}
}

func configsIn(n *yaml.Node, depth int) (found []*yaml.Node, err error) {
	if hasKey(n, versionKey) {
		return []*yaml.Node{n}, nil
	}
	if n.Kind == yaml.ScalarNode && depth < maxEmbedding && versionField.MatchString(n.Value) {
		return configsInText(n.Value, depth+1)
	}
	for _, child := range n.Content {
		more, err := configsIn(child, depth)
		if err != nil {
			return nil, err
		}
		found = append(found, more...)
	}
	return found, nil
}

func hasKey(n *yaml.Node, key string) bool {
	for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		if n.Content[i].Value == key {
			return true
		}
	}
	return false
}

// exactFields lists the fields whose spelling must be preserved.
var exactFields = []string{"key", "secret", "username", "custom_id", "group"}

// respelled finds credentials such as 0123 or 0x1F, which change their spelling when YAML parses them as numbers.
// Parsers disagree on these values, so we can't know which one Kong accepts.
func respelled(n *yaml.Node) (list []string) {
	for i, child := range n.Content {
		isValue := n.Kind == yaml.MappingNode && i%2 == 1
		isNumberOrDate := child.Tag == "!!int" || child.Tag == "!!float" || child.Tag == "!!timestamp"
		if isValue && isNumberOrDate && slices.Contains(exactFields, n.Content[i-1].Value) {
			if v, err := strconv.ParseInt(child.Value, 10, 64); err != nil || strconv.FormatInt(v, 10) != child.Value {
				list = append(list, fmt.Sprintf("line %d: YAML reads this %s as a number or date, which changes its spelling; "+
					"put it in quotes", child.Line, n.Content[i-1].Value))
			}
		}
		list = append(list, respelled(child)...)
	}
	return list
}

// oddSpace matches the characters that look like a space or like nothing, but are not whitespace in YAML or JSON. They
// come from web pages and word processors.
const oddSpace = `[\x{a0}\x{2000}-\x{200b}\x{202f}\x{205f}\x{2060}\x{3000}]`

var (
	// misplacedSpace finds an odd space in the indentation, at the end of a line, or next to punctuation.
	misplacedSpace = regexp.MustCompile(`(?m)(?:^[ \t-]*|[:,"'\[\]{}] *)(` + oddSpace + `)|(` + oddSpace +
		`) *(?:\r?$|[:#}\]])`)
	oddKey = regexp.MustCompile(`(^-?|:)` + oddSpace + `|` + oddSpace + `$`)
)

// withOddSpace adds the likely cause to an error about a file's syntax or structure, if that is an odd space.
func withOddSpace(err error, text []byte) error {
	n := 0
	for line := range bytes.Lines(text) {
		n++
		m := misplacedSpace.FindSubmatch(line)
		if m == nil || bytes.HasPrefix(bytes.TrimLeft(line, " \t"), []byte("#")) {
			continue
		}

		r, _ := utf8.DecodeRune(slices.Concat(m[1], m[2]))
		what := "an invisible Unicode space"
		if r == '\u00a0' || r == '\u202f' {
			what = "a no-break space"
		}
		return fmt.Errorf("%w\nLine %d has %s (%U), which YAML doesn't treat as a space: "+
			"replace every such character with an ordinary space", err, n, what, r)
	}
	return err
}

// hasOddKey reports whether an odd space has become part of a field name, which can leave the YAML valid but moves
// the field elsewhere.
func hasOddKey(n *yaml.Node) bool {
	for i, child := range n.Content {
		isKey := n.Kind == yaml.MappingNode && i%2 == 0
		if (isKey && oddKey.MatchString(child.Value)) || hasOddKey(child) {
			return true
		}
	}
	return false
}
