package charge

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// These scenarios show which calls a Charge makes to the ledger, and when. The ledger's mixed simulation checks what
// the calls amount to.

var (
	firstScenario = flag.Int("seed", 0, "the index of the first scenario to run")
	scenarioCount = flag.Int("seeds", len(scenarios), "the number of scenarios to run")
)

// request drives a Charge, and stands in for the ledger.
type request struct {
	Charge
	route Route
	payer Payer
	// conditional and prepaid add those handles to each verdict.
	conditional, prepaid bool

	asked quota.Request
	calls []string
}

func (r *request) note(format string, args ...any) {
	r.calls = append(r.calls, fmt.Sprintf(format, args...))
}

// pass asks for the given stages, which admit the request.
func (r *request) pass(stages ...quota.Stage) {
	for _, stage := range stages {
		needs := r.route.Needs(stage)
		if stage == quota.AtTarget {
			needs = r.route.TargetNeeds("main")
		}
		r.admit(needs)
	}
}

func (r *request) admit(needs *Needs) {
	r.Ask(&r.asked, needs, r.payer)

	name := [...]string{"early", "late", "cap"}[r.asked.Stage]
	v := quota.Verdict{Admitted: true}
	if r.asked.Reserve {
		v.Reservation = reservation{r, name}
	}
	if r.conditional {
		v.Conditional = conditional{reservation{r, name + " statuses"}}
	}
	if r.prepaid {
		v.Payment = reservation{r, "balance"}
		v.Returns = r
	}
	if r.asked.Receipt != nil {
		*r.asked.Receipt = quota.Receipt{Issuer: r, Items: make([]quota.ReceiptItem, 1)}
	}
	r.Add(&r.asked, needs, &v)
}

func (r *request) wait(needs *Needs) {
	r.Ask(&r.asked, needs, r.payer)
	r.BeginWait(&r.asked, needs)
}

func (r *request) AwaitReturns() {}

func (r *request) Void(_ []quota.ReceiptItem, units uint64) { r.note("unbill %d", units) }

func (r *request) Postpone(_ []quota.ReceiptItem, units uint64) func() {
	r.note("postpone %d", units)
	return func() { r.note("resume") }
}

type reservation struct {
	request *request
	name    string
}

func (r reservation) Settle(units uint64)      { r.request.note("%s = %d", r.name, units) }
func (r reservation) Split() quota.Reservation { return reservation{r.request, r.name + " count"} }

func (r reservation) Refund(byCaller bool) {
	if byCaller {
		r.request.note("%s refunded", r.name)
	} else {
		r.request.note("%s rejected", r.name)
	}
}

type conditional struct{ reservation }

func (c conditional) AwaitsStatus() bool { return true }
func (c conditional) Release(status int, _ []quota.Standing) {
	c.request.note("%s see %d", c.name, status)
}
func (c conditional) Settle(units uint64, _ bool) { c.reservation.Settle(units) }

var (
	earlyLimit = quota.Limit{AdmittedOnly: true}
	lateLimit  = quota.Limit{AdmittedOnly: true, AfterAuth: true}
	slotQueue  = quota.Limit{InFlight: true, Wait: 1000}
	waitingCap = quota.Limit{Endpoint: quota.TargetEndpoint("main"), Wait: 1000}
	successes  = quota.NewStatuses(quota.StatusRange{From: 200, To: 299})
)

// Each scenario starts with a cost of 10, and a limit before and after authentication.
var scenarios = []struct {
	name string
	run  func(*request)
	want string
}{
	{"a fixed cost is charged as soon as no limit can reject the request", func(r *request) {
		r.pass(quota.BeforeAuth, quota.AfterAuth)
		r.Reach(PassedLimits)
	}, "early = 10"},

	{"limits that count requests don't wait for a reported cost", func(r *request) {
		r.route.Pricing = Variable
		r.pass(quota.BeforeAuth, quota.AfterAuth)
		r.Reach(PassedLimits)
		r.Forward()
		r.Report(4)
		r.note("awaits the cost: %t", r.AwaitsCost())
		r.Finish(Completed, 200)
	}, "early count = 1; awaits the cost: false; early = 4; late = 4"},

	{"a challenge matches no statuses, even if its client has left", func(r *request) {
		r.conditional = true
		r.pass(quota.BeforeAuth)
		r.Finish(Challenged, NoStatus)
	}, "early statuses see 600; early = 10; early statuses = 10; unbill 10"},

	{"an allowance stays reserved until the request has its slot", func(r *request) {
		r.route.Limits = append(r.route.Limits, slotQueue)
		r.payer.HasAllowance = true
		r.pass(quota.AfterAuth)
		r.Reach(PassedLimits)
		r.BeginQueue()
		r.note("queued")
		r.EndQueue()
		r.Reach(HasSlot)
	}, "queued; late = 10"},

	{"a request that ends in the queue is removed from the bill only once", func(r *request) {
		r.pass(quota.AfterAuth)
		r.BeginQueue()
		r.Finish(Undelivered, NoStatus)
	}, "postpone 10; resume; unbill 10"},

	{"a reserved cost isn't on the bill yet", func(r *request) {
		r.route.Pricing = Variable
		r.pass(quota.AfterAuth)
		r.BeginQueue()
	}, "postpone 0"},

	{"a shared limit's rejection counts as a request, but has no reported cost", func(r *request) {
		r.route.Pricing = Variable
		r.ExpectReport()
		r.pass(quota.BeforeAuth)
		r.Finish(RejectedBy(&quota.Verdict{}), 429)
	}, "early count rejected; early refunded"},

	{"a per-caller limit's rejection counts for nothing", func(r *request) {
		r.conditional = true
		r.pass(quota.BeforeAuth)
		r.Finish(RejectedBy(&quota.Verdict{ByCaller: true}), 429)
	}, "early refunded; early statuses refunded"},

	{"an MCP message counts once before authentication, whatever its tool costs", func(r *request) {
		r.route.Units = 0
		r.Estimate(10)
		r.admit(r.route.Needs(quota.AfterAuth).WithPricing(Refundable))
		r.conditional = true
		r.admit(r.route.Needs(quota.BeforeAuth).WithPricing(PerMessage)) // as it is after a wait
		r.Forward()
		r.Finish(Completed, NoStatus)
	}, "early = 1; early statuses = 1; late = 10"},

	{"a target that has done no work frees its cap for the next one", func(r *request) {
		r.pass(quota.AtTarget)
		r.Forward()
		r.ReleaseTarget()
		r.pass(quota.AtTarget)
		r.Forward()
		r.Finish(Completed, 200)
	}, "cap = 0; cap = 10"},

	{"a request that ends while it waits is free", func(r *request) {
		r.pass(quota.BeforeAuth)
		r.wait(r.route.Needs(quota.AfterAuth))
		r.Finish(Completed, NoStatus)
		r.note("costs %d", r.Units())
	}, "early refunded; costs 0"},

	{"a stage that fails open after a wait isn't asked again", func(r *request) {
		r.pass(quota.BeforeAuth)
		r.wait(r.route.Needs(quota.AfterAuth))
		r.FailOpen(r.Returned(quota.AfterAuth))
		r.note("done: %t", r.Returned(quota.AfterAuth) == nil)
	}, "early refunded; done: true"},

	{"a stage doesn't count a request that an earlier one leaves undecided after a wait", func(r *request) {
		r.route.Pricing = Variable
		r.pass(quota.BeforeAuth)
		r.wait(r.route.Needs(quota.AfterAuth))
		r.note("provisional: %t", r.asked.Provisional)
		r.pass(quota.AfterAuth)
		r.Finish(Completed, 503)
	}, "early count refunded; early refunded; provisional: true; late refunded"},

	{"a consumer that has moved is counted only once", func(r *request) {
		r.route.Limits = append(r.route.Limits, waitingCap)
		r.payer.Budget = true
		r.pass(quota.AfterAuth)
		r.admit(r.route.Needs(quota.AfterAuth).ProductOnly())
		r.note("API: %q, budget: %t", r.asked.Owner, r.asked.Budget)
		r.wait(r.route.TargetNeeds("main"))
	}, `API: "", budget: false`},

	{"a balance waits for the status, and the response for the balance", func(r *request) {
		r.route.Statuses = successes
		r.prepaid = true
		r.pass(quota.AfterAuth)
		r.Forward()
		r.note("awaits the status: %t", r.AwaitsStatus())
		r.Finish(Completed, 500)
		r.note("costs %d, returns: %t", r.Units(), r.Returns() != nil)
	}, "awaits the status: true; balance = 0; costs 0, returns: true"},

	{"an error that the client has provoked costs the reservation", func(r *request) {
		r.route.Pricing = Variable
		r.pass(quota.AfterAuth)
		r.Forward()
		r.Report(0)
		r.Finish(Abandoned, 408)
	}, "late = 10"},

	{"a stream keeps only its cost reserved", func(r *request) {
		r.route.Limits = append(r.route.Limits, waitingCap)
		r.route.Pricing = Variable
		r.pass(quota.AfterAuth)
		r.Forward()
		stream := r.Detach(Completed, 200)
		r.Finish(Completed, 200)
		r.Reset()
		r.note("streaming")
		stream.Report(4)
		stream.Finish(Completed, NoStatus)
	}, "late count = 1; streaming; late = 4"},

	{"an LLM request doesn't wait if each attempt would count", func(r *request) {
		r.route.LLMWait = time.Second
		r.note("%v", r.route.Needs(quota.AfterAuth).LLMWait)
		r.route.Limits[1].AdmittedOnly = false
		r.note("%v", r.route.Needs(quota.AfterAuth).LLMWait)
	}, "1s; 0s"},

	{"no later stage can reject a request for the usage page", func(r *request) {
		r.route.Handler = UsagePage
		r.pass(quota.BeforeAuth)
		r.note("reserves: %t", r.asked.Reserve)
	}, "reserves: false"},
}

func TestScenarios(t *testing.T) {
	for i := *firstScenario; i < min(*firstScenario+*scenarioCount, len(scenarios)); i++ {
		s := scenarios[i]
		r := &request{route: Route{API: "shop", Units: 10, Limits: []quota.Limit{earlyLimit, lateLimit}}}
		s.run(r)
		if got := strings.Join(r.calls, "; "); got != s.want {
			t.Errorf("seed %d: %s:\n got %s\nwant %s", i, s.name, got, s.want)
		}
	}
}
