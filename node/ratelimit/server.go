package ratelimit

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	quotapb "github.com/envoyproxy/go-control-plane/envoy/service/rate_limit_quota/v3"
	pb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tollgate/tollgate/store/config"
)

// maxCallBytes is the maximum request size, which exceeds any valid request.
const maxCallBytes = 8 << 20

// anyKeepalive accepts HTTP/2 pings at any rate. Envoy pings connections that have no calls, at an interval that can be
// as short as a millisecond. By default, grpc-go closes a connection after three pings that come within five minutes of
// the previous one, or within two hours if it has no calls. A MinTime of zero would select that default.
var anyKeepalive = keepalive.EnforcementPolicy{MinTime: time.Nanosecond, PermitWithoutStream: true}

// GRPC returns a gRPC server for the rate limit and health services. It uses plaintext if tlsConfig is nil.
func (s *Service) GRPC(tlsConfig *tls.Config) *grpc.Server {
	options := []grpc.ServerOption{grpc.MaxRecvMsgSize(maxCallBytes), grpc.KeepaliveEnforcementPolicy(anyKeepalive)}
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

func (h *health) Check(_ context.Context, r *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	if name := r.GetService(); name != "" && name != "ratelimit" {
		return nil, status.Errorf(codes.NotFound, "unknown service %q", name)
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
		if err != nil { // the protocol keeps the stream open in case the service appears
			now = &grpc_health_v1.HealthCheckResponse{Status: grpc_health_v1.HealthCheckResponse_SERVICE_UNKNOWN}
		}
		if now.GetStatus() != told {
			told = now.GetStatus()
			if err := to.Send(now); err != nil {
				return err
			}
		}
		select {
		case <-h.s.left: // end the stream, or it would block shutdown
			if told != grpc_health_v1.HealthCheckResponse_NOT_SERVING {
				continue
			}
			return status.Error(codes.Unavailable, "this node is stopping")
		case <-to.Context().Done():
			return status.FromContextError(to.Context().Err()).Err()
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

// metrics counts requests by result and hits by limit.
type metrics struct {
	ok, over, failed prometheus.Counter
	hits             *prometheus.CounterVec
	named            *names
}

// names tracks which limits have their own metric labels.
type names struct {
	most int
	mu   sync.RWMutex
	// seen maps each domain and limit name to a sample descriptor.
	seen map[[2]string][][2]string
}

// otherLimits is the label for limits beyond the cap.
const otherLimits = "other"

func newMetrics(r prometheus.Registerer, most int) metrics {
	calls := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "tollgate_ratelimit_calls_total", Help: "Calls to the rate limit service, by answer: ok, over_limit or error.",
	}, []string{"answer"})
	hits := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "tollgate_ratelimit_hits_total", Help: "Hits counted against the rate limit service's limits, by verdict: ok, over_limit or shadow.",
	}, []string{"domain", "limit", "verdict"})
	r.MustRegister(calls, hits)
	return metrics{
		ok: calls.WithLabelValues("ok"), over: calls.WithLabelValues("over_limit"), failed: calls.WithLabelValues("error"),
		hits: hits, named: &names{most: most, seen: map[[2]string][][2]string{}},
	}
}

func (m *metrics) responded(response *pb.RateLimitResponse, err error) {
	switch {
	case err != nil:
		m.failed.Inc()
	case response.GetOverallCode() == pb.RateLimitResponse_OVER_LIMIT:
		m.over.Inc()
	default:
		m.ok.Inc()
	}
}

func (m *metrics) counted(domain *config.API, h *hit) {
	verdict := "ok"
	if h.over {
		verdict = "over_limit"
		if h.found != nil && h.found.Limit.Shadow {
			verdict = "shadow"
		}
	}
	name := h.call.Endpoint
	if h.found != nil {
		name = domain.Limits.MetricName(h.entries)
	}
	of, limit := m.named.label(domain.Limits.Domain, name, h.entries)
	m.hits.WithLabelValues(of, limit, verdict).Add(float64(h.hits))
}

// keep drops the metrics of limits that no longer exist, which makes room for others. Its argument contains the
// deployed domains by name.
func (m *metrics) keep(domains map[string]*config.API) {
	m.named.mu.Lock()
	defer m.named.mu.Unlock()
	for key, entries := range m.named.seen {
		if domain := domains[key[0]]; domain != nil {
			if strings.HasPrefix(key[1], ".") { // used for descriptors that override the limit
				continue
			}
			if found, _ := domain.Limits.Find(entries, nil); found != nil && domain.Limits.MetricName(entries) == key[1] {
				continue
			}
		}
		delete(m.named.seen, key)
		m.hits.DeletePartialMatch(prometheus.Labels{"domain": key[0], "limit": key[1]})
	}
}

// label returns a limit's metric labels, or otherLimits once the cap is reached.
func (n *names) label(domain, limit string, entries [][2]string) (ofDomain, name string) {
	key := [2]string{domain, limit}
	n.mu.RLock()
	_, seen := n.seen[key]
	full := len(n.seen) >= n.most
	n.mu.RUnlock()
	if seen {
		return domain, limit
	}
	if full {
		return otherLimits, otherLimits
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.seen[key] = slices.Clone(entries)
	return domain, limit
}
