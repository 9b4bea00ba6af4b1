// Package admin implements a node's admin API, a JSON HTTP API on a dedicated listener. It authenticates and
// validates requests and formats responses, but leaves all decisions about the cluster to a Control.
package admin

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/memory"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/reader"
)

// Request timeouts.
const (
	// DefaultTimeout is the default for Config.Timeout. Requests with large bodies get extra time.
	DefaultTimeout = 10 * time.Second
	// minBytesPerSecond is the slowest upload rate that we allow for, as on a slow link or an overloaded
	// cluster. At this rate, the largest spec gets an extra minute.
	minBytesPerSecond = 128 << 10
	// DefaultJoinTimeout is longer because a join waits for the new member to catch up.
	DefaultJoinTimeout = 30 * time.Second
)

// Config configures the admin API.
type Config struct {
	// Control carries out the requests. It is required.
	Control Control
	// Tokens returns the valid bearer tokens. It is called for each request, possibly concurrently. /healthz,
	// /readyz and the console's files need no token. If Tokens is nil, every caller is an admin, but the Host
	// header must be an IP address or localhost (see checkBrowser).
	Tokens func() *Tokens
	// Peer returns the node ID in a connection's client certificate, "" if there is no certificate, or an error
	// if it does not belong to this cluster. A node with a valid certificate can join without a token. If Peer
	// is nil, certificates are ignored.
	Peer func(*tls.ConnectionState) (id string, err error)
	// Gatherer supplies /metrics. If it is nil, the route is disabled.
	Gatherer prometheus.Gatherer
	// Registerer receives the admin API's own metrics. It is optional.
	Registerer prometheus.Registerer
	// Logger records each change and each rejected caller. It is optional.
	Logger *slog.Logger
	// Timeout covers both reading a request and executing it. JoinTimeout takes its place for join requests.
	// Zero selects the default.
	Timeout, JoinTimeout time.Duration
	// Stopping is closed when the server starts to shut down, which ends event streams. If it is nil, a stream
	// lasts until its client disconnects.
	Stopping <-chan struct{}
	// Clock defaults to time.Now.
	Clock func() time.Time
	// Parse is the base set of options for parsing specs. Each request adds its own, such as the backend.
	Parse reader.Options
	// SpareMemory returns the number of bytes that one request may use. It defaults to memory.Spare.
	SpareMemory func() int64
}

// server handles admin requests on top of a Control.
type server struct {
	Config
	// unfiltered is the node's Control. Config.Control hides whatever is outside a request's scope.
	unfiltered   Control
	mux          *http.ServeMux
	authFailures *authFailures
	parsed       parseCache
	statements   statementCache

	memory                     *memory.Budget
	listings, reports, rereads *queue
	overloads                  prometheus.Counter
}

// New returns the handler for the admin listener. It is safe for concurrent use.
func New(cfg Config) http.Handler {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Clock == nil {
		cfg.Clock = time.Now
	}
	if cfg.Timeout == 0 {
		cfg.Timeout = DefaultTimeout
	}
	if cfg.JoinTimeout == 0 {
		cfg.JoinTimeout = DefaultJoinTimeout
	}
	if cfg.SpareMemory == nil {
		cfg.SpareMemory = memory.Spare
	}

	s := &server{
		Config:       cfg,
		unfiltered:   cfg.Control,
		mux:          http.NewServeMux(),
		authFailures: newAuthFailures(cfg.Logger),
		memory:       memory.NewBudget(cfg.SpareMemory),
		listings:     newQueue(maxListings),
		reports:      newQueue(maxReports),
		rereads:      newQueue(maxRereads),
		overloads: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tollgate_admin_overloads_total",
			Help: "Admin requests that needed more memory than the node could spare, or timed out behind other large ones.",
		}),
	}
	if cfg.Registerer != nil {
		cfg.Registerer.MustRegister(s.overloads)
	}
	s.Control = scopedControl{node: cfg.Control}
	s.mount()
	return s
}

// Errors that a Control may return, possibly wrapped, in addition to *Rejection. Most are aliases for errors in
// lower layers, so that a node can pass them through.
var (
	// ErrNotFound means that the API or revision does not exist (HTTP 404).
	ErrNotFound = catalog.ErrNotFound
	// ErrNoMember means that the member does not exist (HTTP 404).
	ErrNoMember = cluster.ErrNoMember
	// ErrPrecondition means that the draft does not satisfy If-Match or If-None-Match (HTTP 412).
	ErrPrecondition = catalog.ErrPrecondition
	// ErrNoLeader means that nothing was changed because there is no leader (HTTP 503).
	ErrNoLeader = store.ErrNoLeader
	// ErrUnknownOutcome means that the change may or may not have been applied (HTTP 503).
	ErrUnknownOutcome = store.ErrUnknownOutcome
	// ErrNotServing means that the node is still catching up and serves no APIs yet (HTTP 503).
	ErrNotServing = errors.New("this node is not ready: it is still catching up with the cluster")
)

// Rejection is the error for a well-formed request that was rejected without changing anything. It maps to HTTP
// 409 for a conflict with the current state, and 422 otherwise.
type Rejection = cluster.Rejection

// Control is the admin API's interface to its node. Methods may be called concurrently and must return by ctx's
// deadline. Reads of APIs and quotas are linearizable: they see every write that any node acknowledged before
// the read began. Use Origin to get the caller's identity from the context.
//
// Each part is declared beside the handlers that use it. A new method must also be added to scopedControl.
type Control interface {
	Membership
	Regions
	APIs
	ChangeSets
	Secrets
	Backups

	Consumers
	Keys
	Balances
	Quotas
	Overrides
	Losses
	Units

	Audit
	Diagnostics
	Events
	Overviews
	RejectionHistory
	Replica
	Stats
	Usage
}

// Membership is the part of Control that manages the cluster's members.
type Membership interface {
	// Cluster returns this node's view of the cluster. It needs no quorum.
	Cluster(ctx context.Context) api.ClusterStatus
	// Self describes this node. It needs no quorum.
	Self() api.Self
	// Join adds a member: it checks that m is reachable, adds it as a non-voter, waits for it to catch up and
	// then promotes it. Joining again with the same details succeeds. The caller has already validated m.
	Join(ctx context.Context, m store.Member) error
	// Leave removes a member, which may be the leader or this node.
	Leave(ctx context.Context, id string) error
	// Transfer transfers leadership to the given member, or to any voter if id is empty.
	Transfer(ctx context.Context, id string) error
}

// APIs is the part of Control that reads and changes one API or product at a time.
type APIs interface {
	// APIs lists all APIs, sorted by name.
	APIs(ctx context.Context) ([]catalog.Summary, error)
	// API returns an API's draft and deployed revision.
	API(ctx context.Context, key string) (catalog.Entry, error)
	// PutAPI saves a validated spec as its API's draft.
	PutAPI(ctx context.Context, doc *reader.Document, opts PutOptions) (Saved, error)
	// Deployable returns an error if doc cannot be deployed alongside the other APIs. It only consults the
	// local replica, so call API first to bring that up to date.
	Deployable(doc *reader.Document) error
	// URLOwner returns the name of the live API that has a public URL, or "" if the URL is free. Like Deployable,
	// it only consults the local replica.
	URLOwner(url string) string
	// DeployAPI deploys a revision, or the draft if revision is 0, and returns once this node serves it. The
	// precondition is checked atomically with the change. It may also return catalog.ErrNoRevision.
	DeployAPI(ctx context.Context, key string, revision uint64, cond catalog.Precondition) (Saved, error)
	// DeleteAPI deletes an API and its quotas. The precondition is checked atomically with the change.
	DeleteAPI(ctx context.Context, key string, cond catalog.Precondition) error
}

// Diagnostics is the part of Control that reports whether and how this node would serve a request.
type Diagnostics interface {

	// Explain describes how this node would handle a request, or returns ErrNotServing. It contacts no backend,
	// consumes no quota and needs no quorum. The result contains no secrets.
	Explain(ctx context.Context, r proxy.ExplainRequest) (proxy.Explanation, error)

	// Ready returns the result of each readiness check, and whether all of them passed.
	Ready() (checks []Check, ready bool)
}

// PutOptions are the options for PutAPI.
type PutOptions struct {
	// Deploy also deploys the draft in the same command. PutAPI then returns once this node serves it.
	Deploy bool
	// MustBeNew makes PutAPI return a Rejection for a conflict if the name is taken. The check is atomic, so
	// two attempts to clone an API to the same name cannot both succeed.
	MustBeNew bool
	// The If field is a precondition on the draft. It is checked atomically, before MustBeNew, and PutAPI
	// returns ErrPrecondition if it is not met.
	If catalog.Precondition
	// Note and Files are stored with the revision. Files lists the spec's source files.
	Note  string
	Files []string
}

// Saved is the result of changing an API.
type Saved struct {
	// Revision is the revision that was saved or deployed. Serial identifies the draft and is never reused
	// within the cluster.
	Revision, Serial uint64
	// Pending lists the reachable members that were not yet serving the change when the response was sent.
	Pending []string
}

// Check is one line of /readyz.
type Check struct {
	Name string
	// Problem is empty when the check passes.
	Problem string
	// Note is an optional remark for operators about a check that passes.
	Note string
}
