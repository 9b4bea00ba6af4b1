package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/nodetest"
)

// TestExpiringKeys issues, rotates, exports and imports keys in two regions.
func TestExpiringKeys(t *testing.T) {
	t.Parallel()
	var urls []string
	for range 2 {
		c := nodetest.Start(t, 1)
		c.Raised()
		c.Deploy(keyedAPI)
		urls = append(urls, "http://"+c.Nodes[0].AdminAddr())
	}
	both := strings.Join(urls, ",")
	run := func(admin, args string, status int, want string) string {
		t.Helper()
		got := command{args: words(args), env: []string{"TOLLGATE_ADMIN_URL=" + admin}}.run(t.Context())
		if got.status != status || !regexp.MustCompile(want).MatchString(got.out+got.err) {
			t.Fatalf("tollgate %s: got %+v, want %s", args, got, want)
		}
		return got.out
	}
	run(both, "consumers put shop kim", cli.Done, "saved")
	run(urls[0], "keys add shop kim --expires soon", cli.Failed, "--expires.*must be a duration")
	run(both, "keys add shop kim", cli.Done, `^tg_\w+\n`)
	run(both, "keys rotate shop kim --overlap 0s --expires 2999-06-30", cli.Done, `(?s)^tg_\w+\n.*the old key .* expired at`)
	for _, url := range urls {
		run(url, "keys shop kim", cli.Done, `EXPIRES\n.*\(expired\)\n.* 2999-06-30T00:00:00Z\n$`)
	}
	exported := run(urls[0], "consumers export shop", cli.Done, ",last key expires\nkim,,,2999-06-30T00:00:00Z\n$")
	imports := func(year string, status int, want string) {
		t.Helper()
		run(urls[0], "consumers import shop "+writeFile(t, "a.csv", "id,expires\nkim,"+year+"-06-30\n"), status, want)
	}
	imports("2999", cli.Done, "already up to date")
	imports("3000", cli.Done, "already up to date")
	imports("2001", cli.Failed, "A2.*may be out of date")
	imports("2998", cli.Done, "1 changed")
	run(urls[0], "explain GET /shop/x --consumer kim", cli.Done, "(?s)expires at 2998-06-30.*X-Consumer-Id: kim")

	// An export from before a rotation leaves the new key alone.
	run(urls[0], "keys rotate shop kim --expires 3001-06-30", cli.Done, `^tg_`)
	run(urls[0], "consumers import shop "+writeFile(t, "old.csv", exported), cli.Done, "^shop: already up to date.*\n$")
	run(urls[0], "keys shop kim", cli.Done, ` 3001-06-30T00:00:00Z\n$`)
}
