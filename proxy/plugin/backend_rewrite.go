package plugin

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/rewrite"
	"github.com/tollgate/tollgate/store/config"
)

// uriRewrite implements the URI_REWRITE plugin, which rewrites the path sent to the backend.
type uriRewrite struct {
	rule *rewrite.Rewrite
	from *config.URIRewrite
	// route is the endpoint's pattern under config.API.GuardRoutes, and otherwise empty. If it is set, no other
	// spelling of a path can skip the rule.
	route string
}

func buildRewrite(env *Env, api *config.API, endpoint *config.Endpoint) (Step, error) {
	from := cmp.Or(endpoint.Plugins.URIRewrite, api.Plugins.URIRewrite)
	if from == nil {
		return nil, nil
	}

	if env.rewrites[*from] == nil {
		env.rewrites[*from] = newURIRewrite(from)
	}
	if u, ok := env.rewrites[*from].(*uriRewrite); ok && api.GuardRoutes {
		return &uriRewrite{u.rule, from, endpoint.Pattern}, nil
	}
	return env.rewrites[*from], nil
}

// newURIRewrite never fails. For compatibility with the TOAST gateway's error codes, an invalid rule is
// deployed anyway and rejects the requests that use it.
func newURIRewrite(from *config.URIRewrite) Step {
	rule, err := rewrite.Compile(from.URIPattern, from.RewriteURI)
	switch {
	case err == nil:
		return &uriRewrite{rule: rule, from: from}
	case errors.Is(err, rewrite.ErrForm):
		return &brokenRewrite{apierror.RewriteForm, err}
	default:
		return &brokenRewrite{apierror.RewritePattern, err}
	}
}

// malformedResult is the error for a rewritten path that would fail request validation.
var malformedResult = apierror.Malformed("the rewritten path is not valid, so it cannot be forwarded")

// ambiguousRewrite is the error for a path that only some backends read as one that the rule matches.
var ambiguousRewrite = apierror.Malformed("the path would be rewritten if ; parameters were ignored and encoded slashes decoded")

// match applies the rule to the request's path, and returns the result in e.path's buffer.
func (u *uriRewrite) match(e *Exchange) (path []byte, matched bool, err error) {
	r := &e.Request
	path, matched, err = u.rule.Append(e.path[:0], r.Path)
	if matched || u.route == "" {
		return path, matched, err
	}

	path, matched, err = u.matchRespelled(e, r.Path, false)
	if matched {
		return path, matched, err
	}

	matches := func(reading []byte, dropParameters bool) bool {
		_, matched, _ := u.matchRespelled(e, reading, dropParameters)
		return matched
	}
	if bytes.IndexByte(r.Route, ';') >= 0 && matches(r.Route, true) {
		return nil, true, ambiguousRewrite
	}
	if r.Unescaped != nil && (matches(r.Unescaped, false) || matches(r.Unescaped, true)) {
		return nil, true, ambiguousRewrite
	}
	return nil, false, nil
}

// matchRespelled applies the rule to the spellings of a path that the router treats alike: without repeated slashes, and
// with or without a trailing one.
func (u *uriRewrite) matchRespelled(e *Exchange, sent []byte, dropParameters bool) (path []byte, matched bool, err error) {
	e.spelling = appendCollapsed(e.spelling[:0], sent, dropParameters)
	if !bytes.Equal(e.spelling, e.Request.Path) {
		path, matched, err = u.rule.Append(e.path[:0], e.spelling)
		if matched {
			return path, matched, err
		}
	}

	switch bare, slash := bytes.CutSuffix(e.spelling, []byte("/")); {
	case slash && len(bare) > 0 && !strings.HasSuffix(u.route, "/"):
		e.spelling = bare
	case !slash && u.impliesSlash(bare):
		e.spelling = append(bare, '/')
	default:
		return nil, false, nil
	}
	return u.rule.Append(e.path[:0], e.spelling)
}

// impliesSlash reports whether the route spells a slash after the path, as /a/ and /a/** do for /a. Trying a slash after
// any path would apply a rule for directories to files too.
func (u *uriRewrite) impliesSlash(path []byte) bool {
	if strings.HasSuffix(u.route, "/") {
		return true
	}
	prefix, ok := strings.CutSuffix(strings.TrimRight(u.route, "*"), "/")
	return ok && strings.Count(prefix, "/") == bytes.Count(path, []byte("/"))
}

// appendCollapsed appends a path without repeated slashes and, optionally, without ; parameters.
func appendCollapsed(dst, path []byte, dropParameters bool) []byte {
	inParameter := false
	for _, c := range path {
		switch c {
		case ';':
			inParameter = dropParameters
		case '/':
			inParameter = false
		}

		repeatsSlash := c == '/' && len(dst) > 0 && dst[len(dst)-1] == '/'
		if !inParameter && !repeatsSlash {
			dst = append(dst, c)
		}
	}
	return dst
}

func (u *uriRewrite) apply(e *Exchange) (matched bool, err error) {
	path, matched, err := u.match(e)
	if err != nil || !matched {
		return matched, err
	}

	if at := bytes.IndexByte(path, '?'); at >= 0 { // append the client's query to the rule's
		if client := e.Upstream.Query; len(client) > 1 {
			if len(path) > at+1 {
				path = append(path, '&')
			}
			path = append(path, client[1:]...)
		}
		e.Upstream.Path = path[:at]
		e.Upstream.Query = path[at:]
	} else {
		e.Upstream.Path = path
	}
	e.path = path
	return matched, nil
}

// rejection maps an error from apply to an error response.
func (u *uriRewrite) rejection(err error) *apierror.Sealed {
	switch {
	case err == ambiguousRewrite:
		return ambiguousRewrite
	case errors.Is(err, rewrite.ErrForm):
		return apierror.RewriteForm
	}
	return malformedResult
}

func (u *uriRewrite) Serve(e *Exchange) (responded bool, err error) {
	if _, err := u.apply(e); err != nil {
		e.Cause = err
		return false, u.rejection(err)
	}
	return false, nil
}

func (u *uriRewrite) Explain(e *Exchange) Finding {
	before := string(e.Request.Path)
	matched, err := u.apply(e)
	switch {
	case err != nil:
		return reject(u.rejection(err), err.Error())
	case !matched:
		return pass(fmt.Sprintf("%s %s does not match %s, so the path is unchanged",
			e.term("uriPattern", "the pattern"), u.from.URIPattern, before))
	}

	becomes := string(e.Upstream.Path)
	if len(e.path) > len(becomes) {
		becomes += string(e.Upstream.Query)
	}
	return pass(fmt.Sprintf("%s %s matches %s: the path becomes %s",
		e.term("uriPattern", "the pattern"), u.from.URIPattern, before, becomes))
}

// brokenRewrite is a rule with a syntax error.
type brokenRewrite struct {
	rejection *apierror.Sealed
	fault     error
}

func (b *brokenRewrite) Serve(e *Exchange) (responded bool, err error) {
	e.Cause = b.fault
	return false, b.rejection
}

func (b *brokenRewrite) Explain(*Exchange) Finding {
	return reject(b.rejection, b.fault.Error())
}
