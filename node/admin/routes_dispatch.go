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
)

// apisPath is an alias of api.DomainsPath, and the spelling that the docs show. Our own clients keep sending
// api.DomainsPath, because nodes of earlier releases don't know the alias.
const apisPath = "/v1/apis"

// loggedPath returns the request's path with the alias resolved, so that one search of the log finds every
// request to a route.
func loggedPath(r *http.Request) string {
	if rest, ok := strings.CutPrefix(r.URL.Path, apisPath); ok && (rest == "" || rest[0] == '/') {
		return api.DomainsPath + rest
	}
	return r.URL.Path
}

// mount registers all routes. The patterns omit the method, because the mux's own 404 and 405 responses don't
// use our error format.
func (s *server) mount() {
	routes := map[string]map[string]route{}
	for _, rt := range s.routes() {
		if routes[rt.path] == nil {
			routes[rt.path] = map[string]route{}
		}
		routes[rt.path][rt.method] = rt
	}

	for path, methods := range routes {
		s.mux.Handle(path, s.dispatch(methods))
		if rest, ok := strings.CutPrefix(path, api.DomainsPath); ok {
			s.mux.Handle(apisPath+rest, s.dispatch(methods))
		}
	}

	s.mountProbes()
	s.mountEvents()
	s.mountBackup()
	s.mountConsole()
	s.mux.HandleFunc("/", s.noSuchRoute)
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
	req := &request{Request: r.WithContext(ctx), w: w, deadline: deadline, memory: s.memory.Begin()}
	defer req.finish()
	w = pacedWriter{w, req}

	response, err := s.do(req, rt)
	if err != nil && !time.Now().Before(deadline) {
		err = blameTimeout(err)
	}
	if lacksMemory(err) {
		s.overloads.Inc()
	}

	switch {
	case err == nil:
		s.respond(w, r, response)
	case req.unread && r.ProtoMajor == 1:
		s.rejectUnread(w, r, err)
	default:
		s.reject(w, r, err)
	}
}

// do authorizes a request, parses its query and preconditions, and calls the handler.
func (s *server) do(r *request, rt route) (_ any, err error) {
	if err := s.permit(r.Request, rt.role, rt.scope, rt.nodes); err != nil {
		return nil, err
	}
	if r.query, err = rt.params.read(r.URL.RawQuery); err != nil {
		return nil, err
	}
	if rt.raise != nil {
		if err := s.permit(r.Request, rt.raise(r.query), rt.scope, false); err != nil {
			return nil, err
		}
	}

	switch {
	case rt.conditional:
		if r.cond, err = precondition(r.Header); err != nil {
			return nil, err
		}
	case rt.creates:
		if r.cond, err = creationPrecondition(r.Header); err != nil {
			return nil, err
		}
	case !isReadOnly(r.Request):
		if err := rejectPrecondition(r.Header); err != nil {
			return nil, err
		}
	}

	if rt.queue != nil {
		if err := r.enter(rt.queue); err != nil {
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

func (s *server) noSuchRoute(w http.ResponseWriter, r *http.Request) {
	s.reject(w, r, notFound(
		"no such route: %s %s; the admin API includes /v1/cluster, /v1/apis, /v1/explain, /healthz, "+
			"/readyz and /metrics",
		r.Method, printable(r.URL.Path)))
}

func methodNotAllowed(w http.ResponseWriter, r *http.Request, allowed []string) error {
	list := strings.Join(allowed, ", ")
	w.Header().Set("Allow", list)
	return rejection(http.StatusMethodNotAllowed, "method %s is not allowed for %s; allowed: %s",
		printable(r.Method), printable(r.URL.Path), list)
}

// mountProbes registers the health, readiness and metrics endpoints. They ignore the query string, since probes
// often add one.
func (s *server) mountProbes() {
	s.mux.Handle(api.HealthPath, s.probe(func(w http.ResponseWriter, _ *http.Request) {
		writeText(w, http.StatusOK, "ok\n")
	}))
	s.mux.Handle(api.ReadyPath, s.probe(s.ready))

	if s.Gatherer != nil {
		metrics := promhttp.HandlerFor(s.Gatherer, promhttp.HandlerOpts{})
		s.mux.Handle(api.MetricsPath, s.getOnly(func(w http.ResponseWriter, r *http.Request) {
			if err := s.permit(r, RoleMetrics, byHandler, false); err != nil {
				s.reject(w, r, err)
				return
			}
			if scope := ScopeOf(r.Context()); scope.Limited() {
				promhttp.HandlerFor(scope.metrics(s.Gatherer), promhttp.HandlerOpts{}).ServeHTTP(w, r)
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
		if remark := cmp.Or(c.Problem, c.Note); remark != "" {
			state = strings.Join(strings.Fields(remark), " ") // keep each check on one line
		}
		lines.WriteString(c.Name + ": " + state + "\n")
	}

	status := http.StatusOK
	if !ready {
		status = http.StatusServiceUnavailable
		w.Header().Set("Retry-After", "1")
	}
	writeText(w, status, lines.String())
}

func writeText(w http.ResponseWriter, status int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, text)
}

// isConsole reports whether path belongs to the console. Its static files are public, because they contain no
// data and a browser has no token when it loads them.
func isConsole(path string) bool { return strings.HasPrefix(path+"/", console.Path) }

// mountConsole registers the web console.
func (s *server) mountConsole() {
	serve := s.getOnly(console.Handler(s.noSuchRoute))
	s.mux.Handle(console.Path, serve)
	s.mux.Handle(strings.TrimSuffix(console.Path, "/"), serve)
}
