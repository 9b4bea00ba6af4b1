package source

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/tollgate/tollgate/store/config"
)

// This file turns YAML into the JSON text that the rest of the package reads:
// keys in the author's order, numbers as they are spelled, anchors and merge
// keys written out. Comments are lost.

// YAMLToJSON is the one document of a YAML text as compact JSON.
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

// text is read for a text without \/. slash stands for the slashes that had a backslash.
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
		return "", RootProblem("the text holds more than one document: line %d begins a second one; keep one", more.Line)
	case !errors.Is(err, io.EOF):
		return "", notYAML(raw, err)
	}
	if err := y.value(&document, 0); err != nil {
		return "", err
	}
	return y.out.String(), nil
}

func notYAML(raw []byte, err error) error {
	return RootProblem("not YAML: %s%s; must be %s", strings.TrimPrefix(err.Error(), "yaml: "), invisible(raw, err), WantDocument)
}

// invisible names what an editor does not show and YAML does not take, where it stands
// near the line that an error names.
func invisible(raw []byte, err error) string {
	if bytes.HasPrefix(bytes.TrimSpace(raw), []byte("```")) {
		return " (leave out the lines with ```)"
	}
	at := 0
	_, _ = fmt.Sscanf(err.Error(), "yaml: line %d:", &at)
	n := 0
	for line := range bytes.Lines(raw) {
		if n++; n < at-1 {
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
			return fmt.Sprintf(" (line %d has a non-breaking space: write an ordinary one)", n)
		}
	}
	return ""
}

// yamlReader writes nodes as JSON.
type yamlReader struct {
	out strings.Builder
	// steps counts visited nodes and merged members: anchors can make a small
	// text a large tree, and much work of one that comes to nothing.
	steps int
	// own counts the extensions of the gateway that the reader is in.
	own int
	// lines, if not nil, gets the line of each key and each value.
	lines *[]lineMark
}

// mark notes where a key or a value begins.
func (y *yamlReader) mark(n *yaml.Node) {
	if y.lines != nil {
		*y.lines = append(*y.lines, lineMark{at: y.out.Len(), line: n.Line, empty: n.Kind == yaml.ScalarNode && n.Value == "" && n.Style == 0})
	}
}

// check bounds what anchors come to: a document is at most as large with them
// written out as without.
func (y *yamlReader) check(n *yaml.Node, depth int) error {
	y.steps++
	switch {
	case depth > config.MaxDepth+1:
		return RootProblem("line %d is nested too deep: at most %d levels of objects and arrays are allowed", n.Line, config.MaxDepth)
	case y.steps > config.MaxDocumentBytes || y.out.Len() > config.MaxDocumentBytes:
		return RootProblem("the document has more than %d bytes as JSON with its anchors written out, at most %d are allowed", config.MaxDocumentBytes, config.MaxDocumentBytes)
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
		return y.value(n.Alias, depth+1) // an alias may lead to itself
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
	y.out.WriteString(scalarJSON(n, y.own > 0))
	return nil
}

func (y *yamlReader) mapping(n *yaml.Node, depth int) error {
	pairs, err := y.pairs(n, depth)
	if err != nil {
		return err
	}
	y.out.WriteByte('{')
	for i, pair := range pairs {
		if i > 0 {
			y.out.WriteByte(',')
		}
		y.mark(pair.name)
		y.out.WriteString(Quote(pair.key))
		y.out.WriteByte(':')
		own := pair.key == Extension || pair.key == ExtensionAlias
		if own {
			y.own++
		}
		if err := y.value(pair.value, depth+1); err != nil {
			return err
		}
		if own {
			y.own--
		}
	}
	y.out.WriteByte('}')
	return nil
}

type yamlPair struct {
	key         string
	name, value *yaml.Node
}

// pairs lists the members of a mapping, those that its merge keys bring in
// among them. What stands in the mapping itself goes before what is merged.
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
			for _, pair := range merged {
				if !seen[pair.key] {
					seen[pair.key] = true
					list = append(list, pair)
				}
			}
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

// merged lists what the value of a merge key brings in: a mapping, or several
// of which the first goes before.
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
		for _, item := range n.Content {
			pairs, err := y.merged(item, depth+1)
			if err != nil {
				return nil, err
			}
			list = append(list, pairs...)
		}
		return list, nil
	}
	return nil, RootProblem("not YAML: line %d: a merge key << takes a mapping or a list of them", n.Line)
}

func isMerge(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!merge" }

// yamlKey is a key as JSON has it: the text as it is spelled, 200 as "200".
func yamlKey(n *yaml.Node) (string, error) {
	for range config.MaxDepth {
		if n.Kind != yaml.AliasNode {
			break
		}
		n = n.Alias
	}
	if n.Kind != yaml.ScalarNode {
		return "", RootProblem("not YAML that JSON can hold: line %d: a key must be a text, not a list or a mapping", n.Line)
	}
	return n.Value, nil
}
