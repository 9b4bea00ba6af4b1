package dev

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
)

const (
	// startTimeout bounds the start of all nodes together.
	startTimeout = 30 * time.Second
	// readyInterval is between two looks whether a node is ready.
	readyInterval = 10 * time.Millisecond
	// drain is how long a stop waits for requests in flight.
	drain = time.Second
	// callTimeout bounds a call of the admin API.
	callTimeout = 40 * time.Second
)

// running is one node.
type running struct {
	id   string
	at   addresses
	node *node.Node
}

// client calls the node's admin API. Nothing of the environment counts: the node is on
// this machine and asks for no token.
func (r *running) client() *api.Client {
	return &api.Client{URL: r.node.AdminURL(), HTTP: &http.Client{Timeout: callTimeout, Transport: &http.Transport{}, CheckRedirect: api.NoRedirect}}
}

// start runs the nodes and waits until all are ready. They find each other as nodes on
// several machines do.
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
		cfg.ID, cfg.DataDir = r.id, filepath.Join(dir, r.id)
		cfg.Listen, cfg.Admin, cfg.Cluster = a.listen, a.admin, a.cluster
		cfg.AdvertiseListen = strings.TrimPrefix(a.url(), "http://")
		cfg.Bootstrap, cfg.Join = true, admins
		cfg.Network = s.ports
		cfg.Version = s.Version
		cfg.Logger = slog.New(slog.NewTextHandler(s.out, &slog.HandlerOptions{Level: slog.LevelError}))
		cfg.AccessLogTo = &requests{out: s.out, node: r.id, many: s.Nodes > 1}
		var err error
		if r.node, err = node.Open(ctx, cfg); err != nil {
			return fmt.Errorf("the node %s does not start: %w", r.id, err)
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

// settings are the defaults of `tollgate node`, but for what a single machine without
// anything to lose wants otherwise. Environment variables do not count.
func settings() (cfg node.Config) {
	for _, s := range node.Settings {
		s.Put(&cfg, s.Default)
	}
	cfg.FoundingWait = time.Millisecond   // nobody else can know these nodes
	cfg.DiskTimeout = node.MaxDiskTimeout // all have one disk: no other could do better
	cfg.DrainTimeout = drain
	return cfg
}

// awaitReady waits until the node serves clients.
func (r *running) awaitReady(ctx context.Context) error {
	look := time.NewTicker(readyInterval)
	defer look.Stop()
	for !r.node.Ready() {
		select {
		case <-r.node.Done():
			return fmt.Errorf("the node %s has ended: %w", r.id, r.node.Err())
		case <-ctx.Done():
			return errors.Join(fmt.Errorf("the node %s is not ready after %v", r.id, startTimeout), r.client().CheckReady(context.WithoutCancel(ctx)))
		case <-look.C:
		}
	}
	return nil
}

// stopNodes stops all nodes at the same time.
func stopNodes(ctx context.Context, nodes []*running) error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, r := range nodes {
		wg.Go(func() {
			if err := r.node.Close(ctx); err != nil && !errors.Is(err, net.ErrClosed) {
				errs[i] = fmt.Errorf("the node %s did not stop in good order: %w", r.id, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}
