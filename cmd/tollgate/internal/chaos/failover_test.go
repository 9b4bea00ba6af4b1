//go:build linux

package chaos

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest/program"
)

// Each node gets two strict clients and one leased client.
const strictClients = 2

// BenchmarkFailover repeatedly kills the leader of three nodes under load (-benchtime 50x). It reports the
// longest wait at the other nodes, both for requests that need the log (strict) and for those covered by a
// lease (leased).
func BenchmarkFailover(b *testing.B) {
	net, err := newWires(3)
	if err != nil {
		b.Fatal(err)
	}
	c := startCluster(b, program.Path(b), net, 3)
	const plenty = 1_000_000_000
	leased := &target{domain: "leased", path: "/x", limit: plenty, window: longWindow}
	strict := &target{domain: "strict", path: "/x", caller: "any", limit: 10, window: longWindow}
	for _, t := range []*target{leased, strict} {
		if err := c.put(c.leader(), document(t.domain, []*target{t})); err != nil {
			b.Fatal(err)
		}
		for _, n := range c.nodes {
			if err := c.await(n.id+" serves "+t.domain, healTimeout, func() error { return serves(n, t.domain) }); err != nil {
				b.Fatal(err)
			}
		}
	}
	var waits [2][]float64 // in ms, for strict and leased requests
	undecided := 0
	for i := range b.N {
		history, at, dead := c.failover(b, i, strict, leased)
		var longest [2]time.Duration
		for _, o := range history {
			if o.node == dead || o.ret < at || o.call > at+felt {
				continue
			}
			kind := 0
			if o.target == leased {
				kind = 1
			}
			if o.verdict != admitted {
				undecided++
			}
			longest[kind] = max(longest[kind], o.ret-max(o.call, at))
		}
		for kind, d := range longest {
			waits[kind] = append(waits[kind], float64(d.Microseconds())/1000)
		}
		if max(longest[0], longest[1]) > 400*time.Millisecond { // worth investigating in the nodes' logs
			b.Logf("kill %d, of %s at %v: strict %v, leased %v", i+1, c.nodes[dead].id, at, longest[0], longest[1])
		}
	}
	for kind, name := range []string{"strict", "leased"} {
		slices.Sort(waits[kind])
		b.ReportMetric(waits[kind][len(waits[kind])/2], name+"-p50-ms")
		b.ReportMetric(waits[kind][len(waits[kind])-1], name+"-max-ms")
	}
	b.ReportMetric(float64(undecided), "undecided")
}

// failover generates load, kills the leader after a second and restarts it.
func (c *cluster) failover(b *testing.B, round int, strict, leased *target) (all history, at time.Duration, dead int) {
	stop := make(chan struct{})
	var clients []*client
	var wg sync.WaitGroup
	for _, n := range c.nodes {
		for k := range strictClients + 1 {
			cl := newClient(len(clients), patient)
			clients = append(clients, cl)
			wg.Go(func() {
				defer cl.close()
				for calls := 0; ; calls++ {
					select {
					case <-stop:
						return
					case <-time.After(2 * time.Millisecond): // paces the client
					}
					t := leased
					if k < strictClients { // a new caller each time, so there is no lease
						t = &target{domain: strict.domain, path: strict.path, caller: fmt.Sprint(round, " ", cl.number, " ", calls)}
					}
					cl.call(n, t)
				}
			})
		}
	}
	time.Sleep(time.Second) // warm-up load
	leader := c.leader()
	at = clock()
	leader.process().Kill()
	time.Sleep(felt)
	close(stop)
	wg.Wait()
	if err := leader.start(); err != nil {
		b.Fatal(err)
	}
	if err := c.healed(healTimeout); err != nil {
		b.Fatal(err)
	}
	for _, cl := range clients {
		all = append(all, cl.history...)
	}
	return all, at, leader.i
}
