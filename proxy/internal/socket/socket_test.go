package socket_test

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/internal/socket"
	"github.com/tollgate/tollgate/store/testutil/needs"
)

// pair gives both ends of a connection: a Conn, and what package net makes.
func pair(t *testing.T) (*socket.Conn, *net.TCPConn) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	far, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = far.Close() })
	plain, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	near, ok := socket.New(plain).(*socket.Conn)
	if !ok {
		needs.Missing(t, "this system has no raw socket access")
	}
	t.Cleanup(func() { _ = near.Close() })
	return near, far.(*net.TCPConn)
}

func write(t *testing.T, c net.Conn, text string) {
	t.Helper()
	if _, err := io.WriteString(c, text); err != nil {
		t.Error(err)
	}
}

func TestRead(t *testing.T) {
	near, far := pair(t)
	p := make([]byte, 8)
	_ = near.SetReadDeadline(time.Now().Add(10 * time.Millisecond))
	_, err := near.Read(p)
	if e, ok := err.(*net.OpError); !ok || e.Op != "read" || !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("late: %#v", err)
	}
	_ = near.SetReadDeadline(time.Time{})
	if n, err := near.Read(nil); n != 0 || err != nil {
		t.Fatal(n, err)
	}
	go write(t, far, "hello")
	if n, err := near.Read(p); string(p[:n]) != "hello" || err != nil {
		t.Fatalf("%q, %v", p[:n], err)
	}
	_ = far.CloseWrite()
	if _, err := near.Read(p); err != io.EOF {
		t.Fatalf("at the end: %v", err)
	}
	_ = near.Close()
	if _, err := near.Read(p); !errors.Is(err, net.ErrClosed) {
		t.Fatalf("closed: %v", err)
	}
}

// TestReset: the errors are those of package net.
func TestReset(t *testing.T) {
	near, far := pair(t)
	write(t, near, "unread")
	_ = far.SetLinger(0)
	_ = far.Close()
	_, err := near.Read(make([]byte, 8))
	if e, ok := err.(*net.OpError); !ok || e.Op != "read" || !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("read: %#v", err)
	}
	_, err = near.Write([]byte("x"))
	if e, ok := err.(*net.OpError); !ok || e.Op != "write" || !errors.Is(err, syscall.EPIPE) {
		t.Errorf("write: %#v", err)
	}
}

// TestWrite sends more than the system takes at once, from two goroutines.
func TestWrite(t *testing.T) {
	near, far := pair(t)
	const size = 8 << 20
	var wg sync.WaitGroup
	for _, b := range []byte("ab") {
		wg.Go(func() {
			if n, err := near.Write(bytes.Repeat([]byte{b}, size)); n != size || err != nil {
				t.Error(n, err)
			}
		})
	}
	go func() { wg.Wait(); _ = near.CloseWrite() }()
	all, err := io.ReadAll(far)
	if err != nil || len(all) != 2*size {
		t.Fatal(len(all), err)
	}
	if first := bytes.Repeat(all[:1], size); !bytes.HasPrefix(all, first) {
		t.Error("two writes are mixed")
	}
}

// TestWriteLate: a write that is cut off by its deadline tells how far it has come.
func TestWriteLate(t *testing.T) {
	near, far := pair(t)
	large := make([]byte, 64<<20)
	begun := make(chan error, 1)
	go func() {
		_, err := io.ReadFull(far, make([]byte, 1))
		begun <- err
		_ = near.SetWriteDeadline(socket.Interrupt)
	}()
	n, err := near.Write(large)
	if !errors.Is(err, os.ErrDeadlineExceeded) || n == 0 || <-begun != nil {
		t.Fatal(n, err)
	}
	_ = near.Close()
	if got, err := io.Copy(io.Discard, far); got != int64(n)-1 || err != nil {
		t.Errorf("%d of %d bytes came, %v", got, n, err)
	}
}

type buffer struct {
	held  []byte
	taken int
}

func (b *buffer) Take() []byte {
	b.held = make([]byte, 8)
	b.taken++
	return b.held
}
func (b *buffer) Drop() { b.held = nil }

func TestReadLate(t *testing.T) {
	near, far := pair(t)
	var b buffer
	_ = near.SetReadDeadline(time.Now().Add(10 * time.Millisecond))
	if _, err := near.ReadLate(&b); !errors.Is(err, os.ErrDeadlineExceeded) || b.held != nil {
		t.Fatalf("holds %d bytes while it waits, %v", len(b.held), err)
	}
	_ = near.SetReadDeadline(time.Time{})
	write(t, far, "hello")
	if n, err := near.ReadLate(&b); n != 5 || err != nil || string(b.held[:n]) != "hello" {
		t.Fatalf("%q, %v", b.held, err)
	}
	write(t, far, "you")
	p := make([]byte, 8)
	if n, err := near.Read(p); string(p[:n]) != "you" || err != nil { // not into the Buffer
		t.Fatalf("%q, %v", p[:n], err)
	}
}

func TestAsk(t *testing.T) {
	near, far := pair(t)
	go func() {
		p := make([]byte, 8)
		n, _ := far.Read(p)
		_, _ = far.Write(append(p[:n], '!'))
	}()
	p := make([]byte, 8)
	if n, unsent, err := near.Ask([]byte("hello"), p); string(p[:n]) != "hello!" || len(unsent) > 0 || err != nil {
		t.Fatalf("%q, %q, %v", p[:n], unsent, err)
	}
	if !near.Silent() {
		t.Error("not silent")
	}

	_ = near.SetReadDeadline(socket.Interrupt)
	if n, unsent, err := near.Ask([]byte("late"), p); n != 0 || string(unsent) != "late" || !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("late: %d, %q, %v", n, unsent, err)
	}
	_ = near.SetReadDeadline(time.Time{})

	large := make([]byte, 64<<20)
	if n, unsent, err := near.Ask(large, p); n != 0 || len(unsent) == 0 || len(unsent) == len(large) || err != nil {
		t.Fatalf("a large one: %d, %d bytes unsent, %v", n, len(unsent), err)
	}

	write(t, far, "?")
	awaitInput(near)
	if _, unsent, err := near.Ask([]byte("hello"), p); err != socket.ErrNotIdle || string(unsent) != "hello" {
		t.Errorf("%q, %v", unsent, err)
	}
}

// TestAskWhoHasLeft: nothing is sent to an end that has closed the connection.
func TestAskWhoHasLeft(t *testing.T) {
	near, far := pair(t)
	_ = far.Close()
	awaitInput(near)
	if _, unsent, err := near.Ask([]byte("hello"), make([]byte, 8)); err != socket.ErrNotIdle || string(unsent) != "hello" {
		t.Errorf("%q, %v", unsent, err)
	}
}

// TestOthers: what is no TCP connection stays what it is.
func TestOthers(t *testing.T) {
	a, b := net.Pipe()
	defer a.Close()
	defer b.Close()
	if socket.New(a) != a {
		t.Error("changed")
	}
}

// TestNoAllocation: a request costs no memory.
func TestNoAllocation(t *testing.T) {
	near, far := pair(t)
	p, q := make([]byte, 8), make([]byte, 8)
	n := testing.AllocsPerRun(100, func() {
		_, _ = far.Write(p)
		_, _ = near.Read(q)
		_, _ = near.Write(p)
		_, _ = far.Read(q)
	})
	if n > 0 {
		t.Errorf("%v allocations", n)
	}
}

// TestDeadlines: a deadline holds to the moment, whichever was set before it.
func TestDeadlines(t *testing.T) {
	near, _ := pair(t)
	const short, long = 60 * time.Millisecond, time.Hour
	p := make([]byte, 8)
	for _, set := range [][]time.Duration{{short}, {long, short}, {short / 4, short}, {short / 4, 0, short}, {-long, short}, {0, short / 4, long, short}} {
		start := time.Now()
		want := start.Add(short)
		for _, d := range set {
			by := start.Add(d)
			if d == 0 {
				by = time.Time{}
			}
			if err := near.SetReadDeadline(by); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := near.Read(p); !errors.Is(err, os.ErrDeadlineExceeded) || time.Now().Before(want) {
			t.Errorf("%v: %v after %v", set, err, time.Since(start))
		}
	}
}

// TestDeadlineWhileReading: somebody else ends a Read, or gives it more time.
func TestDeadlineWhileReading(t *testing.T) {
	near, far := pair(t)
	ends := make(chan error, 1)
	read := func() {
		go func() { _, err := near.Read(make([]byte, 8)); ends <- err }()
		time.Sleep(10 * time.Millisecond) // most often, it waits by then
	}
	// lifted reports whether the deadline of a Read was taken away in time.
	lifted := func() bool {
		by := time.Now().Add(100 * time.Millisecond)
		_ = near.SetReadDeadline(by)
		read()
		_ = near.SetReadDeadline(time.Time{})
		return time.Now().Before(by)
	}
	_ = near.SetReadDeadline(time.Now().Add(time.Hour))
	read()
	_ = near.SetReadDeadline(socket.Interrupt)
	if err := <-ends; !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("ended: %v", err)
	}
	for !lifted() { // this machine was too slow
		_ = near.SetReadDeadline(socket.Interrupt)
		<-ends
	}
	select {
	case err := <-ends:
		t.Fatalf("has ended without a deadline: %v", err)
	case <-time.After(200 * time.Millisecond):
	}
	write(t, far, "x")
	if err := <-ends; err != nil {
		t.Error(err)
	}
}

// awaitInput waits until data has arrived on c.
func awaitInput(c *socket.Conn) {
	for c.Silent() {
		time.Sleep(time.Millisecond)
	}
}

// TestMissedDeadline checks that an expired deadline fails only the operations that would have to wait.
func TestMissedDeadline(t *testing.T) {
	near, far := pair(t)
	_ = near.SetDeadline(time.Now().Add(-time.Second))
	p := make([]byte, 8)
	var b buffer
	for name, read := range map[string]func() (int, error){
		"Read":     func() (int, error) { return near.Read(p) },
		"ReadLate": func() (int, error) { return near.ReadLate(&b) },
	} {
		write(t, far, "hello")
		awaitInput(near)
		if n, err := read(); n != 5 || err != nil {
			t.Errorf("%s with input: %d, %v", name, n, err)
		}
		if n, err := read(); n != 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s without input: %d, %v", name, n, err)
		}
	}
	if b.held != nil {
		t.Error("ReadLate kept its buffer after the timeout")
	}
	if _, unsent, err := near.Ask([]byte("late"), p); string(unsent) != "late" || !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("Ask sent a request that it cannot wait for: %q, %v", unsent, err)
	}
	write(t, near, "hello")
	large := make([]byte, 64<<20)
	if n, err := near.Write(large); n == 0 || n == len(large) || !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("writing more than the kernel accepts: %d, %v", n, err)
	}
}

// TestOverdueLimit checks that a peer that is always ready cannot outlast a deadline, even if the caller sets
// that deadline again before each operation.
func TestOverdueLimit(t *testing.T) {
	const limit, piece = 64 << 10, 1 << 10
	near, far := pair(t)
	go func() { _, _ = io.Copy(io.Discard, far) }()
	p := make([]byte, piece)
	for name, transfer := range map[string]func() (int, error){
		"read": func() (int, error) {
			if near.Silent() {
				write(t, far, string(p))
				awaitInput(near)
			}
			return near.Read(p)
		},
		"write": func() (int, error) { return near.Write(p) },
	} {
		for range 2 { // each deadline has its own allowance
			by, total := time.Now().Add(-time.Second), 0
			var err error
			for err == nil && total <= 2*limit {
				_ = near.SetDeadline(by)
				var n int
				n, err = transfer()
				total += n
			}
			if total != limit || !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("%s: %d bytes after the deadline, %v", name, total, err)
			}
		}
	}
}

// TestInterrupt checks that Interrupt also stops operations that the socket is ready for.
func TestInterrupt(t *testing.T) {
	near, far := pair(t)
	write(t, far, "hello")
	awaitInput(near)
	_ = near.SetDeadline(socket.Interrupt)
	if n, err := near.Read(make([]byte, 8)); n != 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("read: %d, %v", n, err)
	}
	if n, err := near.Write([]byte("x")); n != 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("write: %d, %v", n, err)
	}
}
