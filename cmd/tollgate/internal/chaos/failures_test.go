//go:build linux

package chaos

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest/program"
)

// root is the relative path to the module root.
const root = "../../../.."

// failurePage is the page whose failure table TestFailures verifies.
const failurePage = root + "/docs/operations/troubleshooting.md"

// rows maps each table row's first cell to its test.
var rows = map[string]func(*failures){
	"Node down or partitioned":            (*failures).nodeLost,
	"Leader down":                         (*failures).leaderDies,
	"Majority down":                       (*failures).majorityGone,
	"Follower's disk full or failed":      (*failures).followerFull,
	"Leader's disk full or failed":        (*failures).leaderFull,
	"Follower's disk hangs":               (*failures).followerHangs,
	"Leader's disk hangs":                 (*failures).leaderHangs,
	"Slow network":                        (*failures).linkSlow,
	"Expired certificate":                 (*failures).certificateEnded,
	"Wrong cluster key":                   (*failures).anotherKey,
	"Outdated node":                       (*failures).olderNode,
	"Follower's disk is slow":             elsewhere("cmd/tollgate/internal/chaos/sick_test.go", "TestSickNode"),
	"Leader's disk is slow":               elsewhere("cmd/tollgate/internal/chaos/sick_test.go", "TestSickNode"),
	"Failed ACME order":                   elsewhere("scripts/test/counterparts/acme/acme_test.go", "TestErrors"),
	"Clock skew":                          elsewhere("node/e2e/cluster/clock_test.go", "TestLeaderAhead", "TestLeaderBehind"),
	"Clocks set back after running ahead": elsewhere("node/e2e/cluster/clock_test.go", "TestTimeStandsStill"),
	"Diverged replica":                    elsewhere("node/e2e/cluster/diverged_test.go", "TestDiverged"),
}

// TestFailures injects each failure in the table into a three-node cluster under load. It checks what clients
// and operators see, and that the documented remedy works.
func TestFailures(t *testing.T) {
	text, err := os.ReadFile(failurePage)
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(text), "\n## Failure modes\n")
	table, _, _ = strings.Cut(table, "\n## ")
	f := newFailures(t)
	found := 0
	for line := range strings.Lines(table) {
		cells := strings.Split(line, " | ")
		name := strings.TrimPrefix(cells[0], "| ")
		if len(cells) != 4 || name == "Failure" {
			continue
		}
		found++
		if found > len(rows)/4 && testing.Short() {
			continue // make check runs them all
		}
		test := rows[name]
		if test == nil {
			t.Errorf("%s: the row %q has no test", failurePage, name)
			continue
		}
		if !t.Run(name, func(t *testing.T) {
			f.T = t
			test(f)
		}) {
			t.FailNow() // later rows depend on this one
		}
	}
	if found != len(rows) {
		t.Errorf("%s: the table has %d rows, but %d have tests", failurePage, found, len(rows))
	}
}

// elsewhere delegates a row to other tests, for failures that need a different setup, such as a clock per node.
func elsewhere(file string, tests ...string) func(*failures) {
	return func(f *failures) {
		text, err := os.ReadFile(filepath.Join(root, file))
		if err != nil {
			f.Fatal(err)
		}
		for _, test := range tests {
			if !strings.Contains(string(text), "func "+test+"(") {
				f.Errorf("%s has no %s", file, test)
			}
		}
	}
}

// failures is the three-node cluster and the current row's test.
type failures struct {
	*testing.T
	c *cluster
	// disks are the private disks of n1 and n2. If they are unavailable, why gives the reason.
	disks []*loopDisk
	why   string

	free, leased *target
	callers      int // the number of fresh callers used so far
}

// strict is an API with per-caller counters, so each new caller's request is decided through the log.
const strict = "strict"

func newFailures(t *testing.T) *failures {
	f := &failures{T: t}
	f.disks, f.why = newDisks(t, 2)
	net, err := newWires(3)
	if err != nil {
		t.Fatal(err)
	}
	f.c = layOutCluster(t, program.Path(t), net, 3)
	for i, d := range f.disks {
		f.c.nodes[i].moveTo(filepath.Join(d.dir, "data"))
	}
	f.c.startAll()
	const plenty = 1_000_000_000
	f.free = &target{domain: "free", path: "/x"}
	f.leased = &target{domain: "leased", path: "/x", limit: plenty, window: longWindow}
	f.deploy(`{"swagger":"2.0","info":{"title":"free"},"basePath":"/free","schemes":["http"],"paths":{"/x":{"post":{"x-toastcloud-apigw":
		{"plugins":{"MOCK":{"statusCode":200,"body":"ok"}}}}}}, "x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"}}}}`)
	f.deploy(string(document("leased", []*target{f.leased})))
	f.deploy(string(document(strict, []*target{f.somebody()})))
	for _, domain := range []string{"free", "leased", strict} {
		for _, n := range f.c.nodes {
			f.await(n.id+" serves "+domain, func() error { return serves(n, domain) })
		}
	}
	return f
}

func (f *failures) deploy(document string) {
	f.Helper()
	if err := f.c.put(f.c.nodes[0], []byte(document)); err != nil {
		f.Fatal(err)
	}
}

// somebody returns a target for a new caller.
func (f *failures) somebody() *target {
	f.callers++
	return &target{domain: strict, path: "/x", caller: strconv.Itoa(f.callers), limit: 10, window: longWindow}
}

// await waits for a state.
func (f *failures) await(what string, try func() error) {
	f.Helper()
	if err := f.c.await(what, healTimeout, try); err != nil {
		f.Fatal(err)
	}
}

// healed waits until all nodes are ready members and can decide requests.
func (f *failures) healed() {
	f.Helper()
	if err := f.c.healed(healTimeout); err != nil {
		f.Fatal(err)
	}
	f.serving(f.c.nodes...)
}

// call sends one request to a node.
func (f *failures) call(n *node, t *target) verdict {
	cl := newClient(0, patient)
	defer cl.close()
	v := cl.call(n, t)
	if v == wrong {
		f.Errorf("%s: %s", n.id, cl.history[0].detail)
	}
	return v
}

// serving checks that nodes serve requests with and without quotas once there is a leader.
func (f *failures) serving(nodes ...*node) {
	f.Helper()
	for _, n := range nodes {
		f.await(n.id+" serves, and decides by leases and by the log", func() error {
			for _, t := range []*target{f.free, f.leased, f.somebody()} {
				if v := f.call(n, t); v != admitted {
					return fmt.Errorf("a call of %s is %v", t.domain, v)
				}
			}
			return nil
		})
	}
}

// undecided checks that a node only serves requests that need no quota.
func (f *failures) undecided(n *node) {
	f.Helper()
	if v := f.call(n, f.free); v != admitted {
		f.Errorf("%s: a request without a quota is %v", n.id, v)
	}
	for _, t := range []*target{f.somebody(), f.leased} { // its lease eventually runs out
		f.await(n.id+" decides no call of "+t.domain, func() error {
			if v := f.call(n, t); v != undecided {
				return fmt.Errorf("a call is %v", v)
			}
			return nil
		})
	}
}

// notReady waits until a node's /readyz fails with the given reason.
func (f *failures) notReady(n *node, why string) {
	f.Helper()
	f.notReadyBy(n.c.admin, n, why)
}

func (f *failures) notReadyBy(admin adminClient, n *node, why string) {
	f.Helper()
	f.await(n.id+" is not ready: "+why, func() error {
		checks, ready, err := admin.of(n).Ready(f.Context())
		if err == nil && (ready || !strings.Contains(checks, why)) {
			err = fmt.Errorf("/readyz: ready is %t, %s", ready, checks)
		}
		return err
	})
}

// metric waits until a metric satisfies is on one of the nodes.
func (f *failures) metric(nodes []*node, name string, is func(float64) bool) {
	f.Helper()
	f.await("a node shows "+name, func() error {
		var seen []string
		for _, n := range nodes {
			text, err := f.c.admin.of(n).Metrics(f.Context())
			if err != nil {
				return err
			}
			for line := range strings.Lines(string(text)) {
				if !strings.HasPrefix(line, name) {
					continue
				}
				seen = append(seen, n.id+": "+line)
				words := strings.Fields(line)
				if v, err := strconv.ParseFloat(words[len(words)-1], 64); err == nil && is(v) {
					return nil
				}
			}
		}
		return fmt.Errorf("seen: %q", seen)
	})
}

func above(least float64) func(float64) bool { return func(v float64) bool { return v > least } }
func equals(v float64) func(float64) bool    { return func(is float64) bool { return is == v } }

// member waits until one node's view of another satisfies is.
func (f *failures) member(by *node, id, what string, is func(api.MemberStatus) bool) {
	f.Helper()
	f.await(by.id+" shows "+id+" as "+what, func() error {
		s, err := f.c.admin.of(by).Cluster(f.Context())
		if err != nil {
			return err
		}
		i := slices.IndexFunc(s.Members, func(m api.MemberStatus) bool { return m.ID == id })
		if i < 0 || !is(s.Members[i]) {
			return fmt.Errorf("members: %+v", s.Members)
		}
		return nil
	})
}

func unreachable(m api.MemberStatus) bool { return !m.Reachable }

// logged waits for a matching log line after an offset.
func (f *failures) logged(n *node, from int64, pattern string) {
	f.Helper()
	line := regexp.MustCompile(pattern)
	f.await(n.id+" logs "+pattern, func() error {
		text, err := os.ReadFile(n.log)
		if err == nil && !line.Match(text[from:]) {
			err = errors.New("it does not")
		}
		return err
	})
}

// logEnd returns the size of a node's log.
func (f *failures) logEnd(n *node) int64 {
	info, err := os.Stat(n.log)
	if err != nil {
		f.Fatal(err)
	}
	return info.Size()
}

// lead makes n the leader.
func (f *failures) lead(n *node) {
	f.Helper()
	f.await(n.id+" leads", func() error {
		switch leader := f.c.leader(); {
		case leader == n:
			return nil
		case leader == nil:
			return errors.New("nobody leads")
		default:
			return errors.Join(f.c.admin.of(leader).Transfer(f.Context(), n.id), fmt.Errorf("%s leads", leader.id))
		}
	})
}

// follow makes a node other than n the leader.
func (f *failures) follow(n *node) (leader *node) {
	f.Helper()
	leader = f.others(n)[0]
	f.lead(leader)
	return leader
}

// others returns all nodes except the given ones.
func (f *failures) others(those ...*node) []*node {
	return slices.DeleteFunc(slices.Clone(f.c.nodes), func(n *node) bool { return slices.Contains(those, n) })
}

// anotherLeads waits until a different node is the leader.
func (f *failures) anotherLeads(than *node) {
	f.Helper()
	f.await("another than "+than.id+" leads", func() error {
		if leader := f.c.leader(); leader == nil || leader == than {
			return errors.New("none does")
		}
		return nil
	})
	f.metric(f.others(than), "tollgate_raft_leader ", equals(1))
}

func (f *failures) start(nodes ...*node) {
	f.Helper()
	for _, n := range nodes {
		if err := n.start(); err != nil {
			f.Fatal(err)
		}
	}
}
