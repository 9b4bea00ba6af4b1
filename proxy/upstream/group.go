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

// MaxTargets bounds the targets of a Group.
const MaxTargets = 64

// TargetConfig configures one backend of a Group.
type TargetConfig struct {
	// URL is the URL of the backend, as New takes it.
	URL string
	// Weight is the share of the calls, relative to the weights of the other targets, from 0 to
	// 1,000. A target with weight 0 gets no calls, but its health is still checked. At least one
	// target must have a weight above 0.
	Weight int
}

// GroupConfig configures a Group. Server and Targets are required.
type GroupConfig struct {
	// Server is the Config of each target.
	Server Config
	// Targets has 1 to MaxTargets entries.
	Targets []TargetConfig
	// Balance is the method that chooses a target.
	Balance Balance
	// Check is the periodic health check. nil: there are no checks.
	Check *Check
	// Former are the Groups that the new Group replaces. A target keeps its health: the new Group
	// takes the health from the first former Group that has a target with the same URL.
	Former []*Group
	// Observer returns the observer of a target. The argument is the name that Answer.Target has
	// for the target. nil: no target is observed.
	Observer func(target string) TargetObserver

	// Random replaces rand.Uint64N in tests.
	Random func(n uint64) uint64
}

// TargetObserver receives the events of one target. Its methods may be called at the same time, and
// must not block.
type TargetObserver interface {
	// Called reports a call to the target. err is nil if the target has responded. goesOn is true
	// if the call now goes to another target.
	Called(err error, goesOn bool)
	// Changed reports that the target has left the balance, or has returned.
	Changed(Change)
}

// Group is the set of backends of one domain. Each call goes to one of them. The methods of a Group
// may be called at the same time.
type Group struct {
	targets []*target
	// single is true if the Group has one target and no health check. There is then no choice to
	// make.
	single  bool
	balance Balance
	check   *Check
	server  Config
	now     func() time.Time
	random  func(n uint64) uint64

	// mu is held while a target is ejected, and while RoundRobin chooses a target.
	mu sync.Mutex

	// stop cancels the checks. running waits for their end.
	stop    context.CancelFunc
	running sync.WaitGroup
}

// target is one backend of a Group.
type target struct {
	server *Server
	// url identifies the target. label is the name for people.
	url, label string
	index      int
	weight     int64
	// seed is the target's part of the hash for HashBy.
	seed uint64
	*health
	observer TargetObserver
	// current is the state of RoundRobin. Group.mu protects current.
	current int64
}

// NewGroup makes a Group. The Group makes no connection before the first call or Start.
func NewGroup(cfg GroupConfig) (*Group, error) {
	if n := len(cfg.Targets); n == 0 || n > MaxTargets {
		return nil, fmt.Errorf("%d targets: there must be 1 to %d", n, MaxTargets)
	}
	g := &Group{
		single:  len(cfg.Targets) == 1 && cfg.Check == nil,
		balance: cfg.Balance, check: cfg.Check, server: cfg.Server,
		now: cfg.Server.Clock, random: cfg.Random,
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
		t := &target{server: s, url: s.URL(nil, nil), index: i, weight: int64(tc.Weight), health: &health{}}
		t.seed = HashOf([]byte(t.url))
		t.label = net.JoinHostPort(s.names.host, strconv.Itoa(s.port))
		ports[t.label]++
		g.targets = append(g.targets, t)
	}
	for _, t := range g.targets {
		if ports[t.label] > 1 { // targets with the same host and port differ in their paths
			t.label = t.url
		}
		if cfg.Observer != nil {
			t.observer = cfg.Observer(t.label)
		} else {
			t.observer = nobody{}
		}
		g.inherit(t, cfg.Former)
	}
	return g, nil
}

// inherit takes the health of a target from the first former Group that has the same target. Calls
// that are still in flight in the former Group count for both Groups.
func (g *Group) inherit(t *target, former []*Group) {
	for _, group := range former {
		for _, had := range group.targets {
			if had.url != t.url {
				continue
			}
			t.health = had.health
			if group.check == nil {
				t.failing.Store(false) // the result of an old check
			}
			return
		}
	}
}

type nobody struct{}

func (nobody) Called(error, bool) {}
func (nobody) Changed(Change)     {}

var errNoTarget = errors.New("no target was tried: each fails its health check, or has just refused a connection of an earlier call")

// Do calls Server.Do on one of the targets. key is the key for HashBy.
//
// If Do cannot get a connection to a target, the request goes to the next target at once. Do skips
// targets that fail their health check, and targets that have just refused a connection. Do still
// tries a target that has refused a connection in two cases: this call itself has met a refused
// connection, or the Group has no other target. If Do tries no target, the Reason of the error is
// NoTarget.
func (g *Group) Do(req *Request, a *Response, key uint64) (retried bool, err error) {
	if g.single {
		t := g.targets[0]
		retried, err = t.server.Do(req, a)
		a.Target, a.from = t.label, t.server
		g.note(t, a.Status, err)
		t.observer.Called(err, false)
		return retried, err
	}
	a.Target = ""
	deadline, streams := req.deadline(&g.server), req.Coming != nil
	for tried := uint64(0); ; {
		t := g.choose(key, tried, req.Avoid, g.moment())
		if t == nil {
			if tried == 0 {
				a.Make(0, nil)
				err = &Error{Reason: NoTarget, Err: errNoTarget, Unsent: true}
			}
			return retried, err
		}
		hasTime := tried == 0 || time.Until(deadline) >= g.server.ConnectTimeout
		var again bool
		again, err = t.do(req, a, deadline, !retried)
		retried = retried || again
		a.Target, a.from = t.label, t.server
		g.judge(t, a.Status, err, hasTime)
		tried |= 1 << t.index
		req.Avoid |= 1 << t.index
		failed, ok := err.(*Error)
		hasBody := !streams || req.Coming != nil // a streamed body may be partly consumed
		goesOn := ok && failed.Unsent && hasBody && bits.OnesCount64(tried) < len(g.targets) && time.Now().Before(deadline)
		t.observer.Called(err, goesOn)
		if !goesOn {
			return retried, err
		}
	}
}

// do is Server.do. The call counts as in flight until its response has ended.
func (t *target) do(req *Request, a *Response, deadline time.Time, again bool) (retried bool, err error) {
	t.inFlight.Add(1)
	defer func() { // also after a panic
		switch {
		case a.Coming != nil:
			a.Coming.load = &t.inFlight
		case a.Switched != nil:
			a.Switched.load = &t.inFlight
		default:
			t.inFlight.Add(-1)
		}
	}()
	return t.server.do(req, a, deadline, again)
}

// Below is Server.Below for a response of the Group. A location with a host may belong to any
// target. A location that is only a path belongs to the target that has responded.
func (g *Group) Below(a *Response, location, asHost []byte) (rest []byte, ok bool) {
	if rest, ok = a.from.Below(location, asHost); ok || bytes.HasPrefix(location, slash) && !bytes.HasPrefix(location, doubleSlash) {
		return rest, ok
	}
	for _, t := range g.targets {
		if rest, ok = t.server.Below(location, nil); ok {
			return rest, true
		}
	}
	return nil, false
}

// CloseIdle closes the connections that no call is using. The Group stays usable.
func (g *Group) CloseIdle() {
	for _, t := range g.targets {
		t.server.CloseIdle()
	}
}

// Conns returns the number of open connections for calls, including idle connections.
func (g *Group) Conns() (n int) {
	for _, t := range g.targets {
		n += t.server.Conns()
	}
	return n
}

// Labels returns all possible values of Answer.Target.
func (g *Group) Labels() (labels []string) {
	for _, t := range g.targets {
		labels = append(labels, t.label)
	}
	return labels
}
