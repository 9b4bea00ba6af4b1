package link

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestDeadAddress checks that messages go to a responsive address and do not retry a dead one.
func TestDeadAddress(t *testing.T) {
	t.Parallel()
	silent := listen(t) // the kernel accepts connections, but nothing reads them
	t.Cleanup(func() { _ = silent.Close() })
	dead := newRelay(t, silent.Addr().String(), 0, 0)
	dead.cut.Store(true)
	l := open(t, Config{Region: "eu", Peers: map[string][]string{"us": {urlOf(dead), urlOf(startNode(t, "us", nil))}}})
	for range 20 {
		if got, err := send(t, l, "us", "m"); err != nil || got != "eu asks m" {
			t.Fatalf("%q, %v", got, err)
		}
	}
	if n := dead.conns.Load(); n < 1 || n > int64(maxSilence/redialEvery)+2 { // the overlapping attempts of one round
		t.Errorf("the dead address was tried %d times", n)
	}
	if c := l.Contacts()[0]; c.Err != "" {
		t.Errorf("%+v", c)
	}
}

// TestProblemsTogether checks that an error shared by several addresses is listed once.
func TestProblemsTogether(t *testing.T) {
	t.Parallel()
	rejected := errors.New("refused")
	if got := joinErrors([]string{"a", "b", "c"}, []error{rejected, errors.New("no route"), rejected}).Error(); got != "a, c: refused; b: no route" {
		t.Error(got)
	}
}

// TestVanishingNode checks failover to a second node when the first vanishes during a request, and back when
// the second vanishes.
func TestVanishingNode(t *testing.T) {
	t.Parallel()
	asked := make(chan struct{}, 100)
	var hang atomic.Bool
	hang.Store(true)
	first := newRelay(t, startNode(t, "us", func(ctx context.Context, _ string, _ []byte) ([]byte, error) {
		if hang.Load() {
			asked <- struct{}{}
			<-ctx.Done()
		}
		return []byte("the first"), ctx.Err()
	}).Addr().String(), 0, 0)
	second := newRelay(t, startNode(t, "us", func(context.Context, string, []byte) ([]byte, error) { return []byte("the second"), nil }).Addr().String(), 0, 0)
	l := open(t, Config{Region: "eu", Peers: map[string][]string{"us": {urlOf(first), urlOf(second)}}})
	go func() {
		<-asked
		first.cut.Store(true)
	}()
	if got, err := send(t, l, "us", "m"); err != nil || got != "the second" {
		t.Fatalf("%q, %v", got, err)
	}
	hang.Store(false)
	second.cut.Store(true)
	poll.Until(t, "the loss of both shows", func() error { return poll.That(l.Contacts()[0].Err != "") })
	// Without a connection, a message fails at once.
	if _, err := l.Send(t.Context(), "us", []byte("m")); err == nil || !strings.Contains(err.Error(), urlOf(first)) || !strings.Contains(err.Error(), urlOf(second)) {
		t.Errorf("%v", err)
	}
	first.cut.Store(false)
	poll.Until(t, "the first responds again", func() error {
		got, _ := send(t, l, "us", "m")
		return poll.Equal(got, "the first")
	})
}

// TestAskAnother checks that a node that cannot respond sends the client on to the next one, whereas a
// rejection is final.
func TestAskAnother(t *testing.T) {
	t.Parallel()
	var first, second atomic.Int64
	a := startNode(t, "us", func(context.Context, string, []byte) ([]byte, error) {
		first.Add(1)
		return nil, fmt.Errorf("no leader: %w", ErrAskAnother)
	})
	b := startNode(t, "us", func(_ context.Context, _ string, message []byte) ([]byte, error) {
		second.Add(1)
		if string(message) == "bad" {
			return nil, errors.New("it is bad")
		}
		return message, nil
	})
	l := open(t, Config{Region: "eu", Peers: map[string][]string{"us": {urlOf(a), urlOf(b)}}})
	for range 3 {
		if got, err := send(t, l, "us", "m"); err != nil || got != "m" {
			t.Errorf("%q, %v", got, err)
		}
	}
	if _, err := send(t, l, "us", "bad"); err == nil || !strings.Contains(err.Error(), "it is bad") || !strings.Contains(l.Contacts()[0].Err, "it is bad") {
		t.Errorf("%v, %+v", err, l.Contacts())
	}
	if first.Load() != 1 || second.Load() != 4 {
		t.Errorf("the first was asked %d times, the second %d times", first.Load(), second.Load())
	}
	nobody := open(t, Config{Region: "eu", Peers: map[string][]string{"us": {urlOf(a)}}})
	if _, err := send(t, nobody, "us", "m"); err == nil || !strings.Contains(err.Error(), "no leader") {
		t.Errorf("%v", err)
	}
}

// TestLateNode checks that if a node responds to heartbeats but not to messages, the next message goes to
// another node.
func TestLateNode(t *testing.T) {
	t.Parallel()
	hangs := startNode(t, "us", func(ctx context.Context, _ string, _ []byte) ([]byte, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	})
	l := open(t, Config{Region: "eu", Peers: map[string][]string{"us": {urlOf(hangs), urlOf(startNode(t, "us", nil))}}})
	poll.Until(t, "a node has greeted", func() error { return poll.Above(l.Contacts()[0].RoundTrip, 0) }) // otherwise the message may start too late
	ctx, cancel := context.WithTimeout(t.Context(), 2*slowAfter)
	defer cancel()
	if _, err := l.Send(ctx, "us", []byte("m")); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("%v", err)
	}
	if got, err := send(t, l, "us", "m"); err != nil || got != "eu asks m" {
		t.Errorf("%q, %v", got, err)
	}
}

// TestClose checks that Close aborts in-flight messages at both ends and is idempotent.
func TestClose(t *testing.T) {
	t.Parallel()
	ln, asked := listen(t), make(chan struct{}, 10)
	us := open(t, Config{Region: "us", Listener: ln, Peers: map[string][]string{"eu": {"https://127.0.0.1:1"}}, Respond: func(ctx context.Context, _ string, _ []byte) ([]byte, error) {
		asked <- struct{}{}
		<-ctx.Done()
		return nil, ctx.Err()
	}})
	eu := open(t, Config{Region: "eu", Peers: map[string][]string{"us": {urlOf(ln)}}})
	errs := make(chan error, 1)
	for _, c := range []struct {
		closes *Links
		want   string
	}{{us, urlOf(ln)}, {eu, "this node is stopping"}} {
		go func() {
			_, err := send(t, eu, "us", "m")
			errs <- err
		}()
		if c.closes == us {
			<-asked
		}
		c.closes.Close()
		c.closes.Close()
		if err := <-errs; err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v, want %q", err, c.want)
		}
	}
}

// TestLostConnection checks that the link reconnects to a single-address region when its connection closes.
func TestLostConnection(t *testing.T) {
	t.Parallel()
	way := newRelay(t, startNode(t, "us", nil).Addr().String(), 0, 0)
	l := open(t, Config{Region: "eu", Peers: map[string][]string{"us": {urlOf(way)}}})
	retry(t, func() error {
		began := time.Now()
		poll.Until(t, "the connection lasts", func() error {
			return poll.That(l.Contacts()[0].Last.After(began.Add(retryInterval + heartbeatInterval)))
		})
		way.drop()
		_, err := send(t, l, "us", "m")
		return err
	})
}

// TestLogOfLoss checks that a dead address is logged once, as is its recovery.
func TestLogOfLoss(t *testing.T) {
	t.Parallel()
	way := newRelay(t, startNode(t, "us", nil).Addr().String(), 0, 0)
	way.closed.Store(true)
	var log logBuffer
	l := open(t, Config{Region: "eu", Logger: slog.New(slog.NewTextHandler(&log, nil)), Peers: map[string][]string{"us": {urlOf(way)}}})
	poll.Until(t, "the address was tried some times", func() error { return poll.Above(way.conns.Load(), 2) })
	way.closed.Store(false)
	poll.Until(t, "the region responds", func() error { return poll.Above(l.Contacts()[0].RoundTrip, 0) })
	if got := log.String(); strings.Count(got, "\n") != 2 || !strings.Contains(got, "is unreachable") || !strings.Contains(got, "connected to another region") {
		t.Errorf("the log is\n%s", got)
	}
}

// TestLogOfAnotherReason checks that an address is logged again if it fails for a different reason.
func TestLogOfAnotherReason(t *testing.T) {
	t.Parallel()
	way := newRelay(t, startNode(t, "ap", nil).Addr().String(), 0, 0)
	way.closed.Store(true)
	var log logBuffer
	open(t, Config{Region: "eu", Logger: slog.New(slog.NewTextHandler(&log, nil)), Peers: map[string][]string{"us": {urlOf(way)}}})
	poll.Until(t, "the address was tried", func() error { return poll.Above(way.conns.Load(), 1) })
	way.closed.Store(false)
	poll.Until(t, "the reason is in the log", func() error { return poll.Contains(log.String(), "correct --link us") })
}

// logBuffer is a buffer that is safe for concurrent use.
type logBuffer struct {
	mu sync.Mutex
	strings.Builder
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Builder.Write(b)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Builder.String()
}

// TestOthersDoNotWait checks that one stalled peer on the region port blocks no others. It covers a region
// whose responses hang, and clients that stay silent, speak plain HTTP or present no certificate.
func TestOthersDoNotWait(t *testing.T) {
	t.Parallel()
	port, hanging := listen(t), make(chan struct{}, 2*maxMessages)
	nobody := map[string][]string{"ap": {"https://127.0.0.1:1"}, "eu": {"https://127.0.0.1:1"}}
	open(t, Config{Region: "us", Listener: port, Peers: nobody, Respond: func(ctx context.Context, from string, message []byte) ([]byte, error) {
		if from == "ap" {
			hanging <- struct{}{}
			<-ctx.Done()
		}
		return message, ctx.Err()
	}})
	way := map[string][]string{"us": {urlOf(port)}}
	ap, eu := open(t, Config{Region: "ap", Peers: way}), open(t, Config{Region: "eu", Peers: way})
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for range 2 * maxMessages {
		asking.Go(func() { _, _ = ap.Send(ctx, "us", bytes.Repeat([]byte("m"), 1<<20)) })
	}
	for range maxMessages {
		<-hanging
	}

	for _, text := range []string{"", "GET /v1/us HTTP/1.1\r\nHost: us\r\n\r\n", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"} {
		c, err := net.Dial("tcp", port.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_, _ = io.WriteString(c, text)
	}
	stranger := &http.Client{Transport: &http.Transport{ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	if resp, err := stranger.Get(urlOf(port) + "/v1/us"); err == nil {
		_ = resp.Body.Close()
		t.Errorf("a client without a certificate gets %s", resp.Status)
	}

	if response, err := send(t, eu, "us", "m"); err != nil || response != "m" {
		t.Errorf("region eu gets %q, %v", response, err)
	}
	if len(hanging) > 0 {
		t.Errorf("%d more messages of region ap were taken in", len(hanging))
	}
}
