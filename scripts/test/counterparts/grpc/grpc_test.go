// Package grpc calls gRPC services through the gateway.
package grpc

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/interop"
	testpb "google.golang.org/grpc/interop/grpc_testing"

	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/scripts/test/counterparts/gateway"
)

// serve starts gRPC's interop test server and returns its address.
func serve(t *testing.T) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	testpb.RegisterTestServiceServer(s, interop.NewTestServer())
	go func() { _ = s.Serve(ln) }()
	t.Cleanup(s.Stop)
	return ln.Addr().String()
}

// host is where clients find the service.
const service, host = "grpc.testing.TestService", "example.com"

// document publishes the service. note makes each document unique.
func document(backend, note string) string {
	return fmt.Sprintf(`{"openapi":"3.1.0","info":{"title":%q},"paths":{"/%s/**":{"post":{}}},
		"x-toastcloud-apigw":{"key":"grpc","publicUrls":["https://%s"],"plugins":{"VALIDATE":{},"HTTP_PROXY":{"url":"http://%s","protocol":"h2c"}}}}`, note, service, host, backend)
}

// TestInterop runs the gRPC interop cases that need no cloud credentials, with and without TLS, during deploys.
// A failing case exits the process.
func TestInterop(t *testing.T) {
	backend := serve(t)
	server, client := gateway.Certificate(t)
	for name, tc := range map[string]struct {
		cfg   proxy.Config
		creds credentials.TransportCredentials
	}{
		"TLS":         {proxy.Config{ClientTLS: func() *tls.Config { return server }}, credentials.NewTLS(client)},
		"without TLS": {proxy.Config{H2C: true}, insecure.NewCredentials()},
	} {
		t.Run(name, func(t *testing.T) {
			g := gateway.Start(t, tc.cfg, document(backend, "first"))
			conn, err := grpc.NewClient(g.Addr, grpc.WithTransportCredentials(tc.creds), grpc.WithAuthority(host))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			done := make(chan struct{})
			var deploys sync.WaitGroup
			deploys.Go(func() {
				for i := 0; ; i++ {
					select {
					case <-done:
						return
					case <-time.After(10 * time.Millisecond):
						g.Deploy(document(backend, fmt.Sprint(i)))
					}
				}
			})
			defer deploys.Wait()
			defer close(done)
			interoperate(t, conn)
		})
	}
}

func interoperate(t *testing.T, conn *grpc.ClientConn) {
	c := testpb.NewTestServiceClient(conn)
	for _, tc := range []struct {
		name string
		do   func(context.Context, testpb.TestServiceClient, ...grpc.CallOption)
	}{
		{"empty unary", interop.DoEmptyUnaryCall},
		{"large unary", interop.DoLargeUnaryCall},
		{"client streaming", interop.DoClientStreaming},
		{"server streaming", interop.DoServerStreaming},
		{"ping pong", interop.DoPingPong},
		{"empty stream", interop.DoEmptyStream},
		{"timeout on sleeping server", interop.DoTimeoutOnSleepingServer},
		{"cancel after begin", interop.DoCancelAfterBegin},
		{"cancel after first response", interop.DoCancelAfterFirstResponse},
		{"custom metadata", interop.DoCustomMetadata},
		{"status code and message", interop.DoStatusCodeAndMessage},
		{"special status message", interop.DoSpecialStatusMessage},
		{"unimplemented method", func(ctx context.Context, _ testpb.TestServiceClient, _ ...grpc.CallOption) {
			interop.DoUnimplementedMethod(ctx, conn)
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			tc.do(ctx, c)
		})
	}
}

// TestFourLineFile runs unary and streaming calls through a native API. It needs urls: / because gRPC clients
// cannot add a path prefix.
func TestFourLineFile(t *testing.T) {
	g := gateway.Start(t, proxy.Config{H2C: true}, "apis:\n  grpc:\n    backend: {url: http://"+serve(t)+", protocol: h2c}\n    urls: /\n")
	conn, err := grpc.NewClient(g.Addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	client := testpb.NewTestServiceClient(conn)
	interop.DoLargeUnaryCall(t.Context(), client)
	interop.DoPingPong(t.Context(), client)
	interop.DoCustomMetadata(t.Context(), client)
	interop.DoStatusCodeAndMessage(t.Context(), client)
}
