package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/bench/report"
	"github.com/tollgate/tollgate/bench/rig"
	"github.com/tollgate/tollgate/store/config"
)

// The plan scenarios measure what a paid plan costs: a monthly quota and a rate limit per API key. Their load
// stays within both, because rejections are cheap and would flatter the result. The rate limit is therefore checked by
// probes, which are extra consumers that exceed it in a separate load, and the quota by reading its counters.

// RateLimit allows each consumer Max requests per Per. With a Burst, which must be at least Max, it is a token bucket.
type RateLimit struct {
	Max, Burst uint64
	Per        time.Duration // whole seconds
}

// planDocument returns the native config for an API with the setup's plan. The rig reads errors in the TOAST format.
func (s *Setup) planDocument(key, origin string) ([]byte, error) {
	var limits []object
	for _, q := range s.Quotas {
		limit := object{"max": q.Limit, "per": "month", "by": "consumer"}
		if s.BySuccess {
			limit["statuses"] = "2xx"
		}
		limits = append(limits, limit)
	}
	if l := s.RateLimit; l.Max > 0 {
		limit := object{"max": l.Max, "per": fmt.Sprintf("%ds", l.Per/time.Second), "by": "consumer"}
		if l.Burst > 0 {
			limit["burst"] = l.Burst
		}
		limits = append(limits, limit)
	}

	api := object{
		"backend": origin,
		"auth":    "apiKey",
		"errors":  "toast",
		"routes":  object{pattern(0): object{}, "/**": object{"serve": false}},
	}
	if limits != nil {
		api["limits"] = limits
	}
	return json.Marshal(object{"apis": object{key: api}})
}

// budgets returns the limits that the load must stay within.
func (s *Setup) budgets() (list []load.Budget) {
	for _, q := range s.Quotas {
		list = append(list, load.Budget{Requests: int(q.Limit), Window: q.Window})
	}
	if l := s.RateLimit; l.Max > 0 {
		list = append(list, load.Budget{Requests: int(l.Max), Window: l.Per})
	}
	return list
}

const (
	// probeRate is the requests per second that a probe sends, across all nodes.
	probeRate = 100
	// probeTurn is how long a probe sends before a new one replaces it. It is enough to exceed every plan's rate limit.
	probeTurn = 2 * time.Second
	// failoverProbes is how many probes send at a time if the leader is killed. Their turns are staggered, so that the
	// kill finds one in each stage from its first request to its rejection. Otherwise there is only one, because its
	// CPU time counts against the result.
	failoverProbes = 20
)

// probing is the load that the probes send. It is empty if the setup has no rate limit.
type probing struct {
	names []string
	plan  load.Plan
	out   *load.Outcome
}

// newProbing creates the probes for a load of the given duration.
func (p *point) newProbing(ctx context.Context, c *rig.Cluster, whole time.Duration) (*probing, error) {
	pr := &probing{out: &load.Outcome{}}
	if p.RateLimit.Max == 0 {
		return pr, nil
	}

	lanes := 1
	whole = max(whole, probeTurn)
	if p.During.faulty() {
		lanes = failoverProbes
	}
	for i := range lanes * int(whole/probeTurn+2) {
		pr.names = append(pr.names, fmt.Sprintf("probe-%d", i))
	}
	keys, err := c.Consumers(ctx, p.keys()[0], pr.names)
	if err != nil {
		return nil, err
	}

	uri := target(p.keys()[0], 0)
	pr.plan = load.Plan{
		Addresses:   c.Addresses(),
		Connections: lanes * p.Nodes,
		Rate:        float64(lanes * probeRate),
		Slice:       whole,
		Slices:      1,
		Counters:    len(keys),
		Prepare: func(req *fasthttp.Request, conn, n int) int {
			lane := conn / p.Nodes // which has one connection to each node
			due := time.Duration(n*p.Nodes) * time.Second / probeRate
			number := int((due+probeTurn*time.Duration(lane)/time.Duration(lanes))/probeTurn)*lanes + lane
			req.SetRequestURI(uri)
			req.Header.Set(config.DefaultAPIKeyHeader, keys[number])
			return number
		},
	}
	return pr, nil
}

// run sends the probes' requests.
func (pr *probing) run(ctx context.Context) (err error) {
	if len(pr.names) > 0 {
		pr.out, err = load.Run(ctx, pr.plan)
	}
	return err
}

// histories returns each probe's requests, on counter 0.
func (pr *probing) histories() [][]load.Request {
	histories := make([][]load.Request, len(pr.names))
	for _, request := range pr.out.Requests {
		number := request.Counter
		request.Counter = 0
		histories[number] = append(histories[number], request)
	}
	return histories
}

// check judges one caller's history. The loss is the most units that a single window left unused.
func (l RateLimit) check(history []load.Request) (e report.Exactness, loss uint64) {
	if l.Burst == 0 {
		return load.Exactness(history, l.Max, l.Per, 1), load.MaxEarly(history, l.Max, l.Per)
	}
	interval := l.Per / time.Duration(l.Max)
	untilReport := min(time.Duration(l.Burst)*interval/40, 100*time.Millisecond) // see docs/concepts/guarantees.md
	e = load.Bucket{Burst: l.Burst, Interval: interval, Withheld: untilReport}.Exactness(history)
	return e, e.Early
}

// size returns the most requests that the limit admits at once.
func (l RateLimit) size() uint64 { return max(l.Max, l.Burst) }

// bulkLoss returns the most units that a lost bulk lease may cost a caller per window: one unit or 5%.
func (l RateLimit) bulkLoss() uint64 { return max(1, l.size()/20) }

// judgeProbes sets r's exactness to that of the rate limit, and records its failures. If a node was killed, it also
// records the probes' losses. A probe that started after the kill can only have lost units to a bulk lease, so its
// loss has a bound. The others may have lost an ordinary lease, whose size a client can't see.
func (p *point) judgeProbes(r *report.Result, pr *probing, deaths []rig.Death) {
	failf := func(format string, args ...any) { r.Failed = append(r.Failed, fmt.Sprintf(format, args...)) }
	l := p.RateLimit
	r.Exactness = &report.Exactness{Limit: l.size()}

	before := report.LossGroup{Kind: busy.String()}
	after := report.LossGroup{Kind: idle.String()}
	for _, history := range pr.histories() {
		if len(history) == 0 {
			continue
		}
		e, loss := l.check(history)
		r.Exactness.Add(e)

		neverRejected := e.Used == 0 && loss == 0
		if len(deaths) == 0 || neverRejected {
			continue
		}
		g := &after
		gone := deaths[0].Gone.Sub(pr.out.Began)
		if slices.ContainsFunc(history, func(request load.Request) bool { return request.Begin <= gone }) {
			g = &before
		}
		g.Add(loss)
	}

	judgeExactness(r, pr.out.Requests, l.Per, p.During.faulty())
	if r.Exactness.Used == 0 {
		failf("no probe was both admitted and rejected, so the rate limit is unchecked")
	}

	if len(deaths) == 0 {
		if c := pr.out.Counts; c.Failed+c.Unknown > 0 {
			failf("%d probe requests failed or got no response", c.Failed+c.Unknown)
		}
		return
	}

	r.Loss = &report.Loss{BulkLeases: deaths[0].BulkLeases, Groups: []report.LossGroup{after, before}}
	if after.Callers == 0 {
		failf("no probe that started after the kill reached its limit, so the loss is unknown")
	}
	if after.Most > l.bulkLoss() {
		failf("a probe that started after the kill lost %d units, but may lose at most %d", after.Most, l.bulkLoss())
	}
}

const (
	// countedSample is how many of the load's callers have their monthly counter read. There is no total to read, and
	// reading every caller would take far longer than the load.
	countedSample = 100
	// countedReaders is how many counters are read at a time.
	countedReaders = 8
)

// checkCounted compares the monthly counters with the admitted requests, and those with the number that the backend
// has served. It returns the mismatches that remain after the nodes have had time to report.
func (p *point) checkCounted(
	ctx context.Context, c *rig.Cluster, requests []load.Request, pr *probing, served uint64,
) (wrong []string, err error) {
	want := map[string]uint64{}
	total := uint64(0)
	all := slices.Concat(requests, pr.out.Requests)
	for i, request := range all {
		switch {
		case request.Verdict == load.Rejected:
			continue
		case request.Verdict != load.Admitted:
			return nil, nil // it may or may not have been counted
		case i < len(requests):
			want[caller(p.target(request.Counter))]++
		default:
			want[pr.names[request.Counter]]++
		}
		total++
	}

	if served != total {
		wrong = append(wrong, fmt.Sprintf("the backend served %d requests, but %d were admitted", served, total))
	}

	key := p.keys()[0]
	callers, err := awaitCount(ctx, uint64(len(want)), func() (uint64, error) { return c.MonthlyCallers(ctx, key) })
	if err != nil {
		return nil, err
	}
	if callers != uint64(len(want)) {
		wrong = append(wrong, fmt.Sprintf("the monthly quota counts %d callers, but %d were admitted", callers, len(want)))
	}

	mismatch, err := checkSample(ctx, c, key, p.sampledCallers(pr), want)
	if err != nil {
		return nil, err
	}
	if mismatch != "" {
		wrong = append(wrong, mismatch)
	}
	return wrong, nil
}

// sampledCallers returns the callers whose monthly counters are read, which include all probes.
func (p *point) sampledCallers(pr *probing) []string {
	sample := slices.Clone(pr.names)
	for i := range countedSample { // denser among the busy callers
		sample = append(sample, caller(i*i*p.Callers/(countedSample*countedSample)))
	}
	return sample
}

// checkSample reads some callers' monthly counters in an API. It describes the first that is wrong, or returns "".
func checkSample(
	ctx context.Context, c *rig.Cluster, key string, sample []string, want map[string]uint64,
) (mismatch string, err error) {
	used := make([]uint64, len(sample))
	errs := make([]error, countedReaders)
	var wg sync.WaitGroup
	for reader := range countedReaders {
		wg.Go(func() {
			for i := reader; i < len(sample); i += countedReaders {
				used[i], errs[reader] = awaitCount(ctx, want[sample[i]], func() (uint64, error) {
					return c.MonthlyUsed(ctx, key, sample[i])
				})
				if errs[reader] != nil || used[i] != want[sample[i]] {
					return
				}
			}
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return "", err
	}

	for i, name := range sample {
		if used[i] != want[name] {
			return fmt.Sprintf("the monthly quota counts %d requests of %s, but %d were admitted", used[i], name, want[name]), nil
		}
	}
	return "", nil
}

// awaitCount reads a count until it has the wanted value or readTimeout has passed, and returns the last reading.
func awaitCount(ctx context.Context, want uint64, read func() (uint64, error)) (uint64, error) {
	for deadline := time.Now().Add(readTimeout); ; {
		got, err := read()
		if err != nil || got == want || time.Now().After(deadline) {
			return got, err
		}
		if err := sleep(ctx, readInterval); err != nil {
			return 0, err
		}
	}
}
