package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestRecoverAmongSurvivors loses three of five nodes. Recovery is rejected while a majority responds, and on
// the survivor with the older log. The other survivor recovers, and the first regains its vote by rejoining.
func TestRecoverAmongSurvivors(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 5)
	c.Raised()
	document := `{"swagger":"2.0","info":{"title":"d","version":"1"},"basePath":"/d","schemes":["http"],
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"}}},"paths":{"/x":{"get":{}}}}`
	c.Deploy(document)
	behind, ahead := c.Nodes[3], c.Nodes[4]
	behind.Stop()
	c.Deploy(strings.Replace(document, "/x", "/y", 1)) // the stopped node misses this
	address := func(n *nodetest.Node) string { return n.ID + "=" + n.Self().ClusterAddress }
	at := address(ahead)
	recover := func(n *nodetest.Node, args ...string) outcome {
		return command{args: append([]string{"recover", "--data-dir", n.Config().DataDir}, args...)}.run(t.Context())
	}
	expect := func(got outcome, status int, texts ...string) {
		t.Helper()
		for _, text := range texts {
			if got.status != status || !strings.Contains(got.out+got.err, text) {
				t.Fatalf("%+v, want %d with %q", got, status, text)
			}
		}
	}
	expect(recover(behind, "--yes"), 1, "the cluster still has a quorum: ", "of 5 voters", "start this node as usual")

	for _, n := range c.Nodes[:3] {
		n.Stop()
	}
	expect(recover(behind, "--yes", "--members", at), 1, ahead.ID+" has a more recent log, which ends at entry ", "recover that node", "n1 is unreachable: ")
	expect(recover(behind, "--members", "n9=127.0.0.1:7"), 2, "--members: n9 is not a member of this cluster; the other members are n1, n2, n3, n5")
	expect(recover(behind, "--members", "n5"), 2, "--members n5: must be ID=ADDRESS, such as n2=10.0.0.2:7001")
	expect(recover(behind), 2, "nothing was changed; add --yes to recover", ahead.ID+" is reachable, and its log ends at entry ")

	behind.Start()
	was := address(behind)
	ahead.Stop()
	expect(recover(ahead, "--yes", "--members", was), 0, "now has 2 members, with "+ahead.ID+" as the only voter (generation 2, 1 API)")
	behind.Stop()
	ahead.Start()
	ahead.WaitReady()
	voters := func() string {
		list := ""
		for _, s := range ahead.Store().Servers().List {
			list += s.ID
			if s.Voter {
				list += " votes"
			}
			list += "; "
		}
		return list
	}
	if got := voters(); got != "n5 votes; n4; " {
		t.Errorf("members: %s", got)
	}
	behind.Config().DataDir = t.TempDir()
	behind.Config().Bootstrap, behind.Config().Join = false, []string{ahead.AdminURL()}
	behind.Start()
	behind.WaitReady()
	poll.Until(t, "the survivor votes", func() error { return poll.Equal(voters(), "n5 votes; n4 votes; ") })
	c.Digest()
}

// TestRecoverFirstRelease checks that data written only by the first release can be recovered.
func TestRecoverFirstRelease(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	unpack(t, "testdata/released/2b1396f-counters.tgz", dir)
	for _, c := range []struct {
		args   string
		status int
		want   string
	}{
		{"/n1 --yes", cli.Failed, "pass it with --id; the members are n1, n3, n2"},
		{"/n1 --id n4 --yes", cli.Failed, "node n4 is no longer a member"},
		{"/n1 --id n1 --yes", cli.Done, "now has n1 as its only member (generation 2, 1 API)"},
		{"/n2 --id n2 --yes", cli.Done, "now has n2 as its only member (generation 2, 1 API)"},
	} {
		got := command{args: words("recover --data-dir " + dir + c.args)}.run(t.Context())
		if got.status != c.status || !strings.Contains(got.out+got.err, c.want) {
			t.Errorf("%s: %+v", c.args, got)
		}
	}
}

func TestRestoreNamesSuspensions(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	c.Deploy(`{"apis":{"shop":{"backend":"http://127.0.0.1:9","auth":"apiKey"}}}`)
	c.Deploy(`{"products":{"partners":{"apis":["shop"]}}}`)
	file := filepath.Join(t.TempDir(), "backup")
	run := func(args string) outcome {
		return command{args: words(args), env: []string{"TOLLGATE_ADMIN_URL=" + c.Nodes[0].AdminURL()}}.run(t.Context())
	}
	for _, args := range []string{
		"consumers put partners kim", "consumers put partners lee --suspended", "consumers put partners same --suspended", "consumers put shop moved", "keys add shop moved",
		"backup -o " + file,
		"consumers move shop partners", "consumers put partners moved --suspended", "consumers put partners kim --suspended",
		"consumers put partners lee --suspended=false", "consumers put partners newer --suspended",
	} {
		if got := run(args); got.status != 0 {
			t.Fatalf("%s: %+v", args, got)
		}
	}
	check := func(got outcome, status int, texts ...string) {
		t.Helper()
		all := got.out + got.err
		for _, want := range texts {
			if got.status != status || !strings.Contains(all, want) || strings.Contains(all, "/same") || strings.Contains(all, "/newer") {
				t.Errorf("got %+v, want %q", got, want)
			}
		}
	}
	check(run("restore "+file), 1, "Suspensions that are lifted: 2", "partners/kim: the suspension is lifted", "shop/moved: the suspension is lifted", "partners/lee: the consumer is suspended again")
	check(run("restore --confirm "+file), 0, "warning: the restore lifted suspensions", "partners/kim: the consumer is no longer suspended", "partners/lee: the consumer is suspended again")
}
