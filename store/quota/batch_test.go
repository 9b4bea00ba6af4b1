package quota

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// strictParams makes every window strict from its first request, because no share reaches MinLease.
var strictParams = Params{LeaseMillis: DefaultLeaseMillis, MinLease: MaxMinLease}

// newStrictState returns a state with these limits on API "d", in strict windows.
func newStrictState(limits ...Limit) *State {
	s := NewState()
	s.Upgrade(VersionCallers)
	s.BeginBatches(strictParams)
	s.SetMembers(3)
	s.Advance(1_000_000)
	s.SetLimits("d", limits, "")
	return s
}

// ruleIDs returns the rules that apply to an endpoint's requests.
func (s *State) ruleIDs(owner, endpoint string) (ids []uint64) {
	for _, r := range s.Rules(owner) {
		if r.Endpoint == "" || r.Endpoint == endpoint {
			ids = append(ids, r.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// requests returns n requests to an endpoint of "d".
func (s *State) requests(endpoint string, n uint32) Take { return take(n, s.ruleIDs("d", endpoint)...) }

func batchOf(node string, incarnation, seq uint64, takes ...Take) *Batch {
	return &Batch{Node: node, Incarnation: incarnation, Seq: seq, Takes: takes}
}

func admitted(t *testing.T, res Result) uint32 {
	t.Helper()
	if res.Stale || len(res.Decisions) != 1 {
		t.Fatalf("result %+v: want one decision", res)
	}
	return res.Decisions[0].Admitted
}

func TestEveryLimitIsCharged(t *testing.T) {
	s := newStrictState(windowLimit("", 3, 60), windowLimit("GET /x", 10, 60))
	if got := admitted(t, s.Apply(batchOf("n1", 1, 1, s.requests("GET /x", 5)))); got != 3 {
		t.Fatalf("admitted %d, want 3: the API's quota", got)
	}
	for _, r := range s.Readings("d", 0) {
		if want := map[string]uint64{"": 3, "GET /x": 5}[r.Endpoint]; r.Used != want {
			t.Errorf("%q used %d, want %d: a request that the API rejects raises the route's usage", r.Endpoint, r.Used, want)
		}
	}
}

func TestCounterThatIsGoneAllowsEverything(t *testing.T) {
	s := NewState() // VersionInitial
	if got := admitted(t, s.Apply(batchOf("n1", 1, 1, take(5, 77)))); got != 5 {
		t.Errorf("admitted %d, want 5", got)
	}
}

// TestRuleThatIsGone checks that a request naming a removed rule gets Superseded, so that the node retries
// under the new rules.
func TestRuleThatIsGone(t *testing.T) {
	s := newStrictState(windowLimit("", 3, 60))
	d := s.Apply(batchOf("n1", 1, 1, take(2, 1, 77))).Decisions[0]
	if !d.Superseded || d.Decided != 0 || s.Readings("d", 0)[0].WindowEnds != 0 {
		t.Errorf("%+v, and a window ends at %d", d, s.Readings("d", 0)[0].WindowEnds)
	}
}

func TestWindowEndsByClusterTime(t *testing.T) {
	s := newStrictState(windowLimit("", 1, 2))
	s.Apply(batchOf("n1", 1, 1, s.requests("", 1)))
	s.Advance(s.Now() + 500)
	res := s.Apply(batchOf("n1", 1, 2, s.requests("", 1)))
	if d := res.Decisions[0]; d.Admitted != 0 || d.RetryAfter != 1500 {
		t.Fatalf("decision %+v, want rejected with 1500 ms left", d)
	}
	s.Advance(s.Now() - 400_000) // a leader whose clock is behind
	if res := s.Apply(batchOf("n1", 1, 3, s.requests("", 1))); res.Decisions[0].RetryAfter != 1500 {
		t.Fatalf("time ran back: %+v", res)
	}
	s.Advance(s.Now() + 1499)
	if got := admitted(t, s.Apply(batchOf("n1", 1, 4, s.requests("", 1)))); got != 0 {
		t.Fatal("admitted a millisecond before the window's end")
	}
	s.Advance(s.Now() + 1)
	if got := admitted(t, s.Apply(batchOf("n1", 1, 5, s.requests("", 1)))); got != 1 {
		t.Fatal("rejected in a new window")
	}
}

func TestBatchCountsOnce(t *testing.T) {
	s := newStrictState(windowLimit("", 10, 60))
	f := batchOf("n1", 1, 1, s.requests("", 4))
	first := s.Apply(f)
	s.Advance(s.Now() + 5000) // the response was lost, so the node resends the batch
	if again := s.Apply(f); !reflect.DeepEqual(first, again) {
		t.Fatalf("sent again: %+v, first %+v", again, first)
	}
	if used := s.Readings("d", 0)[0].Used; used != 4 {
		t.Fatalf("used %d, want 4", used)
	}
	s.Apply(batchOf("n1", 1, 2, s.requests("", 1)))
	if res := s.Apply(f); !res.Stale {
		t.Errorf("a batch older than the last: %+v, want stale", res)
	}
	s.Apply(batchOf("n1", 2, 1, s.requests("", 1)))
	if res := s.Apply(batchOf("n1", 1, 3, s.requests("", 1))); !res.Stale {
		t.Errorf("a batch of the incarnation before: %+v, want stale", res)
	}
	if used := s.Readings("d", 0)[0].Used; used != 6 {
		t.Errorf("used %d, want 6: stale batches count nothing", used)
	}
}

// returnBatch returns a batch that gives back n units of the current window.
func (s *State) returnBatch(node string, seq uint64, n uint32, takes ...Take) *Batch {
	f := batchOf(node, 1, seq, takes...)
	info := s.Rules("d")[0].Info
	f.Returns = []Return{{info.ID, info.Window, uint64(n)}}
	return f
}

func TestUnitsAreGivenBackOnce(t *testing.T) {
	s := newStrictState(windowLimit("", 10, 60))
	s.Apply(batchOf("n1", 1, 1, s.requests("", 4)))
	f := s.returnBatch("n1", 2, 3)
	s.Apply(f)
	s.Apply(f)
	if used := s.Readings("d", 0)[0].Used; used != 1 {
		t.Fatalf("used %d, want 1: four were taken and three given back", used)
	}
	if got := admitted(t, s.Apply(batchOf("n2", 1, 1, s.requests("", 20)))); got != 9 {
		t.Fatalf("admitted %d, want 9", got)
	}
}

func TestNothingReturnsToAnExhaustedWindow(t *testing.T) {
	s := newStrictState(windowLimit("", 2, 60))
	s.Apply(batchOf("n1", 1, 1, s.requests("", 2)))
	s.Apply(batchOf("n2", 1, 1, s.requests("", 1))) // rejected, so n2 has returned error 20004
	if got := admitted(t, s.Apply(s.returnBatch("n1", 2, 2, s.requests("", 1)))); got != 0 {
		t.Fatal("admitted after another node has rejected")
	}
	s.SetLimits("d", []Limit{windowLimit("", 100, 60)}, "")
	if got := admitted(t, s.Apply(batchOf("n1", 1, 3, s.requests("", 1)))); got != 0 {
		t.Fatal("a redeploy reopened an exhausted window")
	}
}

func TestNothingReturnsToALaterWindow(t *testing.T) {
	s := newStrictState(windowLimit("", 2, 1))
	s.Apply(batchOf("n1", 1, 1, s.requests("", 2)))
	f := s.returnBatch("n1", 2, 2)
	s.Advance(s.Now() + 1000)
	s.Apply(batchOf("n2", 1, 1, s.requests("", 1)))
	s.Apply(f)
	if used := s.Readings("d", 0)[0].Used; used != 1 {
		t.Fatalf("used %d, want 1", used)
	}
}

func TestRedeployKeepsUsage(t *testing.T) {
	s := newStrictState(windowLimit("", 5, 60))
	s.Apply(batchOf("n1", 1, 1, s.requests("", 3)))
	s.SetLimits("d", []Limit{windowLimit("", 4, 60)}, "")
	if got := admitted(t, s.Apply(batchOf("n1", 1, 2, s.requests("", 5)))); got != 1 {
		t.Fatalf("admitted %d, want 1 of the lowered limit", got)
	}
	s = newStrictState(windowLimit("", 5, 60))
	s.Apply(batchOf("n1", 1, 1, s.requests("", 5))) // used up, but no request was rejected
	s.SetLimits("d", []Limit{windowLimit("", 7, 60)}, "")
	if got := admitted(t, s.Apply(batchOf("n1", 1, 2, s.requests("", 5)))); got != 2 {
		t.Fatalf("admitted %d, want 2 of the raised limit", got)
	}
}

func TestForgottenNodeStartsAnew(t *testing.T) {
	s := newStrictState(windowLimit("", 5, 60))
	s.Apply(batchOf("n1", 7, 3, s.requests("", 1)))
	s.Forget("n1")
	if got := admitted(t, s.Apply(batchOf("n1", 1, 1, s.requests("", 1)))); got != 1 {
		t.Fatalf("admitted %d, want 1", got)
	}
}

// Generators for the parts of a batch.
var (
	anyUnits  = rapid.Uint64Range(1, MaxRequests)
	anyWindow = rapid.Int64Range(0, 1<<50)
	anyRule   = rapid.Uint64Range(1, 1<<40)
)

// anyID returns an ID that is valid in a batch of the given version.
func anyID(t *rapid.T, v Version) ID {
	id := ID{Rule: anyRule.Draw(t, "rule")}
	if v >= VersionCallers && rapid.Bool().Draw(t, "caller") {
		id.Caller = anyDigest(t)
	}
	return id
}

func anyDigest(t *rapid.T) (d Digest) {
	copy(d[:], rapid.SliceOfN(rapid.Byte(), 15, 15).Draw(t, "digest"))
	d[15] = 1
	return d
}

func anyTake(t *rapid.T, v Version) Take {
	rules := rapid.SliceOfNDistinct(anyRule, 1, 5, rapid.ID).Draw(t, "rules")
	slices.Sort(rules)
	one := take(uint32(anyUnits.Draw(t, "n")), rules...)
	if v < VersionCallers {
		return one
	}
	for i := range one.Items {
		one.Items[i].ID.Caller = anyID(t, v).Caller
		one.Items[i].LimitValue = rapid.Uint64Range(0, 1<<40).Draw(t, "limit")
	}
	one.Units, one.Reserve = rapid.Uint32Range(1, MaxUnits).Draw(t, "units"), rapid.Bool().Draw(t, "reserve")
	return one
}

func TestBatchRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		f := &Batch{
			Node:        rapid.StringMatching(`[a-z0-9]{1,8}`).Draw(t, "node"),
			Incarnation: rapid.Uint64().Draw(t, "incarnation"),
			Seq:         rapid.Uint64Range(1, 1<<62).Draw(t, "seq"),
			Version:     rapid.SampledFrom([]Version{VersionInitial, VersionCallers}).Draw(t, "version"),
		}
		number := func(name string) uint64 { return rapid.Uint64().Draw(t, name) }
		for range rapid.IntRange(0, 3).Draw(t, "n") {
			f.Returns = append(f.Returns, Return{anyID(t, f.Version), anyWindow.Draw(t, "window"), anyUnits.Draw(t, "n")})
			f.Charges = append(f.Charges, Charge{Counter: anyID(t, f.Version), N: anyUnits.Draw(t, "n")})
			f.Reports = append(f.Reports, Report{
				Counter: anyID(t, f.Version), Window: anyWindow.Draw(t, "window"), Spent: number("spent"), Back: number("back"),
				Want: rapid.Uint32().Draw(t, "want"), Renew: rapid.Bool().Draw(t, "renew"),
			})
			f.Takes = append(f.Takes, anyTake(t, f.Version))
			if f.Version >= VersionCallers {
				i := len(f.Reports) - 1
				f.Reports[i].Reserved, f.Charges[i].LimitValue = number("reserved"), anyUnits.Draw(t, "limit")
				f.Settles = append(f.Settles, Settle{anyID(t, f.Version), anyWindow.Draw(t, "window"), anyUnits.Draw(t, "reserved"), anyUnits.Draw(t, "back"), anyUnits.Draw(t, "over")})
				f.Signatures = append(f.Signatures, SignatureUse{"d", anyDigest(t), anyWindow.Draw(t, "at")})
			}
		}
		got, err := DecodeBatch(f.Append(nil), VersionCallers)
		if err != nil || !reflect.DeepEqual(f, got) {
			t.Fatalf("%+v\nbecame %+v, %v", f, got, err)
		}
		if _, err := DecodeBatch(f.Append(nil), VersionInitial); (err == nil) != (f.Version == VersionInitial) {
			t.Fatalf("of version %d, by the first: %v", f.Version, err)
		}
	})
}

func TestBadBatchesAreRejected(t *testing.T) {
	first := func(seq uint64, takes ...Take) []byte { return batchOf("n1", 1, seq, takes...).Append(nil) }
	third := func(seq uint64, takes ...Take) []byte {
		f := batchOf("n1", 1, seq, takes...)
		f.Version = VersionCallers
		return f.Append(nil)
	}
	costly := take(1, 1)
	costly.Units = MaxUnits + 1
	good := first(1, take(3, 1, 2))
	for name, c := range map[string]struct {
		batch []byte
		want  string
	}{
		"truncated":            {good[:len(good)-2], "truncated"},
		"too long":             {append(slices.Clone(good), 0), "1 bytes too many"},
		"oversized":            {make([]byte, MaxBatchBytes+1), "65537 bytes: must be at most 65536"},
		"no calls":             {first(1, take(0, 1)), "calls is 0, must be 1 to 1048576"},
		"too many":             {first(1, take(MaxRequests+1, 1)), "calls is 1048577, must be 1 to 1048576"},
		"seq 0":                {first(0), "seq is 0, must be 1"},
		"no node":              {[]byte{0, 0}, "node length is 0, must be 1 to 64"},
		"counter twice":        {first(1, take(1, 5, 5)), "distance of counters is 0, must be 1"},
		"no counters":          {first(1, take(1)), "number of counters is 0, must be 1 to 64"},
		"truncated, third":     {third(1, take(3, 1, 2))[:12], "truncated"},
		"counter twice, third": {third(1, take(1, 5, 5)), "rule is 0, must be 2"},
		"no counters, third":   {third(1, take(1)), "number of counters is 0, must be 1 to 64"},
		"cost":                 {third(1, costly), "units is 1000000001, must be 1 to 1000000000"},
	} {
		if f, err := DecodeBatch(c.batch, VersionCallers); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %+v, error %v; want one that says %q", name, f, err, c.want)
		}
	}
}

// BenchmarkApply measures a batch with requests to ten endpoints.
func BenchmarkApply(b *testing.B) {
	s := newStrictState(windowLimit("", 1<<40, 3600), windowLimit("GET /x", 1<<40, 3600))
	f := batchOf("n1", 1, 0)
	for range 10 {
		f.Takes = append(f.Takes, s.requests("GET /x", 16))
	}
	b.ReportAllocs()
	for b.Loop() {
		f.Seq++
		s.Apply(f)
	}
}
