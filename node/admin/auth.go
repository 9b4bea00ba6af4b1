package admin

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"path"
	"runtime/debug"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/console"
	"github.com/tollgate/tollgate/store/catalog"
)

// ServeHTTP authenticates and dispatches a request, and recovers from panics.
func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Cache-Control", "no-store") // exports can contain secrets
	h.Set("X-Content-Type-Options", "nosniff")

	defer func() {
		p := recover()
		if p == nil {
			return
		}
		if p == http.ErrAbortHandler {
			panic(p)
		}
		s.Logger.Error("panic in an admin request", keyMethod, r.Method, keyPath, loggedPath(r),
			slog.Any("panic", p), slog.String("stack", string(debug.Stack())))
		s.reject(w, r, rejection(http.StatusInternalServerError, "internal error; see the node's log for details"))
	}()

	caller, err := s.authenticate(r)
	if err != nil {
		s.reject(w, r, err)
		return
	}
	r = withRequester(r, caller)

	// Reject an unclean path, because the mux would redirect the client to a request that it did not intend.
	if p := r.URL.EscapedPath(); path.Clean(p) != p && p != console.Path {
		s.noSuchRoute(w, r)
		return
	}
	s.mux.ServeHTTP(w, r)
}

// roleNode is the role of a member that authenticates with its certificate. It grants access only to routes
// that explicitly allow nodes.
const roleNode Role = "node"

// authenticate authenticates a request. Authorization happens per route, in permit.
func (s *server) authenticate(r *http.Request) (Caller, error) {
	if r.URL.Path == api.HealthPath || r.URL.Path == api.ReadyPath || isConsole(r.URL.Path) {
		return Caller{}, nil
	}
	caller, err := s.identify(r)
	if err != nil {
		s.authFailures.record(r.RemoteAddr, err)
		return caller, err
	}
	return caller, s.checkBrowser(r)
}

// identify authenticates the caller by token or certificate.
func (s *server) identify(r *http.Request) (Caller, error) {
	if s.Tokens == nil {
		return Caller{Role: RoleAdmin}, nil
	}

	values := r.Header.Values("Authorization")
	if len(values) == 0 {
		return s.identifyNode(r)
	}
	scheme, token, _ := strings.Cut(values[0], " ")
	if len(values) > 1 || !strings.EqualFold(scheme, "Bearer") {
		return Caller{}, unauthorized("send exactly one Authorization header, in the form: Bearer TOKEN")
	}

	caller, known := s.Tokens().find(strings.TrimSpace(token))
	if !known {
		return Caller{}, unauthorized("unknown token: it is not in this node's --admin-token-file")
	}
	return caller, nil
}

// identifyNode authenticates a caller that sent no token.
func (s *server) identifyNode(r *http.Request) (Caller, error) {
	missing := unauthorized("a token is required: send it as Authorization: Bearer TOKEN")
	if s.Peer == nil || r.TLS == nil {
		return Caller{}, missing
	}

	id, err := s.Peer(r.TLS)
	switch {
	case err != nil:
		return Caller{}, unauthorized("the client certificate does not belong to a node of this cluster: " + err.Error())
	case id == "":
		return Caller{}, missing
	}
	return Caller{Role: roleNode, Name: id}, nil
}

// permit returns an error unless the caller has the needed role, and a scope that the route's scoping admits. If
// the nodes argument is true, a node certificate is also sufficient.
func (s *server) permit(r *http.Request, needed Role, sc scoping, nodes bool) error {
	caller := callerOf(r)
	switch {
	case caller.Role.allows(needed), caller.Role == roleNode && nodes:
		return sc.check(r)
	case caller.Role == roleNode:
		return unauthorized("a token is required: the certificate of node " + caller.Name + " is not enough")
	}
	return rejection(http.StatusForbidden, "this requires the %s role, but %s's token has the %s role",
		needed, caller.Name, caller.Role)
}

// reauthorize repeats a long-running request's authentication and authorization against the current token file. The
// returned request carries the token's current scope.
func (s *server) reauthorize(r *http.Request, needed Role, sc scoping) (*http.Request, error) {
	caller, err := s.identify(r)
	if err != nil {
		return nil, err
	}
	r = withRequester(r, caller)
	return r, s.permit(r, needed, sc, false)
}

// crossSite detects requests that the browser marks as cross-site.
var crossSite = http.NewCrossOriginProtection()

// checkBrowser defends against cross-site request forgery and DNS rebinding. Any web page can make a local
// browser send requests here, and with rebinding the page can also read the responses. When no token is
// required, an attacker needs nothing more. Rebinding needs a host name, so IP addresses are safe.
func (s *server) checkBrowser(r *http.Request) error {
	if origin := r.Header.Get("Origin"); origin != "" {
		if u, err := url.Parse(origin); err != nil || !strings.EqualFold(u.Host, r.Host) {
			return rejection(http.StatusForbidden, "cross-origin requests from %s are not allowed", printable(origin))
		}
	}
	if crossSite.Check(r) != nil {
		return rejection(http.StatusForbidden, "cross-site requests are not allowed")
	}
	if s.Tokens == nil && !isLocalName(r.Host) {
		return rejection(http.StatusForbidden,
			"host name %s is not allowed: without tokens, "+
				"the admin API is only available at its IP address and localhost",
			printable(r.Host))
	}
	return nil
}

// isLocalName reports whether host, with or without a port, is an IP address or localhost.
func isLocalName(host string) bool {
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	if strings.EqualFold(host, "localhost") {
		return true
	}
	_, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err == nil
}

// requesterKey is the context key for a requester.
type requesterKey struct{}

// requester is an authenticated caller and its address.
type requester struct {
	Caller
	address string
}

func withRequester(r *http.Request, c Caller) *http.Request {
	a := requester{c, r.RemoteAddr}
	if host, _, err := net.SplitHostPort(r.RemoteAddr); err == nil {
		a.address = host
	}
	return r.WithContext(context.WithValue(r.Context(), requesterKey{}, a))
}

// callerOf returns the caller that authenticate has identified.
func callerOf(r *http.Request) Caller {
	a, _ := r.Context().Value(requesterKey{}).(requester)
	return a.Caller
}

// Origin returns the caller's identity from a context passed to a Control method.
func Origin(ctx context.Context) catalog.Origin {
	a, _ := ctx.Value(requesterKey{}).(requester)
	return catalog.Origin{Name: a.Name, Role: string(a.Role), Address: a.address}
}

// whoami returns the name, role and scope of the request's token.
func (s *server) whoami(r *request) (any, error) {
	caller := callerOf(r.Request)
	return api.Whoami{Name: caller.Name, Role: string(caller.Role), Scope: string(caller.Scope)}, nil
}
