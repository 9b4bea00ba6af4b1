// Package ratelimit implements Envoy's rate limit service on top of the cluster's quotas.
package ratelimit

import (
	"context"
	"math"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	core "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	common "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	pb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Limits on the size of a request.
const (
	maxDescriptors = 64
	maxEntries     = 32
	maxEntryBytes  = 4096
)

// Quota makes quota decisions. It is called concurrently.
type Quota interface {
	// Take counts a request, blocking until it is decided or the wait times out.
	Take(*quota.Request) (quota.Verdict, error)
	// TakeEach counts several requests independently, and calls decided with each result. It blocks like Take.
	TakeEach(calls []*quota.Request, decided func(i int, v quota.Verdict, err error))
	// GiveBack refunds units to the window with the given ID.
	GiveBack(ctx context.Context, c *quota.Request, window int64, units uint64) error
	// Standings appends the status of a request's limits without blocking.
	Standings(*quota.Request, []quota.Standing) []quota.Standing
}

// Config configures a Service.
type Config struct {
	Quota Quota
	// Now returns the cluster time in milliseconds, once the local replica includes all earlier decisions.
	Now func(context.Context) (int64, error)
	// Reading returns the caller's counter from the local replica, as of a cluster time in milliseconds.
	Reading func(c *quota.Request, now int64) quota.Reading
	// Wait is how long a request waits for a decision.
	Wait time.Duration
	// Headers adds the RateLimit headers to responses.
	Headers    bool
	Clock      func() time.Time
	Registerer prometheus.Registerer
	// MetricsLimits is the maximum number of limits with their own metric labels.
	MetricsLimits int
}

// Service implements RateLimitService.
type Service struct {
	pb.UnimplementedRateLimitServiceServer
	Config
	domains atomic.Pointer[map[string]*config.API]
	metrics metrics
	// The open flag is set while the node can make decisions. The leaving flag is set once the node starts to
	// shut down.
	open, leaving atomic.Bool
	// The stopping channel is closed when the leaving flag is set.
	stopping chan struct{}
}

// New returns a service with no limits.
func New(cfg Config) *Service {
	s := &Service{Config: cfg, metrics: newMetrics(cfg.Registerer, cfg.MetricsLimits), stopping: make(chan struct{})}
	s.Publish(nil)
	return s
}

// Publish replaces the deployed domains and their limits.
func (s *Service) Publish(domains []*config.API) {
	byName := make(map[string]*config.API, len(domains))
	for _, d := range domains {
		byName[d.Limits.Domain] = d
	}
	s.domains.Store(&byName)
	s.metrics.prune(byName)
}

// SetOpen enables or disables request handling.
func (s *Service) SetOpen(open bool) { s.open.Store(open) }

// Leave fails health checks and ends streams. Individual requests are still served.
func (s *Service) Leave() {
	if s.leaving.CompareAndSwap(false, true) {
		close(s.stopping)
	}
}

// Ready reports whether clients should send requests to this node.
func (s *Service) Ready() bool { return s.open.Load() && !s.leaving.Load() }

// hit is one descriptor in a request, together with its result. It also serves as the caller in its
// quota.Request.
type hit struct {
	entries [][2]string
	// descriptor is the configured limit, or nil if none matches or the descriptor overrides it.
	descriptor *config.Descriptor
	// limit is the effective limit, if any.
	limit   *pb.RateLimitResponse_RateLimit
	seconds int64
	hits    uint64
	// isRefund is true for negative hits, which are refunded.
	isRefund bool
	request  quota.Request
	caller   []byte
	// override is the limit that the descriptor's override sets, as a decimal number.
	override string

	over bool
	left uint64
	err  error
}

func (h *hit) CallerBy(quota.By) []byte { return h.caller }
func (h *hit) CallerPlan(string) string { return h.override }

// ShouldRateLimit implements RateLimitService. Each descriptor has its own verdict.
func (s *Service) ShouldRateLimit(ctx context.Context, r *pb.RateLimitRequest) (*pb.RateLimitResponse, error) {
	response, err := s.decide(ctx, r)
	s.metrics.countResponse(response, err)
	return response, err
}

func (s *Service) decide(ctx context.Context, r *pb.RateLimitRequest) (*pb.RateLimitResponse, error) {
	if err := check(r); err != nil {
		return nil, err
	}
	if !s.open.Load() {
		return nil, status.Error(codes.Unavailable, "this node is not ready")
	}

	domain := (*s.domains.Load())[r.GetDomain()]
	hits := make([]hit, len(r.GetDescriptors()))
	if domain != nil {
		for i, d := range r.GetDescriptors() {
			if err := hits[i].read(domain, d, r.GetHitsAddend()); err != nil {
				return nil, err
			}
		}
		dropReplaced(hits)
		s.count(ctx, hits)
	}

	for i := range hits {
		if hits[i].err != nil {
			return nil, status.Error(codes.Unavailable, hits[i].err.Error())
		}
		if hits[i].limit != nil && hits[i].hits > 0 && !hits[i].isRefund {
			s.metrics.countHits(domain, &hits[i])
		}
	}
	return s.respond(hits), nil
}

// check validates a request independently of the configured limits.
func check(r *pb.RateLimitRequest) error {
	reject := func(format string, args ...any) error { return status.Errorf(codes.InvalidArgument, format, args...) }

	switch n := len(r.GetDescriptors()); {
	case r.GetDomain() == "":
		return reject("the domain is empty")
	case n == 0:
		return reject("there are no descriptors")
	case n > maxDescriptors:
		return reject("there are %d descriptors, but the limit is %d", n, maxDescriptors)
	}

	for i, d := range r.GetDescriptors() {
		if n := len(d.GetEntries()); n > maxEntries {
			return reject("descriptor %d has %d entries, but the limit is %d", i+1, n, maxEntries)
		}
		for _, e := range d.GetEntries() {
			if n := len(e.GetKey()) + len(e.GetValue()); n > maxEntryBytes {
				return reject("descriptor %d has an entry with %d bytes, but the limit is %d", i+1, n, maxEntryBytes)
			}
		}
	}
	return nil
}

// read looks up a descriptor's limit. The addend is the request's default hit count.
func (h *hit) read(domain *config.API, d *common.RateLimitDescriptor, addend uint32) error {
	h.hits = uint64(max(addend, 1))
	if override := d.GetHitsAddend(); override != nil {
		h.hits = override.GetValue()
	}
	h.isRefund = d.GetIsNegativeHits()

	h.entries = make([][2]string, len(d.GetEntries()))
	for i, e := range d.GetEntries() {
		h.entries[i] = [2]string{e.GetKey(), e.GetValue()}
	}

	h.request = quota.Request{Owner: domain.Key, Caller: h}
	if d.GetLimit() != nil {
		return h.applyOverride(d.GetLimit())
	}

	h.descriptor, h.caller = domain.Limits.Find(h.entries, nil)
	if h.descriptor == nil || h.descriptor.Limit.Unlimited {
		return nil
	}
	return h.prepare(h.descriptor.Limit.Rule, h.descriptor.Limit.Unit, h.descriptor.Limit.Max)
}

// applyOverride applies a descriptor's limit override.
func (h *hit) applyOverride(override *common.RateLimitDescriptor_RateLimitOverride) error {
	unit, known := unitNames[override.GetUnit().String()]
	if !known {
		return status.Errorf(codes.InvalidArgument, "a descriptor's limit has an unknown unit: %s", override.GetUnit())
	}
	if m := override.GetUnitMultiplier(); m != nil && m.GetValue() != 1 {
		return status.Errorf(codes.Unimplemented, "a descriptor's limit has unit_multiplier %d; only 1 is supported",
			m.GetValue())
	}

	h.override = strconv.FormatUint(uint64(override.GetRequestsPerUnit()), 10)
	prefix := append([]byte(h.override), ' ')
	h.caller = config.AppendEntries(prefix, h.entries)
	return h.prepare(config.OwnLimit(unit), unit, override.GetRequestsPerUnit())
}

// prepare prepares the quota request that counts the hits.
func (h *hit) prepare(rule, unit string, limit uint32) error {
	h.limit = &pb.RateLimitResponse_RateLimit{RequestsPerUnit: limit, Unit: units[unit]}
	if h.descriptor != nil {
		h.limit.Name = h.descriptor.Limit.Name
	}
	h.seconds = int64(config.LimitSeconds[unit])
	h.request.Endpoint = rule
	if h.isRefund {
		return nil
	}

	cost := h.hits
	if cost > uint64(limit) { // will be rejected anyway; a limit of 0 is stored as 1
		cost = max(uint64(limit), 1) + 1
	}
	if cost > quota.MaxUnits {
		return status.Errorf(codes.InvalidArgument, "hits_addend is %d, but the limit is %d", h.hits, quota.MaxUnits)
	}
	h.request.Units = uint32(cost)
	return nil
}

// dropReplaced drops each limit that is replaced by another limit in the same request.
func dropReplaced(hits []hit) {
	for i := range hits {
		if hits[i].descriptor == nil {
			continue
		}
		for _, name := range hits[i].descriptor.Limit.Replaces {
			for k := range hits {
				if other := hits[k].descriptor; other != nil && other.Limit.Name == name && !other.Limit.Unlimited {
					hits[k].limit = nil
				}
			}
		}
	}
}

// count decides all hits in a request concurrently.
func (s *Service) count(ctx context.Context, hits []hit) {
	var wg sync.WaitGroup
	requests := make([]*quota.Request, 0, len(hits))
	counted := make([]*hit, 0, len(hits))

	for i := range hits {
		switch h := &hits[i]; {
		case h.limit == nil:
		case h.isRefund || h.hits == 0:
			wg.Go(func() { h.err = s.readStatus(ctx, h) })
		default:
			requests = append(requests, &h.request)
			counted = append(counted, h)
		}
	}

	s.Quota.TakeEach(requests, func(i int, v quota.Verdict, err error) { s.recordVerdict(counted[i], v, err) })
	wg.Wait()
}

// recordVerdict records a descriptor's verdict.
func (s *Service) recordVerdict(h *hit, v quota.Verdict, err error) {
	h.over = !v.Admitted
	h.err = err
	if h.over || h.err != nil {
		return
	}

	var buf [1]quota.Standing
	for _, st := range s.Quota.Standings(&h.request, buf[:0]) {
		if st.Known || st.ResetMillis > 0 {
			h.left = st.Remaining
			return
		}
	}
	h.left = h.remaining(s.Reading(&h.request, s.Clock().UnixMilli()))
}

// readStatus reads a limit's status, after refunding any negative hits. The limit counts as exceeded if the current
// window has rejected a request.
func (s *Service) readStatus(ctx context.Context, h *hit) error {
	ctx, cancel := context.WithTimeout(ctx, s.Wait)
	defer cancel()

	now, err := s.Now(ctx)
	if err != nil {
		return err
	}

	r := s.Reading(&h.request, now)
	if h.isRefund && h.hits > 0 && r.Window != 0 && r.Phase != quota.Exhausted {
		if err := s.Quota.GiveBack(ctx, &h.request, r.Window, h.hits); err != nil {
			return err
		}
		if now, err = s.Now(ctx); err != nil {
			return err
		}
		r = s.Reading(&h.request, now)
	}

	h.over = r.Window != 0 && r.Phase == quota.Exhausted
	h.left = h.remaining(r)
	return nil
}

// remaining returns a lower bound on the remaining units. Leased units are excluded because they may already be
// spent.
func (h *hit) remaining(r quota.Reading) uint64 { return r.For(h.override).Unleased() }

// respond combines the verdicts. The request is over its limit if any ordinary descriptor is over its limit, or
// if all the descriptors in quota mode are over theirs.
func (s *Service) respond(hits []hit) *pb.RateLimitResponse {
	response := &pb.RateLimitResponse{
		OverallCode: pb.RateLimitResponse_OK,
		Statuses:    make([]*pb.RateLimitResponse_DescriptorStatus, len(hits)),
	}
	now := s.Clock().Unix()
	var nearest *pb.RateLimitResponse_DescriptorStatus
	var rejected bool
	var inQuotaMode, rejectedInQuotaMode int

	for i := range hits {
		h := &hits[i]
		result := &pb.RateLimitResponse_DescriptorStatus{Code: pb.RateLimitResponse_OK}
		response.Statuses[i] = result
		if h.limit == nil {
			if h.descriptor != nil && h.descriptor.Limit.Unlimited {
				result.LimitRemaining = math.MaxUint32
			}
			continue
		}

		result.CurrentLimit = h.limit
		result.DurationUntilReset = &durationpb.Duration{Seconds: h.seconds - now%h.seconds}
		if !h.over {
			result.LimitRemaining = uint32(min(h.left, uint64(h.limit.GetRequestsPerUnit())))
		}

		quotaMode := h.descriptor != nil && h.descriptor.QuotaMode
		if quotaMode {
			inQuotaMode++
		}
		over := h.over && (h.descriptor == nil || !h.descriptor.Limit.Shadow)
		if over {
			result.Code = pb.RateLimitResponse_OVER_LIMIT
			if quotaMode {
				rejectedInQuotaMode++
			}
		}

		switch {
		case over && !quotaMode:
			rejected = true
			nearest = result
		case nearest == nil:
			nearest = result
		case !rejected && result.GetLimitRemaining() < nearest.GetLimitRemaining():
			nearest = result
		}
	}

	allQuotasOver := inQuotaMode > 0 && inQuotaMode == rejectedInQuotaMode
	if rejected || allQuotasOver {
		response.OverallCode = pb.RateLimitResponse_OVER_LIMIT
	}

	if s.Headers && nearest != nil {
		response.ResponseHeadersToAdd = headers(nearest)
	}
	return response
}

// headers returns the RateLimit headers for the limit that is closest to exhaustion.
func headers(nearest *pb.RateLimitResponse_DescriptorStatus) []*core.HeaderValue {
	return []*core.HeaderValue{
		{Key: "RateLimit-Limit", Value: strconv.FormatUint(uint64(nearest.GetCurrentLimit().GetRequestsPerUnit()), 10)},
		{Key: "RateLimit-Remaining", Value: strconv.FormatUint(uint64(nearest.GetLimitRemaining()), 10)},
		{Key: "RateLimit-Reset", Value: strconv.FormatInt(nearest.GetDurationUntilReset().GetSeconds(), 10)},
	}
}

// units maps configured unit names to their response values. unitNames maps an override's unit to the
// configured name.
var (
	units = map[string]pb.RateLimitResponse_RateLimit_Unit{
		"second": pb.RateLimitResponse_RateLimit_SECOND,
		"minute": pb.RateLimitResponse_RateLimit_MINUTE,
		"hour":   pb.RateLimitResponse_RateLimit_HOUR,
		"day":    pb.RateLimitResponse_RateLimit_DAY,
		"week":   pb.RateLimitResponse_RateLimit_WEEK,
		"month":  pb.RateLimitResponse_RateLimit_MONTH,
		"year":   pb.RateLimitResponse_RateLimit_YEAR,
	}
	unitNames = func() map[string]string {
		names := map[string]string{}
		for name, unit := range units {
			names[unit.String()] = name
		}
		return names
	}()
)
