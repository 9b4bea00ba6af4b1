package schemacheck

import (
	"strconv"
	"strings"

	"golang.org/x/text/language"
	"golang.org/x/text/message"
)

// english has the messages of the library.
var english = message.NewPrinter(language.English)

// nameOf names kinds of values for people.
func nameOf(kinds kind, whole bool) string {
	numberName := "a number"
	if whole {
		numberName = "a whole number"
	}
	var names []string
	for i, name := range [...]string{"null", "true or false", numberName, "a text", "a list", "an object"} {
		if kinds&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, " or ")
}

func count(n int, what string) string {
	if n != 1 {
		what += "s"
	}
	return strconv.Itoa(n) + " " + what
}

func appendIndex(b []byte, i int) []byte {
	return append(strconv.AppendInt(append(b, '['), int64(i), 10), ']')
}

// appendKey appends a step of a JSON path.
func appendKey(b, name []byte) []byte {
	plain := len(name) > 0
	for i, c := range name {
		plain = plain && (c == '_' || c|0x20 >= 'a' && c|0x20 <= 'z' || i > 0 && c >= '0' && c <= '9')
	}
	if plain {
		return append(append(b, '.'), name...)
	}
	b = append(b, "['"...)
	for _, c := range string(name) {
		switch {
		case c == '\'' || c == '\\':
			b = append(b, '\\', byte(c))
		case c < ' ' || c == 0x7f:
			b = append(b, '?')
		default:
			b = append(b, string(c)...)
		}
	}
	return append(b, "']"...)
}
