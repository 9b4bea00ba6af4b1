package load

import (
	"context"
	"testing"
	"time"
)

// TestCall checks that a plan's Call is paced, timed out and recorded like an HTTP request.
func TestCall(t *testing.T) {
	t.Parallel()
	verdicts := []Verdict{Admitted, Rejected, Unknown}
	out, err := Run(t.Context(), Plan{
		Connections: 3, Rate: 60, Slice: time.Second, Slices: 1, Timeout: 10 * time.Millisecond, Counters: 1,
		Call: func(ctx context.Context, conn int) Verdict {
			if verdicts[conn] == Unknown {
				<-ctx.Done()
			}
			return verdicts[conn]
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	if c := out.Counts; c.Offered > 60 || c.Admitted == 0 || c.Rejected == 0 || c.Unknown == 0 || c.Failed > 0 {
		t.Errorf("a second at 60 per second: %+v", c)
	}
	if n := uint64(len(withVerdict(out.Requests, Rejected))); n < out.Counts.Rejected || n > 20 {
		t.Errorf("%d of %d rejections were recorded", n, out.Counts.Rejected)
	}
}
