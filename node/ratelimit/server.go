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
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
)

// maxCallBytes bounds a call: a full one has less than this.
const maxCallBytes = 8 << 20

// GRPC returns a server of the service and its health. Without TLS, it is plain.
func (s *Service) GRPC(tlsConfig *tls.Config) *grpc.Server {
	options := []grpc.ServerOption{grpc.MaxRecvMsgSize(maxCallBytes)}
	if tlsConfig != nil {
		options = append(options, grpc.Creds(credentials.NewTLS(tlsConfig)))
	}
	server := grpc.NewServer(options...)
	pb.RegisterRateLimitServiceServer(server, s)
	quotapb.RegisterRateLimitQuotaServiceServer(server, &quotaService{s: s})
	grpc_health_v1.RegisterHealthServer(server, &health{s: s})
	return server
}

// health is the standard health service: of the whole server, and of "ratelimit".
type health struct {
	grpc_health_v1.UnimplementedHealthServer
	s *Service
}

// watchInterval is how often watchers are told of changes.
const watchInterval = time.Second

func (h *health) Check(_ context.Context, r *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	if name := r.GetService(); name != "" && name != "ratelimit" {
		return nil, status.Errorf(codes.NotFound, "no service has the name %q", name)
	}
	state := grpc_health_v1.HealthCheckResponse_NOT_SERVING
	if h.s.Ready() {
		state = grpc_health_v1.HealthCheckResponse_SERVING
	}
	return &grpc_health_v1.HealthCheckResponse{Status: state}, nil
}

func (h *health) Watch(r *grpc_health_v1.HealthCheckRequest, to grpc_health_v1.Health_WatchServer) error {
	told := grpc_health_v1.HealthCheckResponse_UNKNOWN
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	for {
		now, err := h.Check(to.Context(), r)
		if err != nil { // the service may come later, says the protocol
			now = &grpc_health_v1.HealthCheckResponse{Status: grpc_health_v1.HealthCheckResponse_SERVICE_UNKNOWN}
		}
		if now.GetStatus() != told {
			told = now.GetStatus()
			if err := to.Send(now); err != nil {
				return err
			}
		}
		select {
		case <-h.s.left: // or the stop would wait for the watchers
			if told != grpc_health_v1.HealthCheckResponse_NOT_SERVING {
				continue
			}
			return status.Error(codes.Unavailable, "this node stops")
		case <-to.Context().Done():
			return status.FromContextError(to.Context().Err()).Err()
		case <-tick.C:
		}
	}
}

// HTTP answers the same calls as JSON: POST /json has the status 429 if the call is over its
// limit. GET /healthcheck is for probes.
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
		Handler: mux, TLSConfig: tlsConfig, ReadHeaderTimeout: 10 * time.Second, ReadTimeout: 30 * time.Second, IdleTimeout: 10 * time.Minute,
		ErrorLog: slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
	}
}

func (s *Service) serveJSON(w http.ResponseWriter, r *http.Request) {
	var call pb.RateLimitRequest
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxCallBytes))
	var tooLarge *http.MaxBytesError
	if errors.As(err, &tooLarge) {
		http.Error(w, err.Error(), http.StatusRequestEntityTooLarge)
		return
	}
	if err == nil {
		err = protojson.Unmarshal(body, &call)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	response, err := s.ShouldRateLimit(r.Context(), &call)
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
