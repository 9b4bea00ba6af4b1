package grpc

import (
	"fmt"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/interop"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"

	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/scripts/test/counterparts/gateway"
)

// TestHealth checks that health checks query a server's gRPC health service and act on the result.
func TestHealth(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s, says := grpc.NewServer(), health.NewServer()
	testpb.RegisterTestServiceServer(s, interop.NewTestServer())
	healthpb.RegisterHealthServer(s, says)
	go func() { _ = s.Serve(ln) }()
	t.Cleanup(s.Stop)
	says.SetServingStatus(service, healthpb.HealthCheckResponse_SERVING)
	g := gateway.Start(t, proxy.Config{H2C: true}, fmt.Sprintf(`{"openapi":"3.1.0","info":{"title":"t"},"paths":{"/%s/**":{"post":{}}},"x-toastcloud-apigw":{"key":"grpc","publicUrls":["https://%s"],
		"plugins":{"HTTP_PROXY":{"url":"http://%s","protocol":"h2c","healthCheck":{"grpc":true,"service":%[1]q,"intervalSeconds":1}}}}}`, service, host, ln.Addr()))
	conn, err := grpc.NewClient(g.Addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithAuthority(host))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	becomes := func(want codes.Code) {
		t.Helper()
		var got codes.Code
		for end := time.Now().Add(3 * time.Minute); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
			_, err := testpb.NewTestServiceClient(conn).EmptyCall(t.Context(), &testpb.Empty{})
			got = status.Code(err)
			if got == want {
				return
			}
		}
		t.Errorf("calls end with %v, want %v", got, want)
	}
	down := func() int { return len(g.Down()) }
	becomes(codes.OK)
	says.SetServingStatus(service, healthpb.HealthCheckResponse_NOT_SERVING)
	becomes(codes.Unavailable)
	if n := down(); n != 1 {
		t.Errorf("%d backends are down, want 1", n)
	}
	says.SetServingStatus(service, healthpb.HealthCheckResponse_SERVING)
	becomes(codes.OK)
}
