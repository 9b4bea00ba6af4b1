package native

import (
	"regexp"
	"strings"

	"github.com/tollgate/tollgate/store/config/source"
)

// KeyReference matches a reference in a map key, with its escape if it has one. Any other ${ is ordinary text in
// a key, because /${amount} is a valid route pattern.
var KeyReference = regexp.MustCompile(`\$?\$\{(env|file|secret):[^}]*\}?`)

// SecretInKey is the error for a key that refers to a secret.
const SecretInKey = "can't have ${secret:NAME} in its key, because keys appear in logs, metrics and error messages"

// mapKey returns a map key without escapes, and reports the references in it, which a node can't resolve. Stored
// documents may have such keys, so they stay readable.
func (p *parser) mapKey(m source.Field) string {
	if !strings.Contains(m.Key, "${") {
		return m.Key
	}
	return KeyReference.ReplaceAllStringFunc(m.Key, func(reference string) string {
		switch {
		case strings.HasPrefix(reference, "$$"):
			return reference[1:]
		case !strings.HasPrefix(reference, "${secret:"):
			p.Warn(m.Value, "has a reference in its key, which is taken literally because nodes read neither "+
				"variables nor files; deploy the file with tollgate apply, which resolves references")
		case p.Opts.New:
			p.Fail(m.Value, SecretInKey)
		}
		return reference
	})
}

var bareVariable = regexp.MustCompile(`\$\{([A-Z_][A-Z0-9_]*)(:-[^}]*)?\}`)

// warnOfBareVariable warns about a route such as /${STAFF_PATH}/**, which doesn't match the paths that its author meant.
func (p *parser) warnOfBareVariable(route source.Field) {
	if m := bareVariable.FindStringSubmatch(route.Key); m != nil {
		p.Warn(route.Value, "matches a literal $ followed by a path parameter; for an environment variable, write ${env:%s}",
			source.Shorten(m[1], source.MaxShown))
	}
}
