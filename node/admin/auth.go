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
	"strings"
	"sync"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/console"
	"github.com/tollgate/tollgate/store/catalog"
)

// ServeHTTP lets a request in and keeps its panic from the process.
func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Cache-Control", "no-store") // exports hold secrets
	h.Set("X-Content-Type-Options", "nosniff")
	defer func() {
		p := recover()
		if p == nil {
			return
		}
		if p == http.ErrAbortHandler {
			panic(p)
		}
		s.Logger.Error("panic in an admin call", keyMethod, r.Method, keyPath, r.URL.Path,
			slog.Any("panic", p), slog.String("stack", string(debug.Stack())))
		s.reject(w, r, rejection(http.StatusInternalServerError, "internal error; the node's log says more"))
	}()

	caller, err := s.guard(r)
	if err != nil {
		s.reject(w, r, err)
		return
	}
	r = withAsker(r, caller)
	// The mux would redirect an unclean path, and a client's next request
	// would be another one than it meant.
	if p := r.URL.EscapedPath(); path.Clean(p) != p && p != console.Path {
		s.noSuchCall(w, r)
		return
	}
	s.mux.ServeHTTP(w, r)
}

// roleNode is of a node of the cluster that shows its certificate. It may do
// what the routes say, and nothing that a token's role may.
const roleNode Role = "node"

// guard tells who calls, or why nobody may come in like that. What the caller
// may do is decided by each call (permit).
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

// identify finds out who calls, by token or by certificate.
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
		return Caller{}, unauthorized("the Authorization header must be one, and read: Bearer TOKEN")
	}
	caller, known := s.Tokens().find(strings.TrimSpace(token))
	if !known {
		return Caller{}, unauthorized("the token is unknown here: the node's --admin-token-file does not have it")
	}
	return caller, nil
}

// identifyNode finds out who calls without a token.
func (s *server) identifyNode(r *http.Request) (Caller, error) {
	missing := unauthorized("this needs a token: send the header Authorization: Bearer TOKEN")
	if s.Peer == nil || r.TLS == nil {
		return Caller{}, missing
	}
	id, err := s.Peer(r.TLS)
	switch {
	case err != nil:
		return Caller{}, unauthorized("the certificate that was shown is not a node's of this cluster: " + err.Error())
	case id == "":
		return Caller{}, missing
	}
	return Caller{Role: roleNode, Name: id}, nil
}

// permit says why a caller may not do what needs a role, nil if it may. nodes
// tells that nodes may too.
func (s *server) permit(r *http.Request, needed Role, nodes bool) error {
	caller := callerOf(r)
	switch {
	case caller.Role.allows(needed), caller.Role == roleNode && nodes:
		return nil
	case caller.Role == roleNode:
		return unauthorized("this needs a token: the certificate of node " + caller.Name + " is not enough")
	}
	return rejection(http.StatusForbidden, "this needs the role %s; the token of %s has the role %s", needed, caller.Name, caller.Role)
}

// crossSite knows the requests that a browser marks as caused by another site.
var crossSite = http.NewCrossOriginProtection()

// checkBrowser keeps web pages out. A page elsewhere can make a browser on
// this machine send requests, and by DNS rebinding even read the answers;
// without a token that would suffice. A rebound name is never an IP address.
func (s *server) checkBrowser(r *http.Request) error {
	if origin := r.Header.Get("Origin"); origin != "" {
		if u, err := url.Parse(origin); err != nil || !strings.EqualFold(u.Host, r.Host) {
			return rejection(http.StatusForbidden, "requests of web pages from %s are not allowed", printable(origin))
		}
	}
	if crossSite.Check(r) != nil {
		return rejection(http.StatusForbidden, "requests that another web site causes are not allowed")
	}
	if s.Tokens == nil && !localName(r.Host) {
		return rejection(http.StatusForbidden, "the host name %s is not allowed: without a token this API answers at its IP address and localhost only", printable(r.Host))
	}
	return nil
}

// localName tells whether host, with or without a port, is an IP address or
// localhost.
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
	// MinTokenLength is what keeps a token from being guessed.
	MinTokenLength = 32
	// maxTokens bounds a token file: every call is compared with all of them.
	maxTokens = 1000
)

// Role is what the bearer of a token may do.
type Role string

// The roles. RoleAdmin may do what RoleDeploy may, that what RoleRead may, and
// that what RoleMetrics may.
const (
	RoleMetrics Role = "metrics" // GET /metrics
	RoleRead    Role = "read"    // what only reads, without secrets
	RoleDeploy  Role = "deploy"  // import, deploy, clone
	RoleAdmin   Role = "admin"   // everything
)

// roles are all of them, the least first.
var roles = []Role{RoleMetrics, RoleRead, RoleDeploy, RoleAdmin}

// allows tells whether a bearer of r may do what needs the role needed.
func (r Role) allows(needed Role) bool { return r.rank() >= needed.rank() }

func (r Role) rank() int {
	for i, known := range roles {
		if r == known {
			return i
		}
	}
	return -1
}

// Caller is who a token belongs to.
type Caller struct {
	Role Role
	Name string
}

// Tokens are the tokens that a node lets in. They do not change.
type Tokens struct{ list []tokenOf }

type tokenOf struct {
	sum    [sha256.Size]byte
	caller Caller
}

// OneToken lets in who has the token, as an administrator called "token".
func OneToken(token string) *Tokens {
	return &Tokens{[]tokenOf{{sha256.Sum256([]byte(token)), Caller{RoleAdmin, "token"}}}}
}

// Len is how many tokens there are.
func (t *Tokens) Len() int { return len(t.list) }

// find is whose token it is. It compares the sums of all tokens, so that the
// time it takes tells nothing of any.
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

// ParseTokens reads a token file: a line "ROLE NAME TOKEN" each, with blank
// lines and lines that begin with # between. It reports everything that is
// wrong, a line each, and no token in it.
func ParseTokens(text string) (*Tokens, error) {
	t, err := (&Tokens{}).Reread(text)
	if err != nil {
		return nil, err
	}
	return t, nil
}

// Reread reads the file again, which t was read from. Where lines are wrong, the
// tokens of the others hold, and so does every token of t that a wrong line still has,
// with its former role. All others of t end: whoever took them out of the file meant
// that. The error says what is wrong.
func (t *Tokens) Reread(text string) (*Tokens, error) {
	next := &Tokens{}
	var errs []error
	var kept []tokenOf
	lineOf := map[[sha256.Size]byte]int{}
	for i, line := range strings.Split(text, "\n") {
		words := strings.Fields(line)
		if len(words) == 0 || strings.HasPrefix(words[0], "#") {
			continue
		}
		one, err := readToken(words)
		if first := lineOf[one.sum]; err == nil && first != 0 {
			err = fmt.Errorf("the token of %s is the same as in line %d: each needs one of its own", one.caller.Name, first)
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
		errs = append(errs, errors.New("has no token: nobody could call"))
	}
	return next, errors.Join(errs...)
}

// readToken reads the words of a line.
func readToken(words []string) (tokenOf, error) {
	if len(words) != 3 {
		return tokenOf{}, fmt.Errorf("must be ROLE NAME TOKEN, three words, has %d", len(words))
	}
	role, name, token := Role(words[0]), words[1], words[2]
	one := tokenOf{sha256.Sum256([]byte(token)), Caller{role, name}}
	switch {
	case role.rank() < 0:
		return one, fmt.Errorf("there is no role %q: must be read, deploy, admin or metrics", printable(words[0]))
	case !namePattern.MatchString(name):
		return one, fmt.Errorf("the name %q must be 1 to 64 of A-Z a-z 0-9 . _ @ -", printable(name))
	case len(token) < MinTokenLength:
		return one, fmt.Errorf("the token of %s has %d characters, must have at least %d; `openssl rand -hex 32` makes one", name, len(token), MinTokenLength)
	case !printableASCII(token):
		return one, fmt.Errorf("the token of %s must be of ASCII letters, digits and signs", name)
	}
	return one, nil
}

// among are the tokens of t that stand among words.
func (t *Tokens) among(words []string) (list []tokenOf) {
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

// Bounds of what is remembered of callers whose token was refused.
const (
	// maxSuspects bounds the addresses; the others share one place.
	maxSuspects = 1024
	// suspicion is how long an address is remembered after its last refusal.
	suspicion = time.Minute
	// rejectionLogInterval is the least time between two lines about one address.
	rejectionLogInterval = time.Second
)

// rejections logs callers who try tokens, without letting them fill the log. A token is too
// long to be guessed, so the lines are enough.
type rejections struct {
	logger *slog.Logger

	mu       sync.Mutex
	suspects map[netip.Prefix]*suspect
}

// suspect is an address from which tokens were refused.
type suspect struct {
	last     time.Time // of the failures
	logged   time.Time // of the newest line
	unlogged int       // refusals after that line
	pending  bool      // a line for unlogged is under way
}

func newRejections(logger *slog.Logger) *rejections {
	return &rejections{logger: logger, suspects: map[netip.Prefix]*suspect{}}
}

// rejected counts a refusal of a caller at remote and logs it, at once or with the others of
// the same second.
func (r *rejections) rejected(remote string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	at := networkOf(remote)
	s := r.suspects[at]
	if s == nil {
		s, at = r.admit(at, now)
	}
	s.last = now
	s.unlogged++
	switch rest := rejectionLogInterval - now.Sub(s.logged); {
	case s.pending: // the line to come counts this one too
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

// log writes the line. r.mu is held.
func (r *rejections) log(s *suspect, at netip.Prefix, now time.Time, err error) {
	address := at.Addr().String()
	switch {
	case !at.IsValid():
		address = "others"
	case !at.IsSingleIP():
		address = at.String()
	}
	r.logger.Warn("admin calls refused: no token that is known here", "address", address, "count", s.unlogged, keyError, err)
	s.logged, s.unlogged = now, 0
}

// admit remembers one more address, if there is room once the quiet ones are
// forgotten. r.mu is held.
func (r *rejections) admit(at netip.Prefix, now time.Time) (*suspect, netip.Prefix) {
	if len(r.suspects) >= maxSuspects {
		for p, s := range r.suspects {
			if now.Sub(s.last) > suspicion && !s.pending {
				delete(r.suspects, p)
			}
		}
	}
	if len(r.suspects) >= maxSuspects {
		at = netip.Prefix{}
		if s := r.suspects[at]; s != nil {
			return s, at
		}
	}
	s := &suspect{}
	r.suspects[at] = s
	return s, at
}

// networkOf is whom an address belongs to: itself, and for IPv6 its /64. It is
// no valid prefix where remote is no IP address.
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
	p, _ := ip.Prefix(bits) // bits fit: no error
	return p
}

// askerKey is the context's key of the asker.
type askerKey struct{}

// asker is who sent a request that guard has let in, and from where.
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

// callerOf is who sent a request that guard has let in.
func callerOf(r *http.Request) Caller {
	a, _ := r.Context().Value(askerKey{}).(asker)
	return a.Caller
}

// Origin is who asked for what a Control is asked to do, by the context that it is
// given.
func Origin(ctx context.Context) catalog.Origin {
	a, _ := ctx.Value(askerKey{}).(asker)
	return catalog.Origin{Name: a.Name, Role: string(a.Role), Address: a.address}
}
