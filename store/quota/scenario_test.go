package quota

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
)

// TestScenarios runs the protocol walkthroughs in testdata/scenarios. The lines after each directive's "----"
// are its expected result. To update them, pass -rewrite.
//
//	deploy limit=N members=N [regions]   start over with a quota of N per hour, optionally shared by eu and us
//	deploy ... rate=N [admittedOnly]     add a second limit of N per second, and optionally ignore rejected requests
//	deploy ... byCaller                  give each caller the quota; take, status and bulk then accept caller=NAME
//	deploy ... byCaller burst=N          make it a token bucket that refills by the limit every second
//	deploy ... cap                       make the quota a target's spending cap
//	deploy ... balance=N                 make the quota the allowance of the consumer "acme", who has N prepaid units
//	take NODE n=N [reserve=N]            decide N requests through the log, each of which may reserve some units
//	settle NODE reserve=N cost=N         settle one reservation, which is on the quota unless "balance" follows
//	bulk NODE [spent=N] [lagging|return] ask for a bulk lease or report on it, optionally with an outdated replica
//	report NODE [spent=N] [back=N] [want=N]
//	override caller=NAME [limit=N]       give a caller its own limit, or remove that
//	resend NODE                          apply the node's previous batch again
//	wait ms=N entries=N                  let time pass while the log applies empty entries
//	status [REGION]
//	balance [refund]                     show the consumer's balance, optionally after refunding its lost units
//	request FROM TO                      deliver a transfer request, and hold the response in transit
//	deliver FROM TO                      deliver the response to FROM's latest request
//
// A report says how many leased units the node has spent, how many it gives back, and how many more it wants.
// With regions, each has a single node of the same name.
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata/scenarios", func(t *testing.T, path string) {
		var s scenario
		datadriven.RunTest(t, path, s.run)
	})
}

// scenario holds the state machines that a scenario file drives.
type scenario struct {
	// states has one entry per region, or one under "" for a single cluster.
	states map[string]*State
	// batches holds each node's latest batch, and windows the window that it last heard of.
	batches map[string]*Batch
	windows map[string]int64
	// bulk holds each node's bulk lease.
	bulk map[string]BulkGrant
	// wants holds each region's latest demand, and inTransit the response to it.
	wants     map[string]Want
	inTransit map[string]TransferResponse
	// consumer is the caller of every request if the quota is an allowance.
	consumer []byte
}

var scenarioLeases = Params{LeaseMillis: 200, LongLeaseMillis: 200, MinLease: 16}

func (s *scenario) run(t *testing.T, d *datadriven.TestData) string {
	number := func(key string) (n uint64) {
		if d.HasArg(key) {
			d.ScanArgs(t, key, &n)
		}
		return n
	}
	name := func(i int) string {
		if i >= len(d.CmdArgs) {
			return ""
		}
		return d.CmdArgs[i].Key
	}
	caller := s.consumer
	if d.HasArg("caller") {
		var name string
		d.ScanArgs(t, "caller", &name)
		caller = []byte(name)
	}
	switch d.Cmd {
	case "deploy":
		limits := []Limit{{Max: number("limit"), Period: Period{Hour, "UTC"}, AdmittedOnly: d.HasArg("admittedOnly")}}
		if d.HasArg("byCaller") {
			limits[0].By, limits[0].MaxCallers = ByIP, DefaultMaxCallers
		}
		if d.HasArg("burst") {
			limits[0].Period, limits[0].ResetSeconds, limits[0].Burst = Period{}, 1, uint32(number("burst"))
			return s.deploy(VersionBudgets, limits, int(number("members")), false)
		}
		if d.HasArg("cap") {
			limits[0].Endpoint, limits[0].AdmittedOnly = TargetEndpoint("provider"), true
		}
		if d.HasArg("rate") {
			limits = append(limits, Limit{Max: number("rate"), ResetSeconds: 1, AdmittedOnly: d.HasArg("admittedOnly")})
		}
		if d.HasArg("balance") {
			return s.deployPrepaid(limits[0], int(number("members")), int64(number("balance")))
		}
		return s.deploy(VersionCaps, limits, int(number("members")), d.HasArg("regions"))
	case "take":
		take := Take{N: uint32(number("n")), Units: uint32(max(number("reserve"), 1)), Reserve: d.HasArg("reserve")}
		for _, r := range s.stateOf(name(0)).Rules("api") {
			take.Items = append(take.Items, Item{ID: counterOf(r, caller)})
		}
		return s.send(name(0), Batch{Takes: []Take{take}})
	case "settle":
		rule, reserved, cost := s.stateOf(name(0)).Rules("api")[0], number("reserve"), number("cost")
		if s.consumer != nil {
			rule = s.payer(d.HasArg("balance"))
		}
		return s.send(name(0), Batch{Settles: []Settle{{
			Counter: counterOf(rule, caller), Window: rule.Window,
			Reserved: reserved, Back: reserved - min(reserved, cost), Over: cost - min(reserved, cost),
		}}})
	case "report":
		return s.send(name(0), Batch{Reports: []Report{{
			Counter: s.leased(name(0)), Window: s.windows[name(0)],
			Spent: number("spent"), Back: number("back"), Want: uint32(number("want")),
		}}})
	case "bulk":
		state, lease := s.stateOf(name(0)), s.bulk[name(0)]
		rep := BulkReport{Rule: s.counter(name(0)).Rule, Lease: lease.Lease, Seen: state.entries * bit(!d.HasArg("lagging")), Want: 100 * uint32(bit(!d.HasArg("return")))}
		if caller != nil {
			rep.Uses = []BulkUse{{Caller: counterOf(state.Rules("api")[0], caller).Caller, Ends: lease.Ends, Units: uint32(number("spent"))}}
		}
		return s.send(name(0), Batch{Bulks: []BulkReport{rep}})
	case "override":
		state := s.stateOf("")
		state.Upgrade(VersionBudgets)
		limit := state.Rules("api")[0].Limit
		if d.HasArg("limit") {
			return outcome(state.SetOverride("api", Override{Name: limit.Name(), Caller: string(caller), Max: number("limit")}))
		}
		return outcome(state.UnsetOverride("api", limit.Name(), string(caller), ""))
	case "resend":
		return s.apply(s.batches[name(0)])
	case "wait":
		for _, state := range s.states {
			state.Advance(state.Now() + int64(number("ms")))
			for _, end := range ends(state) {
				state.SetEnd(end)
			}
			for range number("entries") {
				state.BeginBatches(scenarioLeases)
			}
		}
		return "ok"
	case "status":
		return s.status(name(0), caller)
	case "balance":
		return s.balance(d.HasArg("refund"))
	case "request":
		return s.request(name(0), name(1))
	case "deliver":
		return s.deliver(name(0), name(1))
	}
	d.Fatalf(t, "unknown directive %q", d.Cmd)
	return ""
}

func outcome(err error) string {
	if err != nil {
		return err.Error()
	}
	return "ok"
}

func (s *scenario) deploy(version Version, limits []Limit, members int, shared bool) string {
	*s = scenario{map[string]*State{}, map[string]*Batch{}, map[string]int64{}, map[string]BulkGrant{}, map[string]Want{}, map[string]TransferResponse{}, nil}
	peers := map[string]string{"": ""}
	if shared {
		limits[0].Regions, peers = []RegionShare{{"eu", 1}, {"us", 1}}, map[string]string{"eu": "us", "us": "eu"}
	}
	for name, peer := range peers {
		state := NewState()
		state.Upgrade(version)
		state.SetMembers(members)
		state.Advance(100 * 3_600_000)
		if shared {
			state.ApplyRegions(&RegionEntry{Self: name, Linked: []string{peer}})
			state.ApplyRegions(&RegionEntry{Reachable: &Reachability{[]string{peer}}})
		}
		state.SetLimits("api", limits, "")
		s.states[name] = state
	}
	for range 6 { // enough rounds for the regions to agree on their shares
		for name, peer := range peers {
			for _, end := range ends(s.states[name]) {
				s.states[name].SetEnd(end)
			}
			if shared {
				s.sendStatement(name, peer)
			}
		}
	}
	return "ok"
}

func (s *scenario) deployPrepaid(allowance Limit, members int, units int64) string {
	allowance.By, allowance.MaxCallers, allowance.ThenPrepaid, allowance.AdmittedOnly = ByConsumer, DefaultMaxCallers, true, true
	s.deploy(VersionBudgets, []Limit{allowance, BalanceLimit(allowance.Period, 0)}, members, false)
	s.consumer = []byte("acme")
	if _, err := s.stateOf("").TopUp("api", "acme", TopUp{ID: "first", Amount: units}); err != nil {
		return err.Error()
	}
	return "ok"
}

// payer returns the balance's rule or the allowance's, with the consumer's current window.
func (s *scenario) payer(balance bool) Rule {
	state := s.stateOf("")
	rules := state.Rules("api")
	r := rules[slices.IndexFunc(rules, func(r Rule) bool { return r.Prepaid == balance })]
	if c := state.rules[r.ID].peek(DigestOf(r.Seed, s.consumer)); c != nil {
		r.Window = c.window.windowID
	}
	return r
}

// leased returns the counter that a node's reports refer to.
func (s *scenario) leased(node string) ID {
	if s.consumer != nil {
		return counterOf(s.payer(false), s.consumer)
	}
	return s.counter(node)
}

func (s *scenario) balance(refund bool) string {
	state := s.stateOf("")
	if refund {
		if _, err := state.RefundLost("api", "acme", state.entries); err != nil {
			return err.Error()
		}
	}
	b := state.Balance("api", "acme")
	return fmt.Sprintf("free=%d paid=%d reserved=%d lost=%d lost-allowance=%d", b.Free, b.Paid, b.Reserved, b.Lost, b.LostAllowance)
}

// stateOf returns the state machine of a node's cluster.
func (s *scenario) stateOf(node string) *State {
	if state := s.states[node]; state != nil {
		return state
	}
	return s.states[""]
}

func (s *scenario) counter(node string) ID { return ID{Rule: s.stateOf(node).Rules("api")[0].ID} }

// counterOf returns a caller's counter, or the limit-wide one if the caller is nil.
func counterOf(r Rule, caller []byte) ID {
	if caller == nil {
		return ID{Rule: r.ID}
	}
	return ID{r.ID, DigestOf(r.Seed, caller)}
}

// send applies a node's next batch.
func (s *scenario) send(node string, b Batch) string {
	b.Node, b.Incarnation, b.Seq, b.Version = node, 1, 1, s.stateOf(node).version
	if previous := s.batches[node]; previous != nil {
		b.Seq = previous.Seq + 1
	}
	s.batches[node] = &b
	return s.apply(&b)
}

func (s *scenario) apply(b *Batch) string {
	state := s.stateOf(b.Node)
	state.BeginBatches(scenarioLeases)
	res := state.Apply(b)
	for _, w := range state.TakeWants() {
		s.wants[b.Node] = w
	}
	if len(res.Grants) > 0 {
		g := res.Grants[0]
		s.windows[b.Node] = g.Window
		return fmt.Sprintf("lease=%d phase=%v", g.Units, g.Phase)
	}
	if len(res.Bulks) > 0 {
		s.bulk[b.Node] = res.Bulks[0]
		return fmt.Sprint("each=", res.Bulks[0].Each)
	}
	if len(res.Decisions) == 0 {
		return "ok"
	}
	d := res.Decisions[0]
	out := fmt.Sprintf("admitted=%d rejected=%d undecided=%d", d.Admitted, d.Decided-d.Admitted, b.Takes[0].N-d.Decided)
	if b.Takes[0].Reserve && d.RetryAfter > 0 {
		out += fmt.Sprint(" retry=", time.Duration(d.RetryAfter)*time.Millisecond)
	}
	if d.AwaitsRegions {
		out += " (waiting for other regions)"
	}
	return out
}

func (s *scenario) status(region string, caller []byte) string {
	state := s.stateOf(region)
	r := state.Readings("api", state.Now())[0]
	if caller != nil {
		r = state.Callers("api", state.Now(), func(By) []byte { return caller })[0]
	} else if region != "" {
		return fmt.Sprintf("share=%d used=%d in-transit=%d", r.Here, r.Used, state.ReadRegions().Others[0].OnTheWay)
	}
	var out strings.Builder
	fmt.Fprintf(&out, "phase=%v used=%d lost=%d pool=%d", r.Phase, r.Used, r.Lost, r.Pool)
	for _, h := range r.Holders {
		fmt.Fprintf(&out, " %s=%d", h.Node, h.Units)
	}
	return out.String()
}

// sendStatement delivers one region's statement to the other.
func (s *scenario) sendStatement(from, to string) Statement {
	st := s.states[from].StatementFor(to)
	s.states[to].ApplyRegions(&RegionEntry{Heard: &st})
	return st
}

func (s *scenario) request(from, to string) string {
	s.sendStatement(from, to)
	epoch, number := s.states[from].NextTransferRequest(to)
	response := s.states[to].ApplyRegions(&RegionEntry{Ask: &TransferRequest{From: from, Epoch: epoch, Number: number, Wants: []Want{s.wants[from]}}})
	s.inTransit[from] = response
	units := uint64(0)
	for _, g := range response.Given {
		units += g.Units
	}
	return fmt.Sprintf("request %d: %s gives %d", number, to, units)
}

// deliver writes the entry that cluster/regions would build from the reply.
func (s *scenario) deliver(from, to string) string {
	response, want := s.inTransit[from], s.wants[from]
	stock := Stock{From: to, Taken: s.sendStatement(to, from).Taken, Unsettled: s.states[to].Unsettled([]Want{want})}
	out := "ok"
	if want.Last && len(response.Given) == 0 && len(stock.Unsettled) == 0 {
		stock.Empty, out = []Target{want.Target}, to+" is empty"
	}
	s.states[from].ApplyRegions(&RegionEntry{Response: &response, Stock: &stock, Settled: []Settled{{want.Target, want.Asked}}})
	s.sendStatement(from, to)
	return out
}
