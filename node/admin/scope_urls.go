package admin

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	routing "github.com/tollgate/tollgate/proxy/route"
	"github.com/tollgate/tollgate/proxy/route/vhost"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// prefix is a place where an API is served: one of its public URLs, or its name.
type prefix struct {
	// host is empty for every host. path is decoded and folded, because the gateway rejects a request that would
	// match another API after folding, so a URL that only differs in case can still cost an API its requests.
	host, path string
	url        string
	// key is the API's name, and isName is set if the prefix is /{key} rather than a public URL.
	key    string
	isName bool
	// native is set if the API is known to be in the native format, as it is unless it is served at its name.
	native bool
}

// prefixOf parses a stored public URL.
func prefixOf(stored string) prefix {
	host, path, _ := strings.Cut(config.LocationOf(stored), "/")
	if decoded, err := url.PathUnescape(path); err == nil {
		path = decoded
	}
	return prefix{host: host, path: strings.TrimSuffix(routing.FoldAll.Apply("/"+path), "/"), url: stored}
}

func (o outline) prefixes() (list []prefix) {
	add := func(stored string, isName bool) {
		p := prefixOf(stored)
		p.key = o.key
		p.isName = isName
		p.native = o.onlyURLs
		list = append(list, p)
	}

	for _, u := range o.urls {
		add(u, false)
	}
	if !o.onlyURLs && o.offer == nil && !config.IsLimitsKey(o.key) {
		add("/"+o.key, true)
	}
	return list
}

// matchesHost reports whether a host name is the prefix's own, or is matched by its wildcard.
func (p prefix) matchesHost(host string) bool {
	_, parent, _ := strings.Cut(host, ".")
	return host == p.host || p.host == "*."+parent
}

// contains reports whether another prefix is at or below p. One without a host contains only others without a host.
func (p prefix) contains(other prefix) bool {
	return p.matchesHost(other.host) && strings.HasPrefix(other.path+"/", p.path+"/")
}

// sharesHost reports whether p can receive requests for a host on which one of the others is served. A wildcard receives
// whatever a host's own URLs don't match, which is nothing if one of them is the whole host.
func (p prefix) sharesHost(others []prefix) bool {
	isWhole := map[string]bool{}
	for _, other := range others {
		isWhole[other.host] = isWhole[other.host] || other.path == ""
	}
	return slices.ContainsFunc(others, func(other prefix) bool {
		return other.matchesHost(p.host) || (p.matchesHost(other.host) && !isWhole[other.host])
	})
}

// isURLPrefix reports whether an entry of a scope is meant as a URL prefix rather than a name.
func isURLPrefix(entry string) bool { return strings.Contains(entry, "/") }

// parseURLPrefix parses an entry of a scope, which is written like an entry of an API's urls.
func parseURLPrefix(entry string) (prefix, error) {
	parse := reader.ParsePublicURL
	if strings.HasPrefix(entry, "/") {
		parse = reader.ParsePublicPath
	}
	u, err := parse(entry)
	return prefixOf(u.String()), err
}

// urlPrefixes returns the URL prefixes that the scope lists.
func (s Scope) urlPrefixes() (list []prefix) {
	for entry := range strings.SplitSeq(string(s), ",") {
		if isURLPrefix(entry) {
			p, _ := parseURLPrefix(entry) // parseScope has checked it
			list = append(list, p)
		}
	}
	return list
}

// forbiddenURLs returns the reason, by name, why a revision may not be deployed with one of its new URLs. A URL is not
// new if any API in scope is live at it, so a team keeps what an unscoped token has once deployed for it.
func (s Scope) forbiddenURLs(next []outline, all []catalog.Summary) map[string]string {
	var foreign, inScope, added []prefix
	isLive := map[string]bool{}
	for i := range all {
		summary := &all[i]
		switch {
		case summary.DeployedRevision == nil:
		case s.Includes(summary.Key):
			inScope = append(inScope, liveOutline(summary).prefixes()...)
		default:
			foreign = append(foreign, liveOutline(summary).prefixes()...)
		}
	}

	for _, p := range inScope {
		isLive[config.LocationOf(p.url)] = true
	}
	for _, o := range next {
		added = append(added, slices.DeleteFunc(o.prefixes(), func(p prefix) bool {
			return isLive[config.LocationOf(p.url)]
		})...)
	}

	reasons := map[string]string{}
	allowed := s.urlPrefixes()
	for _, p := range added {
		switch {
		case allowed != nil && !p.isName && !slices.ContainsFunc(allowed, func(a prefix) bool { return a.contains(p) }):
			reasons[p.key] = fmt.Sprintf(
				"the URL %s is not below any URL prefix in the scope, so only an unscoped token can add it",
				p.url)
		case p.path == "" && (p.host == "" || p.sharesHost(foreign)):
			reasons[p.key] = fmt.Sprintf(
				"the URL %s would receive every request that no other API serves, "+
					"so only an unscoped token can add it",
				p.url)
		}
	}

	for _, p := range append(takeovers(added, inScope, foreign, false), takeovers(added, inScope, foreign, true)...) {
		why := "would take requests from another API"
		if p.host != "" && p.path == "" {
			why += " (one that is served on every host, for example)"
		}
		reasons[p.key] = fmt.Sprintf("the URL %s %s, so only a token that covers both can deploy it", p.url, why)
	}
	return reasons
}

// takeovers returns the added prefixes that would take a request from a foreign one. It asks the gateway's own router,
// since precedence is subtle: the first URL on a host, for example, hides a TOAST API's URLs on the wildcard that covers the
// host, but not a native API's. The allNative argument says what to assume of the APIs whose format is unknown.
func takeovers(added, inScope, foreign []prefix, allNative bool) (list []prefix) {
	if len(added) == 0 || len(foreign) == 0 {
		return nil
	}

	// If two prefixes are equal after folding, the first one wins.
	type api struct{ foreign, native bool }
	var before, after vhost.Table[api]
	mount := func(t *vhost.Table[api], list []prefix, isForeign bool) {
		for _, p := range list {
			t.Add(p.host, p.path, p.url, api{isForeign, p.native || allNative})
		}
		t.Guard(api{isForeign, true})
	}
	mount(&after, added, false)
	for _, t := range []*vhost.Table[api]{&before, &after} {
		mount(t, foreign, true)
		mount(t, inScope, false)
	}

	byURL := map[string]prefix{}
	byHost := map[string][]prefix{}
	for _, p := range added {
		byURL[p.url] = p
		byHost[p.host] = append(byHost[p.host], p)
	}

	// A request can only change hands on a new prefix's host, and its path then matches that prefix or a foreign one
	// like the longer of the two does. As a host name, "*.example.com" matches nothing but the wildcard.
	for host, onHost := range byHost {
		for _, candidates := range [][]prefix{foreign, onHost} {
			for _, at := range candidates {
				path := []byte(at.path + "/")
				oldMatch, _, _ := before.Find([]byte(host), path, path)
				newMatch, _, _ := after.Find([]byte(host), path, path)
				unchanged := newMatch.API.foreign && newMatch.URL == oldMatch.URL
				if !oldMatch.API.foreign || unchanged {
					continue
				}

				taker, takes := byURL[newMatch.URL]
				if !takes { // the request is lost, because the host now hides a wildcard
					taker = onHost[0]
				}
				list = append(list, taker)
			}
		}
	}
	return list
}
