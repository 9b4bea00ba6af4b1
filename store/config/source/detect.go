package source

import (
	"bytes"
	"encoding/json"
	"regexp"

	"go.yaml.in/yaml/v3"

	"github.com/tollgate/tollgate/store/config"
)

// IsNative reports whether the input is a native file, which means that its top level has "apis" or "products", and
// none of "openapi", "swagger", "descriptors" and "product". It tolerates syntax errors and other encodings, so
// that they are reported in the terms of the right format. For JSON it takes at most one pass, without parsing.
func IsNative(raw []byte) bool {
	text, _ := toUTF8(raw)
	var keys topKeys

	start := skipPreamble(text)
	flow := bytes.HasPrefix(start, []byte("{"))
	if flow {
		keys.scanBraces(start)
		if rest := bytes.TrimLeft(start[1:], " \t\r\n"); bytes.HasPrefix(rest, []byte(`"`)) {
			return keys.native()
		}
	} else {
		keys.scanLines(text)
		if keys.foreignKey {
			return false
		}
	}

	// The scans miss keys that come from merge keys, and can be confused by YAML's flow style.
	settled := !flow && keys.nativeKey && !bytes.Contains(text, []byte("<<"))
	possible := bytes.Contains(text, []byte("apis")) || bytes.Contains(text, []byte("products"))
	if !settled && possible && len(text) <= config.MaxDocumentBytes && !isTooDense(text) {
		if documents, _, err := parseDocuments(text); err == nil && len(documents) > 0 {
			keys.foreignKey = false
			keys.addMapping(documents[0].Content[0], map[*yaml.Node]bool{})
		}
	}
	return keys.native()
}

// topKeys records which of the keys that identify a format have been seen.
type topKeys struct{ nativeKey, foreignKey bool }

func (k *topKeys) native() bool { return k.nativeKey && !k.foreignKey }

func (k *topKeys) add(key []byte) {
	switch string(key) {
	case "apis", "products":
		k.nativeKey = true
	case "openapi", "swagger", "descriptors", "product":
		k.foreignKey = true
	}
}

// skipPreamble skips the blank lines, comments and document markers at the start of a file.
func skipPreamble(text []byte) []byte {
	for {
		text = bytes.TrimLeftFunc(text, isAnySpace)
		switch {
		case bytes.HasPrefix(text, []byte("---")):
			text = text[len("---"):]
		case bytes.HasPrefix(text, []byte("/*")):
			_, text, _ = bytes.Cut(text, []byte("*/"))
		case isPreamble(text):
			_, text = cutLine(text)
		default:
			return text
		}
	}
}

func isPreamble(line []byte) bool {
	return len(line) > 0 && (line[0] == '#' || line[0] == '%' || isComment(line, 0) ||
		bytes.HasPrefix(line, []byte("---")) || bytes.HasPrefix(line, []byte("```")))
}

func isAnySpace(r rune) bool { return r == ' ' || r == '\t' || r == '\r' || r == '\n' || isOddSpace(r) }

func cutLine(text []byte) (line, rest []byte) {
	if end := bytes.IndexAny(text, "\r\n"); end >= 0 {
		return text[:end], text[end+1:]
	}
	return text, nil
}

var blockKey = regexp.MustCompile(`^["']?([a-z]+)["']?[ \t]*(:|$)`)

// scanLines adds the keys of block-style YAML that are indented no further than the lines before them.
func (k *topKeys) scanLines(text []byte) {
	top := len(text)
	for len(text) > 0 && !k.foreignKey {
		var line []byte
		line, text = cutLine(text)
		content := bytes.TrimLeftFunc(line, isAnySpace)
		if indent := len(line) - len(content); len(content) > 0 && indent <= top && !isPreamble(content) {
			if m := blockKey.FindSubmatch(content); m != nil {
				k.add(m[1])
			}
			top = indent
		}
	}
}

// scanBraces adds the top-level keys of JSON or flow-style YAML, which doesn't have to be valid.
func (k *topKeys) scanBraces(text []byte) {
	depth, start := 0, 0 // start is where the current top-level key or value begins
	for i := 0; i < len(text) && !k.foreignKey; i++ {
		switch text[i] {
		case '"':
			if depth == 1 {
				start = i
			}
			for i++; i < len(text) && text[i] != '"'; i++ {
				if text[i] == '\\' {
					i++
				}
			}

		case '{', '[':
			depth++
			if depth == 1 {
				start = i + 1
			}
		case '}', ']':
			depth--
			if depth == 0 {
				return
			}

		case ',':
			start = i + 1
		case ':':
			if depth == 1 {
				k.add(unquoteKey(text[start:i]))
				start = i + 1
			}
		}
	}
}

func unquoteKey(key []byte) []byte {
	var decoded string
	if bytes.IndexByte(key, '\\') >= 0 && json.Unmarshal(key, &decoded) == nil {
		return []byte(decoded)
	}
	return bytes.Trim(bytes.TrimFunc(key, isAnySpace), `"'`)
}

// addMapping adds the keys of a parsed mapping, including those that it merges in.
func (k *topKeys) addMapping(n *yaml.Node, seen map[*yaml.Node]bool) {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if n.Kind != yaml.MappingNode || seen[n] {
		return
	}
	seen[n] = true

	for i := 0; i < len(n.Content); i += 2 {
		switch key, value := n.Content[i], n.Content[i+1]; {
		case !isMerge(key):
			name, _ := yamlKey(key)
			k.add([]byte(name))
		case value.Kind == yaml.SequenceNode:
			for _, item := range value.Content {
				k.addMapping(item, seen)
			}
		default:
			k.addMapping(value, seen)
		}
	}
}
