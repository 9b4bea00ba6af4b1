package node

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/webhook"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/quota"
)

// Bounds on event delivery. Excess events are dropped and counted, so that a slow receiver cannot delay the
// Raft log.
const (
	eventQueue = 1024
	// maxRecentEvents is the number of events kept in memory.
	maxRecentEvents = 1000
	// maxEventLogsPerSecond is the maximum number of events logged per second.
	maxEventLogsPerSecond = 10
)

// events distributes quota events and warnings about expiring keys to the leader's log, a metric, admin API
// subscribers and the webhook.
type events struct {
	isLeader func() bool
	// callerName returns the consumer ID or label value that an event is about, or "".
	callerName func(*quota.Event) string
	readings   func(key string, now int64) []quota.Reading
	units      func() *currency.Index
	logger     *slog.Logger
	alerts     prometheus.Counter
	dropped    prometheus.Counter
	queue      chan quota.Event
	keys       chan catalog.ExpiringKey
	hook       *webhook.EventSender // nil if no webhook is configured

	mu        sync.Mutex
	listeners map[chan api.Event]bool
	// sharedUntil lists the APIs and products with a limit that has had more than maxCallers callers, and says when
	// their shared windows end.
	sharedUntil map[string]time.Time
	// recent contains the latest events, oldest first.
	recent []api.RecentEvent
	// secondBegan and linesInSecond rate-limit the log lines.
	secondBegan   time.Time
	linesInSecond int
}

func newEvents(
	st *store.Store,
	units func() *currency.Index,
	logger *slog.Logger,
	reg prometheus.Registerer,
	hook *webhook.EventSender,
) *events {
	e := &events{
		isLeader:    st.IsLeader,
		callerName:  st.NameAlerted,
		readings:    st.Readings,
		sharedUntil: map[string]time.Time{},
		units:       units,
		logger:      logger,
		hook:        hook,
		queue:       make(chan quota.Event, eventQueue),
		keys:        make(chan catalog.ExpiringKey, eventQueue),
		listeners:   map[chan api.Event]bool{},
		alerts: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tollgate_quota_alerts_total",
			Help: "Quota windows that reached an alert threshold (leader only). The log and /v1/events identify them.",
		}),
		dropped: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tollgate_events_dropped_total",
			Help: "Events that a subscriber or the webhook missed because it or the node was too slow.",
		}),
	}
	reg.MustRegister(e.alerts, e.dropped)
	return e
}

// openEvents starts event delivery.
func (n *Node) openEvents() (stopFunc, error) {
	var hook *webhook.EventSender
	if url := n.cfg.EventWebhook; url != "" {
		key, err := signingKey("event-webhook-key-file", n.cfg.EventWebhookKeyFile)
		if err != nil {
			return nil, err
		}
		hook = webhook.NewEventSender(url, key, n.cfg.Logger)
	}
	n.events = newEvents(n.store, n.units.Load, n.cfg.Logger, n.registry, hook)
	n.registry.MustRegister(&n.losses)

	tasks := []func(context.Context){n.events.run, n.publishKeyWarnings, n.watchLosses, n.tickNewTerms}
	if hook != nil {
		tasks = append(tasks, hook.Run, func(ctx context.Context) { n.deliverKeyWarnings(ctx, hook) })
	}
	stop := runInBackground(tasks...)

	n.store.OnKeyExpiring(func(k catalog.ExpiringKey) {
		if n.currentPhase() != serving { // as below
			return
		}
		select {
		case n.events.keys <- k:
		default:
			n.events.dropped.Inc()
		}
	})
	n.store.OnQuotaEvents(func(list []quota.Event) {
		if n.currentPhase() == serving { // skip old events that are replayed while catching up
			n.events.enqueue(list)
		}
	})
	return stop, nil
}

// enqueue queues events. It must not block, because it is called while a log entry is being applied.
func (e *events) enqueue(list []quota.Event) {
	for _, event := range list {
		select {
		case e.queue <- event:
		default:
			e.dropped.Inc()
		}
	}
}

// run publishes queued events until ctx is canceled.
func (e *events) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case event := <-e.queue:
			e.publish(event)
		case k := <-e.keys:
			e.publishKey(k)
		}
	}
}

// broadcast adds an event to the recent ones, and passes it to the subscribers.
func (e *events) broadcast(event api.Event) {
	e.mu.Lock()
	defer e.mu.Unlock()

	if len(e.recent) == maxRecentEvents {
		e.recent = append(e.recent[:0], e.recent[maxRecentEvents/10:]...)
	}
	e.recent = append(e.recent, api.RecentEvent{At: time.Now().Unix(), Event: event})

	for l := range e.listeners {
		select {
		case l <- event:
		default:
			e.dropped.Inc()
		}
	}
}

func (e *events) publish(source quota.Event) {
	if source.Low != nil {
		e.publishLowBalance(&source)
		return
	}

	event := newEvent(source, e.callerName(&source))
	event.Unit = e.units().OfName(source.Owner, source.Name)
	exceedsMaxCallers := source.Percent == 0
	if exceedsMaxCallers {
		e.noteShared(source.Owner, time.UnixMilli(source.Ends))
	}
	e.broadcast(event)

	if !e.isLeader() { // every node sees the event, but only the leader logs it and calls the webhook
		return
	}
	if exceedsMaxCallers {
		e.logger.Warn("a quota has exceeded maxCallers; new callers share a counter and may be rejected early",
			"domain", event.Domain, "endpoint", source.Name.Endpoint, "window", event.Window, "by", event.By,
			"maxUsageQuota", source.Max, "windowEndsAt", event.WindowEndsAt)
		return
	}

	e.alerts.Inc()
	if e.mayLog() {
		e.logAlert(event, source.Name.Endpoint)
	}
	e.sendToWebhook(event)
}

func (e *events) logAlert(event api.Event, endpoint string) {
	attrs := []any{"domain", event.Domain, "endpoint", endpoint, "window", event.Window, "by", event.By}
	if event.Consumer != "" {
		attrs = append(attrs, "consumer", event.Consumer)
	}
	if event.Product != "" {
		attrs = append(attrs, "product", event.Product)
	}
	if event.Caller != "" {
		attrs = append(attrs, "caller", event.Caller)
	}
	attrs = append(attrs, "callerDigest", event.CallerDigest, "percent", event.Percent, "used", event.Used,
		"maxUsageQuota", event.MaxUsageQuota, unitAttr(event.Unit), "windowEndsAt", event.WindowEndsAt)

	e.logger.Warn("a quota reached an alert threshold", attrs...)
}

// sendToWebhook queues an event for the webhook, if one is configured.
func (e *events) sendToWebhook(event api.Event) {
	if e.hook != nil && !e.hook.Enqueue(event) {
		e.dropped.Inc()
	}
}

// unitAttr returns the log attribute for the unit of an event's amounts. Handlers omit it for plain units.
func unitAttr(u config.Unit) slog.Attr {
	if u == config.Plain {
		return slog.Attr{}
	}
	return slog.String("unit", string(u))
}

// list returns the recent events, latest first.
func (e *events) list() []api.RecentEvent {
	if e == nil { // the node is starting
		return []api.RecentEvent{}
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	list := append([]api.RecentEvent{}, e.recent...)
	slices.Reverse(list)
	return list
}

// noteShared remembers that some of an API's callers share a counter, and forgets the windows that have ended.
func (e *events) noteShared(key string, until time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()

	now := time.Now()
	maps.DeleteFunc(e.sharedUntil, func(_ string, ends time.Time) bool { return ends.Before(now) })
	if until.After(e.sharedUntil[key]) {
		e.sharedUntil[key] = until
	}
}

// sharedCounters describes a limit whose callers currently share a counter, or returns "". It only knows about
// events since this node started serving. It names no API, because /readyz needs no token.
func (e *events) sharedCounters() string {
	if e == nil {
		return ""
	}
	e.mu.Lock()
	candidates := maps.Clone(e.sharedUntil)
	e.mu.Unlock()

	var until time.Time
	isShared := func(r quota.Reading) bool { return r.Shared }
	for key, ends := range candidates { // a deploy may have raised maxCallers since the event
		if ends.After(until) && slices.ContainsFunc(e.readings(key, time.Now().UnixMilli()), isShared) {
			until = ends
		}
	}

	if !time.Now().Before(until) {
		return ""
	}
	return fmt.Sprintf("a limit has more callers than maxCallers allows, so new ones share a counter until %s: see the metric tollgate_quota_callers_shared",
		until.UTC().Format(time.RFC3339))
}

// mayLog reports whether another event may be logged in the current second.
func (e *events) mayLog() bool {
	if now := time.Now(); now.Sub(e.secondBegan) >= time.Second {
		e.secondBegan = now
		e.linesInSecond = 0
	}
	e.linesInSecond++
	return e.linesInSecond <= maxEventLogsPerSecond
}

// listen subscribes to new events until stop is called.
func (e *events) listen() (list <-chan api.Event, stop func()) {
	l := make(chan api.Event, eventQueue)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.listeners[l] = true
	return l, func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.listeners, l)
	}
}

// newEvent converts an event to its admin API form. The caller argument is the name that the event's digest was
// computed from, if known.
func newEvent(e quota.Event, caller string) api.Event {
	out := api.Event{
		Type:          eventType(&e),
		Domain:        e.Owner,
		By:            string(e.Name.By),
		Shadow:        e.Name.Shadow,
		Percent:       int(e.Percent),
		Used:          e.Used,
		MaxUsageQuota: e.Max,
		Window:        e.Name.ResetSeconds,
		WindowID:      e.Window,
		WindowEndsAt:  time.UnixMilli(e.Ends).UTC().Format(time.RFC3339),
	}

	if e.Name.Endpoint != "" {
		out.Endpoint = &e.Name.Endpoint
	}
	if e.Name.By == quota.ByAll { // the rate limit service's limits are per caller, and can have any name
		out.Target = quota.TargetOf(e.Name.Endpoint)
	}
	if e.Name.Period.Unit != quota.NoUnit {
		out.Window = e.Name.Period.Unit.String()
	}

	if e.Caller != (quota.Digest{}) {
		out.Caller = caller
		out.CallerDigest = hex.EncodeToString(e.Caller[:])
	}
	if e.Name.By == quota.ByConsumer {
		out.Consumer = caller
		if product, id, ok := strings.Cut(caller, "/"); ok {
			out.Product, out.Consumer = product, id
		}
	}
	return out
}

func eventType(e *quota.Event) string {
	if e.Percent == 0 {
		return "quotaCallers"
	}
	return "quotaAlert"
}

// openUsageHook starts sending usage records if a usage webhook is configured.
func (n *Node) openUsageHook() (stopFunc, error) {
	if n.cfg.UsageWebhook == "" {
		return nil, nil
	}

	key, err := signingKey("usage-webhook-key-file", n.cfg.UsageWebhookKeyFile)
	if err != nil {
		return nil, err
	}
	token, err := bearerToken("usage-webhook-token-file", n.cfg.UsageWebhookTokenFile)
	if err != nil {
		return nil, err
	}

	sender := webhook.NewUsageSender(webhook.UsageConfig{
		URL:       n.cfg.UsageWebhook,
		Key:       key,
		Token:     token,
		Log:       n.store,
		ClusterID: n.store.ClusterID,
		Logger:    n.cfg.Logger,
		Registry:  n.registry,
	})
	return runInBackground(sender.Run), nil
}

// signingKey reads a key file, or returns nil if the file name is empty. Errors refer to the flag named by the
// setting argument.
func signingKey(setting, file string) ([]byte, error) {
	if file == "" {
		return nil, nil
	}
	raw, err := ReadSecretFile(file, maxTokenFileBytes)
	if err != nil {
		return nil, fmt.Errorf("--%s %w", setting, err)
	}
	return bytes.TrimSpace(raw), nil
}

// bearerToken reads and validates a token file, or returns "" if the file name is empty.
func bearerToken(setting, file string) (string, error) {
	token, err := signingKey(setting, file)
	if err != nil || file == "" {
		return "", err
	}

	isInvalid := func(r rune) bool { return r <= ' ' || r > '~' }
	if len(token) == 0 || bytes.ContainsFunc(token, isInvalid) {
		err = fmt.Errorf("--%s %s: must contain only the token, without \"Bearer\", spaces or further lines", setting, file)
	}
	return string(token), err
}

// publishLowBalance publishes the event about a balance that has fallen below its threshold.
func (e *events) publishLowBalance(source *quota.Event) {
	low := source.Low
	event := api.Event{
		Type:       api.EventLowBalance,
		Domain:     source.Owner,
		Consumer:   low.Consumer,
		Balance:    &low.Balance,
		LowBalance: low.Threshold,
		WindowID:   source.Window,
	}
	event.Unit = e.units().OfCost(source.Owner)
	e.broadcast(event)

	if !e.isLeader() {
		return
	}
	if e.mayLog() {
		e.logger.Warn("a prepaid balance is low", "domain", source.Owner, "consumer", low.Consumer,
			"balance", low.Balance, "lowBalance", low.Threshold, unitAttr(event.Unit))
	}
	e.sendToWebhook(event)
}
