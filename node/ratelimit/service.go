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
	// The left channel is closed when the leaving flag is set.
	left chan struct{}
}

// New returns a service with no limits.
func New(cfg Config) *Service {
	s := &Service{Config: cfg, metrics: newMetrics(cfg.Registerer, cfg.MetricsLimits), left: make(chan struct{})}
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
	s.metrics.keep(byName)
}

// SetOpen enables or disables request handling.
func (s *Service) SetOpen(open bool) { s.open.Store(open) }

// Leave fails health checks and ends streams. Individual requests are still served.
func (s *Service) Leave() {
	if s.leaving.CompareAndSwap(false, true) {
		close(s.left)
	}
}

// Ready reports whether clients should send requests to this node.
func (s *Service) Ready() bool { return s.open.Load() && !s.leaving.Load() }

// hit is one descriptor in a request, together with its result. It also serves as the caller in its
// quota.Request.
type hit struct {
	entries [][2]string
	// found is the configured limit, or nil if none matches or the descriptor overrides it.
	found *config.Descriptor
	// limit is the effective limit, if any.
	limit   *pb.RateLimitResponse_RateLimit
	seconds int64
	hits    uint64
	// returns is true for negative hits, which are refunded.
	returns bool
	call    quota.Request
	caller  []byte
	own     string

	over bool
	left uint64
	err  error
}

func (h *hit) CallerBy(quota.By) []byte { return h.caller }
func (h *hit) CallerPlan(string) string { return h.own }

// ShouldRateLimit implements RateLimitService. Each descriptor has its own verdict.
func (s *Service) ShouldRateLimit(ctx context.Context, r *pb.RateLimitRequest) (*pb.RateLimitResponse, error) {
	response, err := s.decide(ctx, r)
	s.metrics.responded(response, err)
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
		replace(hits)
		s.count(ctx, hits)
	}
	for i := range hits {
		if hits[i].err != nil {
			return nil, status.Error(codes.Unavailable, hits[i].err.Error())
		}
		if hits[i].limit != nil && hits[i].hits > 0 && !hits[i].returns {
			s.metrics.counted(domain, &hits[i])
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
	if own := d.GetHitsAddend(); own != nil {
		h.hits = own.GetValue()
	}
	h.returns = d.GetIsNegativeHits()
	h.entries = make([][2]string, len(d.GetEntries()))
	for i, e := range d.GetEntries() {
		h.entries[i] = [2]string{e.GetKey(), e.GetValue()}
	}
	h.call = quota.Request{Owner: domain.Key, Caller: h}
	if d.GetLimit() != nil {
		return h.applyOverride(d.GetLimit())
	}
	h.found, h.caller = domain.Limits.Find(h.entries, nil)
	if h.found == nil || h.found.Limit.Unlimited {
		return nil
	}
	return h.take(h.found.Limit.Rule, h.found.Limit.Unit, h.found.Limit.Max)
}

// applyOverride applies a descriptor's limit override.
func (h *hit) applyOverride(own *common.RateLimitDescriptor_RateLimitOverride) error {
	unit := own.GetUnit().String()
	unit, known := unitNames[unit]
	if !known {
		return status.Errorf(codes.InvalidArgument, "a descriptor's limit has an unknown unit: %s", own.GetUnit())
	}
	if m := own.GetUnitMultiplier(); m != nil && m.GetValue() != 1 {
		return status.Errorf(codes.Unimplemented, "a descriptor's limit has unit_multiplier %d; only 1 is supported", m.GetValue())
	}
	h.own = strconv.FormatUint(uint64(own.GetRequestsPerUnit()), 10)
	h.caller = config.AppendEntries(append(append([]byte{}, h.own...), ' '), h.entries)
	return h.take(config.OwnLimit(unit), unit, own.GetRequestsPerUnit())
}

// take prepares the quota request that counts the hits.
func (h *hit) take(rule, unit string, limit uint32) error {
	h.limit = &pb.RateLimitResponse_RateLimit{RequestsPerUnit: limit, Unit: units[unit]}
	if h.found != nil {
		h.limit.Name = h.found.Limit.Name
	}
	h.seconds = int64(config.LimitSeconds[unit])
	h.call.Endpoint = rule
	cost := h.hits
	if h.returns {
		return nil
	}
	if cost > uint64(limit) { // will be rejected anyway; a limit of 0 is stored as 1
		cost = max(uint64(limit), 1) + 1
	}
	if cost > quota.MaxUnits {
		return status.Errorf(codes.InvalidArgument, "hits_addend is %d, but the limit is %d", h.hits, quota.MaxUnits)
	}
	h.call.Units = uint32(cost)
	return nil
}

// replace drops each limit that is replaced by another limit in the same request.
func replace(hits []hit) {
	for i := range hits {
		if hits[i].found == nil {
			continue
		}
		for _, name := range hits[i].found.Limit.Replaces {
			for k := range hits {
				if of := hits[k].found; of != nil && of.Limit.Name == name && !of.Limit.Unlimited {
					hits[k].limit = nil
				}
			}
		}
	}
}

// count decides all hits in a request concurrently.
func (s *Service) count(ctx context.Context, hits []hit) {
	var wg sync.WaitGroup
	calls, of := make([]*quota.Request, 0, len(hits)), make([]*hit, 0, len(hits))
	for i := range hits {
		switch h := &hits[i]; {
		case h.limit == nil:
		case h.returns || h.hits == 0:
			wg.Go(func() { h.err = s.look(ctx, h) })
		default:
			calls, of = append(calls, &h.call), append(of, h)
		}
	}
	s.Quota.TakeEach(calls, func(i int, v quota.Verdict, err error) { s.decided(of[i], v, err) })
	wg.Wait()
}

// decided records a descriptor's verdict.
func (s *Service) decided(h *hit, v quota.Verdict, err error) {
	h.over, h.err = !v.Admitted, err
	if h.over || h.err != nil {
		return
	}
	var few [1]quota.Standing
	for _, st := range s.Quota.Standings(&h.call, few[:0]) {
		if st.Known || st.ResetMillis > 0 {
			h.left = st.Remaining
			return
		}
	}
	h.left = h.remaining(s.Reading(&h.call, s.Clock().UnixMilli()))
}

// look reads a limit's status, after refunding any negative hits. The limit counts as exceeded if the current
// window has rejected a request.
func (s *Service) look(ctx context.Context, h *hit) error {
	ctx, cancel := context.WithTimeout(ctx, s.Wait)
	defer cancel()
	now, err := s.Now(ctx)
	if err != nil {
		return err
	}
	r := s.Reading(&h.call, now)
	if h.returns && h.hits > 0 && r.Window != 0 && r.Phase != quota.Exhausted {
		if err := s.Quota.GiveBack(ctx, &h.call, r.Window, h.hits); err != nil {
			return err
		}
		if now, err = s.Now(ctx); err != nil {
			return err
		}
		r = s.Reading(&h.call, now)
	}
	h.over, h.left = r.Window != 0 && r.Phase == quota.Exhausted, h.remaining(r)
	return nil
}

// remaining returns a lower bound on the remaining units. Leased units are excluded because they may already be
// spent.
func (h *hit) remaining(r quota.Reading) uint64 { return r.For(h.own).Unleased() }

// respond combines the verdicts. The request is over its limit if any ordinary descriptor is over its limit, or
// if all the descriptors in quota mode are over theirs.
func (s *Service) respond(hits []hit) *pb.RateLimitResponse {
	response := &pb.RateLimitResponse{OverallCode: pb.RateLimitResponse_OK, Statuses: make([]*pb.RateLimitResponse_DescriptorStatus, len(hits))}
	now := s.Clock().Unix()
	var nearest *pb.RateLimitResponse_DescriptorStatus
	rejected, inQuotaMode, rejectedInQuotaMode := false, 0, 0
	for i := range hits {
		h := &hits[i]
		one := &pb.RateLimitResponse_DescriptorStatus{Code: pb.RateLimitResponse_OK}
		response.Statuses[i] = one
		if h.limit == nil {
			if h.found != nil && h.found.Limit.Unlimited {
				one.LimitRemaining = math.MaxUint32
			}
			continue
		}
		one.CurrentLimit = h.limit
		one.DurationUntilReset = &durationpb.Duration{Seconds: h.seconds - now%h.seconds}
		if !h.over {
			one.LimitRemaining = uint32(min(h.left, uint64(h.limit.GetRequestsPerUnit())))
		}
		quotaMode := h.found != nil && h.found.QuotaMode
		if quotaMode {
			inQuotaMode++
		}
		over := h.over && (h.found == nil || !h.found.Limit.Shadow)
		if over {
			one.Code = pb.RateLimitResponse_OVER_LIMIT
			if quotaMode {
				rejectedInQuotaMode++
			}
		}
		if over && !quotaMode || nearest == nil || !rejected && one.GetLimitRemaining() < nearest.GetLimitRemaining() {
			nearest = one
		}
		rejected = rejected || over && !quotaMode
	}
	if rejected || inQuotaMode > 0 && inQuotaMode == rejectedInQuotaMode {
		response.OverallCode = pb.RateLimitResponse_OVER_LIMIT
	}
	if s.Headers && nearest != nil {
		response.ResponseHeadersToAdd = headers(nearest)
	}
	return response
}

// headers returns the RateLimit headers for the limit that is closest to exhaustion.
func headers(of *pb.RateLimitResponse_DescriptorStatus) []*core.HeaderValue {
	return []*core.HeaderValue{
		{Key: "RateLimit-Limit", Value: strconv.FormatUint(uint64(of.GetCurrentLimit().GetRequestsPerUnit()), 10)},
		{Key: "RateLimit-Remaining", Value: strconv.FormatUint(uint64(of.GetLimitRemaining()), 10)},
		{Key: "RateLimit-Reset", Value: strconv.FormatInt(of.GetDurationUntilReset().GetSeconds(), 10)},
	}
}

// units maps configured unit names to their response values. unitNames maps an override's unit to the
// configured name.
var (
	units = map[string]pb.RateLimitResponse_RateLimit_Unit{
		"second": pb.RateLimitResponse_RateLimit_SECOND, "minute": pb.RateLimitResponse_RateLimit_MINUTE,
		"hour": pb.RateLimitResponse_RateLimit_HOUR, "day": pb.RateLimitResponse_RateLimit_DAY, "week": pb.RateLimitResponse_RateLimit_WEEK,
		"month": pb.RateLimitResponse_RateLimit_MONTH, "year": pb.RateLimitResponse_RateLimit_YEAR,
	}
	unitNames = func() map[string]string {
		names := map[string]string{}
		for name, unit := range units {
			names[unit.String()] = name
		}
		return names
	}()
)
