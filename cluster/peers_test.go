package cluster

import (
	"bytes"
	"context"
	"io"
	"net"
	"strings"
	"sync"
	"testing"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"

	"github.com/tollgate/tollgate/cluster/clusterpb"
)

// echoService responds to a batch with the batch itself.
type echoService struct {
	clusterpb.UnimplementedClusterServer
}

func (echoService) SubmitFrame(_ context.Context, r *clusterpb.SubmitFrameRequest) (*clusterpb.SubmitFrameResponse, error) {
	return &clusterpb.SubmitFrameResponse{Result: r.GetFrame()}, nil
}

// echoClient serves echoService on ln, which accepts the RPC connections to the given port, and returns another
// node's client for it.
func echoClient(t *testing.T, server *grpc.Server, at *Transport, ln net.Listener) clusterpb.ClusterClient {
	t.Helper()
	clusterpb.RegisterClusterServer(server, echoService{})
	var wg sync.WaitGroup
	wg.Go(func() { _ = server.Serve(ln) })
	p := newPeers(portOf(t, "n2", "c", ""))
	t.Cleanup(func() {
		_ = p.close()
		server.Stop()
		wg.Wait()
	})
	client, err := p.at("n1", at.Addr())
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// recorder is a listener that records the traffic of its connections.
type recorder struct {
	net.Listener
	mu             sync.Mutex
	received, sent []byte
}

func (r *recorder) Accept() (net.Conn, error) {
	c, err := r.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return recordedConn{c, r}, nil
}

func (r *recorder) add(to *[]byte, b []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	*to = append(*to, b...)
}

// frames counts the HTTP/2 frames in both directions by type.
func (r *recorder) frames() map[http2.FrameType]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	counts := map[http2.FrameType]int{}
	for _, traffic := range [][]byte{r.received[len(http2.ClientPreface):], r.sent} {
		framer := http2.NewFramer(io.Discard, bytes.NewReader(traffic))
		for f, err := framer.ReadFrame(); err == nil; f, err = framer.ReadFrame() {
			counts[f.Header().Type]++
		}
	}
	return counts
}

type recordedConn struct {
	net.Conn
	r *recorder
}

func (c recordedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.r.add(&c.r.received, b[:n])
	return n, err
}

func (c recordedConn) Write(b []byte) (int, error) {
	c.r.add(&c.r.sent, b)
	return c.Conn.Write(b)
}

// TestBatchesCauseNoFlowControlTraffic checks that a batch costs only its request and its response. Every
// other frame would wake up both nodes.
func TestBatchesCauseNoFlowControlTraffic(t *testing.T) {
	t.Parallel()
	const batches = 200
	at := port(t, "c", "")
	traffic := &recorder{Listener: at.rpc}
	client := echoClient(t, newRPCServer(), at, traffic)
	for range batches {
		if _, err := client.SubmitFrame(t.Context(), &clusterpb.SubmitFrameRequest{Frame: make([]byte, 100)}); err != nil {
			t.Fatal(err)
		}
	}
	frames := traffic.frames()
	// Each side announces its window once, and a stalled machine may cause a keepalive ping.
	if frames[http2.FrameData] < 2*batches || frames[http2.FramePing]+frames[http2.FrameWindowUpdate] > batches/20 {
		t.Errorf("%d batches took these frames: %v", batches, frames)
	}
}

// TestMessagesLargerThanTheWindows checks that fixed windows don't limit a message's size, even if the other
// node runs release 1.0.0, which adjusts its windows.
func TestMessagesLargerThanTheWindows(t *testing.T) {
	t.Parallel()
	message := bytes.Repeat([]byte("tollgate"), 2*connectionWindow/8)
	for name, server := range map[string]*grpc.Server{
		"fixed":    newRPCServer(),
		"adjusted": grpc.NewServer(grpc.MaxRecvMsgSize(maxMessageBytes)),
	} {
		at := port(t, "c", "")
		res, err := echoClient(t, server, at, at.rpc).SubmitFrame(t.Context(), &clusterpb.SubmitFrameRequest{Frame: message})
		if err != nil || !bytes.Equal(res.GetResult(), message) {
			t.Errorf("%s windows: got %d of %d bytes back: %v", name, len(res.GetResult()), len(message), err)
		}
	}
}

// TestAddresses checks which addresses count as reachable by other nodes.
func TestAddresses(t *testing.T) {
	t.Parallel()
	for addr, ok := range map[string]bool{
		"10.0.0.5:7001": true, "[2001:db8::1]:1": true, "localhost:65535": true, "node_1.svc.:80": true, "127.0.0.1:7001": true,
		"": false, ":7001": false, "10.0.0.5": false, "10.0.0.5:": false, "10.0.0.5:0": false, "10.0.0.5:65536": false,
		"10.0.0.5:+1": false, "10.0.0.5:http": false, "0.0.0.0:1": false, "[::]:1": false, "224.0.0.1:1": false,
		"[fe80::1%eth0]:1": false, "2001:db8::1:7001": false, "http://a:1": false, "a b:1": false, "a\n:1": false,
		"a/b:1": false, "u@h:1": false, "-a:1": false, strings.Repeat("a", 254) + ":1": false, "h:000001": false,
	} {
		if err := CheckAddress(addr); (err == nil) != ok {
			t.Errorf("%q: %v", addr, err)
		}
	}
}

// TestListenAddresses checks that a node may listen on an address that others cannot dial.
func TestListenAddresses(t *testing.T) {
	t.Parallel()
	for addr, ok := range map[string]bool{
		"10.0.0.5:7001": true, ":0": true, ":7001": true, "0.0.0.0:7001": true, "[::]:1": true, "127.0.0.1:0": true,
		"[fe80::1%eth0]:1": true, "localhost:0": true,
		"": false, "10.0.0.5": false, "10.0.0.5:": false, "10.0.0.5:65536": false, "10.0.0.5:+1": false, "10.0.0.5:http": false,
		"224.0.0.1:1": false, "http://a:1": false, "a b:1": false, "u@h:1": false, "h:000001": false,
	} {
		if err := CheckListen(addr); (err == nil) != ok {
			t.Errorf("%q: %v", addr, err)
		}
	}
}

// TestIDs checks which node IDs are valid.
func TestIDs(t *testing.T) {
	t.Parallel()
	for id, ok := range map[string]bool{
		"n1": true, "A.z_9-": true, strings.Repeat("n", 64): true, ".": true,
		"": false, strings.Repeat("n", 65): false, "../n1": false, "n1\n": false, "nö": false, "n 1": false,
	} {
		if err := CheckID(id); (err == nil) != ok {
			t.Errorf("%q: %v", id, err)
		}
	}
}
