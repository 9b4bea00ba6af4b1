package ratelimit

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"time"

	quotapb "github.com/envoyproxy/go-control-plane/envoy/service/rate_limit_quota/v3"
	pb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
)

// maxRequestBytes is the maximum request size, which exceeds any valid request.
const maxRequestBytes = 8 << 20

// anyKeepalive accepts HTTP/2 pings at any rate. Envoy pings connections that have no calls, at an interval that can be
// as short as a millisecond. By default, grpc-go closes a connection after three pings that come within five minutes of
// the previous one, or within two hours if it has no calls. A MinTime of zero would select that default.
var anyKeepalive = keepalive.EnforcementPolicy{MinTime: time.Nanosecond, PermitWithoutStream: true}

// GRPC returns a gRPC server for the rate limit and health services. It uses plaintext if tlsConfig is nil.
func (s *Service) GRPC(tlsConfig *tls.Config) *grpc.Server {
	options := []grpc.ServerOption{grpc.MaxRecvMsgSize(maxRequestBytes), grpc.KeepaliveEnforcementPolicy(anyKeepalive)}
	if tlsConfig != nil {
		options = append(options, grpc.Creds(credentials.NewTLS(tlsConfig)))
	}

	server := grpc.NewServer(options...)
	pb.RegisterRateLimitServiceServer(server, s)
	quotapb.RegisterRateLimitQuotaServiceServer(server, &quotaService{s: s})
	grpc_health_v1.RegisterHealthServer(server, &health{s: s})
	return server
}

// health implements the standard gRPC health service, for the whole server and for "ratelimit".
type health struct {
	grpc_health_v1.UnimplementedHealthServer
	s *Service
}

// watchInterval is how often Watch checks for a change in health.
const watchInterval = time.Second

func (h *health) Check(
	_ context.Context, r *grpc_health_v1.HealthCheckRequest,
) (*grpc_health_v1.HealthCheckResponse, error) {
	if name := r.GetService(); name != "" && name != "ratelimit" {
		return nil, status.Errorf(codes.NotFound, "unknown service %q", name)
	}

	state := grpc_health_v1.HealthCheckResponse_NOT_SERVING
	if h.s.Ready() {
		state = grpc_health_v1.HealthCheckResponse_SERVING
	}
	return &grpc_health_v1.HealthCheckResponse{Status: state}, nil
}

func (h *health) Watch(r *grpc_health_v1.HealthCheckRequest, stream grpc_health_v1.Health_WatchServer) error {
	sent := grpc_health_v1.HealthCheckResponse_UNKNOWN
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()

	for {
		current, err := h.Check(stream.Context(), r)
		if err != nil { // the protocol keeps the stream open in case the service appears
			current = &grpc_health_v1.HealthCheckResponse{Status: grpc_health_v1.HealthCheckResponse_SERVICE_UNKNOWN}
		}
		if current.GetStatus() != sent {
			sent = current.GetStatus()
			if err := stream.Send(current); err != nil {
				return err
			}
		}

		select {
		case <-h.s.stopping: // end the stream, or it would block shutdown
			if sent != grpc_health_v1.HealthCheckResponse_NOT_SERVING {
				continue
			}
			return status.Error(codes.Unavailable, "this node is stopping")
		case <-stream.Context().Done():
			return status.FromContextError(stream.Context().Err()).Err()
		case <-tick.C:
		}
	}
}

// HTTP returns a server for the JSON API. POST /json responds with HTTP 429 if the request is over its limit,
// and GET /healthcheck is for probes.
func (s *Service) HTTP(logger *slog.Logger, tlsConfig *tls.Config) *http.Server {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /json", s.serveJSON)
	mux.HandleFunc("GET /healthcheck", func(w http.ResponseWriter, _ *http.Request) {
		if !s.Ready() {
			http.Error(w, "this node is not ready", http.StatusInternalServerError)
			return
		}
		_, _ = io.WriteString(w, "OK")
	})

	return &http.Server{
		Handler:           mux,
		TLSConfig:         tlsConfig,
		ReadHeaderTimeout: 10 * time.Second,
		ReadTimeout:       30 * time.Second,
		IdleTimeout:       10 * time.Minute,
		ErrorLog:          slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
	}
}

func (s *Service) serveJSON(w http.ResponseWriter, r *http.Request) {
	var request pb.RateLimitRequest
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequestBytes))
	var tooLarge *http.MaxBytesError
	if errors.As(err, &tooLarge) {
		http.Error(w, err.Error(), http.StatusRequestEntityTooLarge)
		return
	}
	if err == nil {
		err = protojson.Unmarshal(body, &request)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	response, err := s.ShouldRateLimit(r.Context(), &request)
	if err != nil {
		code := http.StatusBadRequest
		if status.Code(err) == codes.Unavailable {
			code = http.StatusServiceUnavailable
		}
		http.Error(w, status.Convert(err).Message(), code)
		return
	}

	text, err := protojson.Marshal(response)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}

	w.Header().Set("Content-Type", "application/json")
	if response.GetOverallCode() == pb.RateLimitResponse_OVER_LIMIT {
		w.WriteHeader(http.StatusTooManyRequests)
	}
	_, _ = w.Write(text)
}
