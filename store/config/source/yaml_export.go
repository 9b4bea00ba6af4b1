package source

import (
	"bytes"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/tollgate/tollgate/store/config"
)

// ToYAML converts compact JSON to YAML. If the result would exceed config.MaxDocumentBytes or would not parse
// back to the same document, it returns indented JSON instead, which is also valid YAML.
func ToYAML(text string) []byte {
	text = respell(text)
	var b bytes.Buffer
	encoder := yaml.NewEncoder(&b)
	encoder.SetIndent(2)
	root := yamlNode(Value{Raw: text})
	readBack := YAMLToJSON
	if IsNative([]byte(text)) {
		quoteInvisible(root)
		text = escapeLikeQuote(text)
		readBack = nativeToJSON
	}

	err := encoder.Encode(root)
	if err == nil {
		err = encoder.Close()
	}
	if err == nil && b.Len() <= config.MaxDocumentBytes {
		if again, err := readBack(b.Bytes()); err == nil && again == text {
			return b.Bytes()
		}
	}
	return Indent(text)
}

func nativeToJSON(raw []byte) (string, error) {
	f, err := ReadNative(raw)
	if err != nil {
		return "", err
	}
	return f.JSON, nil
}

// quoteInvisible quotes the strings that ReadNative would reject without quotes.
func quoteInvisible(n *yaml.Node) {
	if strings.ContainsFunc(n.Value, func(r rune) bool { return isOddSpace(r) || (r != '\n' && isControl(r)) }) {
		n.Style = yaml.DoubleQuotedStyle
	}
	for _, child := range n.Content {
		quoteInvisible(child)
	}
}

// respell normalizes the escapes in every string of a JSON text to match Quote.
func respell(text string) string {
	if !strings.Contains(text, `\`) {
		return text
	}
	return escapeLikeQuote(text)
}

// unlikeQuote lists what a JSON string must contain for Quote to spell it differently.
var unlikeQuote = []string{`\u`, `\/`, "\u2028", "\u2029"}

// escapeLikeQuote is like respell, but also escapes the line separators in a string that has no other escapes.
func escapeLikeQuote(text string) string {
	differs := func(s string) bool {
		return slices.ContainsFunc(unlikeQuote, func(part string) bool { return strings.Contains(s, part) })
	}
	if !differs(text) {
		return text
	}

	var b strings.Builder
	b.Grow(len(text))
	for pos := 0; pos < len(text); {
		if text[pos] != '"' {
			b.WriteByte(text[pos])
			pos++
			continue
		}
		s := text[pos:skipString(text, pos)]
		pos += len(s)
		if differs(s) {
			s = Quote(DecodeString(s))
		}
		b.WriteString(s)
	}
	return b.String()
}

func yamlNode(v Value) *yaml.Node {
	switch v.Kind() {
	case KindObject:
		n := &yaml.Node{Kind: yaml.MappingNode}
		for _, m := range v.Fields() {
			n.Content = append(n.Content, yamlText(m.Key), yamlNode(m.Value))
		}
		if n.Content == nil {
			n.Style = yaml.FlowStyle
		}
		return n
	case KindArray:
		n := &yaml.Node{Kind: yaml.SequenceNode}
		for _, item := range v.Items() {
			n.Content = append(n.Content, yamlNode(item))
		}
		if n.Content == nil {
			n.Style = yaml.FlowStyle
		}
		return n
	case KindString:
		return yamlText(v.Text())
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: v.Raw}
}

// elsewhere matches strings that YAML 1.1 parsers would read as another type.
var elsewhere = regexp.MustCompile(`^(?i:y|yes|n|no|on|off)$|^[-+]?[0-9][0-9_]*(:[0-5]?[0-9])+`)

// yamlText returns a string node, quoted if it could be mistaken for another type.
func yamlText(s string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: s}
	switch {
	case elsewhere.MatchString(s):
		n.Style = yaml.SingleQuotedStyle
	case !strings.Contains(s, "\n"):
	case strings.ContainsAny(s, "\r\t\u0085\u2028\u2029\ufeff") || strings.HasPrefix(s, " ") || strings.HasPrefix(s, "\n") ||
		strings.Contains(s, " \n") || strings.TrimSpace(s) == "":
		n.Style = yaml.DoubleQuotedStyle
	default:
		n.Style = yaml.LiteralStyle
	}
	return n
}
