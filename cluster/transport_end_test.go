package cluster

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"
)

// TestDialGivesUp: a node that does not answer the greeting is given up at the
// caller's deadline.
func TestDialGivesUp(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0") // accepts by itself, never answers
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	for _, token := range []string{"", tokenA} {
		p := port(t, "red", token)
		inTime(t, func() time.Duration {
			begin := time.Now()
			c, err := p.Raft().Dial("n1", ln.Addr().String(), 100*time.Millisecond)
			if err == nil {
				c.Close()
				t.Fatal("nobody answered, and there is a connection")
			}
			return time.Since(begin)
		})
	}
}

// inTime does something again until it takes less than the time of a greeting: a busy machine may stand still for as long.
func inTime(t *testing.T, do func() time.Duration) {
	t.Helper()
	var took time.Duration
	for range 20 {
		if took = do(); took < handshakeTimeout/2 {
			return
		}
	}
	t.Errorf("it takes %v each time, as long as a greeting may", took)
}

// TestTransportClose ends what is under way, whatever it waits for.
func TestTransportClose(t *testing.T) {
	t.Parallel()
	inTime(t, func() time.Duration { return closeUnderWay(t) })
}

// closeUnderWay returns how long a port takes to close while it waits for others.
func closeUnderWay(t *testing.T) (took time.Duration) {
	p := port(t, "red", "")
	var accepts sync.WaitGroup
	accepts.Go(func() {
		if _, err := p.rpc.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("accept: %v", err)
		}
	})
	mute, err := net.Dial("tcp", p.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer mute.Close()
	// Nobody takes this one: welcome waits in its queue.
	raft, err := p.Raft().Dial("n1", p.Addr(), patience)
	if err != nil {
		t.Fatal(err)
	}
	defer raft.Close()
	begin := time.Now()
	for range 2 {
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	}
	took = time.Since(begin)
	accepts.Wait()
	for name, c := range map[string]net.Conn{"in its greeting": mute, "in the queue": raft} {
		if err := c.SetReadDeadline(time.Now().Add(patience)); err != nil {
			t.Fatal(err)
		}
		_, err := c.Read(make([]byte, 1))
		var timeout net.Error
		if err == nil || errors.As(err, &timeout) && timeout.Timeout() {
			t.Errorf("a connection %s outlives the port: %v", name, err)
		}
	}
	if c, err := p.dial(t.Context(), "n1", p.Addr(), forRPC); err == nil {
		c.Close()
		t.Error("a closed port answers")
	}
	return took
}

// failing is a network whose Accept fails for a while.
type failing struct{ left int }

type failingListener struct {
	net.Listener
	of *failing
}

func (f *failing) Listen(addr string) (net.Listener, error) {
	ln, err := net.Listen("tcp", addr)
	return failingListener{ln, f}, err
}

func (f *failing) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return TCP{}.Dial(ctx, addr)
}

func (l failingListener) Accept() (net.Conn, error) {
	if l.of.left > 0 {
		l.of.left--
		return nil, errors.New("accept: too many open files")
	}
	return l.Listener.Accept()
}

// TestAcceptFails: running out of files is a state that passes.
func TestAcceptFails(t *testing.T) {
	t.Parallel()
	p, err := Listen(&failing{left: 3}, "127.0.0.1:0", "n1", nil, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	p.Serve(someone("red"))
	checkAlive(t, p, p, arrivals(t, p))
}

// someone is a node of a cluster, or a fresh one.
type someone string

func (s someone) Identity() string { return string(s) }
func (s someone) Fresh() bool      { return s == "" }
