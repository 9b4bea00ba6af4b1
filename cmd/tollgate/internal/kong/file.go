package kong

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// service is a Kong service, which corresponds to a backend.
type service struct {
	*object
	name string
	// These are the parts of the service's URL. The path is stored without a trailing slash, and the slash
	// field records whether it had one.
	protocol, host, path string
	slash                bool
	port                 int64
	plugins              []*plugin
	// rejection, if set, is why none of the service's routes can be converted.
	rejection string
}

// route is a Kong route.
type route struct {
	*object
	name    string
	service *service
	hosts   []string
	// locations lists the hosts that serve the route after conversion.
	locations     []string
	paths         []path
	methods       []string
	strip         bool
	preserveHost  bool
	httpsOnly     bool
	regexPriority int64
	created       int64
	plugins       []*plugin
	// rejection, if set, is why the route cannot be converted.
	rejection string
	// published is true if the route is reachable at one or more of its locations.
	published bool
}

// path is one of a route's paths.
type path struct {
	text  string
	regex *regexp.Regexp
}

// plugin is a global plugin or one attached to an entity.
type plugin struct {
	*object
	name   string
	config *object
}

// upstream lists the targets behind a service's host.
type upstream struct {
	*object
	name    string
	targets []*object
}

// file is a parsed Kong file.
type file struct {
	root *object
	// old is true for formats before 3.0, which don't mark regular expressions with ~.
	old       bool
	services  []*service
	routes    []*route
	upstreams map[string]*upstream
	plugins   []*plugin // global plugins
	consumers []*consumer
	groups    []*group
	configs   map[string]any // from _plugin_configs
	report    *report
	// allKeyed is true if every route requires an API key. In that case, the shared field contains the global
	// limits.
	allKeyed bool
	shared   []limit
	// plans contains the consumer and group limits, and planOf maps each consumer to its plan.
	plans  []plan
	planOf map[*consumer]string
}

// read parses a Kong file.
func read(text []byte, opts *Options, rep *report) (*file, error) {
	var root map[string]any
	var document yaml.Node
	dec := yaml.NewDecoder(bytes.NewReader(text))
	err := dec.Decode(&document)
	if err == nil {
		err = document.Decode(&root)
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("is neither YAML nor JSON: %w", err)
	}
	var more any
	if dec.Decode(&more); more != nil {
		return nil, errors.New("has several YAML documents, and Kong reads one: join them with `deck file merge`")
	}
	validationErrors := changedTexts(&document)
	validationErrors = validationErrors[:min(len(validationErrors), maxValidationErrors)]
	f := &file{root: (&object{validationErrors: &validationErrors}).child("", root, nil), upstreams: map[string]*upstream{}, report: rep}
	version := f.root.text("_format_version")
	if version == "" {
		return nil, errors.New("has no _format_version: it is not a file of Kong or decK. `deck gateway dump` writes one")
	}
	major, _, _ := strings.Cut(version, ".")
	if !slices.Contains([]string{"1", "2", "3"}, major) {
		return nil, fmt.Errorf("has the _format_version %s: 1.1 to 3.0 are known", version)
	}
	f.old = major != "3"
	f.root.get("_transform")
	defaults := f.root.inner("_info").inner("defaults")
	of := func(entity string) map[string]any { m, _ := defaults.get(entity).(map[string]any); return m }
	f.configs, _ = f.root.get("_plugin_configs").(map[string]any)

	for _, o := range f.root.objects("upstreams", "upstream", of("upstream")) {
		f.upstreams[o.text("name")] = &upstream{o, o.text("name"), o.objects("targets", "target", of("target"))}
	}
	for _, o := range f.root.objects("targets", "target", of("target")) {
		if u := f.upstreams[o.reference("upstream")]; u != nil {
			u.targets = append(u.targets, o)
		}
	}
	for _, o := range f.root.objects("services", "service", of("service")) {
		s := f.service(o)
		f.services = append(f.services, s)
		for _, r := range o.objects("routes", "route", of("route")) {
			if r.text("name") == "" {
				r.subject += " of " + o.subject
			}
			f.route(r, s, opts)
		}
	}
	for _, o := range f.root.objects("routes", "route", of("route")) {
		f.route(o, f.serviceOf(o.reference("service")), opts)
	}
	f.spread()
	f.readConsumers()
	f.scoped(f.root.objects("plugins", "plugin", nil))
	f.scoped(f.root.objects("consumer_group_plugins", "plugin", nil))
	return f, nil
}

func (f *file) serviceOf(reference string) *service {
	i := slices.IndexFunc(f.services, func(s *service) bool {
		return reference != "" && (s.name == reference || textOf(s.members["id"]) == reference)
	})
	if i < 0 {
		return nil
	}
	return f.services[i]
}

// service reads a service. Its url field is shorthand for protocol, host, port and path.
func (f *file) service(o *object) *service {
	s := &service{object: o, name: o.text("name"), protocol: "http", host: o.text("host"), path: o.text("path"), port: 80}
	if p := o.text("protocol"); p != "" {
		s.protocol = p
	}
	if s.protocol == "https" || s.protocol == "grpcs" {
		s.port = 443
	}
	s.port = o.number("port", s.port)
	if text := o.text("url"); text != "" {
		u, err := url.Parse(text)
		if err != nil || u.Hostname() == "" {
			s.rejection = fmt.Sprintf("the url of its service is %q, must be the URL of a backend", text)
		} else {
			s.protocol, s.host, s.path, s.port = u.Scheme, u.Hostname(), u.Path, 80
			if u.Scheme == "https" || u.Scheme == "grpcs" {
				s.port = 443
			}
			if port, err := strconv.Atoi(u.Port()); err == nil {
				s.port = int64(port)
			}
		}
	}
	if s.name == "" {
		s.name = s.host
	}
	s.slash = strings.HasSuffix(s.path, "/")
	s.path = strings.TrimRight(s.path, "/")
	o.known("enabled", "retries", "connect_timeout", "write_timeout", "read_timeout") // handled by reportService
	switch {
	case isReference(s.host) || isReference(o.text("url")):
		s.rejection = "the address of its service is a reference to a value elsewhere: write the address into the file, or run `deck file render` with the variables"
	case s.rejection != "":
	case s.host == "":
		s.rejection = "its service has no host"
	case !slices.Contains([]string{"http", "https", "grpc", "grpcs"}, s.protocol):
		s.rejection = fmt.Sprintf("it speaks %s: Tollgate forwards HTTP and gRPC", s.protocol)
	}
	s.plugins = f.pluginsOf(o)
	return s
}

// pathChars matches a literal path in formats before 3.0. Anything else is a regular expression.
var pathChars = regexp.MustCompile(`^[a-zA-Z0-9.\-_~/%]*$`)

// plainPath matches a path that can occur in a request. It excludes *, which suggests another gateway's pattern
// syntax.
var plainPath = regexp.MustCompile(`^([a-zA-Z0-9.\-_~/!$&'()+,;=:@]|%[0-9a-fA-F]{2})*$`)

// emptyOrDots matches segments that Kong also rejects.
var emptyOrDots = regexp.MustCompile(`//|/\.\.?(/|$)`)

// route reads a route.
func (f *file) route(o *object, s *service, opts *Options) {
	r := &route{object: o, service: s, name: o.text("name"), hosts: o.texts("hosts"), strip: o.flag("strip_path", true), preserveHost: o.flag("preserve_host", false),
		regexPriority: o.number("regex_priority", 0), created: o.number("created_at", 0), plugins: f.pluginsOf(o)}
	f.routes = append(f.routes, r)
	for _, m := range o.texts("methods") {
		if m = strings.ToUpper(m); !slices.Contains(methods, m) {
			f.report.add(missing, o.subject, "the method %s: endpoints have %s", m, strings.Join(methods, ", "))
		}
		r.methods = append(r.methods, m)
	}
	reject := func(format string, args ...any) {
		if r.rejection == "" {
			r.rejection = fmt.Sprintf(format, args...)
		}
	}
	if s == nil {
		reject("it has no service: Kong answers only with plugins there")
	}
	for _, text := range o.texts("paths") {
		expression, isRegex := strings.CutPrefix(text, "~")
		if f.old && !isRegex {
			isRegex = !pathChars.MatchString(text)
		}
		p := path{text: text}
		if isRegex {
			var err error
			if p.regex, err = regexp.Compile(expression); err != nil {
				reject("the regular expression %s has parts that Go does not know: write the route with other paths", text)
				expression, p.regex = widened(expression)
			}
			p.text = expression
		}
		switch {
		case isReference(text):
			reject("the path %s is a reference to a value elsewhere", text)
		case !strings.HasPrefix(strings.TrimPrefix(p.text, "^"), "/"):
			o.validationError("paths", text, "a path that begins with /, or with ~/ for a regular expression")
		case !isRegex && emptyOrDots.MatchString(text):
			o.validationError("paths", text, "a path without empty segments, . and ..")
		case !isRegex && !plainPath.MatchString(text):
			reject("no request has the path %s: a regular expression begins with ~", text)
		}
		r.paths = append(r.paths, p)
	}
	for _, field := range []string{"headers", "snis", "sources", "destinations", "expression"} {
		if o.has(field) {
			others := "" // other routes' paths stay open
			if len(r.paths) == 0 {
				others = ". Until then, other routes may take its requests"
			}
			reject("it selects requests by %s: Tollgate selects them by host, path and method. Give the route a host or a path of its own%s", field, others)
		}
	}
	protocols := o.texts("protocols")
	for _, p := range protocols {
		if !slices.Contains([]string{"http", "https", "grpc", "grpcs", "ws", "wss"}, p) {
			reject("it is for %s: Tollgate forwards HTTP and gRPC", p)
		}
	}
	r.httpsOnly = len(protocols) > 0 && !slices.Contains(protocols, "http") && !slices.Contains(protocols, "grpc") && !slices.Contains(protocols, "ws")
	if o.text("path_handling") == "v1" {
		f.report.add(differs, o.subject, "path_handling is v1, which joins slashes in another way: the backend gets the path as with v0")
	}
	o.known("https_redirect_status_code", "request_buffering", "response_buffering")
	f.locations(r, opts, reject)
}

// locations determines the hosts that serve a route.
func (f *file) locations(r *route, opts *Options, reject func(string, ...any)) {
	if len(r.hosts) == 0 {
		if r.locations = opts.Hosts; len(r.locations) == 0 {
			reject("it has no hosts, so Kong takes requests for any host: --host says where clients call")
		} else {
			f.report.add(differs, r.subject, "Kong takes requests for any host, Tollgate those for %s", strings.Join(opts.Hosts, ", "))
		}
		return
	}
	for _, h := range r.hosts {
		host, port, err := net.SplitHostPort(h)
		if err != nil {
			host = h
		} else {
			f.report.add(differs, r.subject, "the host is compared without the port %s", port)
		}
		switch {
		case isReference(h):
			reject("the host %s is a reference to a value elsewhere", h)
		case strings.Contains(strings.TrimPrefix(host, "*."), "*"):
			reject("the host %s has its * at the end: name the hosts", h)
		case strings.HasPrefix(host, "*."):
			f.report.add(differs, r.subject, "%s matches one label, so not a.b%s", h, strings.TrimPrefix(host, "*"))
		}
		r.locations = append(r.locations, strings.ToLower(host))
	}
}

// spread extends each wildcard route to the matching hosts that other routes name explicitly.
func (f *file) spread() {
	var named []string
	for _, r := range f.routes {
		named = append(named, r.locations...)
	}
	for _, r := range f.routes {
		for _, location := range slices.Clone(r.locations) {
			below, wild := strings.CutPrefix(location, "*")
			for _, host := range named {
				if wild && !strings.HasPrefix(host, "*") && strings.HasSuffix(host, below) && !r.isAt(host) {
					r.locations = append(r.locations, host)
				}
			}
		}
	}
}

// pluginsOf reads the plugins nested in an entity.
func (f *file) pluginsOf(o *object) (list []*plugin) {
	for _, p := range o.objects("plugins", "plugin", nil) {
		if made := f.plugin(p, o.subject); made != nil {
			list = append(list, made)
		}
	}
	return list
}

// plugin reads a plugin, or returns nil if it is disabled.
func (f *file) plugin(o *object, owner string) *plugin {
	p := &plugin{object: o, name: o.text("name")}
	o.subject = strings.TrimSpace(owner + " " + p.name)
	o.known("protocols", "run_on", "ordering")
	if !o.flag("enabled", true) {
		f.report.add(missing, o.subject, "the plugin is disabled")
		return nil
	}
	defaults, _ := f.configs[o.text("_config")].(map[string]any)
	p.config = o.child(o.subject, o.get("config"), defaults)
	return p
}

// scoped attaches top-level plugins to the entities that they reference.
func (f *file) scoped(list []*object) {
	for _, o := range list {
		routeName, serviceName, consumerName, groupName := o.reference("route"), o.reference("service"), o.reference("consumer"), o.reference("consumer_group")
		owner := "global plugin"
		switch {
		case consumerName != "":
			owner = "consumer " + consumerName
		case groupName != "":
			owner = "consumer group " + groupName
		case routeName != "":
			owner = "route " + routeName
		case serviceName != "":
			owner = "service " + serviceName
		}
		p := f.plugin(o, owner)
		if p == nil {
			continue
		}
		if only := or(routeName, serviceName); only != "" && consumerName+groupName != "" {
			f.report.add(differs, p.subject, "the plugin is for all requests of these consumers, not only for those to %s", only)
		}
		found := false
		switch {
		case consumerName != "":
			for _, c := range f.consumers {
				if c.is(consumerName) {
					c.plugins, found = append(c.plugins, p), true
				}
			}
		case groupName != "":
			for _, g := range f.groups {
				if g.is(groupName) {
					g.plugins, found = append(g.plugins, p), true
				}
			}
		case routeName != "":
			for _, r := range f.routes {
				if r.name == routeName || textOf(r.members["id"]) == routeName {
					r.plugins, found = append(r.plugins, p), true
				}
			}
		case serviceName != "":
			if s := f.serviceOf(serviceName); s != nil {
				s.plugins, found = append(s.plugins, p), true
			}
		default:
			f.plugins, found = append(f.plugins, p), true
		}
		if !found {
			f.report.add(missing, p.subject, "the file does not have the entity that the plugin is for")
		}
	}
}
