package store

import (
	"cmp"
	"maps"
	"slices"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// ActionRefundLosses is the audit log action for a refund to a limit, or to the key budgets of an API or product.
const ActionRefundLosses = "quota.refund"

// RefundLossesCommand is the payload of KindRefundLosses. It needs no ID, because refunded units are no longer lost.
type RefundLossesCommand struct {
	// Owner is the name of an API or product.
	Owner string
	// Caps includes the spending caps of the API's targets.
	Caps bool
}

// append appends owner:s caps:u.
func (c *RefundLossesCommand) append(b []byte) []byte {
	return wire.AppendBool(wire.AppendString(b, c.Owner), c.Caps)
}

func readRefundLossesCommand(r *wire.Reader) RefundLossesCommand {
	return RefundLossesCommand{Owner: r.String("owner", 1, config.MaxKeyBytes), Caps: r.Uint("caps", 0, 1) == 1}
}

// RefundedLosses is the result of a RefundLossesCommand.
type RefundedLosses struct {
	// Limits lists what was refunded to limits, and SkippedCaps what spending caps still have lost.
	Limits, SkippedCaps []quota.Loss
	// Budgets is the total that was refunded to key budgets.
	Budgets uint64
	// Balances lists the refunds to a prepaid product's consumers.
	Balances []Refunded
}

// refundLosses applies a KindRefundLosses command.
func (s *state) refundLosses(c *RefundLossesCommand, by *catalog.Origin) (*RefundedLosses, error) {
	entry, ok := s.catalog.Entry(c.Owner)
	if !ok {
		return nil, catalog.ErrNotFound
	}

	done := &RefundedLosses{}
	if entry.Draft.Offer != nil && s.quota.HasBalances() {
		balances, err := s.refund(&RefundCommand{Product: c.Owner}, by)
		if err != nil {
			return nil, err
		}
		done.Balances = balances
	}

	done.Limits = s.quota.RefundLosses(c.Owner, c.Caps)
	for _, loss := range done.Limits[:min(len(done.Limits), maxAuditedRefunds)] {
		s.recordRefundedLoss(by, c.Owner, spellRefundedLimit(&loss.Limit), loss.Units)
	}

	done.Budgets = s.refundBudgets(c.Owner)
	s.recordRefundedLoss(by, c.Owner, "key budgets", done.Budgets)

	remaining := s.quota.Losses(c.Owner, 0)
	done.SkippedCaps = slices.DeleteFunc(remaining, func(loss quota.Loss) bool { return !loss.Limit.IsCap() })
	return done, nil
}

// refundBudgets refunds the key budgets of an API's or product's consumers.
func (s *state) refundBudgets(owner string) (units uint64) {
	lost := map[quota.Digest]bool{}
	for _, loss := range s.quota.Losses(quota.Budgets, 0) {
		for _, counter := range loss.Counters {
			lost[counter.Caller] = true
		}
	}
	if len(lost) == 0 { // avoids visiting every consumer
		return 0
	}

	seed := s.quota.Rules(quota.Budgets)[0].Seed
	hasLost := func(k catalog.Key) bool { return k.Budget() > 0 && lost[quota.DigestOf(seed, []byte(k.CounterID()))] }
	s.catalog.EachConsumerOf(owner, func(c *catalog.Consumer) bool {
		if !slices.ContainsFunc(c.Keys, hasLost) {
			return true
		}
		for _, id := range slices.Sorted(maps.Keys(c.OpenBudgets())) {
			units += s.quota.RefundBudget(id)
		}
		return true
	})
	return units
}

func (s *state) recordRefundedLoss(by *catalog.Origin, owner, detail string, units uint64) {
	if by.IsZero() || units == 0 {
		return
	}

	s.addAudit(by, ActionRefundLosses, owner, 0)
	last := &s.audit[len(s.audit)-1]
	last.Amount = int64(units)
	last.Detail = detail
}

// spellRefundedLimit names a limit or cap in the audit log. The text is part of the replicated state.
func spellRefundedLimit(limit *quota.Limit) string {
	window := auditWindow(limit)
	if limit.IsCap() {
		return "cap per " + window + " on " + limit.TargetName()
	}

	text := "limit per " + window
	if limit.By != quota.ByAll {
		text += " by " + string(limit.By)
	}
	if limit.Endpoint != "" {
		text += " on " + limit.Endpoint
	}
	return text
}

// RefundedLosses returns the read-only result of the recent KindRefundLosses command at index, which this replica must
// have applied.
func (s *Store) RefundedLosses(index uint64) (*RefundedLosses, error) {
	res, err := s.refundResult(index)
	return res.Losses, err
}

// AllLosses lists what the limits of all APIs and products have lost as of cluster time now, or as of the latest command
// if that is later. It doesn't block updates.
func (s *Store) AllLosses(now int64) []quota.Loss {
	quotas, latest := s.machine.quotaSnapshot()
	return quotas.AllLosses(max(now, latest))
}

// maxLossCallers is how many callers a NamedLoss lists.
const maxLossCallers = 100

// NamedLoss is a limit's loss, for display.
type NamedLoss struct {
	quota.Loss
	// Callers lists the callers that have lost the most. Their readings have only Limit and Lost.
	Callers []quota.CallerReading
}

// Losses is like AllLosses for one API or product, and also names the callers.
func (s *Store) Losses(owner string, now int64) (list []NamedLoss) {
	quotas, latest := s.machine.quotaSnapshot()
	for _, loss := range quotas.Losses(owner, max(now, latest)) {
		slices.SortStableFunc(loss.Counters, func(a, b quota.CounterLoss) int { return cmp.Compare(b.Units, a.Units) })

		named := NamedLoss{Loss: loss}
		for _, counter := range loss.Counters[:min(len(loss.Counters), maxLossCallers)] {
			if counter.Caller != (quota.Digest{}) {
				reading := quota.Reading{Limit: loss.Limit, Lost: counter.Units}
				named.Callers = append(named.Callers, quota.CallerReading{Reading: reading, Digest: counter.Caller})
			}
		}

		s.NameCallers(owner, named.Callers)
		list = append(list, named)
	}
	return list
}

// quotaSnapshot returns a read-only copy of the counters, and the cluster time of the latest command.
func (m *machine) quotaSnapshot() (*quota.Snapshot, int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counting.Lock()
	defer m.counting.Unlock()

	return m.state.quota.Snapshot(), m.state.quota.Now()
}
