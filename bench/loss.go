package bench

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/bench/report"
	"github.com/tollgate/tollgate/bench/rig"
)

// A caller's loss is the part of its limit that it could not use because a node was killed. It only shows once
// the caller is rejected, so after the load, a sample of callers is driven to the limit.

const (
	// bulkLoss is the most units that a killed node's bulk lease may cost a caller.
	bulkLoss = 4
	// sampleSize is how many callers of each kind are driven to their limit.
	sampleSize = 50
	// exhaustRound is how long the sample is under load before rejected callers are dropped from it.
	exhaustRound = 500 * time.Millisecond
	// exhaustTimeout limits all rounds together. It is generous to allow for a busy machine.
	exhaustTimeout = 3 * time.Minute
)

// callerKind classifies a caller by its requests before the kill.
type callerKind uint8

const (
	idle callerKind = iota // no requests
	rare                   // at most one to the killed node, which is too few for an ordinary lease
	busy                   // more
	callerKinds
)

func (k callerKind) String() string { return [...]string{"idle", "rare", "busy"}[k] }

// checksLoss reports whether the setup measures what a kill costs each caller by exhausting its first quota.
func (s *Setup) checksLoss() bool {
	return s.During == KillLeader && !s.Plan && len(s.Quotas) > 0 && s.Quotas[0].On == OnCaller
}

// measureLoss exhausts a sample of callers, adds those requests to out, and records the losses in r.
func (p *point) measureLoss(
	ctx context.Context, c *rig.Cluster, keys []string, death rig.Death, out *load.Outcome, r *report.Result,
) error {
	kinds := p.classify(out.Requests, death.Node, death.Gone.Sub(out.Began))
	if err := p.exhaust(ctx, c.Addresses(), p.sample(p.templates(keys), kinds, out.Requests), out); err != nil {
		return err
	}
	r.Loss = &report.Loss{BulkLeases: death.BulkLeases}
	return p.judgeLoss(r, out.Requests, kinds, func(number int) (uint64, error) {
		return c.Lost(ctx, p.keys()[0], caller(number))
	})
}

// classify returns each caller's kind, given the killed node and the time of its death.
func (p *point) classify(requests []load.Request, victim int, killed time.Duration) []callerKind {
	kinds := make([]callerKind, p.Callers)
	served := make([]bool, p.Callers)
	for _, request := range requests {
		if request.Begin > killed {
			continue
		}

		number := p.target(request.Counter)
		kinds[number] = max(kinds[number], rare)
		if p.node(request.Counter) == victim {
			if served[number] {
				kinds[number] = busy
			}
			served[number] = true
		}
	}
	return kinds
}

// rejected reports for each caller whether any of its requests was rejected.
func (p *point) rejected(requests []load.Request) []bool {
	rejected := make([]bool, p.Callers)
	for _, request := range requests {
		if request.Verdict == load.Rejected {
			rejected[p.target(request.Counter)] = true
		}
	}
	return rejected
}

// sample returns the templates of the first callers of each kind that have not reached their limit yet.
func (p *point) sample(templates []load.Target, kinds []callerKind, requests []load.Request) (sample []load.Target) {
	var taken [callerKinds]int
	for number, done := range p.rejected(requests) {
		if kind := kinds[number]; !done && taken[kind] < sampleSize {
			taken[kind]++
			sample = append(sample, templates[number])
		}
	}
	return sample
}

// exhaust sends requests for the sample until each of its callers has been rejected, and adds them to out. A
// last round for the whole sample gives every node the chance to admit a request after a rejection.
func (p *point) exhaust(ctx context.Context, addresses []string, sample []load.Target, out *load.Outcome) error {
	if len(sample) == 0 {
		return nil
	}

	deadline := time.Now().Add(exhaustTimeout)
	for left := slices.Clone(sample); len(left) > 0; {
		if time.Now().After(deadline) {
			return fmt.Errorf("%d callers were still not rejected after %v at full load", len(left), exhaustTimeout)
		}
		if err := p.round(ctx, addresses, left, out); err != nil {
			return err
		}
		done := p.rejected(out.Requests)
		left = slices.DeleteFunc(left, func(t load.Target) bool { return done[t.Counter] })
	}
	return p.round(ctx, addresses, sample, out)
}

// round sends the templates in turn in a closed loop, and adds the requests to out.
func (p *point) round(ctx context.Context, addresses []string, templates []load.Target, out *load.Outcome) error {
	even := p.Setup
	even.Zipf = false
	prepare, err := even.prepareFrom(templates, exhaustRound)
	if err != nil {
		return err
	}

	more, err := load.Run(ctx, load.Plan{
		Addresses:   addresses,
		Connections: DefaultConnections,
		Slice:       exhaustRound,
		Slices:      1,
		Prepare:     prepare,
		Counters:    p.cells(),
	})
	if err != nil {
		return err
	}

	offset := more.Began.Sub(out.Began)
	for _, request := range more.Requests {
		request.Begin += offset
		request.End += offset
		out.Requests = append(out.Requests, request)
	}
	return nil
}

// judgeLoss fills in r.Loss from the callers that were rejected, and fails r if one lost more than bulkLoss, or
// if a kind has none. A request without a decision may have used a unit, so that unit is not a loss. A busy caller
// may also lose its ordinary lease, whose size only the cluster knows, so writtenOff asks it.
func (p *point) judgeLoss(
	r *report.Result, requests []load.Request, kinds []callerKind, writtenOff func(number int) (uint64, error),
) error {
	rejected := p.rejected(requests)
	histories := make([][]load.Request, p.Callers)
	for _, request := range requests {
		if number := p.target(request.Counter); rejected[number] {
			request.Counter = 0
			histories[number] = append(histories[number], request)
		}
	}

	groups := make([]report.LossGroup, callerKinds)
	var beyond [callerKinds][]string
	for number, kind := range kinds {
		if !rejected[number] {
			continue
		}

		q := p.Quotas[0]
		loss := load.Exactness(histories[number], p.maxRequests(q), q.Window, 1).Early * uint64(p.Units)
		bound := uint64(bulkLoss)
		if kind == busy && loss > bound {
			leased, err := writtenOff(number)
			if err != nil {
				return err
			}
			bound += leased
		}
		if loss > bound {
			beyond[kind] = append(beyond[kind], fmt.Sprintf("%s lost %d, but may lose at most %d", caller(number), loss, bound))
		}
		groups[kind].Add(loss)
	}

	for kind := range callerKinds {
		groups[kind].Kind = kind.String()
		if groups[kind].Callers == 0 {
			r.Failed = append(r.Failed, fmt.Sprintf("no %s caller reached its limit, so their loss is unknown", kind))
		}
		if list := beyond[kind]; len(list) > 0 {
			r.Failed = append(r.Failed, fmt.Sprintf("%d %s callers lost too many units: %s", len(list), kind, list[0]))
		}
	}
	r.Loss.Groups = groups
	return nil
}
