package source

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/big"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/tollgate/tollgate/store/config"
)

// This file converts YAML to JSON. It preserves key order and number formatting, expands anchors and merge keys, and
// drops comments.

// YAMLToJSON converts a single YAML document to compact JSON.
func YAMLToJSON(raw []byte) (string, error) { return (&yamlReader{}).read(raw) }

func (y *yamlReader) read(raw []byte) (string, error) {
	text, err := y.text(raw)
	if err != nil && strings.Contains(err.Error(), "unknown escape character") {
		if escaped, slash := markSlashes(raw); slash != 0 {
			return y.text(escaped, slash)
		}
	}
	return text, err
}

// text converts YAML that contains no \/ escapes. If markSlashes replaced any, the slash argument is the marker
// that it used.
func (y *yamlReader) text(raw []byte, slash ...rune) (string, error) {
	decoder := yaml.NewDecoder(bytes.NewReader(raw))
	var document, more yaml.Node
	if err := decoder.Decode(&document); errors.Is(err, io.EOF) {
		return "", RootProblem("the document is empty: must be %s", WantDocument)
	} else if err != nil {
		return "", notYAML(raw, err)
	}
	for _, mark := range slash {
		unmarkSlashes(&document, mark)
	}

	switch err := decoder.Decode(&more); {
	case err == nil:
		return "", RootProblem("the file contains more than one document: a second one begins at line %d; keep one", more.Line)
	case !errors.Is(err, io.EOF):
		return "", notYAML(raw, err)
	}

	if err := y.value(&document, 0); err != nil {
		return "", err
	}
	return y.out.String(), nil
}

func notYAML(raw []byte, err error) error {
	return RootProblem("not YAML: %s%s; must be %s",
		strings.TrimPrefix(err.Error(), "yaml: "), invisible(raw, err), WantDocument)
}

// invisible returns a hint about easily overlooked characters, such as tabs, near the line of a YAML error.
func invisible(raw []byte, err error) string {
	if bytes.HasPrefix(bytes.TrimSpace(raw), []byte("```")) {
		return " (remove the lines with ```)"
	}

	at := 0
	_, _ = fmt.Sscanf(err.Error(), "yaml: line %d:", &at)
	n := 0
	for line := range bytes.Lines(raw) {
		n++
		if n < at-1 {
			continue
		}
		if n > at+1 {
			break
		}

		indent := line[:len(line)-len(bytes.TrimLeft(line, " \t"))]
		switch {
		case bytes.Contains(indent, []byte("\t")):
			return fmt.Sprintf(" (line %d is indented with a tab: use spaces)", n)
		case bytes.HasPrefix(bytes.TrimLeft(line, " "), []byte("*:")):
			return fmt.Sprintf(" (line %d: write \"*\" with its quotes)", n)
		case bytes.Contains(line, []byte("\u00a0")):
			return fmt.Sprintf(" (line %d has a non-breaking space: replace it with an ordinary one)", n)
		}
	}
	return ""
}

// yamlReader converts YAML nodes to JSON.
type yamlReader struct {
	out strings.Builder
	// steps counts visited nodes and merged fields. Anchors can expand a small input into a huge tree, or cause
	// a lot of work without producing any output.
	steps int
	// extensions is the number of gateway extensions that enclose the current node.
	extensions int
	// lines, if not nil, collects the line of each key and value.
	lines *[]lineMark
	// place is the position of the current node, if the file is native.
	place place
}

// mark records the source line of a key or value.
func (y *yamlReader) mark(n *yaml.Node) {
	if y.lines != nil {
		*y.lines = append(*y.lines, lineMark{
			at:    y.out.Len(),
			line:  n.Line,
			empty: n.Kind == yaml.ScalarNode && n.Value == "" && n.Style == 0,
		})
	}
}

// check enforces the size and depth limits while anchors are being expanded.
func (y *yamlReader) check(n *yaml.Node, depth int) error {
	y.steps++
	switch {
	case depth > config.MaxDepth+1 && y.place != notNative:
		return tooDeep(n.Line)
	case depth > config.MaxDepth+1:
		return RootProblem("line %d is nested too deeply: at most %d levels of objects and arrays are allowed",
			n.Line, config.MaxDepth)
	case y.steps > config.MaxDocumentBytes || y.out.Len() > config.MaxDocumentBytes:
		return RootProblem("the document exceeds %d bytes of JSON once its anchors are expanded; the limit is %d",
			config.MaxDocumentBytes, config.MaxDocumentBytes)
	}
	return nil
}

func (y *yamlReader) value(n *yaml.Node, depth int) error {
	if err := y.check(n, depth); err != nil {
		return err
	}
	y.mark(n)

	switch n.Kind {
	case yaml.DocumentNode:
		return y.value(n.Content[0], depth)
	case yaml.AliasNode:
		return y.value(n.Alias, depth+1) // an alias may refer to itself
	case yaml.MappingNode:
		return y.mapping(n, depth)
	case yaml.SequenceNode:
		y.out.WriteByte('[')
		for i, item := range n.Content {
			if i > 0 {
				y.out.WriteByte(',')
			}
			if err := y.value(item, depth+1); err != nil {
				return err
			}
		}
		y.out.WriteByte(']')
		return nil
	}

	if y.place != notNative {
		text, err := y.place.scalar(n)
		y.out.WriteString(text)
		return err
	}
	y.out.WriteString(scalarJSON(n, y.extensions > 0))
	return nil
}

func (y *yamlReader) mapping(n *yaml.Node, depth int) error {
	pairs, err := y.pairs(n, depth)
	if err != nil {
		return err
	}

	y.out.WriteByte('{')
	outer := y.place
	for i, pair := range pairs {
		if err := outer.checkSpaces(pair.name); err != nil {
			return err
		}
		y.place = outer.field(pair.key, isNested(pair.value))

		if i > 0 {
			y.out.WriteByte(',')
		}
		y.mark(pair.name)
		y.out.WriteString(Quote(pair.key))
		y.out.WriteByte(':')

		isExtension := pair.key == Extension || pair.key == ExtensionAlias
		if isExtension {
			y.extensions++
		}
		if err := y.value(pair.value, depth+1); err != nil {
			return err
		}
		if isExtension {
			y.extensions--
		}
	}
	y.place = outer
	y.out.WriteByte('}')
	return nil
}

type yamlPair struct {
	key         string
	name, value *yaml.Node
}

// pairs returns a mapping's fields with merge keys expanded. The mapping's own fields take precedence.
func (y *yamlReader) pairs(n *yaml.Node, depth int) ([]yamlPair, error) {
	if err := y.check(n, depth); err != nil {
		return nil, err
	}

	var list []yamlPair
	seen := map[string]bool{}
	y.steps += len(n.Content)
	for i := 0; i+1 < len(n.Content); i += 2 {
		if !isMerge(n.Content[i]) {
			key, err := yamlKey(n.Content[i])
			if err != nil {
				return nil, err
			}
			seen[key] = true
		}
	}

	for i := 0; i+1 < len(n.Content); i += 2 {
		if isMerge(n.Content[i]) {
			merged, err := y.merged(n.Content[i+1], depth+1)
			if err != nil {
				return nil, err
			}
			y.steps += len(merged)
			list = appendUnseen(list, merged, seen)
			continue
		}

		key, err := yamlKey(n.Content[i])
		if err != nil {
			return nil, err
		}
		list = append(list, yamlPair{key, n.Content[i], n.Content[i+1]})
	}
	return list, nil
}

// merged returns the fields that a merge key contributes. Its value is a mapping, or a list of mappings in
// order of precedence.
func (y *yamlReader) merged(n *yaml.Node, depth int) ([]yamlPair, error) {
	if err := y.check(n, depth); err != nil {
		return nil, err
	}

	switch n.Kind {
	case yaml.AliasNode:
		return y.merged(n.Alias, depth+1)
	case yaml.MappingNode:
		return y.pairs(n, depth)
	case yaml.SequenceNode:
		var list []yamlPair
		seen := map[string]bool{} // a short list of aliases can repeat millions of fields
		for _, item := range n.Content {
			pairs, err := y.merged(item, depth+1)
			if err != nil {
				return nil, err
			}
			list = appendUnseen(list, pairs, seen)
		}
		return list, nil
	}
	return nil, RootProblem("not YAML: line %d: a merge key << takes a mapping or a list of them", n.Line)
}

// appendUnseen appends the fields whose keys have not been seen yet.
func appendUnseen(list, more []yamlPair, seen map[string]bool) []yamlPair {
	for _, pair := range more {
		if !seen[pair.key] {
			seen[pair.key] = true
			list = append(list, pair)
		}
	}
	return list
}

func isMerge(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!merge" }

// yamlKey returns a key as written, so that 200 becomes "200".
func yamlKey(n *yaml.Node) (string, error) {
	for range config.MaxDepth {
		if n.Kind != yaml.AliasNode {
			break
		}
		n = n.Alias
	}
	if n.Kind != yaml.ScalarNode {
		return "", RootProblem("cannot convert the YAML to JSON: line %d: a key must be a string, not a list or a mapping", n.Line)
	}
	return n.Value, nil
}

// OpenAPI recommends the YAML 1.2 core schema. The library follows YAML 1.1, in which 0100 is 64, so we resolve
// plain scalars ourselves.

var (
	// jsonNumber matches a number as defined by RFC 8259.
	jsonNumber = regexp.MustCompile(`^-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][+-]?[0-9]+)?$`)
	// yamlNumber and yamlBased match the numbers of the core schema.
	yamlNumber = regexp.MustCompile(`^([-+]?)(\.[0-9]+|[0-9]+(?:\.[0-9]*)?)([eE][-+]?[0-9]+)?$`)
	yamlBased  = regexp.MustCompile(`^0(o[0-7]+|x[0-9a-fA-F]+)$`)
	// yamlCode matches numbers with a leading zero or plus sign. These are usually postcodes, phone numbers or
	// account numbers, which conversion would corrupt.
	yamlCode = regexp.MustCompile(`^(\+[0-9]+|[-+]?0[0-9].*)$`)
)

// maxBased limits the length of a hexadecimal or octal number. Longer ones are treated as strings.
const maxBased = 64

// scalarJSON converts a scalar to JSON. Dates become strings, and so do numbers that match yamlCode. The
// exception is inside the gateway extension, because its fields expect real numbers.
func scalarJSON(n *yaml.Node, inExtension bool) string {
	tag := ""
	if n.Style&yaml.TaggedStyle != 0 {
		tag = n.ShortTag()
	} else if n.Style&quotedStyles != 0 {
		tag = "!!str"
	}
	switch tag {
	case "", "!!null", "!!bool", "!!int", "!!float":
	default:
		return Quote(n.Value)
	}

	switch n.Value {
	case "", "~", "null", "Null", "NULL":
		return "null"
	case "true", "True", "TRUE":
		return "true"
	case "false", "False", "FALSE":
		return "false"
	}

	if jsonNumber.MatchString(n.Value) {
		return n.Value
	}
	if inExtension || tag != "" || !yamlCode.MatchString(n.Value) {
		if number, ok := plainNumber(n.Value); ok {
			return number
		}
	}
	// YAML 1.2 treats digits with underscores as a string, but plugin fields accept them as numbers.
	if inExtension && strings.Contains(n.Value, "_") && (n.ShortTag() == "!!int" || n.ShortTag() == "!!float") {
		if number, ok := plainNumber(strings.ReplaceAll(n.Value, "_", "")); ok {
			return number
		}
	}
	return Quote(n.Value)
}

// plainNumber converts a core schema number to JSON.
func plainNumber(text string) (json string, ok bool) {
	if yamlBased.MatchString(text) && len(text) <= maxBased {
		n, ok := new(big.Int).SetString(text, 0)
		return fmt.Sprint(n), ok
	}

	parts := yamlNumber.FindStringSubmatch(text)
	if parts == nil {
		return "", false
	}

	whole, fraction, _ := strings.Cut(parts[2], ".")
	whole = strings.TrimLeft(whole, "0")
	if whole == "" {
		whole = "0"
	}
	if fraction != "" {
		fraction = "." + fraction
	}
	return strings.TrimPrefix(parts[1], "+") + whole + fraction + parts[3], true
}

// YAML 1.2 allows JSON's "\/" escape, and converters emit it, but the library does not support it. We cannot
// simply replace it, because outside double quotes it is two literal characters. So we substitute another
// escape before parsing, and restore the right meaning afterwards.

var slashes = regexp.MustCompile(`\\+/`)

// markSlashes replaces each \/ with the escape sequence for a marker character that does not occur in the
// input. The returned mark is 0 if there is no such character.
func markSlashes(raw []byte) (marked []byte, mark rune) {
	const first, last = 0xe000, 0xf8ff // Unicode private use area
	for mark = first; bytes.ContainsRune(raw, mark) || bytes.Contains(bytes.ToLower(raw), []byte(escapeOf(mark))); mark++ {
		if mark == last {
			return nil, 0
		}
	}
	return slashes.ReplaceAllFunc(raw, func(found []byte) []byte {
		if len(found)%2 == 1 { // the backslashes escape each other
			return found
		}
		return append(bytes.Clone(found[:len(found)-2]), escapeOf(mark)...)
	}), mark
}

func escapeOf(mark rune) string { return fmt.Sprintf(`\u%04x`, mark) }

// unmarkSlashes undoes markSlashes in a node and its descendants.
func unmarkSlashes(n *yaml.Node, mark rune) {
	n.Value = strings.ReplaceAll(strings.ReplaceAll(n.Value, string(mark), "/"), escapeOf(mark), `\/`)
	for _, in := range n.Content {
		unmarkSlashes(in, mark)
	}
}
