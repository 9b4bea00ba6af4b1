package kong

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// file is a parsed Kong file.
type file struct {
	opts *Options
	root *object
	// legacy is true for formats before 3.0, which are routed as Kong 2 routes them.
	legacy bool
	// defaults holds decK's default values by kind of entity.
	defaults map[string]any

	routes    []*route
	consumers []*consumer
	groups    []*group
	// global holds the plugins that apply everywhere.
	global []*plugin
	plans  []*plan
	// scopes and grants replace the allow lists of acl plugins.
	scopes []aclScope
	grants []grant
	// corsHeaders caches the result of requestHeaders.
	corsHeaders []string

	serviceIndex  index[*service]
	routeIndex    index[*route]
	consumerIndex index[*consumer]
	groupIndex    index[*group]

	report *report
	// errors lists the values that Kong would reject too.
	errors []string
}

// service is a Kong service, which corresponds to a backend.
type service struct {
	*object
	name string
	// path is the backend's base path, which is at least "/".
	path string
	// backend holds the native settings, with URLs that lack the path.
	backend backend
	plugins []*plugin
	// problem, if set, is why the service's routes must be closed.
	problem string
}

// route is a Kong route.
type route struct {
	*object
	service *service // nil if it has none
	plugins []*plugin
	strip   bool
	// policy is what the route does with a request. It is nil if the route is closed.
	policy *policy
	closed *closure
}

// close closes the route, unless there is a reason for that already.
func (r *route) close(format string, args ...any) {
	if r.closed == nil {
		r.policy = nil
		r.closed = &closure{subject: r.subject, reason: fmt.Sprintf(format, args...)}
	}
}

// plugin is an enabled plugin.
type plugin struct {
	*object
	name   string
	config *object
	// services and routes, if not empty, restrict a plugin of a route, consumer or group further.
	services []*service
	routes   []*route
	// effect caches the translation.
	effect *effect
}

// read parses a Kong file.
func read(text string, opts *Options) (*file, error) {
	node, err := locate(text)
	if err != nil {
		return nil, err
	}
	if hasOddKey(node) {
		return nil, errors.New("has a field name that Kong would reject")
	}
	var root map[string]any
	if err := node.Decode(&root); err != nil {
		return nil, fmt.Errorf("is not valid YAML: %w", err)
	}

	f := &file{
		opts:          opts,
		report:        newReport(),
		errors:        respelled(node),
		serviceIndex:  index[*service]{},
		routeIndex:    index[*route]{},
		consumerIndex: index[*consumer]{},
		groupIndex:    index[*group]{},
	}
	f.errors = f.errors[:min(len(f.errors), maxErrors)]
	f.root = f.object("the file", root, fileSchema, nil)

	version := f.root.text(versionKey)
	major, _, _ := strings.Cut(version, ".")
	if !slices.Contains([]string{"1", "2", "3"}, major) {
		return nil, fmt.Errorf("has the _format_version %q, but only 1.1 to 3.0 are supported", version)
	}
	f.legacy = major != "3"
	if f.legacy {
		f.report.add(notes, "", "routes are prioritized as in Kong 2, because the format is %s; "+
			"if you run this file on Kong 3, first upgrade it with `deck file convert`", version)
	}

	f.defaults, _ = mappingOf(f.root.get("_info.defaults"))
	services := f.readRoutes()
	f.readConsumers()
	f.readPlugins(services)
	if fields := f.root.review(); fields != "" {
		for _, r := range f.routes {
			r.close("the file's top level has %s, which is not converted and may restrict access. %s", fields, removeIt)
		}
	}
	return f, nil
}

// removeIt is the remedy for a field that can't be converted.
const removeIt = "If you can do without it, remove it from the Kong file"

func (f *file) readRoutes() (services []*service) {
	upstreams := index[*object]{}
	targets := map[*object][]*object{}
	for _, u := range f.root.objects("upstreams", "upstream", upstreamSchema) {
		upstreams.add(u, u)
		targets[u] = u.objects("targets", "target", targetSchema)
	}
	for _, t := range f.root.objects("targets", "target", targetSchema) {
		for _, u := range upstreams.find(t.get("upstream")) {
			targets[u] = append(targets[u], t)
		}
	}

	for _, o := range f.root.objects("services", "service", serviceSchema) {
		s := newService(o, upstreams, targets)
		services = append(services, s)
		f.serviceIndex.add(o, s)
		for _, r := range o.objects("routes", "route", routeSchema) {
			f.addRoute(r, s)
		}
	}

	for _, o := range f.root.objects("routes", "route", routeSchema) {
		owners := f.serviceIndex.find(o.get("service"))
		if len(owners) == 1 {
			f.addRoute(o, owners[0])
			continue
		}
		r := f.addRoute(o, nil)
		if o.has("service") {
			r.close("the file has %d services named %s. Make it exactly one", len(owners), referenceOf(o.get("service")))
		}
	}
	return services
}

func (f *file) addRoute(o *object, s *service) *route {
	r := &route{object: o, service: s, strip: o.flag("strip_path")}
	f.routeIndex.add(o, r)

	switch {
	case s != nil && !s.flag("enabled"):
		o.note(notes, "left out, because its service is disabled")
	case o.has("protocols") && !speaks(o, httpProtocols...):
		o.note(different, "left out, because Tollgate doesn't proxy %s", strings.Join(o.texts("protocols"), " or "))
	default:
		f.routes = append(f.routes, r)
	}

	if r.grpcOnly() && o.values["strip_path"] == nil {
		r.strip = false // gRPC routes have another default
	}
	if fields := o.review(); fields != "" {
		r.close("%s is not converted and may restrict access. %s", fields, removeIt)
	}
	return r
}

var httpProtocols = []string{"http", "https", "grpc", "grpcs", "ws", "wss"}

// speaks reports whether a route or plugin lists one of the protocols.
func speaks(o *object, protocols ...string) bool {
	return slices.ContainsFunc(o.texts("protocols"), func(p string) bool { return slices.Contains(protocols, p) })
}

func (r *route) grpcOnly() bool {
	return speaks(r.object, "grpc", "grpcs") && !speaks(r.object, "http", "https")
}

func (r *route) httpsOnly() bool {
	return r.has("protocols") && !speaks(r.object, "http", "grpc", "ws")
}

// schemes maps a service's protocol to a URL scheme and a native protocol.
var schemes = map[string]struct{ name, protocol string }{
	"http":  {"http", ""},
	"https": {"https", ""},
	"ws":    {"http", ""},
	"wss":   {"https", ""},
	"grpc":  {"http", "h2c"},
	"grpcs": {"https", "h2"},
}

func newService(o *object, upstreams index[*object], targets map[*object][]*object) *service {
	protocol := o.text("protocol")
	host := o.text("host")
	port := o.text("port")
	path := o.text("path")
	s := &service{object: o}
	if text := o.text("url"); text != "" {
		u, err := url.Parse(text)
		if err != nil || u.Hostname() == "" {
			s.problem = fmt.Sprintf("the url of %s is not valid. Correct it", o.subject)
			u = &url.URL{}
		}
		protocol = u.Scheme
		host = u.Hostname()
		path = u.EscapedPath()
		port = cmp.Or(u.Port(), "80")
		if u.Port() == "" && protocol == "https" {
			port = "443"
		}
	}

	s.name = cmp.Or(o.text("name"), host)
	s.path = cmp.Or(path, "/")
	scheme, known := schemes[protocol]
	s.backend = backend{
		Protocol:         scheme.protocol,
		Timeout:          fmt.Sprintf("%dms", min(max(o.number("read_timeout"), 10), 3_600_000)),
		RewriteRedirects: new(false),
	}

	addresses := o.texts("url", "host", "port", "path")
	if list := upstreams[host]; len(list) > 0 {
		s.balance(list[0], targets[list[0]], scheme.name)
		addresses = append(addresses, list[0].text("host_header"))
		for _, t := range targets[list[0]] {
			addresses = append(addresses, t.text("target"))
		}
	} else {
		s.backend.URL = origin(scheme.name, host, port)
	}

	placeholder := slices.IndexFunc(addresses, isPlaceholder)
	fields := o.review()
	switch {
	case placeholder >= 0:
		s.problem = fmt.Sprintf("the backend's address has the placeholder %s: %s", placeholderIn(addresses[placeholder]), fillIn)
	case s.problem != "":
	case host == "":
		s.problem = o.subject + " has no host. Add one"
	case !known:
		s.problem = fmt.Sprintf("%s speaks %s, but Tollgate only proxies HTTP and gRPC", o.subject, protocol)
	case fields != "":
		s.problem = fmt.Sprintf("%s has %s, which is not converted and may restrict access. %s", o.subject, fields, removeIt)
	case scheme.name == "https" && o.text("tls_verify") != "true":
		o.note(different, "the backend's certificate is verified; if you have your own CA, set --upstream-ca")
	}
	return s
}

var defaultPorts = map[string]string{"http": ":80", "https": ":443"}

func origin(scheme, host, port string) string {
	return scheme + "://" + strings.TrimSuffix(net.JoinHostPort(host, port), defaultPorts[scheme])
}

// balance configures the backend from an upstream.
func (s *service) balance(u *object, targets []*object, scheme string) {
	heaviest := int64(maxWeight)
	fields := u.review()
	for _, t := range targets {
		heaviest = max(heaviest, t.number("weight"))
		fields = cmp.Or(fields, t.review())
	}

	ports := s.backend.addTargets(targets, scheme, heaviest)
	s.backend.setHost(u, scheme, ports)
	s.backend.setBalancing(u)
	s.backend.setHealthCheck(u)

	if len(targets) == 0 {
		s.problem = u.subject + " has no targets. Add one"
	} else if fields != "" {
		s.problem = fmt.Sprintf("%s has %s, which is not converted. %s", u.subject, fields, removeIt)
	}
}

// maxWeight is the highest weight of a native target.
const maxWeight = 1000

// addTargets adds an upstream's targets, and returns their ports. It scales the weights so that heaviest becomes
// maxWeight, rounding up.
func (b *backend) addTargets(targets []*object, scheme string, heaviest int64) (ports set) {
	for _, t := range targets {
		host, port, err := net.SplitHostPort(t.text("target"))
		if err != nil {
			host = strings.Trim(t.text("target"), "[]")
			port = "8000"
		}
		ports.add(port)

		weight := (t.number("weight")*maxWeight + heaviest - 1) / heaviest
		b.Targets = append(b.Targets, target{origin(scheme, host, port), weight})
	}
	return ports
}

// setHost converts an upstream's host_header.
func (b *backend) setHost(u *object, scheme string, ports set) {
	b.Host = u.text("host_header")
	switch {
	case b.Host == "":
		u.note(different, "Host is the target's address rather than the upstream's name")
	case withoutPort(b.Host) != b.Host:
	case len(ports.items) == 1: // Kong appends the target's port
		b.Host += strings.TrimSuffix(":"+ports.items[0], defaultPorts[scheme])
	default:
		u.note(different, "Host is %s without the target's port, because the targets have different ports", b.Host)
	}
}

// setBalancing converts an upstream's load balancing algorithm.
func (b *backend) setBalancing(u *object) {
	switch on := u.text("hash_on"); {
	case on == "header":
		b.Balance = "hash"
		b.HashHeader = u.text("hash_on_header")
	case on != "none":
		b.Balance = "hash"
		if on != "ip" {
			u.note(different, "the target is chosen by the client's address rather than by %s", on)
		}
	case u.text("algorithm") == "least-connections" || u.text("algorithm") == "latency":
		b.Balance = "leastRequests"
	default:
		b.Balance = "roundRobin"
	}
}

// setHealthCheck converts an upstream's active health check.
func (b *backend) setHealthCheck(u *object) {
	const active = "healthchecks.active."
	if interval := u.number(active + "healthy.interval"); interval > 0 && u.text(active+"type") != "tcp" {
		b.HealthCheck = &healthCheck{
			Path:     cmp.Or(u.text(active+"http_path"), "/"),
			Interval: seconds(min(interval, 3600)),
			Timeout:  seconds(min(max(u.number(active+"timeout"), 1), 60)),
		}
		if b.Protocol != "" {
			b.HealthCheck.Path = ""
			b.HealthCheck.GRPC = true
		}
	}
	u.note(different, "Tollgate's own rules decide when a target is unhealthy")
}

func seconds(n int64) string { return strconv.FormatInt(n, 10) + "s" }

// scope lists the entities that a plugin is attached to.
type scope struct {
	services  []*service
	routes    []*route
	consumers []*consumer
	groups    []*group
}

// readPlugins attaches every plugin to its entities, whether it is nested in one or refers to it.
func (f *file) readPlugins(services []*service) {
	for _, s := range services {
		f.attach(s.object, "plugins", scope{services: []*service{s}})
	}
	for _, r := range f.routes {
		f.attach(r.object, "plugins", scope{routes: []*route{r}})
	}
	for _, c := range f.consumers {
		f.attach(c.object, "plugins", scope{consumers: []*consumer{c}})
	}
	for _, g := range f.groups {
		f.attach(g.object, "plugins", scope{groups: []*group{g}})
	}
	f.attach(f.root, "plugins", scope{})
	f.attach(f.root, "consumer_group_plugins", scope{})
}

func (f *file) attach(parent *object, list string, outer scope) {
	shared, _ := mappingOf(f.root.get("_plugin_configs"))
	for _, o := range parent.objects(list, "plugin", pluginSchema) {
		in := scope{
			services:  refer(o, "service", f.serviceIndex, outer.services),
			routes:    refer(o, "route", f.routeIndex, outer.routes),
			consumers: refer(o, "consumer", f.consumerIndex, outer.consumers),
			groups:    refer(o, "consumer_group", f.groupIndex, outer.groups),
		}
		owner := parent.subject
		for _, kind := range []string{"service", "route", "consumer_group", "consumer"} {
			if o.has(kind) {
				owner = kind + " " + referenceOf(o.get(kind))
			}
		}

		p := &plugin{object: o, name: o.text("name"), services: in.services, routes: in.routes}
		o.subject = "global plugin " + p.name
		if owner != f.root.subject {
			o.subject = p.name + " on " + owner
		}

		defaults, ok := mappingOf(shared[o.text("_config")])
		if o.has("_config") && (!ok || defaults == nil) {
			o.invalid("_config", o.get("_config"), "a name in _plugin_configs")
		}
		p.config = f.object(o.subject, o.get("config"), configSchemas[p.name], defaults)

		otherProtocols := o.has("protocols") && !speaks(o, httpProtocols...)
		switch {
		case !o.flag("enabled") || otherProtocols:
			o.note(notes, "left out, because it is disabled or is for other protocols")
		case slices.Contains(f.opts.Without, p.name):
			o.note(different, "left out because of --without")
		default:
			f.place(p, in)
		}
	}
}

// refer returns the entities that a field names, or otherwise if the field is missing.
func refer[T comparable](o *object, name string, ix index[T], otherwise []T) []T {
	if !o.has(name) {
		return otherwise
	}
	return ix.require(o, name, o.get(name))
}

// place adds a plugin to the most specific entities in its scope.
func (f *file) place(p *plugin, in scope) {
	switch {
	case in.consumers != nil:
		for _, c := range in.consumers {
			c.plugins = append(c.plugins, p)
		}
	case in.groups != nil:
		for _, g := range in.groups {
			g.plugins = append(g.plugins, p)
		}
	case in.routes != nil:
		for _, r := range in.routes {
			if in.services == nil || slices.Contains(in.services, r.service) {
				r.plugins = append(r.plugins, p)
			}
		}
	case in.services != nil:
		for _, s := range in.services {
			s.plugins = append(s.plugins, p)
		}
	default:
		f.global = append(f.global, p)
	}
}
