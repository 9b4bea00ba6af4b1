package upstream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"time"
)

// MaxTargets limits the number of targets in a Group.
const MaxTargets = 64

// TargetConfig configures one backend of a Group.
type TargetConfig struct {
	// URL is the backend's URL, in the form that New accepts.
	URL string
	// Weight is the target's relative share of requests, from 0 to 1,000. A target with weight 0 receives no
	// requests but is still health checked. At least one target must have a positive weight.
	Weight int
	// Name, if set, is the target's label instead of its host and port.
	Name string
}

// GroupConfig configures a Group. Server and Targets are required.
type GroupConfig struct {
	// Server applies to every target.
	Server Config
	// Targets has 1 to MaxTargets entries.
	Targets []TargetConfig
	// Balance is the load balancing method.
	Balance Balance
	// Check, if set, enables active health checks.
	Check *Check
	// Former lists the Groups that this one replaces. Each target inherits its health state from the first such
	// Group that has a target with the same URL and name.
	Former []*Group
	// Observer, if set, returns the observer for a target. Its argument is the target's label, as it appears in
	// Response.Target.
	Observer func(target string) TargetObserver

	// Random replaces rand.Uint64N in tests.
	Random func(n uint64) uint64
}

// TargetObserver receives one target's events. Its methods must not block and are called concurrently.
type TargetObserver interface {
	// Called reports a request to the target. err is nil if it responded, and triesAnother is true if the request
	// fails over to another target.
	Called(err error, triesAnother bool)
	// Changed reports that the target has left or rejoined the rotation.
	Changed(Change)
	// FailedOver reports a call of Group.FailedOver.
	FailedOver(FailoverReason)
}

// Group balances requests across a set of backends. It is safe for concurrent use.
type Group struct {
	targets []*target
	// addresses maps the targets' names to their hosts and ports. It is nil if no target has a name.
	addresses map[string]string
	// single is true if there is one target and no health check, so that balancing can be skipped.
	single  bool
	balance Balance
	check   *Check
	server  Config
	now     func() time.Time
	random  func(n uint64) uint64

	// mu serializes ejections and RoundRobin choices.
	mu sync.Mutex

	// stop cancels the health checks, and running waits for them.
	stop    context.CancelFunc
	running sync.WaitGroup
}

// target is one backend of a Group.
type target struct {
	server *Server
	// url and name identify the target, and label is its display name.
	url, name, label string
	index            int
	weight           int64
	// seed is hashed together with the request's key to score this target for HashBy.
	seed uint64
	*health
	observer TargetObserver
	// current is the RoundRobin state, guarded by Group.mu.
	current int64
}

// NewGroup returns a Group. It opens no connections until the first request or Start.
func NewGroup(cfg GroupConfig) (*Group, error) {
	if n := len(cfg.Targets); n == 0 || n > MaxTargets {
		return nil, fmt.Errorf("%d targets: there must be 1 to %d", n, MaxTargets)
	}

	g := &Group{
		single:  len(cfg.Targets) == 1 && cfg.Check == nil,
		balance: cfg.Balance,
		check:   cfg.Check,
		server:  cfg.Server,
		now:     cfg.Server.Clock,
		random:  cfg.Random,
	}
	if g.now == nil {
		g.now = time.Now
	}
	if g.random == nil {
		g.random = rand.Uint64N
	}

	ports := map[string]int{}
	for i, tc := range cfg.Targets {
		s, err := New(tc.URL, cfg.Server)
		if err != nil {
			return nil, err
		}
		t := &target{
			server: s,
			url:    s.scheme() + "://" + s.host + s.base,
			name:   tc.Name,
			index:  i,
			weight: int64(tc.Weight),
			health: &health{},
		}
		t.seed = HashOf([]byte(t.url))
		t.label = net.JoinHostPort(s.resolver.host, strconv.Itoa(s.port))
		ports[t.label]++
		g.targets = append(g.targets, t)
	}

	for _, t := range g.targets {
		if t.name != "" {
			if g.addresses == nil {
				g.addresses = map[string]string{}
			}
			g.addresses[t.name] = t.label
			t.label = t.name
		} else if ports[t.label] > 1 { // they differ only in their paths
			t.label = t.url
		}
		if cfg.Observer != nil {
			t.observer = cfg.Observer(t.label)
		} else {
			t.observer = noObserver{}
		}
		g.inherit(t, cfg.Former)
	}
	return g, nil
}

// inherit adopts the health state from the first former Group that has the same target. The state is shared, so
// requests still in flight on the old Group also count in the new one.
func (g *Group) inherit(t *target, former []*Group) {
	for _, group := range former {
		for _, old := range group.targets {
			if old.url != t.url || old.name != t.name {
				continue
			}
			t.health = old.health
			if group.check == nil {
				t.failing.Store(false) // discard a stale check result
			}
			return
		}
	}
}

type noObserver struct{}

func (noObserver) Called(error, bool)        {}
func (noObserver) Changed(Change)            {}
func (noObserver) FailedOver(FailoverReason) {}

var errNoTarget = errors.New("no target is available: each is failing its health check or has just refused a connection")

// Do calls Server.Do on one of the targets. key is the hash for HashBy.
//
// If Do cannot connect to a target, it immediately fails over to the next. It skips targets that are failing
// their health check. It also skips targets that recently refused a connection, unless this request has already
// had a connection refused or there is no other target. If every target is skipped, the error's Reason is
// NoTarget.
func (g *Group) Do(req *Request, resp *Response, key uint64) (retried bool, err error) {
	if g.single {
		t := g.targets[0]
		retried, err = t.server.Do(req, resp)
		resp.Target = t.label
		resp.from = t.server
		g.recordSingleResult(t, resp.Status, err)
		t.observer.Called(err, false)
		return retried, err
	}

	resp.Target = ""
	deadline := req.deadline(&g.server)
	streams := req.Coming != nil
	for tried := uint64(0); ; {
		t := g.choose(key, tried, req.Avoid, g.monoNow())
		if t == nil {
			if tried == 0 {
				resp.Make(0, nil)
				err = &Error{Reason: NoTarget, Err: errNoTarget, Unsent: true}
			}
			return retried, err
		}

		hasTime := tried == 0 || time.Until(deadline) >= g.server.ConnectTimeout
		var retriedHere bool
		retriedHere, err = t.do(req, resp, deadline, !retried)
		retried = retried || retriedHere
		resp.Target = t.label
		resp.from = t.server
		g.recordResult(t, resp.Status, err, hasTime)

		tried |= 1 << t.index
		req.Avoid |= 1 << t.index
		failed, ok := err.(*Error)
		hasBody := !streams || req.Coming != nil // a streamed body may be partly consumed
		canResend := ok && failed.Unsent && hasBody
		triesAnother := canResend && bits.OnesCount64(tried) < len(g.targets) && time.Now().Before(deadline)
		t.observer.Called(err, triesAnother)
		if !triesAnother {
			return retried, err
		}
	}
}

// do wraps Server.do, counting the request as in flight until its response ends.
func (t *target) do(req *Request, resp *Response, deadline time.Time, mayRetry bool) (retried bool, err error) {
	t.inFlight.Add(1)
	defer func() { // even after a panic
		switch {
		case resp.Coming != nil:
			resp.Coming.load = &t.inFlight
		case resp.Switched != nil:
			resp.Switched.load = &t.inFlight
		default:
			t.inFlight.Add(-1)
		}
	}()
	return t.server.do(req, resp, deadline, mayRetry)
}

// Below is Server.Below for a Group. An absolute location may refer to any target, whereas a bare path refers
// to the one that responded.
func (g *Group) Below(resp *Response, location, asHost []byte) (rest []byte, ok bool) {
	rest, ok = resp.from.Below(location, asHost)
	isBarePath := bytes.HasPrefix(location, slash) && !bytes.HasPrefix(location, doubleSlash)
	if ok || isBarePath {
		return rest, ok
	}
	for _, t := range g.targets {
		if rest, ok = t.server.Below(location, nil); ok {
			return rest, true
		}
	}
	return nil, false
}

// CloseIdle closes idle connections. The Group remains usable.
func (g *Group) CloseIdle() {
	for _, t := range g.targets {
		t.server.CloseIdle()
	}
}

// Conns returns the number of open connections, including idle ones but not health checks.
func (g *Group) Conns() (n int) {
	for _, t := range g.targets {
		n += t.server.Conns()
	}
	return n
}

// AddressOf returns the host and port behind a label that is a target's name, and "" for any other label.
func (g *Group) AddressOf(label string) string { return g.addresses[label] }

// Labels returns all possible values of Response.Target.
func (g *Group) Labels() (labels []string) {
	for _, t := range g.targets {
		labels = append(labels, t.label)
	}
	return labels
}

// Plan describes a target for Explain.
type Plan struct {
	// URL and Host are the request URL and Host header for this target.
	URL, Host string
	// Weight is the configured weight.
	Weight int
	// Out explains why the target would be skipped, or is empty if it is eligible.
	Out string
	// Due is true for the target that HashBy selects for this key.
	Due bool
}

// Plan describes every target and whether a request could be sent to it, without changing any state.
func (g *Group) Plan(path, query []byte, key uint64) []Plan {
	now := g.monoNow()
	list := make([]Plan, len(g.targets))
	var weights shares
	eligible := uint64(0)
	for tier := tierHealthy; eligible == 0 && tier <= tierEjected; tier++ {
		for i, t := range g.targets {
			weights[i] = g.share(t, tier, now)
			if weights[i] > 0 {
				eligible |= 1 << i
			}
		}
	}

	for i, t := range g.targets {
		list[i] = Plan{URL: t.server.URL(path, query), Host: t.server.Host(), Weight: int(t.weight)}
		if g.single || eligible&(1<<i) != 0 {
			continue
		}
		list[i].Out = g.skipReason(t, now)
	}
	if g.balance == HashBy && bits.OnesCount64(eligible) > 0 {
		list[g.pickByHash(&weights, key).index].Due = true
	}
	return list
}
