package node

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
	// usageBatch is the largest number of records in a request, which is Lago's limit. usageAhead is the
	// largest number in memory.
	usageBatch = 100
	usageAhead = 100 * usageBatch
	// usageLook is the time between two looks for new records. After a failure, the pause doubles up to
	// usageInterval.
	usageLook     = time.Second
	usageInterval = time.Minute
	// usageRetryAfter is the longest Retry-After that the node honors, so that a wrong value cannot stop billing.
	usageRetryAfter = time.Hour
	// usageTimeout limits an attempt.
	usageTimeout = 30 * time.Second
)

// usageLog is what the webhook for usage needs of the store; see store.Store.
type usageLog interface {
	UnsentUsage(n int) ([]usage.Record, error)
	ConfirmUsage(ctx context.Context, last *usage.Record) error
}

// usageHook brings usage records to a URL, at least once each, in the order of the log.
type usageHook struct {
	receiver
	log          usageLog
	cluster      func() string // returns the cluster's ID
	logger       *slog.Logger
	look         time.Duration
	failures     prometheus.Counter
	failingSince prometheus.Gauge
	fails        bool // since the newest attempt
}

func newUsageHook(to receiver, from usageLog, cluster func() string, logger *slog.Logger, reg prometheus.Registerer) *usageHook {
	h := &usageHook{
		receiver: to, log: from, cluster: cluster, logger: logger, look: usageLook,
		failures: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tollgate_usage_webhook_failures_total", Help: "Failed attempts to send usage records to --usage-webhook.",
		}),
		failingSince: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "tollgate_usage_webhook_failing_since_seconds", Help: "Unix time since when --usage-webhook has confirmed no usage records, although there are some; 0 if all is well, and on nodes that do not lead.",
		}),
	}
	reg.MustRegister(h.failures, h.failingSince)
	return h
}

// openUsageHook starts to send usage records, if there is a receiver.
func (n *Node) openUsageHook() (func(context.Context) error, error) {
	if n.cfg.UsageWebhook == "" {
		return nil, nil
	}
	key, err := signingKey("usage-webhook-key-file", n.cfg.UsageWebhookKeyFile)
	if err != nil {
		return nil, err
	}
	to := newReceiver(n.cfg.UsageWebhook, key, usageTimeout)
	if to.token, err = bearerToken("usage-webhook-token-file", n.cfg.UsageWebhookTokenFile); err != nil {
		return nil, err
	}
	h := newUsageHook(to, n.store, n.store.ClusterID, n.cfg.Logger, n.registry)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		h.run(ctx)
	}()
	return func(context.Context) error {
		cancel()
		<-done
		return nil
	}, nil
}

// run sends records until ctx ends.
func (h *usageHook) run(ctx context.Context) {
	pause, requested := h.look, time.Duration(0)
	for {
		t := time.NewTimer(max(pause, requested))
		select {
		case <-ctx.Done():
			t.Stop()
			return
		case <-t.C:
		}
		n, err := h.sendAll(ctx)
		h.note(err)
		requested = retryAfter(err, usageRetryAfter)
		switch {
		case err != nil:
			if pause = min(max(2*pause, h.look), usageInterval); ctx.Err() == nil {
				h.logger.Warn("usage records were not brought to --usage-webhook; the node tries again", "error", err, "pause", max(pause, requested).String())
			}
		case n == usageAhead: // there are more
			pause = 0
		default:
			pause = h.look
		}
	}
}

// note counts the result of an attempt.
func (h *usageHook) note(err error) {
	switch {
	case err == nil:
		h.failingSince.Set(0)
	case !h.fails:
		h.failingSince.SetToCurrentTime()
	}
	if h.fails = err != nil; h.fails {
		h.failures.Inc()
	}
}

// sendAll sends the next records in batches, and returns their number.
func (h *usageHook) sendAll(ctx context.Context) (int, error) {
	list, err := h.log.UnsentUsage(usageAhead)
	if err != nil {
		return 0, err
	}
	for batch := range slices.Chunk(list, usageBatch) {
		if err := h.send(ctx, batch); err != nil {
			return 0, err
		}
		h.note(nil)
	}
	return len(list), nil
}

// send sends one batch.
func (h *usageHook) send(ctx context.Context, list []usage.Record) error {
	events := make([]api.UsageEvent, len(list))
	for i := range list {
		events[i] = newUsageEvent(&list[i], h.cluster())
	}
	body, err := json.Marshal(events)
	if err != nil {
		return err
	}
	if err := h.post(ctx, "application/cloudevents-batch+json", body); err != nil {
		return err
	}
	if err := h.log.ConfirmUsage(ctx, &list[len(list)-1]); err != nil {
		return fmt.Errorf("the receiver has them, and gets them once more: %w", err)
	}
	return nil
}

// newUsageEvent returns a record as a CloudEvent. Its ID is the same at each attempt and from each node.
func newUsageEvent(r *usage.Record, cluster string) api.UsageEvent {
	e := api.UsageEvent{
		SpecVersion: "1.0", ID: r.EventID(cluster), Source: "tollgate/" + cluster, Type: "tollgate.usage",
		Subject: r.Who(), Time: r.EventTime(), ContentType: "application/json",
		Data: api.UsageRecord{
			Domain: r.Domain, Series: r.Series(), Condition: admin.NewUsageLimit(r.Name), Meter: r.Meter, Caller: r.Who(),
			Begin: r.Begin(), End: r.End(), Units: r.Units, Lost: r.Lost, Late: r.Late,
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
