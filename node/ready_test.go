package node_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestReadyNamesNoAPI checks the note about shared counters, which anyone can read without a token.
func TestReadyNamesNoAPI(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	api(t, n, "POST", "/v1/domains?deploy=true", nativeAPI("hush", `,"limits":{"max":9,"per":"24h","by":"header:X-Hush","maxCallers":1}`)).is(t, 200)
	callers := 0
	poll.Until(t, "the note", func() error {
		callers++
		with(t, n, "/hush/x", "X-Hush", strconv.Itoa(callers))
		return poll.Contains(readyz(t, n).body, "share a counter")
	})
	if r := readyz(t, n); r.status != 200 || strings.Contains(strings.ToLower(r.body), "hush") {
		t.Errorf("got %v", r)
	}
}
