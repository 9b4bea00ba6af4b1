//go:build linux

package chaos

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest/program"
)

var (
	seedFlag     = flag.Uint64("chaos.seed", 1, "what everything random comes from; the runs of a long form take it and those that follow")
	durationFlag = flag.Duration("chaos.duration", 0, "how long to go on, run after run; 0: one short run")
	nodesFlag    = flag.Int("chaos.nodes", 0, "nodes of the cluster; 0: 3, in a long form sometimes 5")
	roundsFlag   = flag.Int("chaos.rounds", 0, "rounds of a run, each with fresh domains; 0: 1, in a long form 4")
	faultsFlag   = flag.Int("chaos.faults", 0, "faults in a round; 0: 4, in a long form 8")
	kindsFlag    = flag.String("chaos.kinds", "", "the only kinds of faults to draw from, to close in on a finding: "+strings.Join(kindNames, ","))
)

// run is one cluster's lifetime, fully determined by a seed.
type run struct {
	test                  string
	seed                  uint64
	nodes, rounds, faults int
}

// newRun configures a run from a seed and the flags.
func newRun(test string, seed uint64) run {
	r := run{test, seed, 3, 1, 4}
	if *durationFlag > 0 {
		r.rounds, r.faults = 4, 8
		if rand.New(rand.NewPCG(seed, 0)).IntN(4) == 0 {
			r.nodes = 5
		}
	}
	for _, f := range []struct{ given, to *int }{{nodesFlag, &r.nodes}, {roundsFlag, &r.rounds}, {faultsFlag, &r.faults}} {
		if *f.given > 0 {
			*f.to = *f.given
		}
	}
	return r
}

// flags returns the flags that reproduce the run.
func (r run) flags() []string {
	list := []string{
		"-test.run=^" + r.test + "$", "-test.count=1", "-test.v",
		fmt.Sprintf("-chaos.seed=%d", r.seed), fmt.Sprintf("-chaos.nodes=%d", r.nodes),
		fmt.Sprintf("-chaos.rounds=%d", r.rounds), fmt.Sprintf("-chaos.faults=%d", r.faults),
	}
	if *kindsFlag != "" {
		list = append(list, "-chaos.kinds="+*kindsFlag)
	}
	return list
}

// replay returns the command that reproduces the run.
func (r run) replay() string {
	words := strings.ReplaceAll(strings.Join(r.flags(), " "), "-test.", "-")
	return "go test ./cmd/tollgate/internal/chaos " + strings.Replace(words, "-run=^"+r.test+"$", "-run='^"+r.test+"$'", 1)
}

// do executes the run on a network.
func (r run) do(t *testing.T, net network, binary string) {
	t.Logf("to make this run again: %s", r.replay())
	only, err := kindsNamed(*kindsFlag)
	if err != nil {
		t.Fatal(err)
	}
	c := startCluster(t, binary, net, r.nodes)
	for i := range r.rounds {
		rd := newRound(c, r, i, only)
		begin := clock()
		figures, found, err := rd.run()
		t.Logf("seed %d, round %d, %d nodes, %d faults, took %v: %v", r.seed, i, r.nodes, len(rd.faults), (clock() - begin).Round(time.Millisecond), figures)
		for _, v := range found {
			t.Errorf("seed %d, round %d: %v", r.seed, i, v)
		}
		if err != nil {
			t.Errorf("seed %d, round %d: %v", r.seed, i, err)
		}
		if t.Failed() {
			t.Errorf("to make this run again: %s", r.replay())
			return
		}
	}
}

// eachRun calls do once, or repeatedly until duration has passed.
func eachRun(test string, duration time.Duration, do func(run)) {
	begin := time.Now()
	for seed := *seedFlag; ; seed++ {
		do(newRun(test, seed))
		if time.Since(begin) >= duration {
			return
		}
	}
}

// TestHealthy checks that without faults, the cluster admits exactly each limit.
func TestHealthy(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make check runs it")
	}
	r := newRun("TestHealthy", *seedFlag)
	r.rounds, r.faults = 1, 0
	net, err := newWires(r.nodes)
	if err != nil {
		t.Fatal(err)
	}
	r.do(t, net, program.Path(t))
}

// TestChaos checks the guarantees under every kind of fault. The nodes run on loopback, with proxies between
// them.
func TestChaos(t *testing.T) {
	binary := program.Path(t)
	eachRun("TestChaos", *durationFlag*2/3, func(r run) {
		t.Run(fmt.Sprintf("seed=%d", r.seed), func(t *testing.T) {
			net, err := newWires(r.nodes)
			if err != nil {
				t.Fatal(err)
			}
			r.do(t, net, binary)
		})
	})
}
