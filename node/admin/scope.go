package admin

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strings"

	"github.com/tollgate/tollgate/store/config"
)

// Scope limits a token to some APIs and products. It is a comma-separated list of names, in which * matches zero
// or more characters, as it does in a product. The list may also contain URL prefixes, to which the token's new URLs are
// then confined. The empty Scope belongs to an unscoped token, and includes everything.
type Scope string

// ScopeOf returns the scope of the token that sent a request, given the request's context. Handlers can use
// request.scope instead.
func ScopeOf(ctx context.Context) Scope {
	a, _ := ctx.Value(requesterKey{}).(requester)
	return a.Scope
}

func (r *request) scope() Scope { return ScopeOf(r.Context()) }

// Limited reports whether the token is scoped. That includes the scope "*", which has no access to the cluster.
func (s Scope) Limited() bool { return s != "" }

// Includes reports whether the API or product with this name is in scope. If the name is itself a pattern, it is
// included only if everything that it could ever match is, because only a * in the scope can match its *.
func (s Scope) Includes(name string) bool {
	for pattern := range strings.SplitSeq(string(s), ",") {
		if pattern != "" && !isURLPrefix(pattern) && config.MatchesAPI(pattern, name) {
			return true
		}
	}
	return !s.Limited()
}

var scopePattern = regexp.MustCompile(`^[A-Za-z0-9._~*-]{1,64}$`)

// parseScope parses the part of a token file's line that follows "ROLE:".
func parseScope(text string) (Scope, error) {
	hasName := false
	for entry := range strings.SplitSeq(text, ",") {
		if isURLPrefix(entry) {
			if _, err := parseURLPrefix(entry); err != nil {
				return "", fmt.Errorf("invalid URL prefix %q in the scope: %w", printable(entry), err)
			}
			continue
		}
		if !scopePattern.MatchString(entry) {
			return "", fmt.Errorf(
				"invalid scope %q: must be API or product names and URL prefixes separated by commas, "+
					"such as shop-*,cart,https://api.example/shop",
				printable(text))
		}
		hasName = true
	}

	if !hasName {
		return "", fmt.Errorf("invalid scope %q: must also name APIs or products, such as shop-*", printable(text))
	}
	return Scope(text), nil
}

// scoping declares how a route treats scoped tokens.
type scoping int

const (
	// unscopedOnly rejects scoped tokens. It is the zero value, so that a new route is closed until it opts in.
	unscopedOnly scoping = iota
	// byPath requires the path's {key} to be in scope. The handler must check any other name that it is given.
	byPath
	// byHandler leaves it to the handler to check names and to filter its response.
	byHandler
	// anyScope is for a route that reveals nothing about any API.
	anyScope
)

// check returns an error if a route with this scoping is closed to the request's token.
func (sc scoping) check(r *http.Request) error {
	caller := callerOf(r)
	switch {
	case !caller.Scope.Limited(), sc == byHandler, sc == anyScope:
		return nil
	case sc == byPath && r.PathValue("key") != "":
		return caller.checkScope(r.PathValue("key"))
	}
	return caller.outOfScope("this requires an unscoped token")
}

// checkScope returns HTTP 403 unless the named API or product is in the token's scope. The error is the same whether or
// not the name exists.
func (r *request) checkScope(name string) error { return callerOf(r.Request).checkScope(name) }

func (c Caller) checkScope(name string) error {
	if c.Scope.Includes(name) {
		return nil
	}
	return c.outOfScope("this requires access to %q", printable(name))
}

// outOfScope returns HTTP 403, with a message that also names the token's scope.
func (c Caller) outOfScope(format string, args ...any) error {
	return rejection(http.StatusForbidden, "%s, but %s's token is limited to %s",
		fmt.Sprintf(format, args...), c.Name, c.Scope)
}
