package http2

import (
	"bytes"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tollgate/tollgate/proxy/internal/h2flow"
)

// nothing is a h2flow.Memory without a limit.
type nothing struct{}

func (nothing) Take(int) bool { return true }
func (nothing) Hold(int)      {}
func (nothing) Give(int)      {}

// client is the other end of a conn. client accepts a write only when the test allows the write.
type client struct {
	net.Conn
	sends  []string // one string for each Read
	reads  int
	taken  []string // one string for each Write
	allow  chan error
	closed chan struct{}
}

func newClient() *client {
	return &client{allow: make(chan error), closed: make(chan struct{})}
}

func (c *client) Read(p []byte) (int, error) {
	if c.reads == len(c.sends) {
		return 0, io.EOF
	}
	c.reads++
	return copy(p, c.sends[c.reads-1]), nil
}

func (c *client) Write(p []byte) (int, error) {
	select {
	case err := <-c.allow:
		if err != nil {
			return 0, err
		}
		c.taken = append(c.taken, string(p))
		return len(p), nil
	case <-c.closed:
		return 0, net.ErrClosed
	}
}

func (c *client) Close() error {
	close(c.closed) // panics at a second Close
	return nil
}

func writeAll(t *testing.T, c *clientConn, pieces ...string) {
	t.Helper()
	for _, p := range pieces {
		if n, err := c.Write([]byte(p)); n != len(p) || err != nil {
			t.Errorf("%q: %d, %v", p, n, err)
		}
	}
}

// TestConnSendsTogether: while conn sends to the client, further writes wait. conn then sends them
// as one piece. Close sends the waiting bytes, too.
func TestConnSendsTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to := newClient()
		c := newConn(to, h2flow.NewServer(1<<20, 0, nothing{}))
		writeAll(t, c, "first")
		synctest.Wait()
		writeAll(t, c, "head", "body", "another head")
		to.allow <- nil
		closed := make(chan error)
		go func() { closed <- c.Close() }()
		synctest.Wait()
		to.allow <- nil
		if err := <-closed; err != nil {
			t.Error(err)
		}
		if want := []string{"first", "headbodyanother head"}; !slices.Equal(to.taken, want) {
			t.Errorf("the client got %q, want %q", to.taken, want)
		}
		if _, err := c.Write([]byte("late")); !errors.Is(err, net.ErrClosed) {
			t.Errorf("a write after Close: %v", err)
		}
	})
}

// TestConnHoldsLittle: writers wait for a client that does not read.
func TestConnHoldsLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to := newClient()
		c := newConn(to, h2flow.NewServer(1<<20, 0, nothing{}))
		writeAll(t, c, "first")
		synctest.Wait()
		writeAll(t, c, strings.Repeat("x", maxWaiting))
		written := false
		go func() {
			writeAll(t, c, "one more")
			written = true
		}()
		synctest.Wait()
		if written {
			t.Errorf("more than %d bytes wait", maxWaiting)
		}
		to.allow <- nil
		synctest.Wait()
		if !written {
			t.Error("a writer waits although the client reads again")
		}
		to.allow <- nil
		to.allow <- nil
		_ = c.Close()
	})
}

// TestConnFails: if a write to the client fails, the connection is closed, even without further
// writes.
func TestConnFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, failed := newClient(), errors.New("broken")
		c := newConn(to, h2flow.NewServer(1<<20, 0, nothing{}))
		writeAll(t, c, "first")
		to.allow <- failed
		<-to.closed
		synctest.Wait()
		if _, err := c.Write([]byte("next")); err != failed {
			t.Errorf("the next write: %v, want %v", err, failed)
		}
		_ = c.Close()
	})
}

// TestConnCloses: a client that does not read cannot delay Close for long.
func TestConnCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, begun := newConn(newClient(), h2flow.NewServer(1<<20, 0, nothing{})), time.Now()
		writeAll(t, c, "never read")
		_ = c.Close()
		if took := time.Since(begun); took != closeTimeout {
			t.Errorf("Close took %v, want %v", took, closeTimeout)
		}
	})
}

// TestConnReadsAhead: conn reads several short frames from the client at once. Long frames arrive
// complete.
func TestConnReadsAhead(t *testing.T) {
	from := newClient()
	long := strings.Repeat("0123456789", readAhead)
	from.sends = []string{"head1head2head3", "4", long}
	c := newConn(from, h2flow.NewServer(1<<20, 0, nothing{}))
	for _, want := range []string{"head1", "head2", "head3"} {
		got := make([]byte, len(want))
		if _, err := io.ReadFull(c, got); err != nil || string(got) != want {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	}
	if from.reads != 1 {
		t.Errorf("%d reads for three short frames, want 1", from.reads)
	}
	rest := make([]byte, 1+len(long))
	if _, err := io.ReadFull(c, rest); err != nil || !bytes.Equal(rest, []byte("4"+long)) {
		t.Errorf("a long frame is not what was sent: %v", err)
	}
	if _, err := c.Read(rest); err != io.EOF {
		t.Errorf("the end: %v", err)
	}
}

// TestWait: a wait ends when its time is over, and only then.
func TestWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ended atomic.Int32
		w := newWait(func() { ended.Add(1) })
		for range 3 { // stopped in time
			w.start(time.Second)
			time.Sleep(900 * time.Millisecond)
			w.stop()
			time.Sleep(time.Hour)
		}
		w.start(time.Minute)
		w.check() // the timer of an earlier wait does this if stop came too late
		if ended.Load() != 0 {
			t.Fatalf("ended %d times although nothing took too long", ended.Load())
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if ended.Load() != 1 {
			t.Errorf("ended %d times, want once", ended.Load())
		}
		w.stop()
	})
}

// TestWaitAfterPause checks that a node that missed a deadline gets time to catch up, once per wait.
func TestWaitAfterPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ended atomic.Int32
		w := newWait(func() { ended.Add(1) })
		expect := func(when string, want int32) {
			t.Helper()
			synctest.Wait()
			if got := ended.Swap(0); got != want {
				t.Errorf("%s: %d timeouts, want %d", when, got, want)
			}
		}
		fireLate := func() {
			w.timer.Stop()
			time.Sleep(time.Minute)
			w.check()
		}

		w.start(time.Second)
		fireLate()
		w.stop()
		time.Sleep(time.Minute)
		expect("the client was ready", 0)

		w.start(time.Second)
		fireLate()
		expect("right after the pause", 0)
		time.Sleep(catchUpTime)
		expect("the client has stalled", 1)

		w.start(time.Second)
		fireLate()
		fireLate()
		expect("the node is always late", 1)
	})
}
