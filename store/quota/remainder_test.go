package quota

import (
	"math/rand/v2"
	"testing"
)

// remainderWalk applies random events to one caller's counter.
type remainderWalk struct {
	*State
	rand  *rand.Rand
	limit Limit
	plan  string
	seq   uint64
	// running holds the settlements of the requests that still have reservations.
	running []Settle
}

func newRemainderWalk(seed uint64) *remainderWalk {
	w := &remainderWalk{State: NewState(), rand: rand.New(rand.NewPCG(seed, 0))}
	w.Upgrade(VersionLatest)
	w.SetMembers(1)
	w.Advance(1_000_000)

	w.limit = Limit{ResetSeconds: 3600, AdmittedOnly: w.rand.IntN(2) == 0}
	if w.rand.IntN(4) > 0 {
		w.limit.By = ByConsumer
		w.limit.MaxCallers = 1 + w.rand.Uint32N(2)
	}
	if w.rand.IntN(4) == 0 {
		w.limit.Burst = 6
	}

	w.deploy()
	return w
}

func (w *remainderWalk) deploy() {
	w.limit.Max = 5 + w.rand.Uint64N(10)
	w.limit.Plans = nil
	if w.limit.By != ByAll && w.rand.IntN(4) > 0 {
		w.limit.Plans = []Plan{{Name: "pro", Max: 10 + w.rand.Uint64N(20)}, {Name: "top", Max: Unlimited}}
		if w.limit.IsBucket() {
			w.limit.Plans[1] = Plan{Name: "top", Max: 40, Burst: 12}
		}
	}
	w.SetLimits("api", []Limit{w.limit}, "")
}

func (w *remainderWalk) item() Item {
	rule := w.Rules("api")[0]
	item := Item{ID: ID{Rule: rule.ID}}
	if rule.By != ByAll {
		item.ID.Caller = DigestOf(rule.Seed, []byte("acme"))
	}
	if len(rule.Plans) > 0 {
		item.LimitValue = rule.Shown(rule.PlanValue(w.plan))
	}
	return item
}

func (w *remainderWalk) apply(batch Batch) Result {
	w.seq++
	batch.Node = "n1"
	batch.Incarnation = 1
	batch.Seq = w.seq

	w.BeginBatches(scenarioLeases)
	return w.Apply(&batch)
}

// change applies at most one event. Errors are ignored, because not every event suits every counter.
func (w *remainderWalk) change() {
	target := Target{Owner: "api", Name: w.limit.Name(), Caller: w.item().ID.Caller}

	switch w.rand.IntN(20) {
	case 0:
		w.deploy()
	case 1, 2:
		w.plan = []string{"", "", "pro", "pro", "pro", "top"}[w.rand.IntN(6)]
	case 3, 4:
		_ = w.Adjust(target, w.rand.Int64N(25)-12)
	case 5:
		_ = w.SetOverride("api", Override{Name: target.Name, Caller: "acme", Max: 1 + w.rand.Uint64N(30)})
	case 6, 7:
		_ = w.UnsetOverride("api", target.Name, "acme", w.plan)
	case 8, 9:
		w.Advance(w.Now() + 1_000_000)
	case 10, 11:
		w.apply(Batch{Settles: w.running})
		w.running = nil
	case 12: // a request has timed out
		w.apply(Batch{Returns: []Return{{Counter: w.item().ID, Window: w.reading().Window, N: 2}}})
	case 13: // another caller may take the only counter
		other := Item{ID: ID{Rule: w.item().ID.Rule, Caller: Digest{1}}}
		w.apply(Batch{Takes: []Take{{Items: []Item{other}, N: 1, Units: 1}}})
	}
}

func (w *remainderWalk) reading() Reading {
	if w.limit.By == ByAll {
		return w.Readings("api", 0)[0]
	}
	return w.CallerViews("api", 0, func(By) []byte { return []byte("acme") })[0]
}

// request submits a request to the log.
func (w *remainderWalk) request(cost uint64) (Outlook, Taken) {
	take := Take{Items: []Item{w.item()}, N: 1, Units: uint32(cost), Reserve: w.rand.IntN(3) == 0}
	decision := w.apply(Batch{Takes: []Take{take}}).Decisions[0]
	taken := decision.Taken[0]

	switch {
	case decision.Admitted == 0 && decision.RetryAfter == rejectedForNowMillis:
		return RejectsForNow, taken
	case decision.Admitted == 0:
		return Rejects, taken
	case take.Reserve:
		settle := Settle{Counter: w.item().ID, Window: taken.Window, Reserved: cost, Back: w.rand.Uint64N(cost + 1)}
		w.running = append(w.running, settle)
	}
	return Admits, taken
}

func TestRemainderAgreesWithTheNextRequest(t *testing.T) {
	seen := map[Outlook]bool{}

	for seed := range uint64(1000) {
		w := newRemainderWalk(seed)
		for step := range 60 {
			w.change()
			w.change()
			reading := w.reading()
			rest := reading.For(w.plan)
			cost := 1 + w.rand.Uint64N(7)
			predicted := rest.Outlook(cost)
			seen[predicted] = true

			got, taken := w.request(cost)
			if w.limit.IsBucket() {
				taken.Max = w.limit.Pace(taken.Max).Burst
			}

			wrongLimit := taken.Window != 0 && taken.Max != rest.Max
			wrongLeft := got == Admits && taken.Left != rest.Left-cost
			if got != min(predicted, Rejects) || wrongLimit || wrongLeft {
				t.Fatalf("seed %d, step %d, cost %d: predicted %d from %+v, got %d and %+v",
					seed, step, cost, predicted, rest, got, taken)
			}
		}
	}

	if !seen[Admits] || !seen[RejectsForNow] || !seen[Rejects] || !seen[NeverAdmits] {
		t.Errorf("only these outlooks occurred: %v", seen)
	}
}

func TestOutlookDependsOnOtherNodes(t *testing.T) {
	regions := []RegionShare{{Name: "eu", Weight: 1}, {Name: "us", Weight: 1}}

	for name, c := range map[string]struct {
		reading Reading
		want    Outlook
	}{
		"the rest is leased":        {Reading{Used: 5, Leased: 5}, MayAdmit},
		"a running request has it":  {Reading{Used: 10, Reserved: 5}, RejectsForNow},
		"a silent node has it":      {Reading{Used: 10, Reserved: 5, Stranded: 5}, Rejects},
		"the region can ask others": {Reading{Limit: Limit{Regions: regions}}, MayAdmit},
		"the region doesn't ask":    {Reading{Limit: Limit{Regions: regions, RejectAtEnd: true}}, Rejects},
		"the region has asked":      {Reading{Limit: Limit{Regions: regions}, Phase: Exhausted}, Rejects},
	} {
		c.reading.Window = 1
		c.reading.Max = 10
		c.reading.WindowMax = 10

		if got := c.reading.For("").WithoutStranded().Outlook(1); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
