package load

import (
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/valyala/fasthttp"
)

// tailOffset is the number of busiest callers that LongTail leaves out of a Zipf distribution, because they would
// exceed any ordinary rate limit.
const tailOffset = 300

// Budget allows each target Requests per Window.
type Budget struct {
	Requests int
	Window   time.Duration
}

// LongTail is like Zipf, but draws the nth target in proportion to 1/(n+300), and keeps every target within the
// budgets, however long and fast the load runs. If the target it draws has used up a budget, the others stand in
// for it in turn. If they all have, the request waits.
func LongTail(budgets []Budget, targets ...Target) func(req *fasthttp.Request, conn, n int) (counter int) {
	t := newTail(budgets, len(targets))
	began := time.Now()
	return func(req *fasthttp.Request, conn, _ int) int {
		drawn := int(tailOffset*math.Pow(float64(len(targets)+tailOffset)/tailOffset, rand.Float64())) - tailOffset
		i, ok := t.take(conn, min(drawn, len(targets)-1), time.Since(began))
		if !ok {
			return Later
		}
		targets[i].write(req)
		return targets[i].Counter
	}
}

// tail tracks the targets' budgets. A gateway may count a request at any time until it responds, so a request
// occupies its target's budget from when it is prepared until a window after its response. No window of the
// gateway can then contain more requests than the budget, wherever it begins.
type tail struct {
	mu       sync.Mutex
	targets  int
	accounts []account
	inFlight map[int]int // the target of each connection's latest request
	standIn  int         // the target that stood in last
	full     bool        // no target has room until a request expires
}

// account tracks one budget.
type account struct {
	Budget
	used     []int32  // by target
	expiries []expiry // in order
}

// expiry is the time at which a completed request stops counting against its target.
type expiry struct {
	target int
	at     time.Duration
}

func newTail(budgets []Budget, targets int) *tail {
	t := &tail{targets: targets, inFlight: map[int]int{}}
	for _, b := range budgets {
		b.Window += b.Window / 10 // the gateway's clock is not ours
		t.accounts = append(t.accounts, account{Budget: b, used: make([]int32, targets)})
	}
	return t
}

// take returns the target for a connection's next request, preferably the drawn one, or false if none has room.
func (t *tail) take(conn, drawn int, now time.Duration) (target int, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.complete(conn, now)
	target = drawn
	for tried := 0; t.exhausted(target); tried++ {
		if t.full || tried == t.targets {
			t.full = true
			return 0, false
		}
		t.standIn = (t.standIn + 1) % t.targets
		target = t.standIn
	}

	for i := range t.accounts {
		t.accounts[i].used[target]++
	}
	t.inFlight[conn] = target
	return target, true
}

// complete records that the connection's previous request is over, and releases the requests that have expired.
func (t *tail) complete(conn int, now time.Duration) {
	previous, sent := t.inFlight[conn]
	delete(t.inFlight, conn)

	for i := range t.accounts {
		a := &t.accounts[i]
		if sent {
			a.expiries = append(a.expiries, expiry{previous, now + a.Window})
		}
		for len(a.expiries) > 0 && a.expiries[0].at <= now {
			a.used[a.expiries[0].target]--
			a.expiries = a.expiries[1:]
			t.full = false
		}
	}
}

// exhausted reports whether the target has used up a budget.
func (t *tail) exhausted(target int) bool {
	return slices.ContainsFunc(t.accounts, func(a account) bool { return int(a.used[target]) >= a.Requests })
}
