package plugin

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/rewrite"
	"github.com/tollgate/tollgate/store/catalog"
)

// uriRewrite is the plugin URI_REWRITE: it changes the path for the backend.
type uriRewrite struct {
	rule *rewrite.Rewrite
	from *catalog.URIRewrite
}

func buildDomainRewrite(_ *Env, d *catalog.Domain) (Step, error) {
	return newURIRewrite(d.Plugins.URIRewrite)
}

func buildEndpointRewrite(_ *Env, _ *catalog.Domain, e *catalog.Endpoint) (Step, error) {
	return newURIRewrite(e.Plugins.URIRewrite)
}

// newURIRewrite never fails. The gateway deploys documents with an invalid rule, and refuses the
// calls that use the rule. The error codes of the TOAST gateway require this.
func newURIRewrite(from *catalog.URIRewrite) (Step, error) {
	if from == nil {
		return nil, nil
	}
	rule, err := rewrite.Compile(from.URIPattern, from.RewriteURI)
	switch {
	case err == nil:
		return &uriRewrite{rule, from}, nil
	case errors.Is(err, rewrite.ErrForm):
		return &brokenRewrite{apierror.RewriteForm, err}, nil
	default:
		return &brokenRewrite{apierror.RewritePattern, err}, nil
	}
}

// malformedResult is the error for a rewritten path that the gate would refuse in a request.
var malformedResult = apierror.Malformed("URI_REWRITE makes a path of it that may not be sent on")

func (u *uriRewrite) apply(c *Exchange) (matched bool, err error) {
	path, matched, err := u.rule.Append(c.path[:0], c.Upstream.Path)
	if err != nil || !matched {
		return matched, err
	}
	if at := bytes.IndexByte(path, '?'); at >= 0 { // the query of the client follows the query of the rule
		if client := c.Upstream.Query; len(client) > 1 {
			if len(path) > at+1 {
				path = append(path, '&')
			}
			path = append(path, client[1:]...)
		}
		c.Upstream.Path, c.Upstream.Query = path[:at], path[at:]
	} else {
		c.Upstream.Path = path
	}
	c.path = path
	return matched, nil
}

// rejection returns the error for the client if apply fails.
func (u *uriRewrite) rejection(err error) *apierror.Sealed {
	if errors.Is(err, rewrite.ErrForm) {
		return apierror.RewriteForm
	}
	return malformedResult
}

func (u *uriRewrite) Serve(c *Exchange) (responded bool, err error) {
	if _, err := u.apply(c); err != nil {
		c.Cause = err
		return false, u.rejection(err)
	}
	return false, nil
}

func (u *uriRewrite) Explain(c *Exchange) Finding {
	before := string(c.Upstream.Path)
	matched, err := u.apply(c)
	switch {
	case err != nil:
		return reject(u.rejection(err), err.Error())
	case !matched:
		return pass(fmt.Sprintf("uriPattern %s does not match %s: the path stays", u.from.URIPattern, before))
	}
	becomes := string(c.Upstream.Path)
	if len(c.path) > len(becomes) {
		becomes += string(c.Upstream.Query)
	}
	return pass(fmt.Sprintf("uriPattern %s matches %s: the path becomes %s", u.from.URIPattern, before, becomes))
}

// brokenRewrite is a rule with a syntax error.
type brokenRewrite struct {
	rejection *apierror.Sealed
	fault     error
}

func (b *brokenRewrite) Serve(c *Exchange) (responded bool, err error) {
	c.Cause = b.fault
	return false, b.rejection
}

func (b *brokenRewrite) Explain(*Exchange) Finding {
	return reject(b.rejection, b.fault.Error())
}
