package admin

import (
	"cmp"
	"context"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/console"
	"github.com/tollgate/tollgate/store/catalog"
)

// route is one admin API endpoint.
type route struct {
	method, path string
	// role is the minimum role. The optional raise function returns the role that a particular query requires.
	// If the nodes field is true, callers with a node certificate are also admitted.
	role  Role
	raise func(query) Role
	nodes bool
	// conditional enables If-Match and If-None-Match.
	conditional bool
	params      params
	timeout     time.Duration
	// help is a sentence for docs/api.md.
	help string
	// do handles the request and returns the response body.
	do func(*request) (any, error)
}

// request is an HTTP request with its parsed query and precondition.
type request struct {
	*http.Request
	query query
	cond  catalog.Precondition // only for conditional routes
	w     http.ResponseWriter
	// deadline is when the route times out. It is also applied to reading the body, which a context cannot
	// interrupt.
	deadline time.Time
}

// routes returns the routing table. GET routes also serve HEAD, and a zero timeout means Config.Timeout.
func (s *server) routes() []route {
	put := params{"deploy": boolean, "dryRun": boolean, "name": text, "scheme": text, "endpointServer": repeatedText, "note": text, "diff": boolean, "publicUrl": repeatedText}
	save := params{"key": text, "replace": boolean}
	maps.Copy(save, put)
	show := params{"deployed": boolean, "secrets": boolean}
	return []route{
		{method: http.MethodGet, path: api.ClusterPath, role: RoleRead, params: params{"clocks": boolean}, do: s.getCluster,
			help: "Lists the nodes with their roles, addresses and versions."},
		{method: http.MethodGet, path: api.SelfPath, role: RoleRead, nodes: true, do: s.getSelf,
			help: "Shows the node that answers."},
		{method: http.MethodGet, path: api.WhoamiPath, role: RoleMetrics, do: s.whoami,
			help: "Shows the name and the role of the token."},
		{method: http.MethodPost, path: api.JoinPath, role: RoleAdmin, nodes: true, timeout: s.JoinTimeout, do: s.join,
			help: "Adds a node. A node with `--join` sends this request itself."},
		{method: http.MethodPost, path: api.LeavePath, role: RoleAdmin, do: s.leave,
			help: "Removes a node: `{\"id\": \"n3\"}`."},
		{method: http.MethodPost, path: api.TransferPath, role: RoleAdmin, do: s.transfer,
			help: "Makes another node the leader: `{\"id\": \"n2\"}`, or `{}` for any."},
		{method: http.MethodGet, path: api.OverviewPath, role: RoleRead, do: s.getOverview,
			help: "Shows [how all domains do](monitor.md#overview), those in trouble first."},
		{method: http.MethodGet, path: api.CertificatesPath, role: RoleRead, do: s.getCertificates,
			help: "Lists the certificates that nodes show, those that end first at the top."},
		{method: http.MethodGet, path: api.RecentEventsPath, role: RoleRead, do: s.recentEvents,
			help: "Lists the last 1,000 [events](quotas.md#tell-clients-and-yourself) since the node started."},
		{method: http.MethodGet, path: api.DomainsPath, role: RoleRead, params: params{"ratelimit": boolean}, do: s.listDomains,
			help: "Lists all domains, or with `ratelimit=true` those of the [rate limit service](ratelimit.md)."},
		{method: http.MethodGet, path: api.ProductsPath, role: RoleRead, do: s.listProducts,
			help: "Lists all [products](products.md) with their APIs. The calls below treat a product as a domain."},
		{method: http.MethodPost, path: api.DomainsPath, role: RoleRead, raise: saving, conditional: true, params: save, do: s.postDomain,
			help: "Saves the document in the body as a draft. The document, or `key`, names the domain. The header `Tollgate-Files` may name the files that the document comes from."},
		{method: http.MethodGet, path: api.DomainsPath + "/{key}", role: RoleRead, raise: showing, params: show, do: s.getDomain,
			help: "Returns the draft of a domain, in YAML for `Accept: application/yaml`."},
		{method: http.MethodPut, path: api.DomainsPath + "/{key}", role: RoleRead, raise: saving, conditional: true, params: put, do: s.putDomain,
			help: "Saves the document in the body as the draft of this domain."},
		{method: http.MethodDelete, path: api.DomainsPath + "/{key}", role: RoleAdmin, conditional: true, params: params{"confirm": text}, do: s.deleteDomain,
			help: "Deletes a domain with its quotas and consumers."},
		{method: http.MethodPost, path: api.DomainsPath + "/{key}/deploy", role: RoleDeploy, conditional: true, do: s.deployDomain,
			help: "Makes the draft live, or an older revision: `{\"revision\": 7}`."},
		{method: http.MethodPost, path: api.DomainsPath + "/{key}/clone", role: RoleDeploy, do: s.cloneDomain,
			help: "Copies the draft to a new domain: `{\"key\": \"copy\"}`."},
		{method: http.MethodGet, path: api.DomainsPath + "/{key}/quota", role: RoleRead, params: params{"caller": text, "top": text, "nearest": boolean, "holders": boolean}, do: s.getQuota,
			help: "Shows the use of each quota."},
		{method: http.MethodPost, path: api.DomainsPath + "/{key}/quota/reset", role: RoleAdmin, do: s.resetQuota,
			help: "Ends the running window of a quota: `{\"window\": 86400}`, and `endpoint`, `by`, `shadow`, `caller`, `windowId` where they apply."},
		{method: http.MethodPost, path: api.DomainsPath + "/{key}/quota/adjust", role: RoleAdmin, do: s.adjustQuota,
			help: "Changes the maximum of the running window: the same fields and `\"add\": 1000`."},
		{method: http.MethodGet, path: api.DomainsPath + "/{key}/consumers", role: RoleRead, params: params{"after": text, "limit": text, "search": text, "plan": text, "label": text, "suspended": boolean}, do: s.listConsumers,
			help: "Lists the consumers of a domain or product."},
		{method: http.MethodPost, path: api.DomainsPath + "/{key}/consumers", role: RoleAdmin, params: params{"dryRun": boolean}, do: s.importConsumers,
			help: "Creates and changes many consumers, all or none: `{\"consumers\": [{\"id\": \"kim\", \"plan\": \"pro\", \"sha256\": [\"…\"]}]}`. A consumer can also have `name`, `labels` and `suspended`. `clearLabels`, beside `consumers`, lists labels to remove from those that don't set them."},
		{method: http.MethodGet, path: api.DomainsPath + "/{key}/consumers/{id}", role: RoleRead, do: s.getConsumer,
			help: "Shows a consumer and the prefixes of its keys."},
		{method: http.MethodPut, path: api.DomainsPath + "/{key}/consumers/{id}", role: RoleAdmin, do: s.putConsumer,
			help: "Creates or changes a consumer: `{\"name\": \"Kim\", \"plan\": \"pro\"}`, also `labels`, `claimValue` and `suspended`. Fields that are left out stay."},
		{method: http.MethodDelete, path: api.DomainsPath + "/{key}/consumers/{id}", role: RoleAdmin, do: s.deleteConsumer,
			help: "Deletes a consumer with its keys."},
		{method: http.MethodPost, path: api.DomainsPath + "/{key}/consumers/{id}/keys", role: RoleAdmin, do: s.postKey,
			help: "Creates an API key. Only this response contains the `key`. `{\"sha256\": \"…\"}` adds one that the client has already; `prefix` is the name of a key that another region has created."},
		{method: http.MethodDelete, path: api.DomainsPath + "/{key}/consumers/{id}/keys/{prefix}", role: RoleAdmin, do: s.deleteKey,
			help: "Deletes an API key."},
		{method: http.MethodPost, path: api.DomainsPath + "/{key}/move", role: RoleAdmin, do: s.moveConsumers,
			help: "Moves the consumers of a domain to a product, with their keys: `{\"to\": \"partners\"}`."},
		{method: http.MethodGet, path: api.DomainsPath + "/{key}/diff", role: RoleRead, params: params{"from": text, "to": text}, do: s.diffDomain,
			help: "Compares the draft with the live document, or two revisions."},
		{method: http.MethodGet, path: api.DomainsPath + "/{key}/revisions", role: RoleRead, do: s.listRevisions,
			help: "Lists the saved revisions of a domain."},
		{method: http.MethodGet, path: api.DomainsPath + "/{key}/revisions/{n}", role: RoleRead, raise: showing, params: params{"secrets": boolean}, do: s.getRevision,
			help: "Returns the document of a revision."},
		{method: http.MethodGet, path: api.UsagePath, role: RoleRead, do: s.getUsage,
			params: params{"domain": text, "month": text, "from": text, "to": text, "timeZone": text, "by": text, "caller": text, "window": text},
			help:   "Adds up what callers of a `domain` or product [have used](usage.md): in a `month` such as `2026-12`, or between `from` and `to`."},
		{method: http.MethodGet, path: api.DomainsPath + "/{key}/stats", role: RoleRead, params: params{"from": text, "to": text, "step": text, "endpoint": text}, do: s.getStats,
			help: "Shows [statistics](monitor.md#statistics) of all nodes."},
		{method: http.MethodGet, path: api.RegionsPath, role: RoleRead, do: s.getRegions,
			help: "Lists the [regions](regions.md) that share quotas with this one, and the units of each quota."},
		{method: http.MethodDelete, path: api.RegionsPath + "/{name}", role: RoleAdmin, do: s.removeRegion,
			help: "Has this region no longer wait for one [that is lost](regions.md#a-lost-region)."},
		{method: http.MethodGet, path: api.AuditPath, role: RoleRead, params: params{"limit": text}, do: s.getAudit,
			help: "Lists who changed what, the newest change first."},
		{method: http.MethodPost, path: api.RestorePath, role: RoleAdmin, params: params{"confirm": boolean}, timeout: restoreTimeout, do: s.restore,
			help: "Replaces all domains, quotas and consumers by those of the backup in the body."},
		{method: http.MethodPost, path: api.ExplainPath, role: RoleRead, do: s.explain,
			help: "Shows what the node would do with a request: `{\"method\": \"GET\", \"url\": \"/shop/items/7\"}`."},
	}
}

// saving returns the role that an import requires. A dry run only needs read access.
func saving(q query) Role {
	if q.is("dryRun") {
		return RoleRead
	}
	return RoleDeploy
}

// showing returns the role that an export requires.
func showing(q query) Role {
	if q.is("secrets") {
		return RoleAdmin
	}
	return RoleRead
}

// mount registers all routes. The patterns omit the method, because the mux's own 404 and 405 responses don't
// use our error format.
func (s *server) mount() {
	byPath := map[string]map[string]route{}
	for _, rt := range s.routes() {
		if byPath[rt.path] == nil {
			byPath[rt.path] = map[string]route{}
		}
		byPath[rt.path][rt.method] = rt
	}
	for path, methods := range byPath {
		s.mux.Handle(path, s.dispatch(methods))
	}
	s.mountProbes()
	s.mountEvents()
	s.mountBackup()
	s.mountConsole()
	s.mux.HandleFunc("/", s.noSuchCall)
}

// dispatch returns a handler that selects one path's route by method.
func (s *server) dispatch(methods map[string]route) http.Handler {
	allowed := slices.Collect(maps.Keys(methods))
	if _, ok := methods[http.MethodGet]; ok {
		allowed = append(allowed, http.MethodHead)
	}
	slices.Sort(allowed)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		method := r.Method
		if method == http.MethodHead {
			method = http.MethodGet
		}
		rt, ok := methods[method]
		if !ok {
			s.reject(w, r, methodNotAllowed(w, r, allowed))
			return
		}
		s.serve(w, r, rt)
	})
}

// serve runs a route with its timeout and writes the response.
func (s *server) serve(w http.ResponseWriter, r *http.Request, rt route) {
	timeout := rt.timeout
	if timeout == 0 {
		timeout = s.Timeout
	}
	if r.ContentLength > 0 { // a large body takes longer to replicate
		timeout += time.Duration(r.ContentLength/minBytesPerSecond) * time.Second
	}
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	deadline, _ := ctx.Deadline()
	req := &request{Request: r.WithContext(ctx), w: w, deadline: deadline}

	response, err := s.do(req, rt)
	if err != nil {
		s.reject(w, r, err)
		return
	}
	s.respond(w, r, response)
}

// do authorizes a request, parses its query and preconditions, and calls the handler.
func (s *server) do(r *request, rt route) (_ any, err error) {
	if err := s.permit(r.Request, rt.role, rt.nodes); err != nil {
		return nil, err
	}
	if r.query, err = rt.params.read(r.URL.RawQuery); err != nil {
		return nil, err
	}
	if rt.raise != nil {
		if err := s.permit(r.Request, rt.raise(r.query), false); err != nil {
			return nil, err
		}
	}
	switch {
	case rt.conditional:
		if r.cond, err = precondition(r.Header); err != nil {
			return nil, err
		}
	case !reads(r.Request):
		if err := rejectPrecondition(r.Header); err != nil {
			return nil, err
		}
	}
	return rt.do(r)
}

// getOnly restricts a handler to GET and HEAD.
func (s *server) getOnly(h http.HandlerFunc) http.Handler {
	return s.only(h, http.MethodGet, http.MethodHead)
}

// only restricts a handler to the given methods.
func (s *server) only(h http.HandlerFunc, methods ...string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !slices.Contains(methods, r.Method) {
			s.reject(w, r, methodNotAllowed(w, r, methods))
			return
		}
		h(w, r)
	})
}

func (s *server) noSuchCall(w http.ResponseWriter, r *http.Request) {
	s.reject(w, r, notFound("no such call: %s %s; the calls are those of /v1/cluster, /v1/domains and /v1/explain, and /healthz, /readyz, /metrics", r.Method, printable(r.URL.Path)))
}

func methodNotAllowed(w http.ResponseWriter, r *http.Request, allowed []string) error {
	list := strings.Join(allowed, ", ")
	w.Header().Set("Allow", list)
	return rejection(http.StatusMethodNotAllowed, "%s is not a method of %s; allowed: %s", printable(r.Method), printable(r.URL.Path), list)
}

// Call describes an admin API endpoint for docs/api.md.
type Call struct {
	Method, Path string
	// Role is the required role, or empty if no token is needed.
	Role Role
	// With maps a boolean parameter to the role that is required when the parameter is true. It only lists
	// roles that differ from Role.
	With map[string]Role
	// Params lists the query parameter names.
	Params []string
	// Help is a Markdown sentence, with links relative to the docs directory.
	Help string
}

// Calls lists every endpoint: the routing table, followed by streams, probes and the console.
func Calls() []Call {
	var all []Call
	for _, rt := range (&server{}).routes() {
		c := Call{Method: rt.method, Path: rt.path, Role: rt.role, With: map[string]Role{}, Params: slices.Sorted(maps.Keys(rt.params)), Help: rt.help}
		if rt.raise != nil {
			c.Role = rt.raise(query{})
			for _, name := range c.Params {
				if role := rt.raise(query{name: "true"}); role != c.Role {
					c.With[name] = role
				}
			}
		}
		all = append(all, c)
	}
	return append(all,
		Call{Method: http.MethodGet, Path: api.EventsPath, Role: RoleRead, Help: "Sends [events](quotas.md#tell-clients-and-yourself) as they happen (server-sent events)."},
		Call{Method: http.MethodGet, Path: api.BackupPath, Role: RoleAdmin, Help: "Returns a backup of the cluster."},
		Call{Method: http.MethodGet, Path: api.MetricsPath, Role: RoleMetrics, Help: "Returns the [metrics](monitor.md) of the node for Prometheus."},
		Call{Method: http.MethodGet, Path: api.ReadyPath, Help: "Returns 200 if the node serves requests, else 503; a line for each check."},
		Call{Method: http.MethodGet, Path: api.HealthPath, Help: "Returns 200 while the process runs."},
		Call{Method: http.MethodGet, Path: console.Path, Help: "Shows the [console](monitor.md#console)."},
	)
}

// ParamHelp documents each query parameter.
var ParamHelp = map[string]string{
	"after":          "ID of the last consumer of the previous page",
	"by":             "adds usage up by `consumer`, `endpoint`, `plan`, `day`, `month` or `label:NAME`",
	"caller":         "shows the counters or the usage of this caller",
	"clocks":         "`true` adds `clockAheadSeconds` to each node",
	"confirm":        "the key of the domain to delete; for a restore, `true` replaces the domains of the cluster",
	"deploy":         "`true` also makes the draft live",
	"deployed":       "`true` returns the live document in place of the draft",
	"diff":           "`true` adds the changes to the response of a dry run",
	"domain":         "key of the domain or product",
	"dryRun":         "`true` checks the document and saves nothing",
	"endpoint":       "statistics of one endpoint, such as `GET /items/{id}`",
	"endpointServer": "URL of the backend; for an endpoint of its own, `GET /x=URL`. It may be repeated",
	"from":           "first revision to compare; for statistics, the first second in Unix time (default: an hour before `to`); for usage, a day such as `2026-12-24`, or a time",
	"holders":        "`true` adds the units that each node holds",
	"key":            "key of the domain",
	"label":          "consumers with this label: `NAME` or `NAME=VALUE`",
	"limit":          "number of entries, up to 10,000 (default for consumers: 1,000)",
	"month":          "month of the usage, such as `2026-12`",
	"name":           "name of the domain",
	"nearest":        "`true` makes `top` list the callers with the smallest part of their maximum left",
	"note":           "text for the list of revisions",
	"plan":           "consumers with this plan",
	"ratelimit":      "`true` lists the domains of the rate limit service instead",
	"publicUrl":      "[public URL](publish.md#public-urls) of the domain, may be given several times; `document` stands for the URLs that the document itself names",
	"replace":        "`true` replaces a draft with another title",
	"scheme":         "`http`, `https` or `http,https`",
	"search":         "consumers with this text in the ID, the name, a label or the prefix of a key",
	"secrets":        "`true` returns secrets in place of `********`",
	"step":           "seconds in a step of the statistics: 60, 600 or 86400 (default: the shortest that is still stored since `from`)",
	"suspended":      "`true` lists only the consumers that are suspended",
	"to":             "second revision to compare; for statistics, the end in Unix time (default: now); for usage as `from`",
	"timeZone":       "time zone in which days and months begin, such as `Asia/Seoul`; default: that of the quotas, or `UTC` if they have several",
	"top":            "number of callers with the most calls to list, up to 1,000",
	"window":         "adds up only conditions with this window: the unit of their period, or their `resetTimeSeconds`",
}

// mountProbes registers the health, readiness and metrics endpoints. They ignore the query string, since probes
// often add one.
func (s *server) mountProbes() {
	s.mux.Handle(api.HealthPath, s.probe(func(w http.ResponseWriter, _ *http.Request) {
		plain(w, http.StatusOK, "ok\n")
	}))
	s.mux.Handle(api.ReadyPath, s.probe(s.ready))
	if s.Gatherer != nil {
		metrics := promhttp.HandlerFor(s.Gatherer, promhttp.HandlerOpts{})
		s.mux.Handle(api.MetricsPath, s.getOnly(func(w http.ResponseWriter, r *http.Request) {
			if err := s.permit(r, RoleMetrics, false); err != nil {
				s.reject(w, r, err)
				return
			}
			metrics.ServeHTTP(w, r)
		}))
	}
}

// probe wraps a health check handler. It also allows OPTIONS, which HAProxy's checks use by default.
func (s *server) probe(h http.HandlerFunc) http.Handler {
	return s.only(h, http.MethodGet, http.MethodHead, http.MethodOptions)
}

// ready writes one line per check, with its name and either "ok" or the problem.
func (s *server) ready(w http.ResponseWriter, _ *http.Request) {
	checks, ready := s.Control.Ready()
	var lines strings.Builder
	for _, c := range checks {
		state := "ok"
		if said := cmp.Or(c.Problem, c.Note); said != "" {
			state = strings.Join(strings.Fields(said), " ") // keep each check on one line
		}
		lines.WriteString(c.Name + ": " + state + "\n")
	}
	status := http.StatusOK
	if !ready {
		status = http.StatusServiceUnavailable
		w.Header().Set("Retry-After", "1")
	}
	plain(w, status, lines.String())
}

func plain(w http.ResponseWriter, status int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, text)
}

// isConsole reports whether path belongs to the console. Its static files are public, because they contain no
// data and a browser has no token when it loads them.
func isConsole(path string) bool { return strings.HasPrefix(path+"/", console.Path) }

// mountConsole registers the web console.
func (s *server) mountConsole() {
	serve := s.getOnly(console.Handler(s.noSuchCall))
	s.mux.Handle(console.Path, serve)
	s.mux.Handle(strings.TrimSuffix(console.Path, "/"), serve)
}

// whoami returns the name and role of the request's token.
func (s *server) whoami(r *request) (any, error) {
	caller := callerOf(r.Request)
	return api.Whoami{Name: caller.Name, Role: string(caller.Role)}, nil
}
