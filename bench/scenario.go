// Package bench implements Tollgate's benchmark suite. Scenarios declares what to measure. Run measures it,
// checks that quotas were enforced exactly, and measures other gateways (peers) for comparison.
package bench

import (
	"fmt"
	"slices"
	"time"

	"github.com/tollgate/tollgate/bench/report"
)

// Scenario is a named benchmark.
type Scenario struct {
	// Name must be unique, and consist of 1 to 32 lowercase letters and hyphens.
	Name string
	// Summary is a one-line description.
	Summary string
	// Extra leaves the scenario out of a short run, because no published figure needs it.
	Extra bool
	Setup
	// Vary produces one point per value. Without values, the scenario is a single point.
	Vary Axis
}

// Setup describes the cluster, APIs and load for one point. A field is required unless its comment explains the
// zero value.
type Setup struct {
	// Nodes is the cluster size, from 1 to 9, including Nonvoters. At least one node must vote. All nodes share
	// the load equally.
	Nodes, Nonvoters int
	// APIs is the number of identical APIs, requested in turn. It defaults to 1.
	APIs int
	// Endpoints is the number of identical endpoints per API, requested in turn. It defaults to 1.
	Endpoints int
	// Callers is the number of callers per API. They take turns, and identify themselves with a header or an
	// API key. If it is 0, requests are anonymous and per-caller quotas are dropped.
	Callers int
	// Zipf draws the callers at random instead, the nth in proportion to 1/n. Auth must be Plain or APIKey.
	Zipf bool
	// Strangers makes every second request come from a new caller.
	Strangers bool
	// Units is the cost of a request. It defaults to 1.
	Units int
	// Quotas apply per API, per endpoint or per caller. Exactness is checked against the first quota, so the
	// load must not exhaust any other quota sooner.
	Quotas []Quota
	// NativeLimit, if set, is the JSON for a limit that only the native format has. It needs APIKey and Mock, and its
	// exactness is not judged.
	NativeLimit string
	// Plan deploys the limits in the native format, and draws the callers from a long tail without letting any of
	// them exceed a limit. It needs APIKey and one route. Quotas may only hold monthly, which becomes a calendar month.
	Plan bool
	// RateLimit, if set, is the plan's rate limit. It takes the place of the first quota in the exactness check.
	RateLimit RateLimit
	// BySuccess makes the plan's quota count only 2xx responses.
	BySuccess bool
	// Pipeline adds the IP ACL, path rewrite and header plugins.
	Pipeline bool
	// Auth selects the authentication method.
	Auth Auth
	// Mock makes the gateway respond without a backend, which leaves only the cost of HTTP and the quota
	// decision.
	Mock bool
	// Echo makes each request a POST whose body the backend echoes. Payload is the body's size in bytes, from 0
	// to MaxPayload. Without Echo, requests GET a small JSON document.
	Echo    bool
	Payload int
	// Connections is the number of connections, each with at most one request in flight. It defaults to
	// DefaultConnections.
	Connections int
	// Rate is the open-loop rate in requests per second, or 0 for a closed loop.
	Rate float64
	// Cold skips the warm-up, in order to measure things that happen only once.
	Cold bool
	// Slices is the minimum number of slices. If it is 0, Config.Slices applies.
	Slices int
	// Alternate makes the scenario's points take turns in several rounds, because they are compared with each other.
	Alternate bool
	// During is the event to trigger while the load runs.
	During Event
}

// Bounds and defaults for Setup.
const (
	DefaultConnections = 64
	MaxConnections     = 10_000
	MaxNodes           = 9
	MaxConsumers       = 100_000
	MaxPayload         = 1 << 20 // bytes
	MaxRate            = 1e6     // requests per second
	// maxCells limits APIs × endpoints × callers, because a request is prepared in advance for each
	// combination.
	maxCells = 100_000
)

// Quota allows Limit units per Window.
type Quota struct {
	On     Scope
	Limit  uint64        // 1 to 10^12, and a multiple of the request cost
	Window time.Duration // whole seconds, at most 365 days
}

// Scope is the scope of a quota.
type Scope uint8

// Quota scopes.
const (
	OnAPI Scope = iota
	OnEndpoint
	OnCaller // per caller of each API
)

// Auth is an authentication method.
type Auth uint8

// Authentication methods.
const (
	Plain Auth = iota // no authentication
	HMAC
	JWT
	// SingleUse is HMAC with single-use signatures. Each request signs a unique URI.
	SingleUse
	// APIKey gives each caller an API key, for up to MaxConsumers callers.
	APIKey
)

func (a Auth) String() string { return [...]string{"plain", "hmac", "jwt", "singleUse", "apiKey"}[a] }

// Event is a disruption that is triggered during a load.
type Event uint8

// The supported events.
const (
	Nothing Event = iota
	// KillLeader sends SIGKILL to the leader a quarter of the way through the load, and restarts it at the
	// halfway point. If the first quota is per caller, the run then checks how many units callers have lost.
	KillLeader
	// KillLeaders kills and restarts one leader after another, and times each failover. Every request must need
	// the log.
	KillLeaders
	// Deploy repeatedly imports and deploys new revisions of the first API.
	Deploy
)

// faulty reports whether the event may lose requests and quota units.
func (e Event) faulty() bool { return e == KillLeader || e == KillLeaders }

// Axis is the parameter that a scenario varies, with its values.
type Axis struct {
	// Field is the Setup field to vary.
	Field  Field
	Values []Value
}

// Field identifies a Setup field that scenarios can vary. It also serves as the axis name.
type Field string

// The fields that scenarios can vary.
const (
	VaryNodes       Field = "nodes"
	VaryAPIs        Field = "domains"
	VaryEndpoints   Field = "endpoints"
	VaryCounters    Field = "counters" // endpoints with one quota each
	VaryCallers     Field = "callers"
	VaryConnections Field = "connections"
	VaryRate        Field = "rate"
	VaryPayload     Field = "payload"
	VaryAuth        Field = "auth"
	VaryLimit       Field = "limit" // applies to every quota
	VaryPlan        Field = "limits"
)

// Value is one value on an axis.
type Value struct {
	Number float64
	// Label is shown instead of Number when the number alone would be unclear.
	Label string
	// Nonvoters applies only to VaryNodes.
	Nonvoters int
	// Free applies only to VaryCallers and VaryPlan. Callers still identify themselves, but no quota applies.
	Free bool
	// RateLimit and BySuccess apply only to VaryPlan.
	RateLimit RateLimit
	BySuccess bool
}

// numbers returns unlabeled values.
func numbers(list ...float64) []Value {
	values := make([]Value, len(list))
	for i, n := range list {
		values[i].Number = n
	}
	return values
}

// point is a single measurement within a scenario.
type point struct {
	scenario string
	at       *report.Point // nil if the scenario has no axis
	Setup
}

// points returns the scenario's points in axis order.
func (s *Scenario) points() ([]point, error) {
	if len(s.Vary.Values) == 0 {
		p := point{scenario: s.Name, Setup: s.Setup.withDefaults()}
		return []point{p}, p.check()
	}

	list := make([]point, len(s.Vary.Values))
	for i, v := range s.Vary.Values {
		p := point{
			scenario: s.Name,
			Setup:    s.Setup,
			at:       &report.Point{Axis: string(s.Vary.Field), Value: v.Number, Label: v.Label},
		}
		if err := p.set(s.Vary.Field, v); err != nil {
			return nil, fmt.Errorf("scenario %s: %w", s.Name, err)
		}

		p.Setup = p.Setup.withDefaults()
		if err := p.check(); err != nil {
			return nil, err
		}
		list[i] = p
	}
	return list, nil
}

// set assigns v to field f.
func (s *Setup) set(f Field, v Value) error {
	n := int(v.Number)
	switch f {
	case VaryNodes:
		s.Nodes = n
		s.Nonvoters = v.Nonvoters
	case VaryAPIs:
		s.APIs = n
	case VaryEndpoints, VaryCounters:
		s.Endpoints = n
	case VaryCallers:
		s.Callers = n
		if v.Free {
			s.Quotas = nil
		}
	case VaryPlan:
		s.RateLimit = v.RateLimit
		s.BySuccess = v.BySuccess
		if v.Free {
			s.Quotas = nil
		}
	case VaryConnections:
		s.Connections = n
	case VaryRate:
		s.Rate = v.Number
	case VaryPayload:
		s.Payload = n
	case VaryAuth:
		s.Auth = Auth(n)
	case VaryLimit:
		quotas := make([]Quota, len(s.Quotas))
		for i, q := range s.Quotas {
			q.Limit = uint64(n)
			quotas[i] = q
		}
		s.Quotas = quotas
	default:
		return fmt.Errorf("nothing varies %q", f)
	}
	return nil
}

// withDefaults returns s with defaults applied.
func (s Setup) withDefaults() Setup {
	s.APIs = max(s.APIs, 1)
	s.Endpoints = max(s.Endpoints, 1)
	s.Units = max(s.Units, 1)
	if s.Callers == 0 {
		s.Quotas = slices.DeleteFunc(slices.Clone(s.Quotas), func(q Quota) bool { return q.On == OnCaller })
	}
	if s.Connections == 0 {
		s.Connections = DefaultConnections
	}
	return s
}

// check returns an error for the first invalid setting.
func (p *point) check() error {
	for _, b := range []struct {
		what      string
		value     float64
		low, high float64
	}{
		{"nodes", float64(p.Nodes), 1, MaxNodes},
		{"non-voters", float64(p.Nonvoters), 0, float64(p.Nodes - 1)},
		{"domains × endpoints × callers", float64(p.APIs) * float64(p.Endpoints) * float64(max(p.Callers, 1)), 1, maxCells},
		{"payload", float64(p.Payload), 0, MaxPayload},
		{"connections", float64(p.Connections), 1, MaxConnections},
		{"rate", p.Rate, 0, MaxRate},
		{"auth", float64(p.Auth), 0, float64(APIKey)},
	} {
		if b.value < b.low || b.value > b.high {
			return fmt.Errorf("scenario %s: %s are %v: must be %v to %v", p.scenario, b.what, b.value, b.low, b.high)
		}
	}

	if p.Auth == APIKey && (p.Callers < 1 || p.APIs*p.Callers > MaxConsumers) {
		return fmt.Errorf("scenario %s: %d consumers have keys: must be 1 to %d", p.scenario, p.APIs*p.Callers, MaxConsumers)
	}
	if p.Zipf && p.Auth != Plain && p.Auth != APIKey {
		return fmt.Errorf("scenario %s: Zipf-distributed callers can't use %s", p.scenario, p.Auth)
	}
	if p.Plan && (p.Auth != APIKey || p.APIs*p.Endpoints > 1) {
		return fmt.Errorf("scenario %s: a plan needs API keys and exactly one route", p.scenario)
	}
	if p.checksLoss() && p.APIs*p.Endpoints > 1 {
		return fmt.Errorf("scenario %s: it checks the callers' losses on %d routes: must be 1", p.scenario, p.APIs*p.Endpoints)
	}
	if p.During.faulty() && p.Nodes-p.Nonvoters < 3 {
		return fmt.Errorf("scenario %s: it kills the leader of %d voters: must be 3 or more", p.scenario, p.Nodes-p.Nonvoters)
	}
	return nil
}

// far is an API-level quota that is too large for any load to exhaust.
var far = Quota{OnAPI, 1_000_000_000_000, time.Hour}

// longTail is 100,000 Zipf-distributed consumers with API keys, in front of a real backend.
func longTail(rate float64, quotas ...Quota) Setup {
	s := Setup{Nodes: 3, Callers: 100_000, Zipf: true, Auth: APIKey, Quotas: quotas, Rate: rate}
	if rate > 0 {
		s.Connections = 256
	}
	return s
}

// evenLoad is 10,000 consumers with API keys that take turns, in front of a real backend.
func evenLoad(quotas ...Quota) Setup {
	return Setup{Nodes: 3, Callers: 10_000, Auth: APIKey, Quotas: quotas}
}

// month is the longest window that the scenarios use.
const month = 30 * 24 * time.Hour

// monthly is a per-caller quota that only the busiest callers of a long tail come near.
var monthly = Quota{OnCaller, 100_000, month}

// paidPlan is 50,000 consumers with API keys and a monthly quota, in front of a real backend. Each node gets 21
// connections.
func paidPlan(rate float64) Setup {
	return Setup{
		Nodes:       3,
		Callers:     50_000,
		Auth:        APIKey,
		Plan:        true,
		Quotas:      []Quota{monthly},
		Connections: 63,
		Rate:        rate,
		Alternate:   true,
	}
}

// rateLimits holds the rate limits that plans add to their monthly quota, and plans adds two baselines without one.
var (
	rateLimits = []Value{
		{Label: "second", RateLimit: RateLimit{Max: 20, Per: time.Second}},
		{Label: "minute", RateLimit: RateLimit{Max: 60, Per: time.Minute}},
		{Label: "bucket", RateLimit: RateLimit{Max: 20, Per: time.Second, Burst: 40}},
		{Label: "statuses", RateLimit: RateLimit{Max: 20, Per: time.Second}, BySuccess: true},
	}
	plans = append([]Value{{Label: "none", Free: true}, {Label: "month"}}, rateLimits...)
)

// Summaries maps each scenario's name to its summary.
func Summaries() map[string]string {
	all := map[string]string{}
	for _, s := range Scenarios {
		all[s.Name] = s.Summary
	}
	return all
}

// Scenarios lists all benchmarks in the order of their results. With a 1 s warm-up and five 1 s slices, a short run,
// including peers, takes about ten minutes on two cores, and the extra scenarios take another six.
var Scenarios = []Scenario{
	{
		Name: "proxy", Summary: "one node without a quota",
		Setup: Setup{Nodes: 1},
	},
	{
		Name: "pipeline", Summary: "a full plugin chain",
		Setup: Setup{Nodes: 3, Pipeline: true, Quotas: []Quota{{OnEndpoint, 1_000_000, time.Hour}, far}},
		Vary: Axis{
			VaryAuth, []Value{{Label: "plain"}, {Number: float64(HMAC), Label: "hmac"}, {Number: float64(JWT), Label: "jwt"}},
		},
	},
	{
		Name: "quota-far", Summary: "two quotas of 1,000,000 per hour, well below the limit",
		Setup: Setup{Nodes: 3, Quotas: []Quota{{OnAPI, 1_000_000, time.Hour}, {OnEndpoint, 1_000_000, time.Hour}}},
	},
	{
		Name: "quota-end", Summary: "overload against a limit of 10,000 per second",
		Setup: Setup{Nodes: 3, Quotas: []Quota{{OnAPI, 10_000, time.Second}}},
	},
	{
		Name: "strict", Summary: "small quotas of 10 to 1,000 per second",
		Setup: Setup{Nodes: 3, Quotas: []Quota{{OnAPI, 10, time.Second}}},
		Vary:  Axis{VaryLimit, numbers(10, 100, 1000)},
	},
	{
		Name: "latency", Summary: "one node without a quota, at a fixed rate",
		Setup: Setup{Nodes: 1, Rate: 5000},
	},
	{
		Name: "open-loop", Summary: "one quota across three nodes, at a fixed rate",
		Setup: Setup{Nodes: 3, Quotas: []Quota{far}, Rate: 5000},
	},
	{
		Name: "connections", Summary: "connections", Extra: true,
		Setup: Setup{Nodes: 3, Quotas: []Quota{far}},
		Vary:  Axis{VaryConnections, numbers(1, 4, 16, 64, 256)},
	},
	{
		Name: "payload", Summary: "request and response body size", Extra: true,
		Setup: Setup{Nodes: 3, Quotas: []Quota{far}, Echo: true, Connections: 16},
		Vary: Axis{VaryPayload, []Value{
			{Label: "0"}, {Number: 1 << 10, Label: "1KiB"}, {Number: 64 << 10, Label: "64KiB"}, {Number: 1 << 20, Label: "1MiB"},
		}},
	},
	{
		Name: "domains", Summary: "APIs, each with a quota",
		Setup: Setup{Nodes: 3, Quotas: []Quota{far}},
		Vary:  Axis{VaryAPIs, numbers(1, 10, 100, 1000)},
	},
	{
		Name: "quotas", Summary: "APIs, each with a quota and a mock response", Extra: true,
		Setup: Setup{Nodes: 3, Quotas: []Quota{far}, Mock: true},
		Vary:  Axis{VaryAPIs, numbers(1, 10, 100, 1000)},
	},
	{
		Name: "endpoints", Summary: "routes in one API", Extra: true,
		Setup: Setup{Nodes: 3, Quotas: []Quota{far}},
		Vary:  Axis{VaryEndpoints, numbers(10, 100, 1000, 10_000)},
	},
	{
		Name: "counters", Summary: "routes, each with a quota", Extra: true,
		Setup: Setup{Nodes: 3, Quotas: []Quota{{OnEndpoint, 1_000_000, time.Hour}}},
		Vary:  Axis{VaryCounters, numbers(1, 10, 100, 1000)},
	},
	{
		Name: "callers", Summary: "callers, with or without individual quotas", Extra: true,
		Setup: Setup{Nodes: 3, Quotas: []Quota{{OnCaller, 1_000_000_000_000, time.Hour}}, Mock: true},
		Vary: Axis{
			VaryCallers,
			[]Value{{Number: 1000, Label: "none", Free: true}, {Number: 1}, {Number: 100}, {Number: 1000}, {Number: 10_000}},
		},
	},
	{
		Name: "callers-rare", Summary: "100,000 callers, each sending every ten seconds",
		Setup: Setup{
			Nodes:       3,
			Callers:     100_000,
			Quotas:      []Quota{{OnCaller, 2, time.Hour}},
			Mock:        true,
			Rate:        10_000,
			Connections: 256,
		},
	},
	{
		Name:    "callers-flood",
		Summary: "100 callers close to their limits, and a new caller on every other request",
		Extra:   true,
		Setup: Setup{
			Nodes:     3,
			Callers:   100,
			Strangers: true,
			Quotas:    []Quota{{OnCaller, 500, time.Hour}},
			Mock:      true,
			Cold:      true,
		},
	},
	{Name: "tail", Summary: "100,000 Zipf-distributed API keys without a limit", Setup: longTail(0)},
	{Name: "tail-month", Summary: "100,000 Zipf-distributed API keys with a monthly limit", Setup: longTail(0, monthly)},
	{
		Name:    "tail-minute",
		Summary: "100,000 Zipf-distributed API keys, each limited to 600 per minute",
		Setup:   longTail(0, Quota{OnCaller, 600, time.Minute}),
	},
	{Name: "tail-rate", Summary: "the same keys at a fixed rate without a limit", Setup: longTail(10_000)},
	{Name: "tail-rate-month", Summary: "the same keys at a fixed rate with a monthly limit", Setup: longTail(10_000, monthly)},
	{Name: "even", Summary: "10,000 evenly loaded API keys without a limit", Setup: evenLoad()},
	{Name: "even-month", Summary: "10,000 evenly loaded API keys with a monthly limit", Setup: evenLoad(monthly)},
	{
		Name:    "plan",
		Summary: "50,000 API keys with a monthly quota and a rate limit",
		Setup:   paidPlan(0),
		Vary:    Axis{VaryPlan, plans},
	},
	{Name: "plan-rate", Summary: "the same plans at a fixed rate", Setup: paidPlan(10_000), Vary: Axis{VaryPlan, plans}},
	{
		Name: "consumers", Summary: "overload against 200 API keys, each limited to 100 per second",
		Setup: Setup{Nodes: 3, Callers: 200, Auth: APIKey, Quotas: []Quota{{OnCaller, 100, time.Second}}, Mock: true},
	},
	{
		Name:    "keys-window",
		Summary: "200 API keys, each limited to a fixed window of 100 per second and sending that",
		Extra:   true,
		Setup: Setup{
			Nodes:       3,
			Callers:     200,
			Auth:        APIKey,
			NativeLimit: `"100/s by consumer"`,
			Mock:        true,
			Rate:        20_000,
			Connections: 256,
		},
	},
	{
		Name: "keys-bucket", Summary: "the same with a token bucket", Extra: true,
		Setup: Setup{
			Nodes:       3,
			Callers:     200,
			Auth:        APIKey,
			NativeLimit: `{"max":100,"per":"s","burst":20,"by":"consumer"}`,
			Mock:        true,
			Rate:        20_000,
			Connections: 256,
		},
	},
	{
		Name: "consumers-slow", Summary: "1,000 API keys, each limited to 10 per second and sending 5",
		Setup: Setup{Nodes: 3, Callers: 1000, Auth: APIKey, Quotas: []Quota{{OnCaller, 10, time.Second}}, Mock: true, Rate: 5000},
	},
	{
		Name: "costs", Summary: "requests that cost five units each",
		Setup: Setup{Nodes: 3, Units: 5, Quotas: []Quota{{OnAPI, 50_000, time.Hour}}, Mock: true, Cold: true},
	},
	{
		Name: "single-use", Summary: "single-use signatures", Extra: true,
		Setup: Setup{Nodes: 3, Auth: SingleUse, Mock: true, Rate: 20_000, Connections: 256},
	},
	{
		Name: "nodes", Summary: "nodes (voters + nonvoters)", Extra: true,
		Setup: Setup{Quotas: []Quota{far}},
		Vary:  Axis{VaryNodes, []Value{{Number: 1}, {Number: 3}, {Number: 5}, {Number: 5, Label: "3+2", Nonvoters: 2}}},
	},
	{
		Name: "log", Summary: "requests per second", Extra: true,
		Setup: Setup{Nodes: 3, Quotas: []Quota{far}, Mock: true},
		Vary:  Axis{VaryRate, numbers(1000, 2000, 5000, 10_000, 20_000)},
	},
	{
		Name: "shared-quota", Summary: "one quota across three nodes, well below the limit",
		Setup: Setup{Nodes: 3, Quotas: []Quota{far}, Mock: true},
	},
	{
		Name: "shared-exact", Summary: "one quota across three nodes, exhausted",
		Setup: Setup{Nodes: 3, Quotas: []Quota{{OnAPI, 10_000, time.Hour}}, Mock: true, Cold: true},
	},
	{
		Name: "deploy", Summary: "ten deploys per second", Extra: true,
		Setup: Setup{Nodes: 3, Quotas: []Quota{far}, During: Deploy},
	},
	{
		Name: "failover", Summary: "leader failover and restart",
		Setup: Setup{
			Nodes:  3,
			Quotas: []Quota{{OnAPI, 12_000, time.Hour}},
			Rate:   2000,
			Slices: 10,
			Cold:   true,
			During: KillLeader,
		},
	},
	{
		// 1,200 is the smallest limit at which each of three nodes gets a bulk lease of the full bulkLoss.
		Name:    "tail-failover",
		Summary: "leader failover under 100,000 Zipf-distributed API keys, each limited to 1,200 per month",
		Setup: Setup{
			Nodes: 3, Callers: 100_000, Zipf: true, Auth: APIKey, Quotas: []Quota{{OnCaller, 1200, month}},
			Rate: 10_000, Connections: 256, Slices: 14, Cold: true, During: KillLeader,
		},
	},
	{
		Name:    "plan-failover",
		Summary: "leader failover under 50,000 API keys with a monthly quota and a rate limit",
		Extra:   true,
		Setup: Setup{
			Nodes: 3, Callers: 50_000, Auth: APIKey, Plan: true, Quotas: []Quota{monthly},
			Rate: 2000, Connections: 63, Slices: 8, Cold: true, During: KillLeader,
		},
		Vary: Axis{VaryPlan, rateLimits},
	},
	{
		// No lease can cover a limit this small. Each kill and restart takes about a second.
		Name: "elections", Summary: "one leader failover after another, while every request needs the log",
		Setup: Setup{
			Nodes:   3,
			Callers: 100_000,
			Quotas:  []Quota{{OnCaller, 10, month}},
			Mock:    true,
			Rate:    500,
			Slices:  100,
			Cold:    true,
			During:  KillLeaders,
		},
	},
}
