package admin

import (
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

const (
	// MinTokenLength is the minimum length of a token, so that it cannot be guessed.
	MinTokenLength = 32
	// maxTokens caps the token file, because each request is compared against every token.
	maxTokens = 1000
)

// Role determines what a token may do.
type Role string

// The roles that a token file can grant.
const (
	RoleMetrics Role = "metrics" // GET /metrics
	RoleRead    Role = "read"    // also read-only access, without secrets
	RoleSupport Role = "support" // read, and manage consumers, keys and quota windows
	RoleDeploy  Role = "deploy"  // read, and import, deploy and clone
	RoleAdmin   Role = "admin"   // everything
)

var roles = []Role{RoleMetrics, RoleRead, RoleSupport, RoleDeploy, RoleAdmin}

// allows reports whether r includes the needed role. Neither of support and deploy includes the other.
func (r Role) allows(needed Role) bool {
	switch r {
	case RoleAdmin:
		return true
	case RoleSupport, RoleDeploy:
		return needed == r || RoleRead.allows(needed)
	case RoleRead, RoleMetrics:
		return needed == r || needed == RoleMetrics
	}
	return false
}

// Caller identifies a token's owner.
type Caller struct {
	Role  Role
	Name  string
	Scope Scope
}

// Tokens is an immutable set of valid tokens.
type Tokens struct{ list []tokenEntry }

type tokenEntry struct {
	sum    [sha256.Size]byte
	caller Caller
}

// OneToken returns a set with a single admin token, whose owner is named "token".
func OneToken(token string) *Tokens {
	return &Tokens{[]tokenEntry{{sha256.Sum256([]byte(token)), Caller{Role: RoleAdmin, Name: "token"}}}}
}

// Len returns the number of tokens.
func (t *Tokens) Len() int { return len(t.list) }

// find returns a token's owner. It compares against every digest in constant time to avoid a timing leak.
func (t *Tokens) find(token string) (Caller, bool) {
	sum := sha256.Sum256([]byte(token))
	at := -1
	for i := range t.list {
		if subtle.ConstantTimeCompare(sum[:], t.list[i].sum[:]) == 1 {
			at = i
		}
	}
	if at < 0 {
		return Caller{}, false
	}
	return t.list[at].caller, true
}

var namePattern = regexp.MustCompile(`^[A-Za-z0-9._@-]{1,64}$`)

// ParseTokens parses a token file, which has one "ROLE NAME TOKEN" or "ROLE:SCOPE NAME TOKEN" entry per line.
// Blank lines and lines starting with # are ignored. The error lists every invalid line and never includes a token.
func ParseTokens(text string) (*Tokens, error) {
	t, err := (&Tokens{}).Reread(text)
	if err != nil {
		return nil, err
	}
	return t, nil
}

// Reread parses a new version of the file that t came from. Even if it returns an error, the result contains
// the tokens on all valid lines. A token from t that appears on an invalid line keeps its previous role and
// scope. All other tokens in t are revoked, since their removal was deliberate.
func (t *Tokens) Reread(text string) (*Tokens, error) {
	next := &Tokens{}
	var errs []error
	var kept []tokenEntry
	lineOf := map[[sha256.Size]byte]int{}
	for i, line := range strings.Split(text, "\n") {
		words := strings.Fields(line)
		if len(words) == 0 || strings.HasPrefix(words[0], "#") {
			continue
		}

		entry, err := readToken(words)
		if first := lineOf[entry.sum]; err == nil && first != 0 {
			err = fmt.Errorf(
				"%s's token is the same as the one on line %d: tokens must be unique", entry.caller.Name, first)
		}
		if err == nil && len(next.list) == maxTokens {
			errs = append(errs, fmt.Errorf("line %d: more than %d tokens", i+1, maxTokens))
			break
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("line %d: %w", i+1, err))
			kept = append(kept, t.findAll(words)...)
			continue
		}

		next.list = append(next.list, entry)
		lineOf[entry.sum] = i + 1
	}

	for _, old := range kept {
		if lineOf[old.sum] == 0 {
			next.list = append(next.list, old)
			lineOf[old.sum] = -1 // it has no valid line, but must not be added twice
		}
	}

	if errs == nil && len(next.list) == 0 {
		errs = append(errs, errors.New("contains no tokens, so every request would be rejected"))
	}
	return next, errors.Join(errs...)
}

// readToken parses the fields of one line.
func readToken(words []string) (tokenEntry, error) {
	if len(words) != 3 {
		return tokenEntry{}, fmt.Errorf("must have three words (ROLE NAME TOKEN), got %d", len(words))
	}

	role, scope, scoped := strings.Cut(words[0], ":")
	name, token := words[1], words[2]
	entry := tokenEntry{sha256.Sum256([]byte(token)), Caller{Role: Role(role), Name: name}}
	var err error
	if scoped {
		entry.caller.Scope, err = parseScope(scope)
	}

	switch {
	case !slices.Contains(roles, entry.caller.Role):
		return entry, fmt.Errorf("unknown role %q: must be read, support, deploy, admin or metrics", printable(role))
	case err != nil:
		return entry, err
	case !namePattern.MatchString(name):
		return entry, fmt.Errorf("the name %q must be 1 to 64 characters from A-Z a-z 0-9 . _ @ -", printable(name))
	case len(token) < MinTokenLength:
		return entry, fmt.Errorf(
			"%s's token has %d characters, but needs at least %d; generate one with `openssl rand -hex 32`",
			name, len(token), MinTokenLength)
	case !printableASCII(token):
		return entry, fmt.Errorf("%s's token must contain only ASCII letters, digits and punctuation", name)
	}
	return entry, nil
}

// findAll returns the tokens in t that appear in words.
func (t *Tokens) findAll(words []string) (list []tokenEntry) {
	for _, word := range words {
		sum := sha256.Sum256([]byte(word))
		for _, entry := range t.list {
			if entry.sum == sum {
				list = append(list, entry)
			}
		}
	}
	return list
}

func printableASCII(s string) bool {
	for _, c := range []byte(s) {
		if c <= ' ' || c > '~' {
			return false
		}
	}
	return true
}
