package cluster

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/tollgate/tollgate/cluster/clusterpb"
)

// slowService takes ten minutes to respond.
type slowService struct {
	clusterpb.UnimplementedClusterServer
}

func (slowService) SubmitFrame(ctx context.Context, _ *clusterpb.SubmitFrameRequest) (*clusterpb.SubmitFrameResponse, error) {
	select {
	case <-time.After(10 * time.Minute):
	case <-ctx.Done():
	}
	return &clusterpb.SubmitFrameResponse{}, nil
}

// By default, a gRPC server closes a quiet connection with too_many_pings after a few of the client's keepalives.
func TestServerAcceptsKeepalives(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ln, server := bufconn.Listen(1<<16), newRPCServer()
		clusterpb.RegisterClusterServer(server, slowService{})
		go func() { _ = server.Serve(ln) }()
		defer server.Stop()
		conn, err := grpc.NewClient("passthrough:///peer", grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithKeepaliveParams(peerKeepalive),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return ln.DialContext(ctx) }))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := clusterpb.NewClusterClient(conn).SubmitFrame(t.Context(), &clusterpb.SubmitFrameRequest{}); err != nil {
			t.Error(err)
		}
	})
}
