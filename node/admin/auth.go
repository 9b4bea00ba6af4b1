package admin

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"path"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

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

	caller, err := s.guard(r)
	if err != nil {
		s.reject(w, r, err)
		return
	}
	r = withAsker(r, caller)
	// Reject an unclean path, because the mux would redirect the client to a request that it did not intend.
	if p := r.URL.EscapedPath(); path.Clean(p) != p && p != console.Path {
		s.noSuchCall(w, r)
		return
	}
	s.mux.ServeHTTP(w, r)
}

// roleNode is the role of a member that authenticates with its certificate. It grants access only to routes
// that explicitly allow nodes.
const roleNode Role = "node"

// guard authenticates a request. Authorization happens per route, in permit.
func (s *server) guard(r *http.Request) (Caller, error) {
	if r.URL.Path == api.HealthPath || r.URL.Path == api.ReadyPath || isConsole(r.URL.Path) {
		return Caller{}, nil
	}
	caller, err := s.identify(r)
	if err != nil {
		s.rejections.rejected(r.RemoteAddr, err)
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
	return rejection(http.StatusForbidden, "this requires the %s role, but %s's token has the %s role", needed, caller.Name, caller.Role)
}

// reauthorize repeats a long-running request's authentication and authorization against the current token file. The
// returned request carries the token's current scope.
func (s *server) reauthorize(r *http.Request, needed Role, sc scoping) (*http.Request, error) {
	caller, err := s.identify(r)
	if err != nil {
		return nil, err
	}
	r = withAsker(r, caller)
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
	if s.Tokens == nil && !localName(r.Host) {
		return rejection(http.StatusForbidden, "host name %s is not allowed: without tokens, the admin API is only available at its IP address and localhost", printable(r.Host))
	}
	return nil
}

// localName reports whether host, with or without a port, is an IP address or localhost.
func localName(host string) bool {
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	if strings.EqualFold(host, "localhost") {
		return true
	}
	_, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err == nil
}

const (
	// MinTokenLength is the minimum length of a token, so that it cannot be guessed.
	MinTokenLength = 32
	// maxTokens caps the token file, because each request is compared against every token.
	maxTokens = 1000
)

// Role determines what a token may do.
type Role string

// The roles that a token file can grant.
const (
	RoleMetrics Role = "metrics" // GET /metrics
	RoleRead    Role = "read"    // also read-only access, without secrets
	RoleSupport Role = "support" // read, and manage consumers, keys and quota windows
	RoleDeploy  Role = "deploy"  // read, and import, deploy and clone
	RoleAdmin   Role = "admin"   // everything
)

var roles = []Role{RoleMetrics, RoleRead, RoleSupport, RoleDeploy, RoleAdmin}

// allows reports whether r includes the needed role. Neither of support and deploy includes the other.
func (r Role) allows(needed Role) bool {
	switch r {
	case RoleAdmin:
		return true
	case RoleSupport, RoleDeploy:
		return needed == r || RoleRead.allows(needed)
	case RoleRead, RoleMetrics:
		return needed == r || needed == RoleMetrics
	}
	return false
}

// Caller identifies a token's owner.
type Caller struct {
	Role  Role
	Name  string
	Scope Scope
}

// Tokens is an immutable set of valid tokens.
type Tokens struct{ list []tokenEntry }

type tokenEntry struct {
	sum    [sha256.Size]byte
	caller Caller
}

// OneToken returns a set with a single admin token, whose owner is named "token".
func OneToken(token string) *Tokens {
	return &Tokens{[]tokenEntry{{sha256.Sum256([]byte(token)), Caller{Role: RoleAdmin, Name: "token"}}}}
}

// Len returns the number of tokens.
func (t *Tokens) Len() int { return len(t.list) }

// find returns a token's owner. It compares against every digest in constant time to avoid a timing leak.
func (t *Tokens) find(token string) (Caller, bool) {
	sum := sha256.Sum256([]byte(token))
	at := -1
	for i := range t.list {
		if subtle.ConstantTimeCompare(sum[:], t.list[i].sum[:]) == 1 {
			at = i
		}
	}
	if at < 0 {
		return Caller{}, false
	}
	return t.list[at].caller, true
}

var namePattern = regexp.MustCompile(`^[A-Za-z0-9._@-]{1,64}$`)

// ParseTokens parses a token file, which has one "ROLE NAME TOKEN" or "ROLE:SCOPE NAME TOKEN" entry per line.
// Blank lines and lines starting with # are ignored. The error lists every invalid line and never includes a token.
func ParseTokens(text string) (*Tokens, error) {
	t, err := (&Tokens{}).Reread(text)
	if err != nil {
		return nil, err
	}
	return t, nil
}

// Reread parses a new version of the file that t came from. Even if it returns an error, the result contains
// the tokens on all valid lines. A token from t that appears on an invalid line keeps its previous role and
// scope. All other tokens in t are revoked, since their removal was deliberate.
func (t *Tokens) Reread(text string) (*Tokens, error) {
	next := &Tokens{}
	var errs []error
	var kept []tokenEntry
	lineOf := map[[sha256.Size]byte]int{}
	for i, line := range strings.Split(text, "\n") {
		words := strings.Fields(line)
		if len(words) == 0 || strings.HasPrefix(words[0], "#") {
			continue
		}
		one, err := readToken(words)
		if first := lineOf[one.sum]; err == nil && first != 0 {
			err = fmt.Errorf("%s's token is the same as the one on line %d: tokens must be unique", one.caller.Name, first)
		}
		if err == nil && len(next.list) == maxTokens {
			errs = append(errs, fmt.Errorf("line %d: more than %d tokens", i+1, maxTokens))
			break
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("line %d: %w", i+1, err))
			kept = append(kept, t.among(words)...)
			continue
		}
		next.list = append(next.list, one)
		lineOf[one.sum] = i + 1
	}
	for _, old := range kept {
		if lineOf[old.sum] == 0 {
			next.list = append(next.list, old)
			lineOf[old.sum] = -1
		}
	}
	if errs == nil && len(next.list) == 0 {
		errs = append(errs, errors.New("contains no tokens, so every request would be rejected"))
	}
	return next, errors.Join(errs...)
}

// readToken parses the fields of one line.
func readToken(words []string) (tokenEntry, error) {
	if len(words) != 3 {
		return tokenEntry{}, fmt.Errorf("must have three words (ROLE NAME TOKEN), got %d", len(words))
	}
	role, scope, scoped := strings.Cut(words[0], ":")
	name, token := words[1], words[2]
	one := tokenEntry{sha256.Sum256([]byte(token)), Caller{Role: Role(role), Name: name}}
	var err error
	if scoped {
		one.caller.Scope, err = parseScope(scope)
	}
	switch {
	case !slices.Contains(roles, one.caller.Role):
		return one, fmt.Errorf("unknown role %q: must be read, support, deploy, admin or metrics", printable(role))
	case err != nil:
		return one, err
	case !namePattern.MatchString(name):
		return one, fmt.Errorf("the name %q must be 1 to 64 characters from A-Z a-z 0-9 . _ @ -", printable(name))
	case len(token) < MinTokenLength:
		return one, fmt.Errorf("%s's token has %d characters, but needs at least %d; generate one with `openssl rand -hex 32`", name, len(token), MinTokenLength)
	case !printableASCII(token):
		return one, fmt.Errorf("%s's token must contain only ASCII letters, digits and punctuation", name)
	}
	return one, nil
}

// among returns the tokens in t that appear in words.
func (t *Tokens) among(words []string) (list []tokenEntry) {
	for _, word := range words {
		sum := sha256.Sum256([]byte(word))
		for _, one := range t.list {
			if one.sum == sum {
				list = append(list, one)
			}
		}
	}
	return list
}

func printableASCII(s string) bool {
	for _, c := range []byte(s) {
		if c <= ' ' || c > '~' {
			return false
		}
	}
	return true
}

// Bounds on tracking failed authentication attempts.
const (
	// maxFailedSources is the number of addresses tracked individually. The rest share one entry.
	maxFailedSources = 1024
	// failureRetention is how long an address is tracked after its last failure.
	failureRetention = time.Minute
	// rejectionLogInterval is the minimum interval between log lines for one address.
	rejectionLogInterval = time.Second
)

// rejections logs failed authentication attempts, rate-limited so that they cannot flood the log. Tokens are
// too long to guess, so no lockout is needed.
type rejections struct {
	logger *slog.Logger

	mu      sync.Mutex
	sources map[netip.Prefix]*failedSource
}

// failedSource tracks the failed attempts from one address.
type failedSource struct {
	last     time.Time // time of the latest failure
	logged   time.Time // time of the latest log line
	unlogged int       // failures since that line
	pending  bool      // a line for unlogged is scheduled
}

func newRejections(logger *slog.Logger) *rejections {
	return &rejections{logger: logger, sources: map[netip.Prefix]*failedSource{}}
}

// rejected records a failed attempt from the remote address. It logs the attempt immediately, or aggregates it
// with others in the same second.
func (r *rejections) rejected(remote string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	at := networkOf(remote)
	s := r.sources[at]
	if s == nil {
		s, at = r.admit(at, now)
	}
	s.last = now
	s.unlogged++
	switch rest := rejectionLogInterval - now.Sub(s.logged); {
	case s.pending: // the scheduled line will include it
	case rest <= 0:
		r.log(s, at, now, err)
	default:
		s.pending = true
		time.AfterFunc(rest, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			s.pending = false
			r.log(s, at, time.Now(), err)
		})
	}
}

// log writes the log line. The caller must hold r.mu.
func (r *rejections) log(s *failedSource, at netip.Prefix, now time.Time, err error) {
	address := at.Addr().String()
	switch {
	case !at.IsValid():
		address = "others"
	case !at.IsSingleIP():
		address = at.String()
	}
	r.logger.Warn("rejected admin requests without a valid token", "address", address, "count", s.unlogged, keyError, err)
	s.logged, s.unlogged = now, 0
}

// admit starts tracking an address, evicting idle ones if necessary. If the table is still full, it returns the
// shared entry. The caller must hold r.mu.
func (r *rejections) admit(at netip.Prefix, now time.Time) (*failedSource, netip.Prefix) {
	if len(r.sources) >= maxFailedSources {
		for p, s := range r.sources {
			if now.Sub(s.last) > failureRetention && !s.pending {
				delete(r.sources, p)
			}
		}
	}
	if len(r.sources) >= maxFailedSources {
		at = netip.Prefix{}
		if s := r.sources[at]; s != nil {
			return s, at
		}
	}
	s := &failedSource{}
	r.sources[at] = s
	return s, at
}

// networkOf returns the prefix under which a remote address is tracked: the address itself for IPv4, or its /64
// for IPv6. If the argument is not an IP address, the prefix is invalid.
func networkOf(remote string) netip.Prefix {
	host, _, err := net.SplitHostPort(remote)
	if err != nil {
		host = remote
	}
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return netip.Prefix{}
	}
	ip = ip.Unmap().WithZone("")
	bits := 32
	if ip.Is6() {
		bits = 64
	}
	p, _ := ip.Prefix(bits) // cannot fail
	return p
}

// askerKey is the context key for an asker.
type askerKey struct{}

// asker is an authenticated caller and its address.
type asker struct {
	Caller
	address string
}

func withAsker(r *http.Request, c Caller) *http.Request {
	a := asker{c, r.RemoteAddr}
	if host, _, err := net.SplitHostPort(r.RemoteAddr); err == nil {
		a.address = host
	}
	return r.WithContext(context.WithValue(r.Context(), askerKey{}, a))
}

// callerOf returns the caller that guard authenticated.
func callerOf(r *http.Request) Caller {
	a, _ := r.Context().Value(askerKey{}).(asker)
	return a.Caller
}

// Origin returns the caller's identity from a context passed to a Control method.
func Origin(ctx context.Context) catalog.Origin {
	a, _ := ctx.Value(askerKey{}).(asker)
	return catalog.Origin{Name: a.Name, Role: string(a.Role), Address: a.address}
}
