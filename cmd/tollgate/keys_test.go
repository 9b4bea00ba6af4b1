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
	imports("2999", cli.Done, "nothing was changed; ignored 1 expiry date") // of the expired key
	imports("3000", cli.Done, `(?s)nothing was changed; ignored 2 expiry dates.*ignored the later date \(3000-06-30.*never extends`)
	imports("2001", cli.Failed, "A2.*may be out of date")
	imports("2998", cli.Done, "1 changed")
	run(urls[0], "explain GET /shop/x --consumer kim", cli.Done, "(?s)expires at 2998-06-30.*X-Consumer-Id: kim")

	// An export from before a rotation leaves the new key alone.
	run(urls[0], "keys rotate shop kim --expires 3001-06-30", cli.Done, `^tg_`)
	run(urls[0], "consumers import shop "+writeFile(t, "old.csv", exported), cli.Done, "^shop: already up to date.*\n$")
	run(urls[0], "keys shop kim", cli.Done, ` 3001-06-30T00:00:00Z\n$`)
}

// TestImportedExpiries checks which columns may end a key that already works.
func TestImportedExpiries(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	c.Deploy(keyedAPI)
	env := []string{"TOLLGATE_ADMIN_URL=http://" + c.Nodes[0].AdminAddr()}
	const old, added = "an-invented-key-17", "an-invented-key-18"
	for _, step := range []struct{ table, flags, says, keys string }{
		{"id,key\nkim," + old, "", "1 new key", "CREATED\n"},
		{"id,key,Valid until\nkim," + old + ",2001-01-01", "", "ignored the earlier date.*--column expires=NAME", "CREATED\n"},
		{"id,key,Valid until\nkim,,2001-01-01", "", "ignored the earlier date", "CREATED\n"},
		{"id,key,Valid until\nkim," + old + ",end of contract", "", "warning: C2: .*not a date", "CREATED\n"},
		{"id,key,Until\nkim," + old + ",2999-01-01", "", "already up to date", "CREATED\n"},
		{"id,key,Valid until\nkim," + old + ",2999-01-01\nkim," + added + ",2999-01-01", "", "1 new key", "never\n.*2999-01-01"},
		{"id,key,Valid until\nkim," + added + ",3000-01-01", "", "ignored the later date", "never\n.*2999-01-01"},
		{"id,key,expires\nkim," + added + ",never", "", `ignored the later date \(never\)`, "never\n.*2999-01-01"},
		{"id,key,Expiry\nkim," + old + ",2998-01-01", "--column expires=Expiry", "1 changed", "2998-01-01.*\n.*2999-01-01"},
	} {
		got := command{args: words("consumers import shop " + writeFile(t, "a.csv", step.table) + " " + step.flags), env: env}.run(t.Context())
		keys := command{args: words("keys shop kim"), env: env}.run(t.Context())
		if got.status != cli.Done || !regexp.MustCompile(step.says).MatchString(got.out+got.err) || !regexp.MustCompile(step.keys).MatchString(keys.out) {
			t.Fatalf("%q: got %+v, and the keys\n%s", step.table, got, keys.out)
		}
	}
	unreadable := writeFile(t, "a.csv", "id,key,Valid until\nkim,"+old+",soon\nkim,an-invented-key-19,soon")
	if got := (command{args: words("consumers import shop " + unreadable), env: env}).run(t.Context()); got.status != cli.Failed || !strings.Contains(got.err, "not a date") {
		t.Errorf("a new key with an unreadable expiry: got %+v", got)
	}
}
