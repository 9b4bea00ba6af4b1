package admin

import (
	"errors"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	routing "github.com/tollgate/tollgate/proxy/route"
	"github.com/tollgate/tollgate/proxy/route/vhost"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// outline is the part of a revision that can affect other APIs.
type outline struct {
	key      string
	urls     []string
	onlyURLs bool
	offer    *config.Offer
}

func outlineOf(doc *reader.Document) outline {
	d := doc.Domain
	o := outline{key: d.Key, urls: d.PublicURLStrings(), onlyURLs: d.OnlyPublicURLs}
	if d.Product != nil {
		o.offer = &d.Product.Offer
	}
	return o
}

// reachAll returns HTTP 403 unless a revision's name is in scope, along with every API that it includes as a product.
func (r *request) reachAll(o outline) error {
	names := []string{o.key}
	if o.offer != nil {
		names = append(names, o.offer.APIs...)
	}
	for _, name := range names {
		if err := r.reach(name); err != nil {
			return err
		}
	}
	return nil
}

// permitDeploy returns HTTP 403 if deploying a revision would affect an API outside the token's scope.
func (s *server) permitDeploy(r *request, o outline) error {
	if !r.scope().Limited() {
		return nil
	}
	if err := r.reachAll(o); err != nil {
		return err
	}
	all, err := s.unfiltered.Domains(r.Context())
	if err != nil {
		return err
	}
	if p, found := r.scope().takeover(o, all); found {
		why := "would take requests from another API"
		if p.host != "" && p.path == "" {
			why += " (one that is served on every host, for example)"
		}
		return callerOf(r.Request).outOfScope("the URL %s %s, so only a token that covers both can deploy it", p.url, why)
	}
	return nil
}

// scopeWarnings warns if the token may save a draft, but not deploy it.
func (s *server) scopeWarnings(r *request, doc *reader.Document) []config.Problem {
	var forbidden *apierror.Error
	if !errors.As(s.permitDeploy(r, outlineOf(doc)), &forbidden) {
		return nil
	}
	return []config.Problem{{Path: dialectOf(doc).urlsPath(), Message: forbidden.Message}}
}

// prefix is a place where an API is served: one of its public URLs, or its name.
type prefix struct {
	// host is empty for every host. path is decoded and folded, because the gateway rejects a request that would
	// match another API after folding, so a URL that only differs in case can still cost an API its requests.
	host, path string
	url        string
}

// prefixOf parses a stored public URL.
func prefixOf(stored string) prefix {
	host, path, _ := strings.Cut(config.LocationOf(stored), "/")
	if decoded, err := url.PathUnescape(path); err == nil {
		path = decoded
	}
	return prefix{host, strings.TrimSuffix(routing.FoldAll.Apply("/"+path), "/"), stored}
}

func (o outline) prefixes() (list []prefix) {
	for _, u := range o.urls {
		list = append(list, prefixOf(u))
	}
	if !o.onlyURLs && o.offer == nil && !config.IsLimitsKey(o.key) {
		list = append(list, prefixOf("/"+o.key))
	}
	return list
}

// takeover returns a new prefix of a revision that would take a request from a live API outside the scope. It asks
// the gateway's own router, since precedence is subtle: the first URL on a host, for example, hides every URL on the
// wildcard that covers the host.
func (s Scope) takeover(next outline, all []catalog.Summary) (prefix, bool) {
	var foreign, own []prefix
	added := next.prefixes()
	for _, d := range all {
		if d.DeployedRevision == nil {
			continue
		}
		live := outline{d.Key, d.PublicURLs, d.OnlyPublicURLs, d.Offer}.prefixes()
		if !s.Includes(d.Key) {
			foreign = append(foreign, live...)
			continue
		}
		own = append(own, live...)
		added = slices.DeleteFunc(added, func(p prefix) bool {
			return slices.ContainsFunc(live, func(l prefix) bool { return config.LocationOf(l.url) == config.LocationOf(p.url) })
		})
	}
	if len(added) == 0 {
		return prefix{}, false
	}
	// If two prefixes are equal after folding, the first one wins.
	var before, after vhost.Table[bool]
	mount := func(t *vhost.Table[bool], list []prefix, isForeign bool) {
		for _, p := range list {
			t.Add(p.host, p.path, p.url, isForeign)
		}
	}
	mount(&after, added, false)
	for _, t := range []*vhost.Table[bool]{&before, &after} {
		mount(t, foreign, true)
		mount(t, own, false)
	}
	// A request can only change hands on a new prefix's host, and its path then matches that prefix or a foreign one
	// like the longer of the two does. As a host name, "*.example.com" matches nothing but the wildcard.
	for _, p := range added {
		for _, at := range append(slices.Clip(foreign), p) {
			path := []byte(at.path + "/")
			was, _, _ := before.Find([]byte(p.host), path, path)
			if is, _, _ := after.Find([]byte(p.host), path, path); was.API && (!is.API || is.URL != was.URL) {
				if i := slices.IndexFunc(added, func(a prefix) bool { return a.url == is.URL }); i >= 0 {
					p = added[i]
				}
				return p, true
			}
		}
	}
	return prefix{}, false
}

var quotedName = regexp.MustCompile(`"[A-Za-z0-9._~-]+"`)

// redact hides the quoted names in a message from the cluster that are outside the scope. The message may come from
// the leader, in which case only its text is left.
func (s Scope) redact(message string) string {
	return quotedName.ReplaceAllStringFunc(message, func(quoted string) string {
		if s.Includes(strings.Trim(quoted, `"`)) {
			return quoted
		}
		return hiddenName
	})
}

// redactRejection applies redact to an error from Control.
func (s Scope) redactRejection(err error) error {
	var rejected *Rejection
	if !s.Limited() || !errors.As(err, &rejected) {
		return err
	}
	redacted := *rejected
	redacted.Message = s.redact(rejected.Message)
	return &redacted
}
