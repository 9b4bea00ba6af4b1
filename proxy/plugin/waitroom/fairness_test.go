package waitroom

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/turns"
)

// node reaches a shared bucket and board with some latency.
type node struct {
	*bucket
	board   *turns.Board
	id      string
	latency time.Duration
}

func (n node) Take(r *quota.Request) (quota.Verdict, error) {
	time.Sleep(n.latency)
	defer time.Sleep(n.latency)
	return n.bucket.Take(r)
}

func (n node) CompareTurns(_ context.Context, reports []turns.Report) ([]turns.Position, error) {
	if n.board == nil {
		return nil, errors.New("the leader runs an older release")
	}

	time.Sleep(n.latency)
	defer time.Sleep(n.latency)
	return n.board.Compare(n.id, reports, time.Now()), nil
}

// contest is a bucket for which serial clients on three nodes compete.
type contest struct {
	interval       time.Duration
	burst, clients int
	// latency applies to the last node.
	latency time.Duration
}

// contestUnits is how many units a contest's bucket regains.
const contestUnits = 600

func (c contest) run(board *turns.Board) (served []int, rejected int) {
	b := newBucket(c.interval, c.burst, 3*time.Second)
	b.limit.Burst = uint32(c.burst)
	b.roundTrip = 0
	end := time.Now().Add(contestUnits * c.interval)
	served = make([]int, 3)

	var mu sync.Mutex
	var wg sync.WaitGroup
	for i, latency := range []time.Duration{time.Microsecond, 300 * time.Microsecond, c.latency} {
		n := node{b, board, fmt.Sprint(i), latency}
		room := New(n)
		defer room.Close()

		for range c.clients {
			wg.Go(func() {
				for time.Now().Before(end) {
					v, _ := room.Take(n, new(quota.Request), new(client))
					pause := time.Millisecond
					mu.Lock()
					if !v.Admitted {
						rejected++
						pause = time.Second
					} else if time.Now().Before(end) {
						served[i]++
					}
					mu.Unlock()
					time.Sleep(pause)
				}
			})
		}
	}
	wg.Wait()
	return served, rejected
}

func TestNodesTakeTurns(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]contest{
		"three clients per node": {100 * ms, 1, 3, ms},
		"one client per node":    {100 * ms, 1, 1, ms},
		"overload":               {100 * ms, 1, 25, ms},
		"a fast limit":           {5 * ms, 2, 10, ms},
		"a distant node":         {100 * ms, 2, 3, 20 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				served, rejected := c.run(new(turns.Board))
				t.Log(served, rejected)
				if slices.Max(served) > 2*slices.Min(served) || served[0]+served[1]+served[2] < contestUnits*95/100 {
					t.Errorf("the nodes served %v of %d requests", served, contestUnits)
				}
				if rejected > 0 && name != "overload" {
					t.Errorf("%d requests were rejected", rejected)
				}
			})
		})
	}
}

func TestTurnsDontWasteUnits(t *testing.T) {
	for name, board := range map[string]*turns.Board{"a slow node": new(turns.Board), "no board": nil} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				served, _ := contest{10 * time.Millisecond, 2, 3, 100 * time.Millisecond}.run(board)
				if served[0]+served[1]+served[2] < contestUnits*95/100 {
					t.Errorf("the nodes served %v of %d requests", served, contestUnits)
				}
			})
		})
	}
}

// stuckRival is a board on which another node stays blocked, for example by a request that is too large for the window.
type stuckRival struct{}

func (stuckRival) CompareTurns(_ context.Context, reports []turns.Report) ([]turns.Position, error) {
	return slices.Repeat([]turns.Position{{Contested: true, Lead: 1000}}, len(reports)), nil
}

func TestUnitsThatNoRivalUsesAreNotRationed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		room, b := New(stuckRival{}), newBucket(time.Hour, 100, time.Minute)
		defer room.Close()

		b.reserved = true
		clients, wait := send(room, b, 50, time.Millisecond)
		b.set(&b.reserved, false)
		wait()
		if last := clients[49]; !last.verdict.Admitted || last.took > time.Second {
			t.Errorf("the last request got %+v after %v", last.verdict, last.took)
		}
	})
}
