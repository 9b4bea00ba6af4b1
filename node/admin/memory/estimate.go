package memory

import (
	"bytes"
	"regexp"
	"regexp/syntax"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// The peak memory, in bytes, that each part of a document takes in the least favorable position.
const (
	perByte   = 6
	perObject = 400
	perValue  = 50
	// The readers list a container's children all at once, which matters only if it has more than narrow of them.
	narrow       = 32
	perWideField = 400
	perWideItem  = 120

	perYAMLNode         = 270
	perExportedYAMLNode = 1200
	perSchema           = 1500
	perInstruction      = 100 // of a regular expression
	perEndpoint         = 512
	perDocument         = 4 << 10
	// perStoredByte applies to a document that is still compressed, so that its structure is unknown.
	perStoredByte = 16
)

// yamlAlias matches wherever YAML may have an alias.
var yamlAlias = regexp.MustCompile(`\*\x00*[\w-]`)

// ToConvert estimates the memory for converting a document to compact JSON.
func ToConvert(raw []byte) int64 {
	size := perByte * int64(len(raw))
	if len(bytes.TrimSpace(raw)) == 0 || source.LooksLikeJSON(raw) {
		return size
	}
	if bytes.IndexByte(raw, '&') >= 0 && yamlAlias.Match(raw) {
		size += 3 * config.MaxDocumentBytes
	}

	for i, c := range raw {
		switch c {
		case ':', ',', '?', '{': // each can add a key and a value
			size += 2 * perYAMLNode
		case '[':
			size += perYAMLNode
		case '-':
			if next := raw[min(i+1, len(raw)-1)]; next <= ' ' || next > '~' {
				size += perYAMLNode
			}
		}
	}
	return size
}

// ToParse estimates the memory for parsing valid, compact JSON, and for comparing it with another revision.
func ToParse(text string) int64 {
	type container struct{ children, perWideChild int64 }
	var open [config.MaxDepth + 2]container
	depth := 0
	innermost := func() *container { return &open[min(depth, len(open)-1)] }

	size := perByte * int64(len(text))
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			i = closingQuote(text, i)
		case '{':
			depth++
			*innermost() = container{perWideChild: perWideField}
			size += perObject
		case '[':
			depth++
			*innermost() = container{perWideChild: perWideItem}
			size += perValue
		case '}', ']':
			depth--
		case ',':
			c := innermost()
			c.children++
			size += perValue
			if c.children > narrow {
				size += c.perWideChild
			}
		}
	}
	return size
}

// closingQuote returns the end of the JSON string that opens at i.
func closingQuote(text string, i int) int {
	for i++; text[i] != '"'; i++ {
		if text[i] == '\\' {
			i++
		}
	}
	return i
}

// ToCompileSchemas estimates the memory for compiling config.API.Schemas, in which any string may be a pattern.
func ToCompileSchemas(schemas []string) (size int64) {
	seen := map[string]bool{} // equal schemas are compiled once
	for _, text := range schemas {
		if seen[text] {
			continue
		}
		seen[text] = true

		for i := 0; i < len(text); i++ {
			switch text[i] {
			case '{', 't', 'f': // true and false are schemas too
				size += perSchema
			case '"':
				end := closingQuote(text, i)
				size += toCompilePattern(source.DecodeString(text[i : end+1]))
				if strings.HasSuffix(text[:i], `"pattern":`) {
					size += perSchema + perInstruction*int64(end-i)
				}
				i = end
			}
		}
	}
	return size
}

// The gateway keeps no regular expression that is longer or larger than this.
const (
	maxPatternBytes = 4096
	maxInstructions = 20_000
)

// unicodeEscape matches JavaScript's spelling of a code point.
var unicodeEscape = regexp.MustCompile(`\\u([[:xdigit:]]{4})`)

// largeCount matches the repetition counts that Go may not support, which request validation lowers.
var largeCount = regexp.MustCompile(`\{(\d+,)?\d{4,}(,\d*)?\}`)

// ToCompilePath estimates the memory for the regular expressions in a route's path pattern.
func ToCompilePath(pattern string) (size int64) {
	for segment := range strings.SplitSeq(pattern, "/") {
		if _, expression, ok := strings.Cut(segment, ":"); ok {
			size += perSchema + toCompilePattern(expression)
		}
	}
	return size
}

// toCompilePattern estimates the memory for a regular expression with counts or Unicode classes, such as a{1000}, which
// is far larger than its text. It returns 0 for any other text.
func toCompilePattern(text string) int64 {
	expands := strings.Contains(text, "{") || strings.Contains(text, `\p`) || strings.Contains(text, `\P`)
	if !expands || len(text) > maxPatternBytes {
		return 0
	}

	text = largeCount.ReplaceAllString(text, "{1000}")
	text = unicodeEscape.ReplaceAllString(text, `\x{$1}`)
	tree, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return 0
	}
	instructions, runes := sizeOf(tree)
	return perInstruction*instructions + 8*runes
}

func sizeOf(tree *syntax.Regexp) (instructions, runes int64) {
	instructions = 1
	runes = int64(len(tree.Rune))
	if tree.Op == syntax.OpLiteral {
		instructions = runes
	}
	for _, sub := range tree.Sub {
		subInstructions, subRunes := sizeOf(sub)
		instructions += subInstructions
		runes += subRunes
	}
	return min(instructions*int64(max(tree.Min, tree.Max, 1)), maxInstructions), runes
}

// ToKeep estimates the memory that a parsed document occupies.
func ToKeep(doc *reader.Document) int64 {
	size := perDocument + len(doc.JSON) + perEndpoint*(len(doc.API.Endpoints)+len(doc.Warnings))
	for _, schema := range doc.API.Schemas {
		size += len(schema)
	}
	return int64(size)
}

// ToReread estimates the memory for parsing, comparing or exporting stored revisions.
func ToReread(revisions ...catalog.Revision) (size int64) {
	for i := range revisions {
		size += perStoredByte * int64(max(revisions[i].Size, len(revisions[i].Document)))
	}
	return size
}

// ToExportYAML estimates the memory for converting a stored document to YAML.
func ToExportYAML(stored []byte) int64 {
	nodes := 0
	for _, separator := range []string{`":`, ",", "[", "{"} {
		nodes += bytes.Count(stored, []byte(separator))
	}
	return perExportedYAMLNode * int64(nodes)
}
