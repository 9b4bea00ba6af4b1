package rig

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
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
