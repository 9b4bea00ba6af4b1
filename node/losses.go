package node

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Units become lost through a node's silence, which no log entry announces. Each node therefore looks for them
// periodically, and reports what it finds in a metric and an event.

const (
	// lossInterval is how often a node looks for lost units. With many balances, it rests for lossIdleFactor times as
	// long as the search took, up to maxLossInterval.
	lossInterval    = 2 * time.Second
	lossIdleFactor  = 100
	maxLossInterval = time.Minute
	// termInterval is how often a node checks whether it has become the leader.
	termInterval = 250 * time.Millisecond
)

var lostUnits = prometheus.NewDesc("tollgate_quota_prepaid_lost_units",
	"Units that a prepaid product's balances and allowances have lost with failed nodes, and that have not been refunded.",
	[]string{"domain"}, nil)

// lossGauge exports the result of the latest search, so that a scrape never scans the balances.
type lossGauge struct {
	byProduct atomic.Pointer[map[string]uint64]
}

// Describe implements prometheus.Collector.
func (g *lossGauge) Describe(ch chan<- *prometheus.Desc) { ch <- lostUnits }

// Collect implements prometheus.Collector.
func (g *lossGauge) Collect(ch chan<- prometheus.Metric) {
	latest := g.byProduct.Load()
	if latest == nil {
		return
	}
	for product, units := range *latest {
		ch <- prometheus.MustNewConstMetric(lostUnits, prometheus.GaugeValue, float64(units), product)
	}
}

// lossKey identifies a limit, or a product's balances and allowances if the limit's name is zero.
type lossKey struct {
	owner string
	limit quota.LimitName
}

// foundLosses is the result of one search for lost units.
type foundLosses struct {
	// prepaid has the total of every prepaid product, even if that is zero.
	prepaid map[string]uint64
	// events describes each loss, and keys lists them in a stable order.
	events map[lossKey]api.Event
	keys   []lossKey
}

func (f *foundLosses) add(limit quota.LimitName, event api.Event) {
	key := lossKey{event.Domain, limit}
	event.Type = api.EventLostUnits
	f.events[key] = event
	f.keys = append(f.keys, key)
}

// grownSince returns the events of the losses that are larger than in an earlier search.
func (f *foundLosses) grownSince(earlier foundLosses) (events []api.Event) {
	for _, key := range f.keys {
		if f.events[key].Lost > earlier.events[key].Lost {
			events = append(events, f.events[key])
		}
	}
	return events
}

// watchLosses updates the gauge and publishes an event whenever a loss has grown, until ctx is canceled.
// A new leader reports the outstanding losses again, because its predecessor may have failed before it could.
func (n *Node) watchLosses(ctx context.Context) {
	var seen, reported foundLosses
	wait := lossInterval
	for sleep(ctx, wait) {
		if n.currentPhase() != serving {
			continue
		}

		lost, took := n.findLosses(ctx, seen)
		wait = min(max(lossInterval, lossIdleFactor*took), maxLossInterval)
		n.losses.byProduct.Store(&lost.prepaid)

		for _, event := range lost.grownSince(seen) {
			n.events.broadcast(event)
		}
		seen = lost

		if !n.store.IsLeader() {
			reported = foundLosses{}
			continue
		}
		for _, event := range lost.grownSince(reported) {
			n.events.reportLoss(event)
		}
		reported = lost
	}
}

// findLosses returns the current losses, and how long one search took. Only the leader knows the cluster time between
// log entries, so when it finds a new loss, it writes an entry that lets the followers of an idle cluster see it too.
func (n *Node) findLosses(ctx context.Context, seen foundLosses) (lost foundLosses, took time.Duration) {
	stamp, err := n.store.Stamp() // fails on a follower
	began := time.Now()
	lost = n.lossesAt(stamp.Time)
	took = time.Since(began)
	if err != nil || len(lost.grownSince(seen)) == 0 {
		return lost, took
	}

	if err := n.tick(ctx); err != nil { // this node may be the one that is partitioned
		return seen, took
	}
	return n.lossesAt(0), took
}

// tick commits a command that changes nothing but the time, because it has no origin. It fails on a follower.
func (n *Node) tick(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()

	_, err := n.store.Propose(store.Command{Kind: store.KindAudit, Action: "tick"}).Wait(ctx)
	return err
}

// tickNewTerms writes an entry whenever this node has become the leader while a peer holds units, until ctx is canceled.
// A node's silence is counted from the term's first command, which an idle cluster would otherwise write much later.
func (n *Node) tickNewTerms(ctx context.Context) {
	var handled uint64
	for ; ctx.Err() == nil; sleep(ctx, termInterval) {
		if n.currentPhase() != serving || n.store.Level() < store.Level8 {
			continue
		}

		stamp, err := n.store.Stamp() // fails on a follower
		if err != nil || stamp.Term == handled {
			continue
		}

		_, err = n.cluster.Refresh(ctx) // the previous term's last entries may not be applied yet
		if err == nil && n.peersHoldUnits() {
			err = n.tick(ctx)
		}
		if err == nil {
			handled = stamp.Term
		}
	}
}

func (n *Node) peersHoldUnits() bool {
	for _, member := range n.store.Servers().List {
		if member.ID != n.cfg.ID && n.store.HoldsUnits(member.ID) {
			return true
		}
	}
	return false
}

// lossesAt searches the replica for the losses that deserve an event. Each limit gets its own, because a total would mix
// units, and would count a request once for each of its limits.
func (n *Node) lossesAt(now int64) foundLosses {
	units := n.units.Load()
	found := foundLosses{prepaid: n.store.LostUnits(now), events: map[lossKey]api.Event{}}
	for _, product := range slices.Sorted(maps.Keys(found.prepaid)) {
		found.add(quota.LimitName{}, api.Event{Domain: product, Lost: found.prepaid[product], Unit: units.OfCost(product)})
	}

	for _, loss := range n.store.AllLosses(now) {
		shown := admin.NewLoss(loss, units)
		isRateLimit := shown.Unit == config.Plain && !loss.Limit.IsRecorded() && !loss.Limit.IsCap()
		if isRateLimit { // it recovers before anyone could refund it
			continue
		}

		found.add(loss.Limit.Name(), api.Event{
			Domain:   loss.Owner,
			Endpoint: shown.Endpoint,
			Target:   shown.Target,
			Window:   shown.Window,
			By:       shown.By,
			Lost:     shown.Lost,
			Unit:     shown.Unit,
		})
	}
	return found
}

// reportLoss logs an event about lost units, and sends it to the webhook.
func (e *events) reportLoss(event api.Event) {
	if event.Window == nil {
		e.logger.Warn("prepaid units were lost with a node; list them with `tollgate balance PRODUCT --lost`",
			"domain", event.Domain, "lost", event.Lost)
	} else {
		e.logger.Warn("a limit has lost units with a node; list them with `tollgate quota API`",
			"domain", event.Domain, "window", event.Window, "lost", event.Lost)
	}

	e.sendToWebhook(event)
}
