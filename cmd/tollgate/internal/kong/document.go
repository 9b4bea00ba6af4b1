package kong

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/native"
)

// document is a native API, and the sites that it serves.
type document struct {
	name string
	// subject names its service in the report. It is empty if the API serves no route.
	subject string
	api     *nativeAPI
	sites   []*site
	// routes lists the routes that it serves.
	routes []*route
	// inProduct lists the limiters that the product counts for it. The counted field lists the others, once for
	// each set of counters.
	inProduct, counted []*limiter
}

// The names of the APIs that serve no route.
const (
	closedName = "not-converted"
	fringeName = "partial-paths"
)

// conflict names a setting that keeps two routes from sharing an API, or returns "".
func conflict(a, b *policy) string {
	differ := func(x, y any) bool { return !reflect.DeepEqual(x, y) }
	switch {
	case differ(a.AllowIPs, b.AllowIPs) || differ(a.DenyIPs, b.DenyIPs):
		return "ip-restriction"
	case a.HTTPSOnly != b.HTTPSOnly:
		return "protocols"
	case a.APIKey != nil && b.APIKey != nil && differ(a.APIKey, b.APIKey):
		return "key-auth"
	case a.JWT != nil && b.JWT != nil && differ(a.JWT, b.JWT):
		return "jwt"
	case a.CORS != nil && a.CORS.Credentials && differ(a.CORS, b.CORS):
		return "cors"
	}
	return ""
}

// rule returns the native rule for a policy's credentials.
func (p *policy) rule() string {
	switch {
	case p.APIKey != nil && p.JWT != nil:
		return "apiKey and jwt"
	case p.APIKey != nil:
		return "apiKey"
	case p.JWT != nil:
		return "jwt"
	}
	return "none"
}

// settle closes the actions that can't be part of the site's API. It returns the API's main action, whose route
// is nil if the site serves nothing, and the settings that apply to the whole API.
func (s *site) settle(rep *report) (main action, shared policy) {
	main = s.mainAction()
	if main.route != nil {
		shared = *main.route.policy
	}

	var ownCORS []*route // the routes whose CORS settings aren't the main route's
	for _, c := range s.cells {
		for i, a := range c.actions {
			if a.route == nil {
				continue
			}

			pol := a.route.policy
			inherited := a.key() == s.cells[0].actions[i].key()
			if c.tail && !inherited && (main.route == nil || pol.id != main.route.policy.id) {
				c.actions[i] = action{closed: tailClosure(a.route.subject)}
			} else if setting := conflict(&shared, pol); setting != "" {
				reason := fmt.Sprintf("it shares an API with %s, but differs in %s, which applies to a whole API. "+
					"Give one of them its own host or path prefix", main.route.subject, setting)
				c.actions[i] = action{closed: &closure{subject: a.route.subject, reason: reason}}
			} else {
				shared.APIKey = cmp.Or(shared.APIKey, pol.APIKey)
				shared.JWT = cmp.Or(shared.JWT, pol.JWT)
				if !reflect.DeepEqual(shared.CORS, pol.CORS) {
					rep.add(different, a.route.subject, "has the CORS settings of %s at %s, because they share an API",
						main.route.subject, s.location)
					ownCORS = append(ownCORS, a.route)
				}
			}
		}
	}

	for _, r := range ownCORS {
		if narrowed := shared.CORS.within(r.policy.CORS); !reflect.DeepEqual(narrowed, shared.CORS) {
			shared.CORS = narrowed
			rep.add(different, r.subject, "its CORS origins restrict all routes at %s, because they share an API", s.location)
		}
	}

	for _, c := range s.cells {
		c.closeOtherMethods()
	}
	return main, shared
}

// mainAction returns the first served action outside of the tails, preferring one that belongs to the site's owner.
func (s *site) mainAction() (main action) {
	for _, c := range s.cells {
		for _, a := range slices.Backward(c.actions) {
			if a.route == nil || c.tail {
				continue
			}
			firstOfOwner := a.route == s.owner && main.route != s.owner
			if main.route == nil || firstOfOwner {
				main = a
			}
		}
	}
	return main
}

// closeOtherMethods closes all methods if one is closed and none is served, because HTTP 404 would suggest that the
// URL doesn't exist.
func (c *cell) closeOtherMethods() {
	closed := slices.IndexFunc(c.actions, func(a action) bool { return a.closed != nil })
	if closed < 0 || slices.ContainsFunc(c.actions, func(a action) bool { return a.route != nil }) {
		return
	}

	for i := range c.actions {
		if c.actions[i].closed == nil {
			c.actions[i] = c.actions[closed]
		}
	}
}

// redundant reports whether the cell's requests would be treated the same without its routes.
func (c *cell) redundant(catchAll *cell) bool {
	like := func(other *cell) bool {
		sameKey := func(x, y action) bool { return x.key() == y.key() }
		return other.actions == nil || slices.EqualFunc(c.actions, other.actions, sameKey)
	}

	// A path goes to its twin, or to its version with **, rather than to the catch-all.
	covered := like(catchAll)
	for rival := range c.rivals {
		if rival != catchAll && !like(rival) {
			return false
		}
		isTwin := c.slash && rival.text == c.twin().String()
		isOpenVersion := rival.open() && slices.Equal(rival.exact().segments, c.segments)
		if !covered && (isTwin || isOpenVersion) {
			covered = rival.actions != nil && rival != c && like(rival)
		}
	}
	return covered
}

// routes returns the actions by route key, leaving out what the catch-all does anyway. It reports what is closed.
func (s *site) routes(rep *report) (keys []string, actions map[string]action) {
	actions = map[string]action{}
	for _, c := range s.cells {
		if c != s.cells[0] && c.redundant(s.cells[0]) {
			continue
		}

		put := func(key string, a action) {
			keys = append(keys, key)
			actions[key] = a
			if method, _, _ := strings.Cut(key, "/"); a.closed != nil {
				if c.tail {
					a.closed = tailClosure(a.closed.subject)
					a.excess = nil
				}
				rep.close(a.closed, method+strings.TrimSuffix(s.location.String(), "/")+c.text, a.excess)
			}
		}

		other := s.defaultAction(c)
		put(c.text, other)
		for i, m := range s.methods {
			fallback := other
			if get, ok := actions["GET "+c.text]; ok && m == "HEAD" {
				fallback = get
			}
			if a := c.actions[i]; slices.Contains(methods, m) && a.key() != fallback.key() {
				put(m+" "+c.text, a)
			}
		}
	}

	// These matter if the child's API is deleted, or if another conversion replaces it.
	for _, p := range s.closedBelow {
		keys = append(keys, p.String())
		actions[p.String()] = action{closed: tailClosure("")}
	}
	return keys, actions
}

// defaultAction returns the action for a cell's route without a method. Only the standard methods can have their own
// routes, so the action is closed unless all others agree.
func (s *site) defaultAction(c *cell) action {
	other := c.actions[len(c.actions)-1]
	for i, m := range s.methods {
		a := c.actions[i]
		if slices.Contains(methods, m) || a.key() == other.key() {
			continue
		}

		r := cmp.Or(a.route, other.route)
		other = action{closed: cmp.Or(a.closed, other.closed)}
		if other.closed == nil {
			other.closed = &closure{
				subject: r.subject,
				reason:  "a native route can't name the method " + m + ". Remove methods from the route",
			}
		}
	}
	return other
}

var closedResponse = &response{503, map[string]string{"Content-Type": "text/plain"}, "This route was not converted.\n"}

// noBackend is for APIs that never forward a request.
var noBackend = &backend{URL: "http://127.0.0.1:9"}

// settings returns the native settings for a served action, except for its limits.
func (a action) settings() settings {
	pol := a.route.policy
	result := settings{Respond: pol.Respond, RequestHeaders: pol.Request, ResponseHeaders: pol.Response}
	if pol.Respond != nil {
		return result
	}

	b := a.route.service.backend
	b.Targets = slices.Clone(b.Targets)
	if b.URL != "" {
		b.URL += escapePath(a.base)
	}
	for i := range b.Targets {
		b.Targets[i].URL += escapePath(a.base)
	}

	b.chooseHost(pol)
	if pol.MaxBody > 0 {
		b.MaxRequestBody = fmt.Sprintf("%dB", pol.MaxBody)
	}
	result.Backend = &b

	if a.from != "" {
		result.Rewrite = &rewrite{a.from, a.to}
	}
	return result
}

// chooseHost applies Kong's precedence: a transformer's Host, then preserve_host, then the upstream's host_header,
// which b already has. Kong also sends a fixed host in the TLS handshake.
func (b *backend) chooseHost(pol *policy) {
	if pol.Host != "" {
		b.Host = pol.Host
	} else if pol.PreserveHost {
		b.Host = ""
		b.PreserveHost = true
	}

	usesTLS := strings.HasPrefix(b.firstURL(), "https:")
	if name := withoutPort(b.Host); usesTLS && net.ParseIP(strings.Trim(name, "[]")) == nil {
		b.ServerName = name
	}
}

// firstURL returns the backend's URL, or else its first target's.
func (b *backend) firstURL() string {
	if b.URL == "" && len(b.Targets) > 0 {
		return b.Targets[0].URL
	}
	return b.URL
}

// document returns the API for a site.
func (s *site) document(rep *report) *document {
	main, shared := s.settle(rep)
	keys, actions := s.routes(rep)
	api := &nativeAPI{RequireSlash: s.requireSlash, Routes: map[string]*nativeRoute{}}
	d := &document{api: api, sites: []*site{s}}

	var served []action
	uniform := true // all served actions behave like the main one
	for _, key := range keys {
		switch a := actions[key]; {
		case a.route != nil:
			served = append(served, a)
			uniform = uniform && a.key() == main.key()
			if !slices.Contains(d.routes, a.route) {
				d.routes = append(d.routes, a.route)
			}
		case a.closed != nil && !a.closed.fringe:
			d.name = closedName
		case a.closed != nil:
			d.name = cmp.Or(d.name, fringeName)
		}
	}

	if served != nil {
		d.nameAfter(main.route)
		api.setDefaults(main, &shared, uniform)
		hasOtherHeaders := func(a action) bool { return !maps.Equal(a.route.policy.Request, shared.Request) }
		if !slices.ContainsFunc(served, hasOtherHeaders) {
			api.RequestHeaders = shared.Request
		}
	}
	api.Backend = cmp.Or(api.Backend, noBackend)

	common := d.placeLimits(served)
	for _, key := range keys {
		r := d.newRoute(actions[key], uniform, common)
		if api.Auth == nil || len(keys) == 1 {
			r.Auth = ""
		}
		if len(keys) > 1 || !reflect.ValueOf(*r).IsZero() {
			api.Routes[key] = r
		}
	}

	d.reportAddedLimits(rep)
	return d
}

// nameAfter names the document after a route's service, or after the route if it has none.
func (d *document) nameAfter(r *route) {
	d.name = cmp.Or(r.text("name"), "api")
	d.subject = r.subject
	if r.service != nil {
		d.name = r.service.name
		d.subject = r.service.subject
	}
}

// setDefaults sets what applies to all of an API's routes. If uniform is true, that includes the main action's settings.
func (api *nativeAPI) setDefaults(main action, shared *policy, uniform bool) {
	api.HTTPSOnly = shared.HTTPSOnly
	api.AllowIPs = shared.AllowIPs
	api.DenyIPs = shared.DenyIPs
	api.CORS = shared.CORS
	if shared.rule() != "none" {
		api.Auth = &auth{shared.APIKey, shared.JWT, shared.rule()}
	}

	mainSettings := main.settings()
	if uniform {
		api.settings = mainSettings
	} else if mainSettings.Backend != nil { // routes merge their backend with this one, so it must have no other keys
		api.Backend = &backend{URL: mainSettings.Backend.firstURL()}
	}
}

// newRoute returns the native route for an action, and adds its limiters to d.counted. It leaves out what the API
// already has, which is the common limiters and, if uniform is true, the settings.
func (d *document) newRoute(a action, uniform bool, common []*limiter) *nativeRoute {
	if a.closed != nil {
		r := &nativeRoute{Auth: "none"}
		r.Respond = closedResponse
		if d.api.Limits != nil {
			r.Cost = new(0)
		}
		return r
	}
	if a.route == nil {
		return &nativeRoute{Serve: new(false)}
	}

	pol := a.route.policy
	r := &nativeRoute{Auth: pol.rule(), Scopes: pol.Scope}
	if !uniform {
		r.settings = a.settings()
		if d.api.RequestHeaders != nil {
			r.RequestHeaders = nil
		}
	}

	for _, l := range pol.limiters {
		if !l.inProduct(pol) && !slices.Contains(common, l) {
			r.Limits = tighten(r.Limits, l.limitsFor(pol)...)
			d.counted = append(d.counted, l)
		}
	}
	return r
}

// reportAddedLimits reports the routes that override a global limit in Kong, but are subject to it in the product.
func (d *document) reportAddedLimits(rep *report) {
	if d.inProduct == nil {
		return
	}
	for _, r := range d.routes {
		if r.policy.APIKey != nil && !slices.Contains(r.policy.limiters, d.inProduct[0]) {
			rep.add(different, r.subject, "the global limit applies in addition to the route's own, "+
				"because the route shares an API with others")
		}
	}
}

// placeLimits gives the API the limiters that all its routes share, and returns them. It also applies the
// limiters' options.
func (d *document) placeLimits(served []action) (common []*limiter) {
	api := d.api
	tolerant := true
	limited := false
	for _, a := range served {
		pol := a.route.policy
		for _, l := range pol.limiters {
			everywhere := !slices.ContainsFunc(served, func(b action) bool {
				return !slices.Contains(b.route.policy.limiters, l) || b.route.policy.rule() != pol.rule()
			})
			switch {
			case l.inProduct(pol) && !slices.Contains(d.inProduct, l):
				d.inProduct = append(d.inProduct, l)
			case !l.inProduct(pol) && everywhere && !slices.Contains(common, l):
				api.Limits = tighten(api.Limits, l.limitsFor(pol)...)
				common = append(common, l)
			}

			tolerant = tolerant && l.config.flag("fault_tolerant")
			limited = limited || !l.inProduct(pol)
			if l.config.flag("hide_client_headers") {
				api.RateLimitHeaders = new(false)
			}
			if status := l.config.number("error_code"); status != 429 && status >= 400 && status <= 599 {
				api.Errors = &errorSettings{map[int]int64{20004: status}}
			}
		}
	}

	d.counted = slices.Clone(common)
	if tolerant && limited {
		api.FailOpen = "limits"
	}
	return common
}

// documents returns the APIs for all sites. Sites that behave alike and share their counters share an API.
func (l *layout) documents(product string, rep *report) []*document {
	list := l.joinDocuments(l.siteDocuments(rep))

	// Services get the first pick of names.
	slices.SortStableFunc(list, func(a, b *document) int { return compareBools(a.subject == "", b.subject == "") })
	names := map[string]int{strings.ToLower(product): 1}
	nested := firstSegments(l.ordered)
	for _, d := range list {
		d.name = uniqueName(names, nested, d)
		for _, s := range d.sites {
			d.api.URLs = append(d.api.URLs, escapeURL(s.location))
		}
	}

	reportSplitLimits(list, rep)
	return list
}

// siteDocuments returns a document for each site in l.ordered. It visits children first, because their parent also
// closes the URLs of those that are closed entirely.
func (l *layout) siteDocuments(rep *report) []*document {
	perSite := make([]*document, len(l.ordered))
	for i, s := range slices.Backward(l.ordered) {
		perSite[i] = s.document(rep)
		if parent := l.parent(s); parent != nil && perSite[i].subject == "" && perSite[i].name == closedName {
			p, _ := prefixPath(s.prefix + "/").patterns[0].below(parent.prefix)
			if s.requireSlash {
				p.segments = slices.Insert(slices.Clone(p.segments), len(p.segments)-1, anySegment)
			}
			parent.closedBelow = append(parent.closedBelow, p)
		}
	}
	return perSite
}

// joinDocuments merges the documents that differ only in their sites.
func (l *layout) joinDocuments(perSite []*document) (list []*document) {
	joinable := map[string]*document{}
	for i, s := range l.ordered {
		d := perSite[i]
		if d.name == "" && l.parent(s) == nil {
			continue // it would respond to everything with HTTP 404
		}
		d.name = cmp.Or(d.name, fringeName)

		text, _ := json.Marshal(d.api) // it has only plain values
		key := d.name + " " + string(text)
		for _, limiter := range slices.Concat(d.counted, d.inProduct) {
			key += fmt.Sprintf(" %p", limiter)
		}

		if same := joinable[key]; same != nil && len(same.sites) < config.MaxPublicURLs {
			same.sites = append(same.sites, s)
			same.routes = append(same.routes, d.routes...)
		} else {
			joinable[key] = d
			list = append(list, d)
		}
	}
	return list
}

func escapeURL(l location) string {
	l.prefix = escapePath(l.prefix)
	return l.String()
}

var notInName = regexp.MustCompile(`[^A-Za-z0-9._~-]+`)

// firstSegments returns the first segments of the hostless URLs that have several.
func firstSegments(sites []*site) map[string]bool {
	found := map[string]bool{}
	for _, s := range sites {
		if first, _, more := strings.Cut(strings.TrimPrefix(s.prefix, "/"), "/"); more && s.host == anyHost {
			found[first] = true
		}
	}
	return found
}

// uniqueName returns a valid name for an API. The used argument counts the uses of each name in lower case,
// because some file systems ignore case. An API at /NAME reserves all hostless URLs below it, so it can't have
// a name in nested.
func uniqueName(used map[string]int, nested map[string]bool, d *document) string {
	clean := func(text string, maxLength int) string {
		text = strings.Trim(notInName.ReplaceAllString(withoutAccents(text), "-"), "-.")
		return text[:min(len(text), maxLength)]
	}
	base := cmp.Or(clean(d.name, 40), "api")
	if suffix := clean(d.sites[0].prefix, 16); used[strings.ToLower(base)] > 0 && suffix != "" && d.subject != "" {
		base += "-" + suffix
	}

	reserves := func(name string) bool {
		return nested[name] && slices.ContainsFunc(d.sites, func(s *site) bool {
			return s.location == location{anyHost, "/" + name}
		})
	}
	if reserves(base) {
		base += "-api"
	}

	name := base
	for used[strings.ToLower(name)] > 0 || strings.HasSuffix(name, ".gateway") || reserves(name) {
		used[strings.ToLower(base)]++
		name = fmt.Sprintf("%s-%d", base, used[strings.ToLower(base)])
	}
	used[strings.ToLower(name)]++
	return name
}

// MarshalYAML implements yaml.Marshaler, and prefers the short form.
func (l limit) MarshalYAML() (any, error) {
	if l.Except != nil {
		type long limit
		return long(l), nil
	}
	return strings.TrimSuffix(fmt.Sprintf("%d/%s by %s", l.Max, l.Per, l.By), " by "), nil
}

// Marker is a line in every generated YAML file, which identifies the files that a later conversion may remove.
const Marker = "# From Kong's file, by tollgate convert.\n"

func (f nativeFile) text() []byte {
	text := bytes.NewBufferString(native.SchemaComment + Marker)
	encoder := yaml.NewEncoder(text)
	encoder.SetIndent(2)
	_ = encoder.Encode(f) // these types always encode
	// Nothing in a Kong file may become a reference to the environment or to a file.
	return bytes.ReplaceAll(text.Bytes(), []byte("${"), []byte("$${"))
}

// escapePath percent-encodes what Kong's normalization has decoded.
func escapePath(path string) string {
	var b strings.Builder
	for _, c := range []byte(path) {
		if isAlphanumeric(rune(c)) || strings.IndexByte("-._~!$&'()*+,/:;=@%[]", c) >= 0 {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	return b.String()
}
