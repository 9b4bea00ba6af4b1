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

// ReadNative is like Read, but for a native file, in which a scalar keeps its spelling: it stays a number or a
// boolean only if JSON spells it the same way, so that 007, 0x1F and True become strings. The usual YAML
// conversions apply only to embedded data, which is an OpenAPI document, a map or list under "body", and JWT keys.
//
// Escapes in strings are normalized, so that a document has the same JSON after it is exported and read again.
func ReadNative(raw []byte) (*File, error) {
	if len(raw) > config.MaxDocumentBytes {
		return nil, RootProblem("the file is too large: it has %d bytes, and the limit is %d MiB",
			len(raw), config.MaxDocumentBytes>>20)
	}
	raw, err := decodeText(raw)
	if err != nil {
		return nil, err
	}

	f := &File{raw: raw}
	switch start := bytes.TrimLeft(raw, " \t\n"); {
	case len(start) == 0:
		return nil, errEmpty()
	case isComment(start, 0):
		return nil, commentProblem(raw, len(raw)-len(start))
	case LooksLikeJSON(raw):
		err = f.readNativeJSON()
	default:
		err = f.readNativeYAML()
	}
	if err != nil {
		return nil, err
	}

	var r Report
	(&structureWalk{text: f.JSON, report: &r, native: f}).walk(0, 1, nil)
	if problems := r.Problems(); problems != nil {
		return f, problems
	}
	return f, nil
}

func errEmpty() error { return RootProblem("the file is empty; it must declare apis or products") }

func (f *File) readNativeJSON() (err error) {
	if f.JSON, err = Compact(f.raw); err != nil {
		return jsonSyntaxProblem(f.raw)
	}
	if respelled := escapeLikeQuote(f.JSON); respelled != f.JSON {
		f.JSON, f.raw = respelled, []byte(escapeLikeQuote(string(f.raw))) // File.Line compares the two
	}
	return nil
}

func (f *File) readNativeYAML() error {
	if err := checkCharacters(f.raw); err != nil {
		return err
	}
	if isTooDense(f.raw) {
		return RootProblem("the file is too large to read as YAML, with more than %d lines and values; split it, "+
			"or write it in JSON", maxValues)
	}

	document, err := parseNative(f.raw)
	if err != nil {
		return err
	}
	if _, err := (&expansion{sizes: map[*yaml.Node]treeSize{}}).measure(document); err != nil {
		return err
	}

	f.YAML = true
	f.lines = []lineMark{}
	y := yamlReader{lines: &f.lines, place: atTop}
	if err := y.value(document, 0); err != nil {
		return err
	}
	f.JSON = y.out.String()
	return nil
}

// maxValues limits the values in a YAML file, because the library takes about two seconds to parse a million
// of them. An OpenAPI document of the maximum size has fewer.
const maxValues = 2 << 20

// isTooDense estimates the number of values from the characters that separate them.
func isTooDense(text []byte) bool {
	values := 0
	for _, separator := range []string{"\n", ",", "]", "}", "- ", "? "} {
		values += bytes.Count(text, []byte(separator))
	}
	return values > maxValues
}

// parseNative returns the only YAML document in a file. It ignores empty documents, such as the one that a
// final "---" begins.
func parseNative(raw []byte) (*yaml.Node, error) {
	documents, decoder, err := parseDocuments(raw)
	if err != nil && strings.Contains(err.Error(), "unknown escape character") {
		if marked, mark := markSlashes(raw); mark != 0 {
			raw = marked
			documents, decoder, err = parseDocuments(raw)
			for _, d := range documents {
				unmarkSlashes(d, mark)
			}
		}
	}

	switch {
	case err != nil:
		return nil, yamlSyntaxProblem(raw, decoder, err)
	case len(documents) == 0:
		return nil, errEmpty()
	case len(documents) > 1:
		return nil, RootProblem("line %d begins a second YAML document, but a file may have only one; merge them, "+
			"or use separate files", documents[1].Line)
	}
	return documents[0], nil
}

// parseDocuments returns the first two documents that are not empty.
func parseDocuments(raw []byte) (documents []*yaml.Node, decoder *yaml.Decoder, err error) {
	decoder = yaml.NewDecoder(bytes.NewReader(raw))
	for len(documents) < 2 {
		document := new(yaml.Node)
		if err := decoder.Decode(document); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, decoder, err
		}
		if n := document.Content[0]; n.Kind != yaml.ScalarNode || n.Value != "" || n.Style != 0 {
			documents = append(documents, document)
		}
	}
	return documents, decoder, nil
}

// place is a position in a native file, as far as it affects how scalars are read. A key alone would not be
// enough, because "body" can also be the name of a header, a plan or an API. Lists don't change the place.
type place uint8

const (
	notNative place = iota
	atTop
	inAPIs
	inAPI
	inRoutes
	inRoute
	inResponse // respond, maintenance or errors
	inAuth
	inJWT // also one of its providers
	inSetting
	inProse // a title or a textual body
	inData  // an OpenAPI document or JWT keys
	inBody  // a map or list that is sent as JSON
)

// field returns the place of a field's value. The nested argument is true if the value is a map or a list.
func (p place) field(key string, nested bool) place {
	switch {
	case p == notNative || p == inData || p == inBody:
		return p
	case p == atTop && key == "apis":
		return inAPIs
	case p == atTop && strings.HasPrefix(key, "x-"):
		return inData // an anchor is converted again wherever it is used
	case p == inAPIs:
		return inAPI
	case p == inAPI && key == "routes":
		return inRoutes
	case p == inRoutes:
		return inRoute
	case p == inAPI && (key == "respond" || key == "maintenance" || key == "errors"), p == inRoute && key == "respond":
		return inResponse
	case p == inAPI && key == "auth":
		return inAuth
	case p == inAuth && key == "jwt", p == inJWT && key == "providers":
		return inJWT
	case nested && p == inAPI && key == "openapi", nested && p == inJWT && key == "keys":
		return inData
	case nested && p == inResponse && key == "body":
		return inBody
	case !nested && key == "title", !nested && p == inResponse && key == "body":
		return inProse
	}
	return inSetting
}

// placeOf returns the place of the map at a path.
func placeOf(p *Path) place {
	switch {
	case p == nil:
		return atTop
	case p.Index >= 0:
		return placeOf(p.Parent)
	}
	return placeOf(p.Parent).field(p.Key, true)
}

func isNested(n *yaml.Node) bool {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	return n.Kind != yaml.ScalarNode
}

const quotedStyles = yaml.DoubleQuotedStyle | yaml.SingleQuotedStyle | yaml.LiteralStyle | yaml.FoldedStyle

// scalar converts a scalar in a native file to JSON.
func (p place) scalar(n *yaml.Node) (string, error) {
	if err := p.checkSpaces(n); err != nil {
		return "", err
	}

	tagged := n.Style&yaml.TaggedStyle != 0
	switch {
	case p == inData || p == inBody:
		return scalarJSON(n, false), nil
	case tagged && n.ShortTag() == "!!str", !tagged && n.Style&quotedStyles != 0:
		return Quote(n.Value), nil
	case n.Value == "" || n.Value == "~" || n.Value == "null":
		return "null", nil
	case n.Value == "true" || n.Value == "false" || jsonNumber.MatchString(n.Value):
		return n.Value, nil
	}
	return Quote(n.Value), nil
}

// checkSpaces rejects an unquoted scalar with a character that looks like a space, but that YAML treats like a
// letter. Free text may contain such characters, except where they would have been taken for YAML's own spaces.
func (p place) checkSpaces(n *yaml.Node) error {
	if p == notNative || n.Style&quotedStyles != 0 {
		return nil
	}

	free := p == inProse || p == inData || p == inBody
	previous := ':'
	for _, r := range n.Value {
		if isOddSpace(r) && (!free || previous == ':' || previous == '-') {
			return RootProblem("line %d has %s; replace it with an ordinary space, or quote the value if it belongs there",
				n.Line, describeSpace(r))
		}
		previous = r
	}
	return nil
}

// maxAliased limits the values that aliases add to a file. Real files stay far below it, and it is small enough
// to be expanded in a fraction of a second.
const maxAliased = 1 << 20

// treeSize is the size of a YAML node with its aliases expanded.
type treeSize struct{ nodes, bytes int }

// expansion measures what aliases would expand to, without expanding them. On the way, it rejects the YAML
// features that the conversion to JSON would silently drop.
type expansion struct {
	sizes   map[*yaml.Node]treeSize // anchors that have been measured completely
	aliased treeSize
}

func (e *expansion) measure(n *yaml.Node) (treeSize, error) {
	if n.Kind == yaml.AliasNode {
		size, complete := e.sizes[n.Alias]
		if !complete {
			return size, RootProblem("line %d: the alias *%s is inside its own anchor", n.Line, Shorten(n.Value, MaxShown))
		}
		e.aliased = treeSize{e.aliased.nodes + size.nodes, e.aliased.bytes + size.bytes}
		if e.aliased.nodes > maxAliased || e.aliased.bytes > config.MaxDocumentBytes {
			return size, RootProblem("line %d: the file is too large once its anchors are expanded; "+
				"aliases may add at most %d values and %d MiB",
				n.Line, maxAliased, config.MaxDocumentBytes>>20)
		}
		return size, nil
	}

	if err := checkNode(n); err != nil {
		return treeSize{}, err
	}

	size := treeSize{1, len(n.Value)}
	for _, child := range n.Content {
		s, err := e.measure(child)
		if err != nil {
			return size, err
		}
		size = treeSize{size.nodes + s.nodes, size.bytes + s.bytes}
	}
	if n.Anchor != "" {
		e.sizes[n] = size
	}
	return size, nil
}

// checkNode rejects tags such as !include, and the duplicate keys that expanding merge keys would hide.
func checkNode(n *yaml.Node) error {
	if n.Style&yaml.TaggedStyle != 0 {
		switch n.ShortTag() {
		case "!!str", "!!int", "!!float", "!!bool", "!!null", "!!timestamp", "!!map", "!!seq", "!!merge":
		default:
			return RootProblem("line %d: YAML reads %s as a tag, and tags are not supported; quote the value",
				n.Line, Shorten(n.ShortTag(), MaxShown))
		}
	}

	merges := 0
	for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		key := n.Content[i]
		if isNested(key) {
			return RootProblem("line %d: YAML reads a map or a list where a key belongs; quote the value", key.Line)
		}
		if !isMerge(key) {
			continue
		}
		merges++
		if merges > 1 {
			return RootProblem("line %d: duplicate key <<; to merge several anchors, write <<: [*a, *b]", key.Line)
		}
		if err := checkMerged(n.Content[i+1]); err != nil {
			return err
		}
	}
	return nil
}

// checkMerged looks for duplicate keys in the maps that are written directly under a merge key.
func checkMerged(n *yaml.Node) error {
	seen := map[string]bool{}
	for i, child := range n.Content {
		if n.Kind == yaml.SequenceNode {
			if err := checkMerged(child); err != nil {
				return err
			}
		} else if i%2 == 0 {
			if seen[child.Value] {
				return RootProblem("line %d: duplicate key %s; keep one", child.Line, Shorten(child.Value, MaxShown))
			}
			seen[child.Value] = true
		}
	}
	return nil
}

// duplicate reports the second occurrence of a key. A body is exempt, because it is sent as it is written.
func (f *File) duplicate(r *Report, at int, key *Path) {
	switch {
	case placeOf(key.Parent) == inBody:
	case f.YAML || len(r.list) < 10: // finding a line in JSON takes a pass over the file
		r.Add(at, key, fmt.Sprintf("is a duplicate key: it appears more than once, again on line %d; keep one", f.Line(at)))
	default:
		r.Add(at, key, "is a duplicate key: it appears more than once; keep one")
	}
}
