package source

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// In YAML 1.2, "\/" is a slash, as in JSON, from which converters copy it. The library does not
// know this escape. Only the library knows which texts have escapes at all: in others, \/ is two
// characters. So each \/ becomes another escape first, and gets its meaning afterwards.

var slashes = regexp.MustCompile(`\\+/`)

// markSlashes replaces each \/ by the escape of a character that the text does not have. mark is 0 if
// there is no such character.
func markSlashes(raw []byte) (marked []byte, mark rune) {
	const first, last = 0xe000, 0xf8ff // for private use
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

// unmarkSlashes undoes markSlashes in a node and those in it.
func unmarkSlashes(n *yaml.Node, mark rune) {
	n.Value = strings.ReplaceAll(strings.ReplaceAll(n.Value, string(mark), "/"), escapeOf(mark), `\/`)
	for _, in := range n.Content {
		unmarkSlashes(in, mark)
	}
}
