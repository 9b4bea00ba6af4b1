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

// RegionsConfig says which regions to run.
type RegionsConfig struct {
	// Binary and Dir are those of Config.
	Binary, Dir string
	// Names are the regions. Each is a cluster of one node.
	Names []string
	// Delay is the way from one region to another.
	Delay time.Duration
}

// Regions are clusters that share quotas. Relays hold what they send to each other.
type Regions struct {
	// Clusters are in the order of the names.
	Clusters []*Cluster
	relays   []*Relay
}

// OpenRegions starts all regions, and waits until their nodes are ready. After an error, nothing runs.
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
		if ports[i], err = process.FreeAddress(); err != nil {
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

// Deploy deploys domains in all regions.
func (r *Regions) Deploy(ctx context.Context, domains ...Domain) error {
	for _, c := range r.Clusters {
		if err := c.Deploy(ctx, domains...); err != nil {
			return err
		}
	}
	return nil
}

// Close ends all nodes and relays. It is idempotent.
func (r *Regions) Close() {
	for _, c := range r.Clusters {
		c.Close()
	}
	for _, relay := range r.relays {
		relay.Close()
	}
}

// AwaitShares waits until each region has its share of all conditions of a domain.
func (r *Regions) AwaitShares(ctx context.Context, domain string) error {
	for _, c := range r.Clusters {
		n := c.Nodes[0]
		err := n.process().Await(ctx, startTimeout, n.ID+" has a share of "+domain, func(ctx context.Context) error {
			var known api.Regions
			if err := c.api(n).Call(ctx, http.MethodGet, api.RegionsPath, nil, &known); err != nil {
				return err
			}
			found := false
			for _, s := range known.Conditions {
				if s.Domain != domain {
					continue
				}
				if found = true; len(s.WaitsFor) > 0 || s.NextShare == 0 {
					return fmt.Errorf("the share is %d, and waits for %v", s.NextShare, s.WaitsFor)
				}
			}
			if !found {
				return errors.New("it knows no such condition")
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Relay passes connections on to an address. It holds all bytes for a while, as a long way does.
type Relay struct {
	listener net.Listener
	to       string
	delay    time.Duration

	wg     sync.WaitGroup
	mu     sync.Mutex
	closed bool
	open   map[net.Conn]struct{}
}

// Bounds of one direction of a connection. When so much is under way, the sender waits.
const (
	relayParcelBytes = 32 << 10
	relayMostParcels = 1024
)

// OpenRelay listens on a free port of loopback. It holds what each end sends for the time delay.
func OpenRelay(to string, delay time.Duration) (*Relay, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("a relay to %s: %w", to, err)
	}
	r := &Relay{listener: ln, to: to, delay: delay, open: map[net.Conn]struct{}{}}
	r.wg.Go(r.serve)
	return r, nil
}

// Addr returns host:port of the near end.
func (r *Relay) Addr() string { return r.listener.Addr().String() }

// Close ends all connections. It is idempotent.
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
		r.wg.Go(func() { r.pass(near) })
	}
}

// pass joins a connection with one to the far end, until both directions have ended.
func (r *Relay) pass(near net.Conn) {
	defer r.forget(near)
	if !r.keep(near) {
		return
	}
	far, err := net.Dial("tcp", r.to)
	if err != nil {
		return
	}
	defer r.forget(far)
	if !r.keep(far) {
		return
	}
	var wg sync.WaitGroup
	wg.Go(func() { r.carry(far, near) })
	wg.Go(func() { r.carry(near, far) })
	wg.Wait()
}

// keep notes a connection for Close. It returns false after Close.
func (r *Relay) keep(c net.Conn) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open[c] = struct{}{}
	return !r.closed
}

func (r *Relay) forget(c net.Conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.open, c)
	c.Close()
}

// parcel is what arrived at once. Without bytes, it is the end of the stream.
type parcel struct {
	bytes []byte
	due   time.Time
}

// carry moves one direction. The end of the stream arrives as late as the bytes do.
func (r *Relay) carry(to, from net.Conn) {
	parcels := make(chan parcel, relayMostParcels)
	r.wg.Go(func() {
		defer close(parcels)
		for {
			b := make([]byte, relayParcelBytes)
			n, err := from.Read(b)
			due := time.Now().Add(r.delay)
			if n > 0 {
				parcels <- parcel{b[:n], due}
			}
			if err != nil {
				parcels <- parcel{nil, due}
				return
			}
		}
	})
	for p := range parcels {
		time.Sleep(time.Until(p.due))
		if len(p.bytes) == 0 {
			_ = to.(*net.TCPConn).CloseWrite() // the other direction may go on
			continue
		}
		if _, err := to.Write(p.bytes); err != nil {
			from.Close() // ends the reader
		}
	}
}
