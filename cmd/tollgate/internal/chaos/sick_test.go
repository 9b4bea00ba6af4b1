//go:build linux

package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest/process"
	"github.com/tollgate/tollgate/store/testutil/needs"
)

// sickRun makes one node of a shop sick at a time, while every customer sends requests to every node.
type sickRun struct {
	*shop
	rng *rand.Rand

	mu sync.Mutex
	// served is when each client last had a request served, not counting the time for which its node was exempt.
	served map[sickClient]time.Time
	// exempt holds the nodes that are sick or down, and needn't serve requests.
	exempt map[*node]bool
	// longest is the longest time for which a client was not served during the current fault.
	longest time.Duration
}

// sickClient sends one customer's requests to one node.
type sickClient struct {
	customer *customer
	node     *node
}

// sicknesses lists the faults. Each checks the status and the other nodes' service, and then cures the node.
var sicknesses = []struct {
	name   string
	strike func(r *sickRun, leader, follower *node)
}{
	{"the leader's disk is slow", func(r *sickRun, leader, _ *node) { r.slowLeader(leader) }},
	{"a clock is behind, and the leader crashes", func(r *sickRun, leader, follower *node) {
		r.wrongClock(follower, -time.Hour, leader)
	}},
	{"a log is damaged", func(r *sickRun, _, _ *node) { r.damagedLog(r.c.nodes[r.rng.IntN(3)]) }},
	{"a clock is ahead, and the leader crashes", func(r *sickRun, leader, follower *node) {
		r.wrongClock(follower, 400*24*time.Hour, leader)
	}},
	{"a follower's disk is slow", func(r *sickRun, leader, follower *node) { r.slowFollower(follower, leader) }},
}

// TestSickNode checks guarantee 8 under a plan with a rate limit, a monthly allowance and a balance. In the end, the
// books must match what the backend has served, which they wouldn't if a fast clock had renewed the allowance.
func TestSickNode(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make check runs it")
	}
	needs.Tool(t, "strace")

	allowance := 3000 + 60*uint64(durationFlag.Seconds())
	s := openShopWith(t, buildWithSkewedClock(t), reportedCost, "{max: 5, per: s, by: consumer, counts: requests}",
		fmt.Sprintf("{max: %d, per: month, by: consumer, then: prepaid}", allowance))
	r := &sickRun{
		shop:   s,
		rng:    rand.New(rand.NewPCG(*seedFlag, 0)),
		served: map[sickClient]time.Time{},
		exempt: map[*node]bool{},
	}

	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()

	var customers []*customer
	for i := range 4 {
		c := s.customer(fmt.Sprint("customer", i), 100_000_000)
		customers = append(customers, c)
		for _, n := range s.c.nodes { // the first customer exceeds its rate
			wg.Go(func() { r.keepBuying(ctx, sickClient{c, n}, time.Duration(i+2)*300*time.Millisecond) })
		}
	}

	for i, begun := 0, time.Now(); i < len(sicknesses) || time.Since(begun) < *durationFlag; i++ {
		sickness := sicknesses[i%len(sicknesses)]
		follower := s.follower()
		leader := s.c.nodes[(follower.i+2)%3]
		sickness.strike(r, leader, follower)

		longest := r.awaitRecovery()
		t.Logf("%s: the longest wait was %v", sickness.name, longest.Round(100*time.Millisecond))
		if longest > lockoutBound {
			t.Errorf("want no wait of more than %v", lockoutBound)
		}
	}
	stop()
	wg.Wait()

	for _, c := range customers {
		b := s.wantBalance(c, s.c.nodes[0], "matches what the backend has served", func(b api.Balance) bool {
			return b.Reserved == 0 && b.Unpaid == 0 && c.explains(b, allowance)
		})
		t.Logf("%s was served %d units and paid %d; %d are listed as lost", c.id, c.forwarded.Load(), b.Paid, b.Lost+b.LostAllowance)
	}
}

// keepBuying sends a client's requests, with random pauses of up to maxPause.
func (r *sickRun) keepBuying(ctx context.Context, c sickClient, maxPause time.Duration) {
	r.noteResult(c, true)
	for ctx.Err() == nil {
		r.noteResult(c, c.customer.buy(c.node, 1+rand.Uint64N(100)) == http.StatusOK)
		pause(ctx, rand.N(maxPause))
	}
}

func (r *sickRun) noteResult(c sickClient, served bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if last, ok := r.served[c]; ok && !r.exempt[c.node] {
		r.longest = max(r.longest, time.Since(last))
	}
	if served || r.exempt[c.node] {
		r.served[c] = time.Now()
	}
}

func (r *sickRun) markExempt(n *node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.exempt[n] = true
}

// awaitService waits until every client has been served at least three seconds from now, which takes new windows of the
// rate limit. In a long run, the fault may last much longer.
func (r *sickRun) awaitService() {
	lasts := 3 * time.Second
	if *durationFlag > 0 {
		lasts += time.Duration(r.rng.IntN(15)) * time.Second
	}

	after := time.Now().Add(lasts)
	require(r.t, r.c.await("all clients are served", lasts+lockoutBound, func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		for c, last := range r.served {
			if last.Before(after) {
				return fmt.Errorf("%s last served %s %v ago", c.node.id, c.customer.id, time.Since(last))
			}
		}
		return nil
	}))
}

// awaitRecovery waits until all nodes are healthy and serve requests, and returns the fault's longest wait.
func (r *sickRun) awaitRecovery() time.Duration {
	r.heal()
	r.awaitStatus(r.c.nodes[0], func(status string) bool { return !strings.Contains(status, "unhealthy") })

	r.mu.Lock()
	clear(r.exempt)
	r.mu.Unlock()
	r.awaitService()

	r.mu.Lock()
	defer r.mu.Unlock()
	longest := r.longest
	r.longest = 0
	return longest
}

// awaitStatus waits until the output of tollgate status satisfies a condition.
func (r *sickRun) awaitStatus(via *node, holds func(string) bool) {
	r.t.Helper()
	require(r.t, r.c.await("the status is as expected", healTimeout, func() error {
		if status := r.runOn(via, "status"); !holds(status) {
			time.Sleep(500 * time.Millisecond) // each attempt starts a process
			return fmt.Errorf("it is:\n%s", status)
		}
		return nil
	}))
}

// awaitNamed waits until another node's status names the sick node, followed by a pattern.
func (r *sickRun) awaitNamed(sick *node, pattern string) {
	r.t.Helper()
	r.awaitStatus(r.c.nodes[(sick.i+1)%3], regexp.MustCompile(sick.id+pattern).MatchString)
}

func (r *sickRun) slowLeader(sick *node) {
	r.markExempt(sick)
	cure := sick.delaySyncs(700 * time.Millisecond)
	defer cure()

	r.awaitNamed(sick, " is unhealthy: slow disk")
	r.awaitService()
}

// slowFollower also makes the log grow faster than the follower can store it.
func (r *sickRun) slowFollower(sick, leader *node) {
	r.markExempt(sick)
	cure := sick.delaySyncs(2 * time.Second)
	defer cure()

	require(r.t, r.c.await(sick.id+" is unready because it lags", healTimeout, func() error {
		for range 20 {
			_, _ = r.c.readings(leader, "llm") // each read writes a barrier entry
		}
		if sick.ready() == nil {
			return errors.New("it is ready")
		}
		return nil
	}))
	r.awaitNamed(sick, " is unhealthy: slow disk")
	r.awaitService()
}

func (r *sickRun) wrongClock(sick *node, skew time.Duration, leader *node) {
	sick.setClock(skew)
	defer sick.setClock(0)
	r.awaitNamed(sick, " is unhealthy: .*wrong clock")

	r.markExempt(leader)
	leader.process().Kill()
	r.awaitService()
	r.awaitNamed(sick, " is unhealthy: .*wrong clock")
	require(r.t, leader.start())
}

func (r *sickRun) damagedLog(sick *node) {
	marker := fmt.Sprint("marker", r.rng.Uint64())
	r.customer(marker, 7_654_321)

	r.markExempt(sick)
	sick.process().Kill()
	sick.flipBits(marker)

	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	defer cancel()
	out, err := process.Output(ctx, process.Command{Name: sick.id, Path: sick.binary, Args: sick.args})
	namesFile := regexp.MustCompile(regexp.QuoteMeta(sick.data) + `/\S+ is damaged`)
	if err == nil || !namesFile.Match(out) {
		r.t.Fatalf("%s exited with %v, and names no damaged file:\n%s", sick.id, err, out)
	}

	r.awaitNamed(sick, " +UNREACHABLE")
	r.awaitService()
	require(r.t, os.RemoveAll(sick.data))
	require(r.t, sick.start())
}
