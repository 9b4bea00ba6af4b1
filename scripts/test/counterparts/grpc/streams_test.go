package grpc

import (
	"context"
	"flag"
	"runtime"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"

	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/scripts/test/counterparts/gateway"
)

var hold = flag.Duration("hold", time.Second, "how long the streams of TestManyStreams are quiet")

// perConn is how many streams a client opens on a connection; the gateway allows 250.
const streams, perConn = 1000, 100

// TestManyStreams checks that a thousand idle streams stay open. When one of two nodes stops, its streams end
// with UNAVAILABLE, which clients retry on the other node, and the remaining streams continue.
func TestManyStreams(t *testing.T) {
	backend := serve(t)
	var nodes []*gateway.Gateway
	for range 2 {
		nodes = append(nodes, gateway.Start(t, proxy.Config{H2C: true}, document(backend, "streams")))
	}
	before := heap()
	open := make([]grpc.BidiStreamingClient[testpb.StreamingOutputCallRequest, testpb.StreamingOutputCallResponse], streams)
	for i := range open {
		if i%perConn == 0 {
			openSome(t, nodes[i/perConn%2].Addr, open[i:i+perConn])
		}
	}
	t.Logf("%d KB of memory for each stream, with client and backend", (heap()-before)/streams/1024)
	time.Sleep(*hold) // the test is that nothing happens
	each(open, func(i int) {
		if err := ping(open[i]); err != nil {
			t.Errorf("stream %d, after a pause: %v", i, err)
		}
	})
	if t.Failed() {
		return
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_ = nodes[0].Shutdown(ctx) // the streams outlast it
	each(open, func(i int) {
		err := ping(open[i])
		if stopped := i/perConn%2 == 0; stopped && status.Code(err) != codes.Unavailable || !stopped && err != nil {
			t.Errorf("stream %d, after node %d has stopped: %v", i, 1, err)
		}
	})
	again := make([]grpc.BidiStreamingClient[testpb.StreamingOutputCallRequest, testpb.StreamingOutputCallResponse], perConn)
	openSome(t, nodes[1].Addr, again)
}

// openSome opens streams on one connection and waits for the first response on each.
func openSome(t *testing.T, addr string, streams []grpc.BidiStreamingClient[testpb.StreamingOutputCallRequest, testpb.StreamingOutputCallResponse]) {
	t.Helper()
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithAuthority(host))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	for i := range streams {
		if streams[i], err = testpb.NewTestServiceClient(conn).FullDuplexCall(t.Context()); err == nil {
			err = ping(streams[i])
		}
		if err != nil {
			t.Fatalf("stream %d: %v", i, err)
		}
	}
}

// ping makes the backend respond on a stream.
func ping(s grpc.BidiStreamingClient[testpb.StreamingOutputCallRequest, testpb.StreamingOutputCallResponse]) error {
	_ = s.Send(&testpb.StreamingOutputCallRequest{ResponseParameters: []*testpb.ResponseParameters{{Size: 1}}}) // Recv reports the error
	_, err := s.Recv()
	return err
}

func each[T any](list []T, do func(i int)) {
	var wg sync.WaitGroup
	for i := range list {
		wg.Go(func() { do(i) })
	}
	wg.Wait()
}

func heap() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapInuse + m.StackInuse
}
