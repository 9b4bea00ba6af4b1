package cluster

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"syscall"
	"testing"

	"google.golang.org/grpc"

	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/slots"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// firewall is a network that can start to reset established connections and refuse new ones.
type firewall struct {
	TCP
	rejects atomic.Bool
	dials   atomic.Int64
}

func (f *firewall) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if f.rejects.Load() {
		f.dials.Add(1)
		return nil, syscall.ECONNREFUSED
	}
	c, err := f.TCP.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return filtered{c, f}, nil
}

type filtered struct {
	net.Conn
	by *firewall
}

func (c filtered) Read(p []byte) (int, error) {
	if c.by.rejects.Load() {
		return 0, syscall.ECONNRESET
	}
	return c.Conn.Read(p)
}

// TestExitOrFirewall checks that a process exit is detected, and that a rejecting firewall is not mistaken for
// one.
func TestExitOrFirewall(t *testing.T) {
	t.Parallel()
	for _, exits := range []bool{true, false} {
		peer, server := port(t, "c", tokenA), grpc.NewServer()
		go func() { _ = server.Serve(peer.rpc) }()
		defer server.Stop()
		network := &firewall{}
		own, err := Listen(network, "127.0.0.1:0", "n2", authority(t, tokenA), slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		own.Serve(someone("c"))
		defer own.Close()
		var polls atomic.Int64
		w := &exitWatcher{transport: own, incarnation: func(string) uint64 { polls.Add(1); return 5 }}
		defer w.close()
		w.follow(t.Context(), []store.Server{{ID: "n1", Address: peer.Addr()}})
		poll.Until(t, "the connection is idle", func() error { return poll.Above(polls.Load(), 4) })

		process := slots.Process{Node: "n1", Incarnation: 5}
		if exits {
			peer.Close()
			server.Stop()
			poll.Until(t, "the exit is noticed", func() error { return poll.That(w.ended(process)) })
			process.Incarnation++ // the next process may be running behind a firewall
		} else {
			network.rejects.Store(true)
			poll.Until(t, "two connections were refused", func() error { return poll.AtLeast(network.dials.Load(), 2) })
		}
		if w.ended(process) {
			t.Errorf("exits=%v: %+v is taken for ended", exits, process)
		}
	}
}
