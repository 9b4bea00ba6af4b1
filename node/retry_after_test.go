package node_test

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

func TestRetryAfterCoversAllLimits(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	for i, limits := range []string{
		`[{"max":1,"per":"s","burst":1},"2/h"]`,
		`[{"max":1,"per":"s","burst":1,"by":"ip"},"2/h"]`,
		`[{"max":1,"per":"s","burst":1},"2/h by ip"]`,
		`[{"max":1,"per":"s","burst":1},{"max":1,"per":"h","burst":2}]`,
		`["1/s","2/h by ip"]`,
		`["1/s by ip",{"max":2,"per":"h","countRejected":true}]`,
	} {
		t.Run(limits, func(t *testing.T) {
			t.Parallel()
			name := fmt.Sprint("a", i)
			api(t, c.Nodes[0], "POST", "/v1/domains?deploy=true", nativeAPI(name, `,"limits":`+limits)).is(t, 200)
			wait := func(r reply) int {
				seconds, _ := strconv.Atoi(r.header.Get("Retry-After"))
				return seconds
			}
			with(t, c.Nodes[0], "/"+name).is(t, 200)
			poll.Until(t, "the second request", func() error {
				r := with(t, c.Nodes[0], "/"+name)
				if r.status != 200 && wait(r) > 2 {
					t.Fatalf("got %v with Retry-After %d while the hour has units", r, wait(r))
				}
				return poll.Equal(r.status, 200)
			})
			for j := range 9 { // a node repeats its first rejection without asking again
				if r := with(t, c.Nodes[j/3], "/"+name); r.status != 429 || wait(r) < 3500 || wait(r) > 3600 {
					t.Errorf("request %d got %v with Retry-After %d", j, r, wait(r))
				}
			}
		})
	}
}
