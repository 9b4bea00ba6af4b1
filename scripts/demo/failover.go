package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// limit is the failover API's limit in requests per hour. The window outlasts the demo.
	limit   = 20_000
	clients = 12
	// rejections is the number of rejections after which a client stops.
	rejections = 100
	// failoverTimeout is generous, because a busy machine must not fail the demo.
	failoverTimeout = 5 * time.Minute
	// backoff is how long a client waits after a failed request.
	backoff = 50 * time.Millisecond
)

// runFailover sends load to three nodes until the limit is used up, and kills the leader halfway through.
func runFailover(ctx context.Context, program string, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, failoverTimeout)
	defer cancel()
	dir, err := os.MkdirTemp("", "tollgate-demo-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	l := &load{crash: newCrash()}
	backend := httptest.NewServer(l)
	defer backend.Close()
	members, err := startCluster(ctx, program, dir)
	defer killAll(members)
	if err != nil {
		return err
	}
	config := fmt.Appendf(nil, `{"apis": {"shop": {"backend": %q, "limits": "%d/h"}}}`, backend.URL, limit)
	if err := deploy(ctx, members, config); err != nil {
		return err
	}

	fmt.Fprintf(out, "\nSending load from %d clients to %d node processes that share a limit of %d requests per hour.\n",
		clients, nodes, limit)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for i := range clients {
		wg.Go(func() { l.send(ctx, members, i) })
	}
	leader, err := l.killLeader(ctx, members)
	if err != nil {
		return fmt.Errorf("after %d requests: %w", l.admitted.Load(), err)
	}
	fmt.Fprintf(out, "Killed the leader, %s, with SIGKILL after %d requests.\n", leader.id, l.admitted.Load())
	wg.Wait()
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("the load did not finish, with %d of %d requests admitted: %w", l.admitted.Load(), limit, err)
	}
	survivor := members[(slices.Index(members, leader)+1)%nodes]
	var writtenOff int64
	err = survivor.Await(ctx, timeout, "the quota can be read", func(ctx context.Context) error {
		limits, err := survivor.admin.Quota(ctx, "shop")
		for _, c := range limits {
			writtenOff = int64(c.Lost)
		}
		return err
	})
	if err != nil {
		return err
	}
	return result{l.admitted.Load(), l.rejected.Load(), l.failed.Load(), writtenOff}.report(out)
}

// load implements both the clients and the backend. It counts admitted requests at the backend, so that the result
// does not depend on what the gateway reports.
type load struct {
	*crash
	admitted, rejected, failed atomic.Int64
}

// ServeHTTP counts a request.
func (l *load) ServeHTTP(http.ResponseWriter, *http.Request) { l.advance(l.admitted.Add(1), limit) }

// send runs one client until it has been rejected often enough, or until twice the limit has been admitted. Like a
// load balancer, it moves to the next node after a failure.
func (l *load) send(ctx context.Context, members []*member, next int) {
	client := &http.Client{Transport: &http.Transport{}}
	defer client.CloseIdleConnections()
	for rejected := 0; rejected < rejections && l.admitted.Load() < 2*limit && ctx.Err() == nil; {
		switch status, code := get(ctx, client, members[next%nodes].url+"/shop"); {
		case status == http.StatusOK:
		case code == quotaExceeded:
			rejected++
			l.rejected.Add(1)
		default:
			l.failed.Add(1)
			next++
			time.Sleep(backoff)
		}
	}
}

// get returns a response's status and error code, or zeros if there is no response.
func get(ctx context.Context, client *http.Client, url string) (status, code int) {
	rq, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, 0
	}
	resp, err := client.Do(rq)
	if err != nil {
		return 0, 0
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body) // a truncated body has no error code
	return resp.StatusCode, errorCode(body)
}

// result is the outcome of a failover run.
type result struct {
	admitted, rejected, failed int64
	// writtenOff is the number of units that the cluster counts as used because they were leased to a dead node.
	// That node may have used some of them.
	writtenOff int64
}

// report prints the result. It returns an error if the limit was exceeded, or if more units went unused than the
// dead node's lease and the failed requests can account for.
func (r result) report(out io.Writer) error {
	lost := max(0, limit-r.admitted)
	fmt.Fprintf(out, "\n  limit     %5d\n", limit)
	fmt.Fprintf(out, "  admitted  %5d  requests reached the backend\n", r.admitted)
	fmt.Fprintf(out, "  lost      %5d  units died with the leader's lease, and count as used\n", lost)
	fmt.Fprintf(out, "  rejected  %5d  requests got HTTP 429 once the limit was used up\n", r.rejected)
	fmt.Fprintf(out, "  failed    %5d  requests hit the dead node or the election\n\n", r.failed)
	switch {
	case r.admitted > limit:
		return fmt.Errorf("%d requests were admitted over the limit", r.admitted-limit)
	case lost > r.writtenOff+r.failed:
		return fmt.Errorf("requests were rejected too early: %d units went unused, but only %d were leased to a dead node",
			lost, r.writtenOff)
	}
	fmt.Fprintln(out, "OK: no request was admitted over the limit.")
	return nil
}
