package upstream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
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
		t.label = net.JoinHostPort(s.resolver.host, strconv.Itoa(s.port))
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
			t.observer = noObserver{}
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

type noObserver struct{}

func (noObserver) Called(error, bool) {}
func (noObserver) Changed(Change)     {}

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

// Balance is the method by which a Group chooses a target.
type Balance uint8

const (
	// LeastRequests draws two random targets, by their weights. The call goes to the target with
	// fewer calls in flight in proportion to its weight.
	LeastRequests Balance = iota
	// RoundRobin calls the targets in turn. A target with more weight is called more often, but
	// never twice in a row if other targets are due (nginx's smooth weighted round-robin).
	RoundRobin
	// HashBy chooses the target by the key of the call, with weighted rendezvous hashing. When a
	// target leaves or joins, only the calls of this target move. All nodes choose the same target.
	HashBy
)

// whole is the full share of a target with weight 1. After an ejection, the share is smaller for
// the time slowReturn.
const whole = 100

// shares are the shares of the targets in the next call. 0 means that the target is not tried.
type shares [MaxTargets]int64

// tier says which problems of a target are ignored in the choice.
type tier uint8

const (
	// settled: only targets without a known problem.
	settled tier = iota
	// ejected: also targets that are ejected, for example after responses with 502, 503 or 504.
	ejected
	// refusing: also targets that have just refused a connection.
	refusing
)

// choose returns the target for a call, or nil if no target may be tried. tried has a bit for each
// target that this call could not connect to. avoid has a bit for each target that is called only
// if no other target can be called.
func (g *Group) choose(key, tried, avoid uint64, now monoTime) *target {
	if avoid &^= tried; avoid != 0 {
		if t := g.oneOf(key, tried|avoid, tried != 0, now); t != nil {
			return t
		}
	}
	return g.oneOf(key, tried, tried != 0, now)
}

// oneOf chooses among the targets without a bit in skip. met is true if this call has met a refused
// connection. Then oneOf also tries targets that refused the connections of other calls.
func (g *Group) oneOf(key, skip uint64, met bool, now monoTime) *target {
	for round := 0; round <= len(g.targets); round++ {
		var of shares
		total := int64(0)
		for tier := settled; total == 0; tier++ {
			if tier > ejected && (tier > refusing || !met) {
				return nil
			}
			for i, t := range g.targets {
				if skip&(1<<i) == 0 {
					of[i] = g.share(t, tier, now)
					total += of[i]
				}
			}
		}
		t := g.one(&of, total, key)
		if met || len(g.targets) == 1 || t.claim(now) {
			return t
		}
		skip |= 1 << t.index // another call is testing this target
	}
	return nil
}

// share returns the share of a target in the next call.
func (g *Group) share(t *target, tier tier, now monoTime) int64 {
	if g.fails(t) {
		return 0
	}
	if tier < refusing && t.refuses(now) && len(g.targets) > 1 {
		return 0
	}
	if tier > settled {
		return t.weight * whole
	}
	return t.weight * g.returning(t, now)
}

func (g *Group) one(of *shares, total int64, key uint64) *target {
	switch g.balance {
	case RoundRobin:
		return g.next(of, total)
	case HashBy:
		return g.hashed(of, key)
	}
	first := g.drawn(of, total, -1)
	if total == of[first.index] {
		return first
	}
	second := g.drawn(of, total-of[first.index], first.index)
	// Half a call is added to the load of the second target. If both loads are equal for their
	// weights, the first target wins, and the weights alone decide.
	a, b := first.inFlight.Load(), second.inFlight.Load()
	if 2*a*of[second.index] > (2*b+1)*of[first.index] {
		return second
	}
	return first
}

// drawn returns a random target, by the shares. drawn never returns the target with the index
// without; -1 excludes no target.
func (g *Group) drawn(of *shares, total int64, without int) (last *target) {
	n := int64(g.random(uint64(total)))
	for i, t := range g.targets {
		if of[i] == 0 || i == without {
			continue
		}
		last = t
		if n -= of[i]; n < 0 {
			break
		}
	}
	return last
}

// next chooses the target for RoundRobin.
func (g *Group) next(of *shares, total int64) (best *target) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for i, t := range g.targets {
		if of[i] == 0 {
			continue
		}
		t.current += of[i]
		if best == nil || t.current > best.current {
			best = t
		}
	}
	best.current -= total
	return best
}

// hashed chooses the target for HashBy: the target with the highest score. The score is the weight
// divided by a pseudorandom number with an exponential distribution. Key and target determine this
// number.
func (g *Group) hashed(of *shares, key uint64) (best *target) {
	highest := 0.0
	for i, t := range g.targets {
		if of[i] == 0 {
			continue
		}
		u := (float64(mix(key^t.seed)>>11) + .5) / (1 << 53) // between 0 and 1, both excluded
		if score := float64(of[i]) / -math.Log(u); best == nil || score > highest {
			best, highest = t, score
		}
	}
	return best
}

// HashOf returns the key for HashBy from the bytes that related calls have in common. The key is
// the same on all nodes (FNV-1a).
func HashOf(b []byte) uint64 {
	h := uint64(14695981039346656037)
	for _, c := range b {
		h = (h ^ uint64(c)) * 1099511628211
	}
	return mix(h)
}

// mix spreads a number over all 64 bits (the finalizer of MurmurHash3).
func mix(h uint64) uint64 {
	h ^= h >> 33
	h *= 0xff51afd7ed558ccd
	h ^= h >> 33
	h *= 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}

// Plan describes a target for Explain.
type Plan struct {
	// URL is the URL of the request at this target. Host is the Host header that the target gets.
	URL, Host string
	// Weight is the configured weight, relative to the weights of the other targets.
	Weight int
	// Out says why the target is not tried. Empty means that the target is tried.
	Out string
	// Due is true if a call with this key goes to this target. Only HashBy sets Due.
	Due bool
}

// Plan returns all targets, and says which of them a call could go to. Plan changes nothing.
func (g *Group) Plan(path, query []byte, key uint64) []Plan {
	now := g.moment()
	list := make([]Plan, len(g.targets))
	var of shares
	open := uint64(0)
	for tier := settled; open == 0 && tier <= ejected; tier++ {
		for i, t := range g.targets {
			if of[i] = g.share(t, tier, now); of[i] > 0 {
				open |= 1 << i
			}
		}
	}
	for i, t := range g.targets {
		list[i] = Plan{URL: t.server.URL(path, query), Host: t.server.Host(), Weight: int(t.weight)}
		if g.single || open&(1<<i) != 0 {
			continue
		}
		list[i].Out = g.out(t, now)
	}
	if g.balance == HashBy && bits.OnesCount64(open) > 0 {
		list[g.hashed(&of, key).index].Due = true
	}
	return list
}
