package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest/process"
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

// member is one node of the cluster, running as a separate process.
type member struct {
	id, url string
	admin   *api.Client
	*process.Process
}

// runFailover sends load to three nodes until the limit is used up, and kills the leader halfway through.
func runFailover(ctx context.Context, program string, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, failoverTimeout)
	defer cancel()
	dir, err := os.MkdirTemp("", "tollgate-demo-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	l := &load{halfway: make(chan struct{}), killed: make(chan struct{})}
	backend := httptest.NewServer(l)
	defer backend.Close()
	members, err := startCluster(ctx, program, dir)
	defer func() {
		for _, m := range members {
			m.Kill()
		}
	}()
	if err != nil {
		return err
	}
	config := fmt.Appendf(nil, `{"apis": {"shop": {"backend": %q, "limits": "%d/h"}}}`, backend.URL, limit)
	if err := deploy(ctx, members, config); err != nil {
		return err
	}

	fmt.Fprintf(out, "\nSending load from %d clients to %d node processes that share a limit of %d requests per hour.\n", clients, nodes, limit)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for i := range clients {
		wg.Go(func() { l.send(ctx, members, i) })
	}
	leader, err := l.killLeader(ctx, members)
	if err != nil {
		return err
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

// startCluster starts the nodes and waits until all of them vote. Even after an error, the caller must kill the
// nodes that it returns.
func startCluster(ctx context.Context, program, dir string) (members []*member, err error) {
	for i := range nodes {
		var listen, admin, cluster string
		for _, address := range []*string{&listen, &admin, &cluster} {
			if *address, err = process.FreeAddress(); err != nil {
				return members, err
			}
		}
		m := &member{id: fmt.Sprintf("n%d", i+1), url: "http://" + listen + "/shop", admin: &api.Client{URL: "http://" + admin, HTTP: &http.Client{Timeout: timeout}}}
		args := []string{"node", "--id", m.id, "--data-dir", filepath.Join(dir, m.id), "--listen", listen, "--admin", admin, "--cluster", cluster,
			"--disk-timeout", "1m"} // the nodes share a disk, so a slow write must not make the leader exit
		if i == 0 {
			args = append(args, "--bootstrap", "--founding-wait", "10ms")
		} else {
			args = append(args, "--join", members[0].admin.URL)
		}
		if m.Process, err = process.Start(process.Command{Name: m.id, Path: program, Args: args, Log: filepath.Join(dir, m.id+".log")}); err != nil {
			return members, err
		}
		members = append(members, m)
	}
	for _, m := range members {
		err := m.Await(ctx, timeout, "it is ready and all nodes vote", func(ctx context.Context) error {
			status, err := m.admin.Cluster(ctx)
			if len(status.Members) < nodes || slices.ContainsFunc(status.Members, func(s api.MemberStatus) bool { return !s.Voter }) {
				return errors.Join(err, errors.New("not all nodes have joined as voters"))
			}
			return m.admin.CheckReady(ctx)
		})
		if err != nil {
			return members, err
		}
	}
	return members, nil
}

// deploy deploys a config file and waits until every node serves it.
func deploy(ctx context.Context, members []*member, config []byte) error {
	return members[0].Await(ctx, timeout, "the API is live", func(ctx context.Context) error {
		saved, err := members[0].admin.Deploy(ctx, config)
		if err == nil && len(saved.Pending) > 0 {
			return fmt.Errorf("the deploy has not reached %v", saved.Pending)
		}
		return err
	})
}

// load implements both the clients and the backend. It counts admitted requests at the backend, so that the result
// does not depend on what the gateway reports.
type load struct {
	admitted, rejected, failed atomic.Int64
	halfway, killed            chan struct{}
}

// ServeHTTP counts a request. It stalls the last quarter of the limit until the leader is dead, so that the load
// cannot finish first.
func (l *load) ServeHTTP(http.ResponseWriter, *http.Request) {
	switch n := l.admitted.Add(1); {
	case n == limit/2:
		close(l.halfway)
	case n > limit*3/4:
		<-l.killed
	}
}

// killLeader waits until half of the limit is used, and then kills the leader.
func (l *load) killLeader(ctx context.Context, members []*member) (leader *member, err error) {
	defer close(l.killed)
	select {
	case <-l.halfway:
	case <-ctx.Done():
		return nil, fmt.Errorf("only %d requests were admitted: %w", l.admitted.Load(), ctx.Err())
	}
	err = members[0].Await(ctx, timeout, "it knows the leader", func(ctx context.Context) error {
		status, err := members[0].admin.Cluster(ctx)
		i := slices.IndexFunc(members, func(m *member) bool { return m.id == status.Leader })
		if i < 0 {
			return errors.Join(err, errors.New("there is no leader"))
		}
		leader = members[i]
		return nil
	})
	if err == nil {
		leader.Kill()
	}
	return leader, err
}

// send runs one client until it has been rejected often enough, or until twice the limit has been admitted. Like a
// load balancer, it moves to the next node after a failure.
func (l *load) send(ctx context.Context, members []*member, next int) {
	client := &http.Client{Transport: &http.Transport{}}
	defer client.CloseIdleConnections()
	for rejected := 0; rejected < rejections && l.admitted.Load() < 2*limit && ctx.Err() == nil; {
		switch status, code := get(ctx, client, members[next%nodes].url); {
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
		return fmt.Errorf("requests were rejected too early: %d units went unused, but only %d were leased to a dead node", lost, r.writtenOff)
	}
	fmt.Fprintln(out, "OK: no request was admitted over the limit.")
	return nil
}
