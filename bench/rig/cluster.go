// Package rig runs the system under test: Tollgate clusters, as child processes on loopback, and their backend.
package rig

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest/process"
)

// startTimeout limits each step of cluster startup. It is generous to allow for a busy machine.
const startTimeout = 3 * time.Minute

// Config describes a cluster to run.
type Config struct {
	// Binary is the path of the tollgate executable.
	Binary string
	// Dir holds the nodes' data and logs. Open creates it if necessary, and the caller must remove it.
	Dir string
	// Nodes is the cluster size, including Nonvoters, which come last. At least one node must vote.
	Nodes, Nonvoters int
	// Args holds extra arguments for every node.
	Args []string
}

// Cluster is a set of running nodes. It is safe for concurrent use.
type Cluster struct {
	cfg  Config
	http *http.Client
	// Nodes lists the nodes in order. The first one bootstrapped the cluster.
	Nodes []*Node

	mu sync.Mutex
	// The processes field holds every process ever started, and the past field holds the final metrics of killed
	// nodes.
	processes []*process.Process
	past      Figures
}

// Open starts a cluster and waits until every node is ready and sees the other nodes and a leader. On error, no
// node is left running.
func Open(ctx context.Context, cfg Config) (*Cluster, error) {
	if cfg.Nodes < 1 || cfg.Nonvoters < 0 || cfg.Nonvoters >= cfg.Nodes {
		return nil, fmt.Errorf("a cluster of %d nodes, %d of them nonvoters: must have at least one voter",
			cfg.Nodes, cfg.Nonvoters)
	}
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, err
	}

	c := &Cluster{cfg: cfg, http: newHTTP()}
	if err := c.start(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// start starts the bootstrap node first, because the others cannot join until it is ready.
func (c *Cluster) start(ctx context.Context) error {
	for i := range c.cfg.Nodes {
		n, err := c.newNode(i)
		if err != nil {
			return err
		}
		c.Nodes = append(c.Nodes, n)
	}

	for _, group := range [][]*Node{c.Nodes[:1], c.Nodes[1:]} {
		for _, n := range group {
			if err := c.Start(n); err != nil {
				return err
			}
		}
		for _, n := range group {
			if err := c.AwaitReady(ctx, n); err != nil {
				return err
			}
		}
	}

	return c.AwaitFormed(ctx)
}

// AwaitFormed waits until every node sees the other nodes and a leader. All nodes must be running.
func (c *Cluster) AwaitFormed(ctx context.Context) error {
	for _, n := range c.Nodes {
		err := n.process().Await(ctx, startTimeout, n.ID+" sees all nodes and a leader", func(ctx context.Context) error {
			return c.formed(ctx, n)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Addresses returns each node's client-facing host:port.
func (c *Cluster) Addresses() []string {
	list := make([]string, len(c.Nodes))
	for i, n := range c.Nodes {
		list[i] = n.listen
	}
	return list
}

// Size returns the number of nodes and how many of them are non-voters.
func (c *Cluster) Size() (nodes, nonvoters int) { return c.cfg.Nodes, c.cfg.Nonvoters }

// Start starts a stopped node without waiting for it to become ready.
func (c *Cluster) Start(n *Node) error {
	p, err := process.Start(process.Command{Name: n.ID, Path: c.cfg.Binary, Args: n.args, Log: n.log})
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.processes = append(c.processes, p)
	n.live.Store(p)
	return nil
}

// Death describes the killing of a node.
type Death struct {
	// Node is the node's index in Cluster.Nodes.
	Node int
	// The signal was sent just after Signaled, and the process had exited by Gone.
	Signaled, Gone time.Time
	// BulkLeases is the number of bulk leases that the node held just before, or nil if it has no such metric.
	BulkLeases *float64
}

// Kill saves a node's metrics and then sends it SIGKILL.
func (c *Cluster) Kill(ctx context.Context, n *Node) (Death, error) {
	last, err := c.nodeFigures(ctx, n)
	if err != nil {
		return Death{}, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.past.add(last)
	d := Death{Node: slices.Index(c.Nodes, n), BulkLeases: last.bulkLeases, Signaled: time.Now()}
	n.live.Swap(nil).Kill()
	d.Gone = time.Now()
	return d, nil
}

// AwaitSuccessor waits until a node other than the killed one leads.
func (c *Cluster) AwaitSuccessor(ctx context.Context, killed *Node) error {
	n, err := c.running()
	if err != nil {
		return err
	}
	return n.process().Await(ctx, startTimeout, n.ID+" sees a new leader", func(ctx context.Context) error {
		s, err := c.api(n).Cluster(ctx)
		if err == nil && (s.Leader == "" || s.Leader == killed.ID) {
			err = fmt.Errorf("its leader is %q", s.Leader)
		}
		return err
	})
}

// AwaitReady waits until the node's /readyz check passes.
func (c *Cluster) AwaitReady(ctx context.Context, n *Node) error {
	return n.process().AwaitOK(ctx, startTimeout, "http://"+n.admin+api.ReadyPath)
}

// Err returns an error if a node has exited without being killed. The error includes the end of that node's
// output.
func (c *Cluster) Err() error {
	for _, n := range c.Nodes {
		if p := n.live.Load(); p != nil {
			if err := p.Err(); err != nil {
				return err
			}
		}
	}
	return nil
}

// Close kills all nodes, since their state is no longer needed. It is idempotent.
func (c *Cluster) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	var wg sync.WaitGroup
	for _, p := range c.processes {
		wg.Go(p.Kill)
	}
	wg.Wait()
	c.http.CloseIdleConnections()
}

// running returns the first running node.
func (c *Cluster) running() (*Node, error) {
	for _, n := range c.Nodes {
		if p := n.live.Load(); p != nil && p.Err() == nil {
			return n, nil
		}
	}
	return nil, errors.New("no node of the cluster runs")
}

// newNode chooses a node's addresses and command line.
func (c *Cluster) newNode(i int) (*Node, error) {
	n := &Node{ID: fmt.Sprintf("n%d", i+1), Voter: i < c.cfg.Nodes-c.cfg.Nonvoters}
	n.log = filepath.Join(c.cfg.Dir, n.ID+".log")
	for _, addr := range []*string{&n.listen, &n.admin, &n.peers} {
		var err error
		*addr, err = process.FreeAddress()
		if err != nil {
			return nil, fmt.Errorf("an address for %s: %w", n.ID, err)
		}
	}

	n.args = []string{"node", "--id", n.ID, "--data-dir", filepath.Join(c.cfg.Dir, n.ID),
		"--listen", n.listen, "--admin", n.admin, "--cluster", n.peers, "--log-level", "warn",
		"--disk-timeout", "1m"} // the nodes share one disk, so failover would not help
	n.args = append(n.args, c.cfg.Args...)
	switch {
	case i == 0:
		n.args = append(n.args, "--bootstrap", "--founding-wait", "10ms") // there is no existing cluster to wait for
	case n.Voter:
		n.args = append(n.args, "--join", "http://"+c.Nodes[0].admin)
	default:
		n.args = append(n.args, "--join", "http://"+c.Nodes[0].admin, "--nonvoter")
	}
	return n, nil
}

// formed returns nil once n sees a leader and can reach every member in its expected role.
func (c *Cluster) formed(ctx context.Context, n *Node) error {
	s, err := c.api(n).Cluster(ctx)
	if err != nil {
		return err
	}

	for _, want := range c.Nodes {
		ok := slices.ContainsFunc(s.Members, func(m api.MemberStatus) bool {
			return m.ID == want.ID && m.Voter == want.Voter && m.Reachable
		})
		if !ok {
			return fmt.Errorf("it does not see %s as it should be (voter: %v)", want.ID, want.Voter)
		}
	}
	if s.Leader == "" {
		return errors.New("it sees no leader")
	}
	return nil
}

// Node is one cluster member. Its command line and data directory stay the same across restarts.
type Node struct {
	// ID is the node ID.
	ID string
	// Voter is true if the node votes in Raft elections.
	Voter bool

	listen, admin, peers string // host:port
	args                 []string
	log                  string // log file path

	live atomic.Pointer[process.Process] // nil once killed
}

// process returns the node's current process. The node must have been started.
func (n *Node) process() *process.Process { return n.live.Load() }

// Leader returns the most recently elected leader, according to the nodes that respond within leaderTimeout.
func (c *Cluster) Leader(ctx context.Context) (*Node, error) {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()

	responses := make(chan api.ClusterStatus, len(c.Nodes))
	for _, n := range c.Nodes {
		go func() { // bounded by the timeout and awaited below
			s, _ := c.api(n).Cluster(ctx) // another node may still respond
			responses <- s
		}()
	}

	var best api.ClusterStatus
	for range c.Nodes {
		if s := <-responses; s.Leader != "" && s.Term >= best.Term {
			best = s
		}
	}
	if ctx.Err() != nil && best.Leader == "" {
		return nil, ctx.Err()
	}

	for _, n := range c.Nodes {
		if n.ID == best.Leader {
			return n, nil
		}
	}
	if best.Leader == "" {
		return nil, errors.New("no node knows a leader")
	}
	return nil, fmt.Errorf("the nodes report an unknown leader, %q", best.Leader)
}

// Limits for admin API requests.
const (
	// adminTimeout is longer than the nodes' own timeouts.
	adminTimeout = 40 * time.Second
	// leaderTimeout is the timeout for a cluster status request, which makes the node query the other nodes
	// too.
	leaderTimeout    = 2500 * time.Millisecond
	maxResponseBytes = 64 << 20
)

// newHTTP returns the client for all requests other than the load.
func newHTTP() *http.Client {
	return &http.Client{
		Timeout:       adminTimeout,
		Transport:     &http.Transport{MaxIdleConnsPerHost: importers},
		CheckRedirect: api.NoRedirect,
	}
}

// api returns an admin API client for n.
func (c *Cluster) api(n *Node) *api.Client {
	return &api.Client{URL: "http://" + n.admin, HTTP: c.http}
}

// unknownCommit is used when a binary does not report its commit.
const unknownCommit = "unknown"

// Commit returns the commit that a tollgate binary was built from, followed by "+dirty" if there were
// uncommitted changes. It returns an error for any other program.
func Commit(ctx context.Context, binary string) (string, error) {
	out, err := exec.CommandContext(ctx, binary, "version", "--json").Output()
	if err != nil {
		return "", fmt.Errorf("%s version --json: %w", binary, err)
	}
	var v struct{ Version, Commit string }
	if err := json.Unmarshal(out, &v); err != nil || v.Version == "" {
		return "", fmt.Errorf("%s version --json printed unexpected output %q", binary, out)
	}
	return Revision(v.Version, v.Commit), nil
}

// Revision returns commit if it is set. Otherwise it falls back to version, which may come from git describe,
// and finally to "unknown".
func Revision(version, commit string) string {
	switch {
	case commit != "":
		return commit
	case version == "" || version == "(devel)":
		return unknownCommit
	}
	if clean, dirty := strings.CutSuffix(version, "-dirty"); dirty {
		return clean + "+dirty"
	}
	return version
}

// Limits for the backend.
const (
	// MaxPayload is the largest body that the backend echoes, in bytes. It matches the gateway's default
	// limit.
	MaxPayload = 10 << 20
	// originTimeout is how long Close waits for connections to drain.
	originTimeout = time.Minute
)

// originResponse is the response to a request without a body.
var originResponse = []byte(`{"id":42,"name":"an item of the backend","tags":["bench","json"],"price":"9.90"}`)

// Origin is a minimal backend that runs inside the benchmark process.
type Origin struct {
	server *fasthttp.Server
	addr   string
	served chan error

	requests atomic.Uint64
}

// OpenOrigin starts a backend on a free loopback port. It always responds with 200. It echoes POST requests and
// requests with a body, returns N bytes for /bytes/N, and otherwise returns a small JSON document.
func OpenOrigin() (*Origin, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("the backend: %w", err)
	}

	o := &Origin{
		server: &fasthttp.Server{
			NoDefaultServerHeader: true,
			MaxRequestBodySize:    MaxPayload,
			CloseOnShutdown:       true,
		},
		addr:   ln.Addr().String(),
		served: make(chan error, 1),
	}
	o.server.Handler = o.respond
	go func() { o.served <- o.server.Serve(ln) }() // Close waits for it
	return o, nil
}

func (o *Origin) respond(ctx *fasthttp.RequestCtx) {
	o.requests.Add(1)
	if body := ctx.Request.Body(); len(body) > 0 || ctx.IsPost() {
		ctx.SetContentType("application/octet-stream")
		ctx.SetBody(body)
		return
	}

	if n, ok := bytes.CutPrefix(ctx.Path(), []byte("/bytes/")); ok {
		if size, err := strconv.Atoi(string(n)); err == nil && size >= 0 && size <= MaxPayload {
			ctx.SetContentType("application/octet-stream")
			ctx.SetBody(make([]byte, size))
			return
		}
	}

	ctx.SetContentType("application/json")
	ctx.SetBody(originResponse)
}

// Requests returns the number of requests that the backend has received.
func (o *Origin) Requests() uint64 { return o.requests.Load() }

// Addr returns the backend's host:port.
func (o *Origin) Addr() string { return o.addr }

// URL returns the backend's base URL, without a trailing slash.
func (o *Origin) URL() string { return "http://" + o.addr }

// Close stops the server. If connections are still open after a minute, it abandons them and returns an error.
func (o *Origin) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), originTimeout)
	defer cancel()
	if err := o.server.ShutdownWithContext(ctx); err != nil {
		return fmt.Errorf("the backend did not stop within %v: %w", originTimeout, err)
	}
	return <-o.served
}
