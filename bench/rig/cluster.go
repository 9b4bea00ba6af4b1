// Package rig is what the benchmark loads: clusters of Tollgate nodes as child
// processes, on loopback, and the backend behind them.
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

// startTimeout is how long a step of a cluster's start may take, on a machine
// that has other work.
const startTimeout = 3 * time.Minute

// Config says what cluster to run.
type Config struct {
	// Binary is the file of the program whose `node` command is run.
	Binary string
	// Dir is a directory for the nodes' data and logs. It is made if missing,
	// and left to the caller to remove.
	Dir string
	// Nodes is how many there are, 1 or more; the last Nonvoters of them,
	// fewer, have no vote.
	Nodes, Nonvoters int
	// Args are more arguments of every node.
	Args []string
}

// Cluster is some nodes that run. Its methods may be called from several
// goroutines.
type Cluster struct {
	cfg  Config
	http *http.Client
	// Nodes are the nodes in the order of their numbers; the first one founded
	// the cluster.
	Nodes []*Node

	mu sync.Mutex
	// lives has every process that was started, past has what those that are
	// over can no longer be asked for.
	lives []*process.Process
	past  Figures
}

// Open starts a cluster and waits until all its nodes are ready, and see each
// other and one leader. On an error nothing runs any more.
func Open(ctx context.Context, cfg Config) (*Cluster, error) {
	if cfg.Nodes < 1 || cfg.Nonvoters < 0 || cfg.Nonvoters >= cfg.Nodes {
		return nil, fmt.Errorf("a cluster of %d nodes, %d of them without a vote: must be 1 node or more, and fewer without a vote", cfg.Nodes, cfg.Nonvoters)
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

// start brings the nodes up, the founder first: the others would only ask in
// vain until it is ready.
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
	for _, n := range c.Nodes {
		err := n.process().Await(ctx, startTimeout, n.ID+" sees all nodes and a leader", func(ctx context.Context) error { return c.formed(ctx, n) })
		if err != nil {
			return err
		}
	}
	return nil
}

// Addresses are the host:port where the nodes take clients, in their order.
func (c *Cluster) Addresses() []string {
	list := make([]string, len(c.Nodes))
	for i, n := range c.Nodes {
		list[i] = n.listen
	}
	return list
}

// Size is how many nodes there are, and how many of them have no vote.
func (c *Cluster) Size() (nodes, nonvoters int) { return c.cfg.Nodes, c.cfg.Nonvoters }

// Start runs a node that does not run. It returns before the node is ready.
func (c *Cluster) Start(n *Node) error {
	p, err := process.Start(process.Command{Name: n.ID, Path: c.cfg.Binary, Args: n.args, Log: n.log})
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lives = append(c.lives, p)
	n.live.Store(p)
	return nil
}

// Kill ends a node as kill -9 does. What it has counted is read before.
func (c *Cluster) Kill(ctx context.Context, n *Node) error {
	last, err := c.nodeFigures(ctx, n)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.past.add(last)
	n.live.Swap(nil).Kill()
	return nil
}

// AwaitReady waits until a node's /readyz says so.
func (c *Cluster) AwaitReady(ctx context.Context, n *Node) error {
	return n.process().AwaitOK(ctx, startTimeout, "http://"+n.admin+api.ReadyPath)
}

// Err is nil while all nodes run that nobody has killed, else how the first one
// of the others ended, with the last of its output.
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

// Close ends all nodes, as kill -9 does: nothing that they still hold is of
// use. It may be called again.
func (c *Cluster) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	var wg sync.WaitGroup
	for _, p := range c.lives {
		wg.Go(p.Kill)
	}
	wg.Wait()
	c.http.CloseIdleConnections()
}

// running is the first node that runs.
func (c *Cluster) running() (*Node, error) {
	for _, n := range c.Nodes {
		if p := n.live.Load(); p != nil && p.Err() == nil {
			return n, nil
		}
	}
	return nil, errors.New("no node of the cluster runs")
}

// newNode lays a node out.
func (c *Cluster) newNode(i int) (*Node, error) {
	n := &Node{ID: fmt.Sprintf("n%d", i+1), Voter: i < c.cfg.Nodes-c.cfg.Nonvoters}
	n.log = filepath.Join(c.cfg.Dir, n.ID+".log")
	for _, addr := range []*string{&n.listen, &n.admin, &n.peers} {
		var err error
		if *addr, err = process.FreeAddress(); err != nil {
			return nil, fmt.Errorf("an address for %s: %w", n.ID, err)
		}
	}
	n.args = []string{"node", "--id", n.ID, "--data-dir", filepath.Join(c.cfg.Dir, n.ID),
		"--listen", n.listen, "--admin", n.admin, "--cluster", n.peers, "--log-level", "warn",
		"--disk-timeout", "1m"} // all have one disk: no other could do better
	n.args = append(n.args, c.cfg.Args...)
	switch {
	case i == 0:
		n.args = append(n.args, "--bootstrap", "--founding-wait", "10ms") // nobody can miss it
	case n.Voter:
		n.args = append(n.args, "--join", "http://"+c.Nodes[0].admin)
	default:
		n.args = append(n.args, "--join", "http://"+c.Nodes[0].admin, "--nonvoter")
	}
	return n, nil
}

// formed is nil once a node sees all others as the members they should be, and
// one of them as their leader.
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

// Node is one node of a cluster: a command line, which is the same for every
// start, and a directory.
type Node struct {
	// ID is its name in the cluster.
	ID string
	// Voter tells whether it has a vote.
	Voter bool

	listen, admin, peers string // host:port
	args                 []string
	log                  string // file

	live atomic.Pointer[process.Process] // nil once killed
}

// process is the node's running process. It must have been started.
func (n *Node) process() *process.Process { return n.live.Load() }

// Leader is the node that was elected last, as the nodes know it that answer
// soon.
func (c *Cluster) Leader(ctx context.Context) (*Node, error) {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	responses := make(chan api.ClusterStatus, len(c.Nodes))
	for _, n := range c.Nodes {
		go func() { // bounded by the patience, and waited for
			s, _ := c.api(n).Cluster(ctx) // the others are asked as well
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
	return nil, fmt.Errorf("the nodes say that %q leads, which is none of them", best.Leader)
}

// Bounds of calls of the admin API.
const (
	// adminTimeout is above what the nodes bound by themselves.
	adminTimeout = 40 * time.Second
	// leaderTimeout bounds asking a node who leads: it asks the others, too.
	leaderTimeout     = 2500 * time.Millisecond
	mostResponseBytes = 64 << 20
)

// newHTTP makes the client of all calls that are no load.
func newHTTP() *http.Client {
	return &http.Client{Timeout: adminTimeout, Transport: &http.Transport{MaxIdleConnsPerHost: importers}, CheckRedirect: api.NoRedirect}
}

// api calls the admin API of a node.
func (c *Cluster) api(n *Node) *api.Client {
	return &api.Client{URL: "http://" + n.admin, HTTP: c.http}
}

// unknownCommit is the commit of a program that does not tell.
const unknownCommit = "unknown"

// Commit is the commit that a Tollgate program was built from, with "+dirty"
// behind it where the checkout had changes. A program that is no Tollgate is an
// error.
func Commit(ctx context.Context, binary string) (string, error) {
	out, err := exec.CommandContext(ctx, binary, "version", "--json").Output()
	if err != nil {
		return "", fmt.Errorf("%s version --json: %w", binary, err)
	}
	var v struct{ Version, Commit string }
	if err := json.Unmarshal(out, &v); err != nil || v.Version == "" {
		return "", fmt.Errorf("%s version --json answers %q, which no tollgate does", binary, out)
	}
	return Revision(v.Version, v.Commit), nil
}

// Revision is the commit of a program that tells its version and its commit.
// One that does not know its commit may have been named for it, as by
// git describe; one that was not is of "unknown".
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

// Bounds of the backend.
const (
	// MostPayload is the largest body that it takes and sends back, bytes: the
	// gateway's own default.
	MostPayload = 10 << 20
	// originTimeout is how long its connections get when it closes.
	originTimeout = time.Minute
)

// originResponse is what a call without a body is answered.
var originResponse = []byte(`{"id":42,"name":"an item of the backend","tags":["bench","json"],"price":"9.90"}`)

// Origin is the backend behind the gateways. It runs in the
// benchmark's own process, and costs as little as one can.
type Origin struct {
	server *fasthttp.Server
	addr   string
	served chan error
}

// OpenOrigin starts a backend on a free port of loopback. It answers
// 200 to everything: the body that it was sent, if it was sent one or the method
// is POST, N bytes for /bytes/N, else a small JSON.
func OpenOrigin() (*Origin, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("the backend: %w", err)
	}
	o := &Origin{
		server: &fasthttp.Server{
			Handler:               respond,
			NoDefaultServerHeader: true,
			MaxRequestBodySize:    MostPayload,
			CloseOnShutdown:       true,
		},
		addr:   ln.Addr().String(),
		served: make(chan error, 1),
	}
	go func() { o.served <- o.server.Serve(ln) }() // Close waits for it
	return o, nil
}

func respond(ctx *fasthttp.RequestCtx) {
	if body := ctx.Request.Body(); len(body) > 0 || ctx.IsPost() {
		ctx.SetContentType("application/octet-stream")
		ctx.SetBody(body)
		return
	}
	if n, ok := bytes.CutPrefix(ctx.Path(), []byte("/bytes/")); ok {
		if size, err := strconv.Atoi(string(n)); err == nil && size >= 0 && size <= MostPayload {
			ctx.SetContentType("application/octet-stream")
			ctx.SetBody(make([]byte, size))
			return
		}
	}
	ctx.SetContentType("application/json")
	ctx.SetBody(originResponse)
}

// Addr is its host:port.
func (o *Origin) Addr() string { return o.addr }

// URL is its base URL, without a slash at the end.
func (o *Origin) URL() string { return "http://" + o.addr }

// Close stops the server. Connections that do not end within a minute are an
// error, and left to the end of the process.
func (o *Origin) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), originTimeout)
	defer cancel()
	if err := o.server.ShutdownWithContext(ctx); err != nil {
		return fmt.Errorf("the backend does not stop within %v: %w", originTimeout, err)
	}
	return <-o.served
}
