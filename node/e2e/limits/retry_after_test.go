package limits

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/tollgate/tollgate/node/e2e"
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
			e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains?deploy=true", e2e.NativeAPI(name, `,"limits":`+limits)).WantStatus(t, 200)
			wait := func(r e2e.Response) int {
				seconds, _ := strconv.Atoi(r.Header.Get("Retry-After"))
				return seconds
			}
			e2e.Get(t, c.Nodes[0], "/"+name).WantStatus(t, 200)
			poll.Until(t, "the second request", func() error {
				r := e2e.Get(t, c.Nodes[0], "/"+name)
				if r.Status != 200 && wait(r) > 2 {
					t.Fatalf("got %v with Retry-After %d while the hour has units", r, wait(r))
				}
				return poll.Equal(r.Status, 200)
			})
			for j := range 9 { // a node repeats its first rejection without asking again
				if r := e2e.Get(t, c.Nodes[j/3], "/"+name); r.Status != 429 || wait(r) < 3500 || wait(r) > 3600 {
					t.Errorf("request %d got %v with Retry-After %d", j, r, wait(r))
				}
			}
		})
	}
}
