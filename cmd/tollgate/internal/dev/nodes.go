package dev

import (
	"bytes"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
)

const (
	// startTimeout is the timeout for starting all nodes.
	startTimeout = 30 * time.Second
	// readyInterval is the polling interval for readiness.
	readyInterval = 10 * time.Millisecond
	// drain is how long shutdown waits for in-flight requests.
	drain = time.Second
	// adminTimeout is the timeout for an admin API request.
	adminTimeout = 40 * time.Second
)

// running is a running node.
type running struct {
	id   string
	at   addresses
	node *node.Node
}

// client returns a client for the node's admin API. It ignores the environment, since the node is local and
// needs no token.
func (r *running) client() *api.Client {
	return &api.Client{
		URL:  r.node.AdminURL(),
		HTTP: &http.Client{Timeout: adminTimeout, Transport: &http.Transport{}, CheckRedirect: api.NoRedirect},
	}
}

// start starts the nodes and waits until all are ready. They form a cluster the same way as in production.
func (s *session) start(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	var admins []string
	if s.Nodes > 1 {
		for _, a := range s.ports.nodes {
			admins = append(admins, "http://"+a.admin)
		}
	}

	for i, a := range s.ports.nodes {
		r := &running{id: fmt.Sprintf("n%d", i+1), at: a}
		cfg := settings()
		cfg.ID = r.id
		cfg.DataDir = filepath.Join(dir, r.id)
		cfg.Listen = a.listen
		cfg.Admin = a.admin
		cfg.Cluster = a.cluster
		cfg.AdvertiseListen = strings.TrimPrefix(a.url(), "http://")
		cfg.Bootstrap = true
		cfg.Join = admins
		cfg.Network = s.ports
		cfg.Version = s.Version
		cfg.SecretKeys = &s.vault
		cfg.Logger = slog.New(slog.NewTextHandler(s.out, &slog.HandlerOptions{Level: slog.LevelError}))
		cfg.AccessLogTo = &requests{out: s.out, native: &s.native, node: r.id, many: s.Nodes > 1}

		var err error
		r.node, err = node.Open(ctx, cfg)
		if err != nil {
			return fmt.Errorf("node %s failed to start: %w", r.id, err)
		}
		s.nodes = append(s.nodes, r)
	}

	for _, r := range s.nodes {
		if err := r.awaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

// settings returns the defaults of `tollgate node`, adjusted for a disposable local cluster. It ignores
// environment variables.
func settings() (cfg node.Config) {
	for _, s := range node.Settings {
		s.Put(&cfg, s.Default)
	}
	cfg.FoundingWait = time.Millisecond   // no existing cluster can know these nodes
	cfg.DiskTimeout = node.MaxDiskTimeout // the nodes share a disk, so a failover would not help
	cfg.DrainTimeout = drain
	return cfg
}

// awaitReady waits until the node serves clients.
func (r *running) awaitReady(ctx context.Context) error {
	ticker := time.NewTicker(readyInterval)
	defer ticker.Stop()
	for !r.node.Ready() {
		select {
		case <-r.node.Done():
			return fmt.Errorf("node %s stopped unexpectedly: %w", r.id, r.node.Err())
		case <-ctx.Done():
			timedOut := fmt.Errorf("node %s is not ready after %v", r.id, startTimeout)
			return errors.Join(timedOut, r.client().CheckReady(context.WithoutCancel(ctx)))
		case <-ticker.C:
		}
	}
	return nil
}

// stopNodes stops all nodes concurrently.
func stopNodes(ctx context.Context, nodes []*running) error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, r := range nodes {
		wg.Go(func() {
			if err := r.node.Close(ctx); err != nil && !errors.Is(err, net.ErrClosed) {
				errs[i] = fmt.Errorf("node %s did not shut down cleanly: %w", r.id, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// The first node uses the default ports of `tollgate node`. Other ports keep the same offsets from the client
// port.
const (
	defaultPort   = 8001
	adminOffset   = 1000  // 9001
	clusterOffset = -1000 // 7001
	backendOffset = 99    // 8100
	// If the ports are in use, the reserve function tries again with port numbers that are nextPorts higher.
	// The attempts constant limits how often it tries.
	nextPorts = 10
	attempts  = 50
)

// ports keeps a session's listeners open from the start, so that no other process can take a port before it is
// used. Nodes obtain them through Listen.
type ports struct {
	cluster.TCP
	first   int    // the first node's client port
	moved   string // the address that was in use, if the defaults were unavailable
	nodes   []addresses
	backend net.Listener

	open map[string]net.Listener
}

// addresses are one node's listen addresses.
type addresses struct{ listen, admin, cluster string }

// reserve opens the ports for the given number of nodes. The port argument is the first node's client port, or
// 0 to use the default or the next free range.
func reserve(port, nodes int, public, demo bool) (*ports, error) {
	if port != 0 {
		p := &ports{first: port}
		return p, p.openAll(nodes, public, demo, true)
	}

	moved := ""
	for i := range attempts {
		p := &ports{first: defaultPort + i*nextPorts, moved: moved}
		err := p.openAll(nodes, public, demo, false)
		var taken *takenError
		if !errors.As(err, &taken) {
			return p, err
		}
		if moved == "" {
			moved = taken.address
		}
	}
	return nil, fmt.Errorf("ports %d to %d are in use; choose a different one with --port",
		defaultPort, defaultPort+attempts*nextPorts)
}

// takenError means that an address is already in use.
type takenError struct{ address string }

func (e *takenError) Error() string {
	return e.address + " is already in use; choose a different port with --port"
}

// openAll opens all the ports or none of them. If anyOther is set, only the client ports must have the expected
// numbers, and the rest can fall back to any free port.
func (p *ports) openAll(nodes int, public, demo, anyOther bool) (err error) {
	p.open = map[string]net.Listener{}
	defer func() {
		if err != nil {
			p.release()
		}
	}()

	host := "127.0.0.1"
	if public {
		host = "0.0.0.0"
	}
	for i := range nodes {
		var a addresses
		a.listen, err = p.listen(host, p.first+i, false)
		if err != nil {
			return err
		}
		a.admin, err = p.listen("127.0.0.1", p.first+i+adminOffset, anyOther)
		if err != nil {
			return err
		}
		a.cluster, err = p.listen("127.0.0.1", p.first+i+clusterOffset, anyOther)
		if err != nil {
			return err
		}
		p.nodes = append(p.nodes, a)
	}

	port := 0 // only the demo backend has a preferred port
	if demo {
		port = p.first + backendOffset
	}
	address, err := p.listen("127.0.0.1", port, true)
	if err != nil {
		return err
	}
	p.backend, err = p.Listen(address)
	return err
}

// listen opens a port and returns its address. If orAny is set, it falls back to any free port.
func (p *ports) listen(host string, port int, orAny bool) (string, error) {
	address := net.JoinHostPort(host, strconv.Itoa(port))
	ln, err := p.TCP.Listen(address)
	if err != nil && orAny {
		ln, err = p.TCP.Listen(net.JoinHostPort(host, "0"))
	}
	if errors.Is(err, syscall.EADDRINUSE) {
		return "", &takenError{address}
	}
	if err != nil {
		return "", fmt.Errorf("--port: cannot listen on %s: %w", address, err)
	}

	_, number, _ := net.SplitHostPort(ln.Addr().String()) // a listener's address always parses
	address = net.JoinHostPort(host, number)
	p.open[address] = ln
	return address, nil
}

// Listen implements cluster.Network by handing over a reserved listener.
func (p *ports) Listen(address string) (net.Listener, error) {
	ln, ok := p.open[address]
	if !ok {
		return p.TCP.Listen(address)
	}
	delete(p.open, address)
	return ln, nil
}

// release closes the listeners that were not handed over.
func (p *ports) release() {
	for _, ln := range p.open {
		ln.Close()
	}
	clear(p.open)
}

// backendURL returns the built-in backend's URL.
func (p *ports) backendURL() string { return "http://" + p.backend.Addr().String() }

// url returns the node's URL for local clients.
func (a addresses) url() string {
	_, port, _ := net.SplitHostPort(a.listen) // already validated by listening on it
	return "http://127.0.0.1:" + port
}

// petstore is the demo spec, with its backend at demoBackend.
//
//go:embed petstore.json
var petstore []byte

const demoBackend = "http://127.0.0.1:8100"

// demoDocument returns the demo spec with its backend set to url.
func demoDocument(url string) []byte {
	return bytes.ReplaceAll(petstore, []byte(demoBackend), []byte(url))
}

// backend is the built-in backend, which echoes each request.
type backend struct {
	server  *http.Server
	wg      sync.WaitGroup
	arrived atomic.Int64
}

// received is the backend's response body.
type received struct {
	// Request counts the requests that have reached the backend.
	Request int64             `json:"request"`
	Method  string            `json:"method"`
	Path    string            `json:"path"` // including the query
	Headers map[string]string `json:"headers"`
}

// serveBackend serves on ln until close is called.
func serveBackend(ln net.Listener) *backend {
	b := &backend{}
	b.server = &http.Server{
		Handler:      b,
		ReadTimeout:  10 * time.Second,
		WriteTimeout: 10 * time.Second,
		IdleTimeout:  time.Minute,
	}
	b.wg.Go(func() { _ = b.server.Serve(ln) }) // returns on close
	return b
}

// longestDelay caps the delay parameter.
const longestDelay = 5 * time.Second

// ServeHTTP echoes the request. A query such as delay=2s simulates a slow backend.
func (b *backend) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if delay, err := time.ParseDuration(r.URL.Query().Get("delay")); err == nil {
		select {
		case <-time.After(min(delay, longestDelay)):
		case <-r.Context().Done():
			return
		}
	}

	headers := map[string]string{"Host": r.Host}
	for name, values := range r.Header {
		headers[name] = strings.Join(values, ", ")
	}
	w.Header().Set("Content-Type", "application/json")
	body := received{b.arrived.Add(1), r.Method, r.RequestURI, headers}
	_ = json.NewEncoder(w).Encode(body) // the client may have disconnected
}

func (b *backend) close() {
	b.server.Close()
	b.wg.Wait()
}
