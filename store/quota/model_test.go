package quota

import (
	"bytes"
	"fmt"
	"testing"

	"pgregory.net/rapid"
)

// model is a literal implementation of the specification. It decides one request at a time from a list of
// counts, without pools or batches.
type model struct {
	now int64
	// raises is set if a higher limit also applies to a counter that has rejected a request.
	raises   bool
	counters map[string]*modelCounter // by "owner|endpoint|reset"
	limits   map[string][]Limit
	made     int
}

type modelCounter struct {
	id         int // a counter that was removed and deployed again gets a new id
	start, max int64
	used       int64
	rejected   bool
	raised     int // how often the limit was raised after a rejection
}

func (m *model) counter(owner string, c Limit) *modelCounter {
	key := fmt.Sprintf("%s|%s|%d", owner, c.Endpoint, c.ResetSeconds)
	if m.counters[key] == nil {
		m.made++
		m.counters[key] = &modelCounter{id: m.made}
	}
	return m.counters[key]
}

func (m *model) running(c *modelCounter, reset uint32) bool {
	return c.start != 0 && m.now < c.start+int64(reset)*1000
}

// request decides one request.
func (m *model) request(owner, endpoint string) bool {
	admitted := true
	for _, limit := range m.limits[owner] {
		if limit.Endpoint != "" && limit.Endpoint != endpoint {
			continue
		}
		c := m.counter(owner, limit)
		if !m.running(c, limit.ResetSeconds) {
			*c = modelCounter{id: c.id, start: m.now, max: int64(limit.Max)}
		}
		if c.rejected || c.used >= c.max {
			c.rejected = true
			admitted = false
			continue
		}
		c.used++
	}
	return admitted
}

// giveBack undoes an admitted request. starts holds the windows in which it was counted.
func (m *model) giveBack(owner, endpoint string, starts map[string]modelWindow) {
	for _, limit := range m.limits[owner] {
		if limit.Endpoint != "" && limit.Endpoint != endpoint {
			continue
		}
		key := fmt.Sprintf("%s|%s|%d", owner, limit.Endpoint, limit.ResetSeconds)
		c := m.counter(owner, limit)
		if w, ok := starts[key]; ok && w.id == c.id && w.start == c.start && c.raised-w.raised < 2 && m.running(c, limit.ResetSeconds) && !c.rejected && c.used > 0 {
			c.used--
		}
	}
}

// modelWindow names the window of a counter.
type modelWindow struct {
	id     int
	start  int64
	raised int // units can be returned to a window that was raised once since
}

// starts returns the windows in which a request is counted.
func (m *model) starts(owner, endpoint string) map[string]modelWindow {
	list := map[string]modelWindow{}
	for _, limit := range m.limits[owner] {
		if limit.Endpoint == "" || limit.Endpoint == endpoint {
			key := fmt.Sprintf("%s|%s|%d", owner, limit.Endpoint, limit.ResetSeconds)
			c := m.counter(owner, limit)
			list[key] = modelWindow{c.id, c.start, c.raised}
		}
	}
	return list
}

func (m *model) deploy(owner string, limits []Limit) {
	kept := map[string]bool{}
	for _, limit := range limits {
		key := fmt.Sprintf("%s|%s|%d", owner, limit.Endpoint, limit.ResetSeconds)
		kept[key] = true
		c := m.counters[key]
		if c == nil || !m.running(c, limit.ResetSeconds) || c.rejected && !m.raises {
			continue
		}
		if c.rejected && int64(limit.Max) > c.max {
			c.rejected = false
			c.raised++
		}
		c.max = int64(limit.Max)
	}
	for key := range m.counters {
		if len(key) > len(owner) && key[:len(owner)+1] == owner+"|" && !kept[key] {
			delete(m.counters, key)
		}
	}
	m.limits[owner] = limits
}

var (
	testDomains   = []string{"a", "b"}
	testEndpoints = []string{"", "GET /x", "GET /y/**"}
)

func drawLimits(t *rapid.T) []Limit {
	var list []Limit
	for _, e := range testEndpoints {
		for _, reset := range []uint32{1, 3} {
			if rapid.Bool().Draw(t, "has") {
				list = append(list, windowLimit(e, rapid.Uint64Range(1, 12).Draw(t, "max"), reset))
			}
		}
	}
	return list
}

// pair drives the state machine and the model with the same commands.
type pair struct {
	t *rapid.T
	s *State
	m *model
	// nodes holds the state for each node's next batch.
	nodes map[string]*sender
}

type sender struct {
	incarnation, seq uint64
	last             *Batch
	lastResult       Result
	lastRequests     []modelRequest
}

// modelRequest is the request that a Take represents.
type modelRequest struct {
	owner, endpoint string
	n               uint32
	starts          map[string]modelWindow
}

func newPair(t *rapid.T) *pair {
	p := &pair{t: t, s: NewState(), m: &model{counters: map[string]*modelCounter{}, limits: map[string][]Limit{}}, nodes: map[string]*sender{}}
	for _, n := range []string{"n1", "n2"} {
		p.nodes[n] = &sender{incarnation: 1}
	}
	p.s.Upgrade(rapid.SampledFrom([]Version{VersionInitial, VersionCallers, VersionCommonLeases}).Draw(t, "version"))
	p.m.raises = p.s.version >= VersionCommonLeases
	p.s.BeginBatches(strictParams)
	p.s.SetMembers(3)
	p.tick(1)
	return p
}

func (p *pair) tick(ms int64) {
	p.m.now += ms
	p.s.Advance(p.m.now)
}

func (p *pair) deploy() {
	d := rapid.SampledFrom(testDomains).Draw(p.t, "domain")
	c := drawLimits(p.t)
	p.s.SetLimits(d, c, "")
	p.m.deploy(d, c)
}

// batch sends a node's next batch, or resends its last one.
func (p *pair) batch() {
	name := rapid.SampledFrom([]string{"n1", "n2"}).Draw(p.t, "node")
	n := p.nodes[name]
	if n.last != nil && rapid.IntRange(0, 4).Draw(p.t, "again") == 0 {
		if got := p.s.Apply(n.last); fmt.Sprint(got) != fmt.Sprint(n.lastResult) {
			p.t.Fatalf("batch sent again: %v, first: %v", got, n.lastResult)
		}
		return
	}
	if rapid.IntRange(0, 9).Draw(p.t, "restart") == 0 {
		*n = sender{incarnation: n.incarnation + 1}
	}
	n.seq++
	f := &Batch{Node: name, Incarnation: n.incarnation, Seq: n.seq}
	for i := range n.lastRequests {
		c := n.lastRequests[i]
		if d := n.lastResult.Decisions[i]; d.Admitted > 0 && rapid.Bool().Draw(p.t, "give back") {
			back := rapid.Uint32Range(1, d.Admitted).Draw(p.t, "units")
			for j, item := range n.last.Takes[i].Items {
				f.Returns = append(f.Returns, Return{item.ID, d.Taken[j].Window, uint64(back)})
			}
			for range back {
				p.m.giveBack(c.owner, c.endpoint, c.starts)
			}
		}
	}
	n.lastRequests = nil
	for range rapid.IntRange(0, 4).Draw(p.t, "calls") {
		c := modelRequest{
			owner:    rapid.SampledFrom(testDomains).Draw(p.t, "domain"),
			endpoint: rapid.SampledFrom(testEndpoints).Draw(p.t, "endpoint"),
			n:        rapid.Uint32Range(1, 8).Draw(p.t, "n"),
		}
		if ids := p.s.ruleIDs(c.owner, c.endpoint); len(ids) > 0 {
			f.Takes = append(f.Takes, take(c.n, ids...))
			n.lastRequests = append(n.lastRequests, c)
		}
	}
	n.last = f
	n.lastResult = p.s.Apply(f)
	for i := range n.lastRequests {
		c := &n.lastRequests[i]
		admitted := uint32(0)
		for range c.n {
			if p.m.request(c.owner, c.endpoint) {
				admitted++
			}
		}
		c.starts = p.m.starts(c.owner, c.endpoint)
		d := n.lastResult.Decisions[i]
		if d.Decided != c.n || d.Admitted != admitted {
			p.t.Fatalf("%+v: decided %d, admitted %d, the specification says %d", c, d.Decided, d.Admitted, admitted)
		}
		if (d.RetryAfter > 0) != (admitted < c.n) {
			p.t.Fatalf("%+v: %d of %d admitted, retry after %d ms", c, admitted, c.n, d.RetryAfter)
		}
	}
}

// compare compares the readings of the state with the model.
func (p *pair) compare() {
	for _, d := range testDomains {
		for _, r := range p.s.Readings(d, 0) {
			c := p.m.counter(d, r.Limit)
			used := int64(0)
			if p.m.running(c, r.ResetSeconds) {
				used = c.used
			}
			if int64(r.Used) != used || (r.Phase == Exhausted) != (p.m.running(c, r.ResetSeconds) && c.rejected) {
				p.t.Fatalf("%s %+v, the specification says used %d, rejected %v", d, r, used, c.rejected)
			}
		}
	}
}

// recode encodes and decodes the state.
func (p *pair) recode() {
	b := p.s.Append(nil)
	s, err := DecodeState(b, p.s.version)
	if err != nil {
		p.t.Fatalf("decoding a snapshot: %v", err)
	}
	if again := s.Append(nil); !bytes.Equal(b, again) {
		p.t.Fatalf("a restored state differs:\n%x\n%x", b, again)
	}
	p.s = s
}

// TestAgainstModel compares strict windows with the model, as the simulation in cluster/ledger does for leased
// windows. Its random commands include retried batches, restarts, returned units, changed limits, and restores
// from snapshots.
func TestAgainstModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := newPair(t)
		p.deploy()
		for range rapid.IntRange(1, 60).Draw(t, "commands") {
			switch rapid.IntRange(0, 9).Draw(t, "command") {
			case 0:
				p.deploy()
			case 1, 2:
				p.tick(rapid.Int64Range(0, 1500).Draw(t, "ms"))
			case 3:
				p.recode()
			default:
				p.batch()
			}
			p.compare()
		}
	})
}
