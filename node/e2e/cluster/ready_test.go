package cluster

import (
	"strconv"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestReadyNamesNoAPI checks the note about shared counters, which anyone can read without a token.
func TestReadyNamesNoAPI(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", e2e.NativeAPI("hush", `,"limits":{"max":9,"per":"24h","by":"header:X-Hush","maxCallers":1}`)).WantStatus(t, 200)
	callers := 0
	poll.Until(t, "the note", func() error {
		callers++
		e2e.Get(t, n, "/hush/x", "X-Hush", strconv.Itoa(callers))
		return poll.Contains(readyz(t, n).Body, "share a counter")
	})
	if r := readyz(t, n); r.Status != 200 || strings.Contains(strings.ToLower(r.Body), "hush") {
		t.Errorf("got %v", r)
	}
}
