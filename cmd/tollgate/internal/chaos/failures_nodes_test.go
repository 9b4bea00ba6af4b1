//go:build linux

package chaos

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest/program"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/testutil/release"
)

func (f *failures) nodeLost() {
	lost := f.c.nodes[2]
	f.follow(lost)
	others := f.others(lost)
	small := &target{domain: "small", path: "/x", limit: 2000, window: longWindow}
	f.deploy(string(document(small.domain, []*target{small})))
	for _, n := range f.c.nodes {
		f.await(n.id+" serves "+small.domain, func() error { return serves(n, small.domain) })
	}
	count, perhaps := 0, 0 // requests that used a unit, and those that may have
	call := func(n *node) verdict {
		v := f.call(n, small)
		switch v {
		case admitted:
			count++
		case undecided, unknown:
			perhaps++
		}
		return v
	}
	// Kill the node under load, because an idle node soon returns its leases.
	underCalls, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for i := 0; lost.process().State() == nil; i++ {
			if i == 20 {
				close(underCalls)
			}
			call(lost)
			time.Sleep(5 * time.Millisecond) // paces the client
		}
	}()
	<-underCalls
	lost.process().Kill()
	<-ended
	f.serving(others...)
	f.member(others[0], lost.id, "unreachable", unreachable)
	f.await("the quota is used up", func() error {
		for {
			switch v := call(others[0]); v {
			case admitted:
			case refused:
				return nil
			default:
				return fmt.Errorf("a call is %v", v)
			}
		}
	})
	switch limits, err := f.c.readings(others[0], small.domain); {
	case err != nil:
		f.Fatal(err)
	case len(limits) != 1 || limits[0].Lost == 0 || count > small.limit || count+perhaps+int(limits[0].Lost) < small.limit:
		f.Errorf("%d requests were admitted of %d, %d more perhaps, and the quota reads %+v", count, small.limit, perhaps, limits)
	}
	f.start(lost)
	f.healed()

	for i := range 2 {
		f.c.net.set(2, i, weather{lost: true})
		f.c.net.set(i, 2, weather{lost: true})
	}
	f.member(others[0], lost.id, "unreachable", unreachable)
	f.serving(others...)
	f.notReady(lost, "leader: no known leader")
	f.undecided(lost)
	for i := range 2 {
		f.c.net.set(2, i, weather{})
		f.c.net.set(i, 2, weather{})
	}
	f.healed()

	// The node never comes back.
	lost.process().Kill()
	if err := f.c.leave(func() *node { return others[0] }, lost.id, healTimeout); err != nil {
		f.Fatal(err)
	}
	f.empty(lost)
	f.start(lost)
	f.healed()
}

// empty removes a node's data.
func (f *failures) empty(n *node) {
	f.Helper()
	if err := os.RemoveAll(n.data); err != nil {
		f.Fatal(err)
	}
}

func (f *failures) leaderDies() {
	f.await("somebody leads", func() error {
		if f.c.leader() == nil {
			return errors.New("nobody does")
		}
		return nil
	})
	leader := f.c.leader()
	others := f.others(leader)
	var ends []int64
	for _, n := range others {
		ends = append(ends, f.logEnd(n))
	}
	leader.process().Kill()
	f.serving(others...)
	f.anotherLeads(leader)
	for i, n := range others {
		f.logged(n, ends[i], `level=INFO msg=leader id=n\d`)
	}
	f.start(leader)
	f.healed()
}

func (f *failures) majorityGone() {
	left, gone := f.c.nodes[2], f.c.nodes[:2]
	f.deploy(`{"swagger":"2.0","info":{"title":"lenient"},"basePath":"/lenient","schemes":["http"],"paths":{"/x":{"post":{"x-toastcloud-apigw":
		{"plugins":{"MOCK":{"statusCode":200,"body":"ok"}}}}}}, "x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},
		"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":5,"resetTimeSeconds":3600}],"onUnavailable":"admit"}}}}`)
	f.await(left.id+" serves lenient", func() error { return serves(left, "lenient") })
	for _, n := range gone {
		n.process().Kill()
	}
	f.notReady(left, "leader: no known leader")
	f.metric([]*node{left}, "tollgate_raft_leader_known ", equals(0))
	f.undecided(left)
	for range 6 { // more than the quota allows
		if v := f.call(left, &target{domain: "lenient", path: "/x"}); v != admitted {
			f.Errorf("with onUnavailable admit, a request is %v", v)
		}
	}
	if _, err := f.c.admin.of(left).Deploy(f.Context(), document("late", []*target{f.leased})); api.StatusOf(err) != http.StatusServiceUnavailable {
		f.Errorf("a write: %v", err)
	}
	f.start(gone[0])
	f.await(left.id+" is ready", left.ready)
	f.serving(left, gone[0])

	// Permanent loss of the majority, as described in docs/operations/backup.md.
	gone[0].process().Kill()
	if err := terminate(left.process()); err != nil {
		f.Fatal(err)
	}
	recoverIt := func(args ...string) (string, int) {
		cmd := exec.Command(left.binary, append([]string{"recover", "--data-dir", left.data}, args...)...)
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState == nil {
			f.Fatal(err)
		}
		return string(out), cmd.ProcessState.ExitCode()
	}
	if out, status := recoverIt(); status != 2 || !strings.Contains(out, "nothing was changed; add --yes to recover") {
		f.Errorf("without --yes it ends with %d: %s", status, out)
	}
	if out, status := recoverIt("--yes"); status != 0 || !strings.Contains(out, "generation 2") {
		f.Fatalf("with --yes it ends with %d: %s", status, out)
	}
	f.start(left)
	f.await(left.id+" is ready", left.ready)
	f.serving(left)
	f.start(gone[0])
	f.notReady(gone[0], "recovered without this node")
	if v := f.call(gone[0], f.somebody()); v != notReady {
		f.Errorf("a node of before decides: %v", v)
	}
	gone[0].process().Kill()
	for _, n := range gone {
		f.empty(n)
		f.start(n)
	}
	f.healed()
}

func (f *failures) linkSlow() {
	leader := f.follow(f.c.nodes[2])
	others := f.others(leader)
	for _, n := range others {
		f.c.net.set(leader.i, n.i, weather{delay: 50 * time.Millisecond})
		f.c.net.set(n.i, leader.i, weather{delay: 50 * time.Millisecond})
	}
	ctx, stop := context.WithCancel(f.Context())
	done := make(chan struct{})
	go func() { // grow the log so that one node falls behind
		defer close(done)
		cl := newClient(1, patient)
		defer cl.close()
		for i := 0; ctx.Err() == nil; i++ {
			cl.call(leader, &target{domain: strict, path: "/x", caller: fmt.Sprint("slow ", i), limit: 10, window: longWindow})
		}
	}()
	f.metric(f.c.nodes, "tollgate_raft_follower_lag_entries", above(0))
	stop()
	<-done
	f.serving(f.c.nodes...)
	for _, n := range others {
		f.c.net.set(leader.i, n.i, weather{})
		f.c.net.set(n.i, leader.i, weather{})
	}
	f.healed()
}

func (f *failures) olderNode() {
	binary := released(f.T, release.V100)
	net, err := newWires(3)
	if err != nil {
		f.Fatal(err)
	}
	c := layOutCluster(f.T, program.Path(f.T), net, 3)
	old, newer := c.nodes[0], c.nodes[1] // the first one bootstraps the cluster
	old.binary = binary
	c.startAll()
	of := &failures{T: f.T, c: c}
	for _, n := range c.nodes {
		of.member(newer, n.id, "one with its rules", func(m api.MemberStatus) bool {
			return m.Rules > 0 && (m.Rules < store.KnownLevels().Latest) == (n == old)
		})
	}
	of.lead(newer)
	if err := c.refusesNewField(newer, upgradable[release.V100][0]); err != nil {
		f.Error(err)
	}
	if err := terminate(old.process()); err != nil {
		f.Fatal(err)
	}
	old.binary = c.binary
	of.start(old)
	of.await("a document with a new field is taken", func() error {
		_, err := c.admin.of(newer).Deploy(f.Context(), upgradable[release.V100][0])
		return err
	})
	of.await(old.id+" serves it", func() error { return serves(old, "new") })
	if v := of.call(old, &target{domain: "new", path: "/x"}); v != admitted {
		f.Errorf("a request is %v", v)
	}
}
