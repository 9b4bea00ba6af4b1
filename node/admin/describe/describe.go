// Package describe holds the wording that the admin API's handlers share with packages review and support, so that
// they all show a name, a limit or a balance in the same way. It has no state.
package describe

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"github.com/tollgate/tollgate/store/config"
)

// Problemf returns a problem with a formatted message.
func Problemf(path, format string, args ...any) config.Problem {
	return config.Problem{Path: path, Message: fmt.Sprintf(format, args...)}
}

// Printable makes caller input safe to include in a message by truncating it and escaping control characters.
func Printable(s string) string {
	const maxBytes = 100
	if len(s) > maxBytes {
		s = strings.ToValidUTF8(s[:maxBytes], "") + "…"
	}
	if strings.IndexFunc(s, func(c rune) bool { return !unicode.IsPrint(c) }) >= 0 {
		return strconv.Quote(s)
	}
	return s
}

// MaxListed is the maximum number of endpoints or quotas that warnings list by name.
const MaxListed = 10

// List formats the first items of a list, followed by a count of the rest. It applies Printable to them in place.
func List(list []string) string {
	for i, name := range list[:min(len(list), MaxListed)] {
		list[i] = Printable(name)
	}
	if more := len(list) - MaxListed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(list[:MaxListed], ", "), more)
	}
	return strings.Join(list, ", ")
}

// Consumers formats a number of consumers.
func Consumers(n int) string {
	if n == 1 {
		return "1 consumer"
	}
	return fmt.Sprintf("%d consumers", n)
}

var identifier = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// IsIdentifier reports whether a field name needs no quotes in a JSON path.
func IsIdentifier(name string) bool { return identifier.MatchString(name) }

// maxPathKey caps the length in bytes of each field name in a path, because every change in a diff repeats the names
// of its parent fields.
const maxPathKey = 200

var pathQuoter = strings.NewReplacer(`\`, `\\`, `'`, `\'`)

// PathSegment returns the JSON path segment for a field name.
func PathSegment(name string) string {
	if IsIdentifier(name) && len(name) <= maxPathKey {
		return "." + name
	}
	if len(name) > maxPathKey {
		name = strings.ToValidUTF8(name[:maxPathKey], "") + "…"
	}
	return "['" + pathQuoter.Replace(name) + "']"
}
