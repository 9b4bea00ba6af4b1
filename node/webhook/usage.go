package webhook

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/usage"
)

const (
	// usageBatch is the maximum number of records per request, which is Lago's limit. usageAhead is the maximum
	// number of records held in memory.
	usageBatch = 100
	usageAhead = 100 * usageBatch
	// usagePollInterval is how often the sender checks for new records. After a failure, it backs off
	// exponentially up to usageMaxBackoff.
	usagePollInterval = time.Second
	usageMaxBackoff   = time.Minute
	// usageRetryAfter is the longest Retry-After that the node honors, so that a wrong value cannot stop billing.
	usageRetryAfter = time.Hour
	// usageTimeout is the timeout for one attempt.
	usageTimeout = 30 * time.Second
)

// UsageLog is the source of usage records, implemented by store.Store. Only the goroutine in Run calls it.
type UsageLog interface {
	UnsentUsage(n int) ([]usage.Record, error)
	ConfirmUsage(ctx context.Context, last *usage.Record) error
}

// UsageSender delivers usage records to a URL at least once, in log order.
type UsageSender struct {
	receiver
	log          UsageLog
	clusterID    func() string // returns the cluster's ID
	logger       *slog.Logger
	pollInterval time.Duration
	failures     prometheus.Counter
	failingSince prometheus.Gauge
	failing      bool // whether the latest attempt failed
}

// UsageConfig configures a UsageSender.
type UsageConfig struct {
	URL string
	// Key signs each request and Token is sent as a bearer token. Both are optional.
	Key   []byte
	Token string
	Log   UsageLog
	// ClusterID returns the cluster's ID, which is part of each event.
	ClusterID func() string
	Logger    *slog.Logger
	Registry  prometheus.Registerer
}

// NewUsageSender returns a sender and registers its metrics. Call Run to start it.
func NewUsageSender(cfg UsageConfig) *UsageSender {
	to := newReceiver(cfg.URL, cfg.Key, usageTimeout)
	to.token = cfg.Token

	s := &UsageSender{
		receiver:     to,
		log:          cfg.Log,
		clusterID:    cfg.ClusterID,
		logger:       cfg.Logger,
		pollInterval: usagePollInterval,
		failures: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tollgate_usage_webhook_failures_total",
			Help: "Failed attempts to send usage records to --usage-webhook.",
		}),
		failingSince: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "tollgate_usage_webhook_failing_since_seconds",
			Help: "Unix time since which usage records have been waiting for --usage-webhook to accept them. " +
				"It is 0 when delivery works, and on followers.",
		}),
	}

	cfg.Registry.MustRegister(s.failures, s.failingSince)
	return s
}

// Run sends records until ctx is canceled.
func (s *UsageSender) Run(ctx context.Context) {
	delay := s.pollInterval
	requested := time.Duration(0)
	for {
		t := time.NewTimer(max(delay, requested))
		select {
		case <-ctx.Done():
			t.Stop()
			return
		case <-t.C:
		}

		n, err := s.sendAll(ctx)
		s.recordAttempt(err)
		requested = retryAfter(err, usageRetryAfter)

		switch {
		case err != nil:
			delay = min(max(2*delay, s.pollInterval), usageMaxBackoff)
			if ctx.Err() == nil {
				s.logger.Warn("cannot deliver usage records to --usage-webhook; retrying",
					"error", err, "pause", max(delay, requested).String())
			}
		case n == usageAhead: // there are more
			delay = 0
		default:
			delay = s.pollInterval
		}
	}
}

// recordAttempt updates the metrics after an attempt.
func (s *UsageSender) recordAttempt(err error) {
	switch {
	case err == nil:
		s.failingSince.Set(0)
	case !s.failing:
		s.failingSince.SetToCurrentTime()
	}

	s.failing = err != nil
	if s.failing {
		s.failures.Inc()
	}
}

// sendAll sends the next records in batches and returns how many it sent.
func (s *UsageSender) sendAll(ctx context.Context) (int, error) {
	list, err := s.log.UnsentUsage(usageAhead)
	if err != nil {
		return 0, err
	}

	for batch := range slices.Chunk(list, usageBatch) {
		if err := s.send(ctx, batch); err != nil {
			return 0, err
		}
		s.recordAttempt(nil)
	}
	return len(list), nil
}

// send posts one batch and marks it as delivered.
func (s *UsageSender) send(ctx context.Context, list []usage.Record) error {
	events := make([]api.UsageEvent, len(list))
	for i := range list {
		events[i] = newUsageEvent(&list[i], s.clusterID())
	}
	body, err := json.Marshal(events)
	if err != nil {
		return err
	}

	if err := s.post(ctx, "application/cloudevents-batch+json", body); err != nil {
		return err
	}
	if err := s.log.ConfirmUsage(ctx, &list[len(list)-1]); err != nil {
		return fmt.Errorf("the receiver accepted them, but will get them again: %w", err)
	}
	return nil
}

// newUsageEvent converts a record to a CloudEvent whose ID is stable across retries and nodes.
func newUsageEvent(r *usage.Record, cluster string) api.UsageEvent {
	e := api.UsageEvent{
		SpecVersion: "1.0",
		ID:          r.EventID(cluster),
		Source:      "tollgate/" + cluster,
		Type:        "tollgate.usage",
		Subject:     r.CallerName(),
		Time:        r.EventTime(),
		ContentType: "application/json",
		Data: api.UsageRecord{
			Domain:    r.Owner,
			Series:    r.Series(),
			Condition: admin.NewUsageLimit(r.Name),
			Meter:     r.Meter,
			Caller:    r.CallerName(),
			KeyPrefix: r.Key.Prefix,
			Begin:     r.Begin(),
			End:       r.End(),
			Units:     r.Units,
			Lost:      r.Lost,
			Late:      r.Late,
			Prepaid:   r.Name.Prepaid,
		},
	}

	if c := r.Consumer; c != nil {
		e.Data.Consumer = &api.UsageConsumer{Name: c.Name, Plan: c.Plan, Labels: map[string]string{}}
		for _, l := range c.Labels {
			e.Data.Consumer.Labels[l.Name] = l.Value
		}
	}
	return e
}
