//go:build linux

package chaos

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest/process"
	"github.com/tollgate/tollgate/node/nodetest/program"
)

// Timeouts for reaching a state. They only guard against hangs.
const (
	healTimeout = 3 * time.Minute
	stopTimeout = healTimeout
	pollPause   = 20 * time.Millisecond
)

// quotaWait is the nodes' default --quota-wait.
const quotaWait = time.Second

// cluster is a set of node processes.
type cluster struct {
	// current is the binary under test, as opposed to an earlier release.
	current string

	t         testing.TB
	net       network
	binary    string
	dir       string // data and logs, kept if the test fails
	secret    string // the cluster key and admin token, or empty on loopback
	admin     adminClient
	nodes     []*node
	quotaWait time.Duration

	mu     sync.Mutex
	deaths []string // unexpected exits
}

// node is one node, up or down.
type node struct {
	c      *cluster
	i      int
	id     string
	at     place
	binary string
	args   []string
	data   string
	log    string
	fault  sync.Mutex // held while a fault affects the node

	mu     sync.Mutex
	proc   *process.Process
	frozen []span // when it was paused
	ends   bool   // it is expected to exit
}

// span is a time range. end is 0 while it is still open.
type span struct{ begin, end time.Duration }

// startCluster starts n nodes and waits until all are ready voters. The cluster stops when the test ends.
func startCluster(t testing.TB, binary string, net network, n int) *cluster {
	t.Helper()
	c := layOutCluster(t, binary, net, n)
	c.startAll()
	return c
}

// layOutCluster creates a cluster of n nodes without starting them.
func layOutCluster(t testing.TB, binary string, net network, n int) *cluster {
	t.Helper()
	dir, err := os.MkdirTemp("", "tollgate-chaos-")
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{t: t, net: net, binary: binary, dir: dir, quotaWait: quotaWait}
	c.current = program.Path(t)
	t.Cleanup(c.close)
	if net.secured() {
		c.secret = strings.Repeat("chaos", 8) // not really secret, since the network is isolated
	}
	if c.admin, err = newAdminClient(c.secret); err != nil {
		t.Fatal(err)
	}
	for i := range n {
		c.nodes = append(c.nodes, c.layOut(i, n))
	}
	net.origin(func(i int) int { return c.nodes[i].pid() })
	return c
}

// waitLonger raises --quota-wait before the nodes start. Use it when requests must not fail, because an
// election on a busy machine can outlast the default.
func (c *cluster) waitLonger(wait time.Duration) {
	c.quotaWait = wait
	for _, n := range c.nodes {
		n.args[slices.Index(n.args, "--quota-wait")+1] = wait.String()
	}
}

// startAll starts every node and waits until all are voters and ready.
func (c *cluster) startAll() {
	c.t.Helper()
	for _, nd := range c.nodes {
		if err := nd.start(); err != nil {
			c.t.Fatal(err)
		}
	}
	for _, nd := range c.nodes {
		if err := c.await(nd.id+" is ready", healTimeout, nd.ready); err != nil {
			c.t.Fatal(err)
		}
	}
	if err := c.healed(healTimeout); err != nil {
		c.t.Fatal(err)
	}
}

// layOut creates node i of n without starting it. Its command line is the same for every start.
func (c *cluster) layOut(i, n int) *node {
	nd := &node{c: c, i: i, binary: c.binary, id: fmt.Sprintf("n%d", i+1), at: c.net.place(i)}
	nd.data, nd.log = filepath.Join(c.dir, nd.id), filepath.Join(c.dir, nd.id+".log")
	nd.args = []string{
		"node", "--id", nd.id, "--data-dir", nd.data,
		"--listen", nd.at.listen, "--admin", nd.at.admin, "--cluster", nd.at.cluster, "--advertise-cluster", nd.at.advertise,
		"--quota-wait", quotaWait.String(), "--drain-timeout", "5s", "--disk-timeout", "1m",
	}
	if c.secret != "" {
		nd.args = append(nd.args,
			"--cluster-key-file", c.secretFile("cluster.key", c.secret),
			"--admin-token-file", c.secretFile("admin.tokens", "admin chaos "+c.secret))
	}
	var all []string
	for o := range n {
		all = append(all, c.admin.url(c.net.place(o).admin))
	}
	nd.args = append(nd.args, "--bootstrap", "--join", strings.Join(all, ","))
	return nd
}

// secretFile writes a file that only its owner can read.
func (c *cluster) secretFile(name, content string) string {
	file := filepath.Join(c.dir, name)
	if err := os.WriteFile(file, []byte(content+"\n"), 0o600); err != nil {
		c.t.Fatal(err)
	}
	return file
}

// start runs the node's command line.
func (n *node) start() error {
	args := n.args
	if n.i%2 == 1 && n.binary == n.c.current { // alternate nodes that support the flag, so that upgraded ones convert their log
		args = append(slices.Clip(args), "--log-store", "wal")
	}
	name, args := n.c.net.command(n.i, n.binary, args)
	log, err := os.OpenFile(n.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	fmt.Fprintf(log, "--- %.3f s: %s %s\n", clock().Seconds(), name, strings.Join(args, " "))
	n.mu.Lock()
	defer n.mu.Unlock()
	p, err := process.Start(process.Command{Name: n.id, Path: name, Args: args, Log: n.log, Died: n.died})
	if err != nil {
		return err
	}
	n.proc = p
	if n.ends {
		p.MayEnd()
	}
	return nil
}

func (n *node) died(p *process.Process) {
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	n.c.deaths = append(n.c.deaths, fmt.Sprintf("%s ended by itself at %.3f s with %v; its log is %s", n.id, clock().Seconds(), p.State(), n.log))
}

// process returns the node's latest process, or nil before its first start.
func (n *node) process() *process.Process {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.proc
}

func (n *node) pid() int {
	if p := n.process(); p != nil {
		return p.PID()
	}
	return 0
}

// terminate stops a process gracefully, or kills it.
func terminate(p *process.Process) error {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	return p.Stop(ctx)
}

// freeze pauses the node, and thaw resumes it.
func (n *node) freeze() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.frozen = append(n.frozen, span{begin: clock()})
	n.proc.Signal(syscall.SIGSTOP)
}

func (n *node) thaw() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.proc.Signal(syscall.SIGCONT)
	n.frozen[len(n.frozen)-1].end = clock()
}

// paused reports whether a request was in flight while its node was paused.
func (c *cluster) paused(o op) bool {
	n := c.nodes[o.node]
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range n.frozen {
		if o.call < s.end && o.ret > s.begin {
			return true
		}
	}
	return false
}

// await retries until try succeeds or timeout expires. It fails if a node exits unexpectedly.
func (c *cluster) await(what string, timeout time.Duration, try func() error) error {
	deadline := time.Now().Add(timeout)
	for {
		err := try()
		if err == nil {
			return nil
		}
		if died := c.died(); died != nil {
			return errors.Join(died...)
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("waited %v until %s: %w", timeout, what, err)
		}
		time.Sleep(pollPause) // polling interval
	}
}

// died returns an error for each unexpected exit.
func (c *cluster) died() (errs []error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range c.deaths {
		errs = append(errs, errors.New(d))
	}
	return errs
}

// close stops every node and reports unclean shutdowns.
func (c *cluster) close() {
	var wg sync.WaitGroup
	for _, n := range c.nodes {
		p := n.process()
		if p == nil {
			continue
		}
		wg.Go(func() {
			p.Signal(syscall.SIGCONT)
			if c.t.Failed() {
				p.Kill()
			} else if err := terminate(p); err != nil {
				c.t.Error(err)
			}
		})
	}
	wg.Wait()
	c.net.close()
	for _, n := range c.nodes {
		c.searchLog(n)
	}
	if c.t.Failed() {
		c.t.Logf("logs and data of the nodes are kept in %s", c.dir)
		return
	}
	if err := os.RemoveAll(c.dir); err != nil {
		c.t.Error(err)
	}
}

// searchLog checks a node's log for internal errors.
func (c *cluster) searchLog(n *node) {
	text, err := os.ReadFile(n.log)
	if err != nil {
		return
	}
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "panic:") || strings.HasPrefix(line, "fatal error:") || strings.Contains(line, "DATA RACE") {
			c.t.Errorf("%s: its log says %q", n.id, strings.TrimSpace(line))
			return
		}
	}
}
