package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"sync"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest/process"
)

// member is one node of the cluster, running as a separate process.
type member struct {
	id, url string
	admin   *api.Client
	*process.Process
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
		m := &member{
			id:    fmt.Sprintf("n%d", i+1),
			url:   "http://" + listen,
			admin: &api.Client{URL: "http://" + admin, HTTP: &http.Client{Timeout: timeout}},
		}

		args := []string{
			"node", "--id", m.id, "--data-dir", filepath.Join(dir, m.id),
			"--listen", listen, "--admin", admin, "--cluster", cluster,
			"--disk-timeout", "1m", // the nodes share a disk, so a slow write must not make the leader exit
		}
		if i == 0 {
			args = append(args, "--bootstrap", "--founding-wait", "10ms")
		} else {
			args = append(args, "--join", members[0].admin.URL)
		}

		command := process.Command{Name: m.id, Path: program, Args: args, Log: filepath.Join(dir, m.id+".log")}
		if m.Process, err = process.Start(command); err != nil {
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

func killAll(members []*member) {
	for _, m := range members {
		m.Kill()
	}
}

// crash times the leader's death by the progress that a backend sees.
type crash struct {
	halfway, killed chan struct{}
	passHalfway     func()
}

func newCrash() *crash {
	c := &crash{halfway: make(chan struct{}), killed: make(chan struct{})}
	c.passHalfway = sync.OnceFunc(func() { close(c.halfway) })
	return c
}

// advance reports how much of a total is used. It stalls the last quarter until the leader is dead, so that the load
// cannot finish first.
func (c *crash) advance(used, total int64) {
	if used >= total/2 {
		c.passHalfway()
	}
	if used > total*3/4 {
		<-c.killed
	}
}

// killLeader waits until half of the total is used, and then kills the leader.
func (c *crash) killLeader(ctx context.Context, members []*member) (leader *member, err error) {
	defer close(c.killed)
	select {
	case <-c.halfway:
	case <-ctx.Done():
		return nil, fmt.Errorf("the load did not get halfway: %w", ctx.Err())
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
