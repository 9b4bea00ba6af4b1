package rig

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest/process"
)

// RegionsConfig describes the regions to run.
type RegionsConfig struct {
	// Binary and Dir are as in Config.
	Binary, Dir string
	// Names lists the regions. Each is a single-node cluster.
	Names []string
	// Delay is the one-way latency between regions.
	Delay time.Duration
}

// Regions is a set of clusters that share quotas, linked through relays that add latency.
type Regions struct {
	// Clusters is in the same order as RegionsConfig.Names.
	Clusters []*Cluster
	relays   []*Relay
}

// OpenRegions starts all regions and waits until their nodes are ready. On error, nothing is left running.
func OpenRegions(ctx context.Context, cfg RegionsConfig) (*Regions, error) {
	r := &Regions{}
	if err := r.start(ctx, cfg); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

func (r *Regions) start(ctx context.Context, cfg RegionsConfig) error {
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return err
	}
	key := filepath.Join(cfg.Dir, "link.key")
	if err := os.WriteFile(key, []byte(rand.Text()+rand.Text()+"\n"), 0o600); err != nil {
		return err
	}

	ports := make([]string, len(cfg.Names))
	for i, name := range cfg.Names {
		var err error
		ports[i], err = process.FreeAddress()
		if err != nil {
			return fmt.Errorf("a port for the links of %s: %w", name, err)
		}
	}

	for i, name := range cfg.Names {
		args := []string{"--region", name, "--link-listen", ports[i], "--link-key-file", key}
		for j, other := range cfg.Names {
			if i == j {
				continue
			}
			relay, err := OpenRelay(ports[j], cfg.Delay)
			if err != nil {
				return err
			}
			r.relays = append(r.relays, relay)
			args = append(args, "--link", other+"=https://"+relay.Addr())
		}

		c, err := Open(ctx, Config{Binary: cfg.Binary, Dir: filepath.Join(cfg.Dir, name), Nodes: 1, Args: args})
		if err != nil {
			return fmt.Errorf("region %s: %w", name, err)
		}
		r.Clusters = append(r.Clusters, c)
	}
	return nil
}

// Deploy deploys the APIs in every region.
func (r *Regions) Deploy(ctx context.Context, apis ...API) error {
	for _, c := range r.Clusters {
		if err := c.Deploy(ctx, apis...); err != nil {
			return err
		}
	}
	return nil
}

// Close stops all nodes and relays. It is idempotent.
func (r *Regions) Close() {
	for _, c := range r.Clusters {
		c.Close()
	}
	for _, relay := range r.relays {
		relay.Close()
	}
}

// AwaitShares waits until every region has its share of all the API's limits.
func (r *Regions) AwaitShares(ctx context.Context, apiName string) error {
	for _, c := range r.Clusters {
		n := c.Nodes[0]
		err := n.process().Await(ctx, startTimeout, n.ID+" has a share of "+apiName, func(ctx context.Context) error {
			var known api.Regions
			if err := c.api(n).Call(ctx, http.MethodGet, api.RegionsPath, nil, &known); err != nil {
				return err
			}

			found := false
			for _, s := range known.Conditions {
				if s.Domain != apiName {
					continue
				}
				found = true
				if len(s.WaitsFor) > 0 || s.NextShare == 0 {
					return fmt.Errorf("the share is %d, and waits for %v", s.NextShare, s.WaitsFor)
				}
			}
			if !found {
				return errors.New("it has no such limit")
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Relay is a TCP proxy that delays all traffic to simulate a long-distance link.
type Relay struct {
	listener net.Listener
	to       string
	delay    time.Duration

	wg     sync.WaitGroup
	mu     sync.Mutex
	closed bool
	open   map[net.Conn]struct{}
}

// Buffer limits for each direction of a connection. The sender blocks when the buffer is full.
const (
	relayChunkBytes = 32 << 10
	relayMaxChunks  = 1024
)

// OpenRelay listens on a free loopback port, and adds the given delay to the traffic in each direction.
func OpenRelay(to string, delay time.Duration) (*Relay, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("a relay to %s: %w", to, err)
	}
	r := &Relay{listener: ln, to: to, delay: delay, open: map[net.Conn]struct{}{}}
	r.wg.Go(r.serve)
	return r, nil
}

// Addr returns the relay's listen address.
func (r *Relay) Addr() string { return r.listener.Addr().String() }

// Close closes all connections. It is idempotent.
func (r *Relay) Close() {
	r.mu.Lock()
	r.closed = true
	for c := range r.open {
		c.Close()
	}
	r.mu.Unlock()
	r.listener.Close()
	r.wg.Wait()
}

func (r *Relay) serve() {
	for {
		near, err := r.listener.Accept()
		if err != nil {
			return
		}
		r.wg.Go(func() { r.proxy(near) })
	}
}

// proxy proxies a connection until both directions are closed.
func (r *Relay) proxy(near net.Conn) {
	defer r.release(near)
	registered := r.register(near)
	if !registered {
		return
	}

	far, err := net.Dial("tcp", r.to)
	if err != nil {
		return
	}
	defer r.release(far)
	registered = r.register(far)
	if !registered {
		return
	}

	var wg sync.WaitGroup
	wg.Go(func() { r.copyDelayed(far, near) })
	wg.Go(func() { r.copyDelayed(near, far) })
	wg.Wait()
}

// register registers a connection for Close. It returns false if the relay is already closed.
func (r *Relay) register(c net.Conn) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open[c] = struct{}{}
	return !r.closed
}

func (r *Relay) release(c net.Conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.open, c)
	c.Close()
}

// chunk is the data from one read. An empty chunk marks the end of the stream.
type chunk struct {
	bytes []byte
	due   time.Time
}

// copyDelayed copies one direction, delaying EOF like any other data.
func (r *Relay) copyDelayed(to, from net.Conn) {
	chunks := make(chan chunk, relayMaxChunks)
	r.wg.Go(func() {
		defer close(chunks)
		for {
			b := make([]byte, relayChunkBytes)
			n, err := from.Read(b)
			due := time.Now().Add(r.delay)
			if n > 0 {
				chunks <- chunk{b[:n], due}
			}
			if err != nil {
				chunks <- chunk{nil, due}
				return
			}
		}
	})

	for p := range chunks {
		time.Sleep(time.Until(p.due))
		if len(p.bytes) == 0 {
			_ = to.(*net.TCPConn).CloseWrite() // the other direction may continue
			continue
		}
		if _, err := to.Write(p.bytes); err != nil {
			from.Close() // stops the reader
		}
	}
}
