package store

import (
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// state is the complete replicated state.
type state struct {
	applied   uint64       // index of the latest command
	level     FeatureLevel // highest level of any applied entry
	clusterID string
	// generation starts at 1 and increases with each quorum recovery. Zero means 1.
	generation uint64
	members    map[string]Member
	catalog    *catalog.State
	quota      *quota.State
	slots      *slots.State
	usageSent  UsageSent
	pieces     *assembly // nil unless a large change is being assembled
	// audit is the audit log, oldest first. It is append-only, so snapshots can share it.
	audit []Audit
	// restoring is nil unless a backup is being received.
	restoring  *restoring
	sealed     sealed
	secrets    Secrets
	changeSets changeSets
	// former holds the previous versions of the consumers that the latest command changed. It feeds the usage
	// records and is not part of snapshots.
	former []*catalog.Consumer
	// reimported is like former, for consumers that are known to have kept all their keys.
	reimported []*catalog.Consumer
	// withdrawing, if set, is the function from Store.OnWithdrawal. It has no effect on the state.
	withdrawing func(index uint64, keys []string)
}

func newState() state {
	return state{
		level:   Level1,
		members: map[string]Member{},
		catalog: catalog.NewState(),
		quota:   quota.NewState(),
		slots:   slots.NewState(),
	}
}

// apply applies one command. It is deterministic: it depends only on the state and its arguments.
func (s *state) apply(index, term uint64, c *decoded) Result {
	s.applied = index
	s.level = max(s.level, c.Level)
	s.quota.Upgrade(s.level.quotas())
	if c.Term == term {
		s.quota.Advance(c.Time)
	}
	// The wait for open leases restarts at the term's own first timestamp, which may be much later than the log's time.
	if c.Term == term || s.level < Level9 {
		s.quota.BeginTerm(term)
	}
	s.slots.Advance(s.quota.Now())
	if s.level >= Level7 {
		s.slots.LimitGrants()
	}

	s.dropPieces(term)
	s.dropRestore()
	s.dropChangeSets()
	res := Result{Index: index}
	s.sweepKeys(&res)
	s.catalog.Callers().MergeImported()

	switch c.Kind {
	case KindInit:
		if s.clusterID == "" {
			s.clusterID = c.ClusterID
		}
	case KindCatalog:
		s.changeCatalog(*c.Catalog, &res)
	case KindPiece:
		s.applyPiece(index, term, c.Piece, &res)
	case KindBatches:
		s.applyBatches(c, &res)
	case KindMember:
		s.members[c.Member.ID] = c.Member
		s.quota.SetMembers(len(s.members))
	case KindForget:
		delete(s.members, c.Member.ID)
		s.quota.SetMembers(len(s.members))
		s.quota.Forget(c.Member.ID)
		s.slots.Forget(c.Member.ID)
	case KindConsumer:
		s.changeConsumer(c, &res)
	case KindOverride:
		res.Err = s.override(&c.Override, &c.By, &res)
	case KindKeyUses:
		s.catalog.NoteUses(c.KeyUses, s.quota.Now())
	case KindReset:
		res.Err = s.quota.Reset(c.Target)
		if res.Err == nil {
			s.recordWindow(&c.Command, ActionReset)
		}
	case KindAdjust:
		res.Err = s.quota.Adjust(c.Target, c.Add)
		if res.Err == nil {
			s.recordWindow(&c.Command, ActionAdjust)
		}
	case KindRestorePiece:
		res.Err = s.addRestore(c.Restore)
	case KindRestore:
		before := consumersBefore{all: s.catalog.Clone()}
		res.Err = s.restore(c.Restore.ID)
		if res.Err == nil {
			s.former = append(s.former, s.changedSince(before)...)
			res.Restored = true
			s.addAudit(&c.By, ActionRestore, "", 0)
		}
	case KindAudit:
		s.addAudit(&c.By, c.Action, c.Subject, 0)
	case KindSealed:
		res.Err = s.sealed.set(c.Sealed)
	case KindSecret:
		res.Err = s.changeSecret(&c.Secret, &c.By)
	case KindTopUp:
		res.Err = s.topUp(&c.TopUp, &c.By)
	case KindChangeSet:
		res.Err = s.applyChangeSet(&c.ChangeSet, &c.By, &res)
	case KindRefund:
		res.Refunds, res.Err = s.refund(&c.Refund, &c.By)
	case KindRefundLosses:
		res.Losses, res.Err = s.refundLosses(&c.RefundLosses, &c.By)
	case KindFreeSlots:
		res.Freed = s.slots.Free(c.Process)
	case KindUsageSent:
		if c.UsageSent.after(s.usageSent) {
			s.usageSent = c.UsageSent
		}
	case KindRegions:
		for _, e := range c.Ends {
			s.quota.SetEnd(e)
		}
		res.Region = s.quota.ApplyRegions(&c.Region)
		if c.Region.Remove != "" {
			s.addAudit(&c.By, ActionRemoveRegion, c.Region.Remove, 0)
		}
	}
	return res
}

// applyBatches applies a KindBatches command.
func (s *state) applyBatches(c *decoded, res *Result) {
	for _, e := range c.Ends {
		s.quota.SetEnd(e)
	}

	s.quota.BeginBatches(c.Leases)
	res.Batches = make([]quota.Result, len(c.batches))
	for i, batch := range c.batches {
		res.Batches[i] = s.quota.Apply(batch)
	}

	res.Slots = make([]slots.Result, len(c.slots))
	for i, batch := range c.slots {
		res.Slots[i] = s.slots.Apply(batch)
	}
}

// changeConsumer applies a KindConsumer command.
func (s *state) changeConsumer(c *decoded, res *Result) {
	before := consumersBefore{some: s.consumers(c.Consumer.Owner, c.Consumer.ID)}
	old := s.catalog.Consumer(c.Consumer.Owner, c.Consumer.ID)

	res.Err = s.applyConsumer(&c.Consumer)
	if res.Err != nil {
		return
	}

	res.Consumer = true
	s.recordConsumer(&c.By, &c.Consumer, c.Level, old)
	s.former = append(s.former, s.changedSince(before)...)
	s.followConsumers(before.some, res)
}

// changeCatalog applies a catalog command.
func (s *state) changeCatalog(c catalog.Command, res *Result) {
	now := int64(0)
	if s.level >= Level3 {
		now = s.quota.Now()
	}

	before := s.consumersBefore(&c)
	res.Catalog, res.Err = s.applyCatalog(&c, now)
	if res.Err == nil {
		s.recordCatalog(&c, res.Catalog, before.some)
		former := s.changedSince(before)
		s.former = append(s.former, former...)
		if c.Op != catalog.OpMove {
			s.followConsumers(former, res)
		}
	}

	if len(res.Catalog.Carried) > 0 {
		s.carry(&res.Catalog)
	}
	if res.Catalog.Deployed || res.Catalog.Deleted {
		s.setLimits(&res.Catalog, res)
	}
}

// setLimits replaces the limits of an API or product that has been deployed or deleted, and lists it in res.Changed.
func (s *state) setLimits(done *catalog.Result, res *Result) {
	inFlight, quotas := slots.Split(done.Limits)
	s.quota.SetLimits(done.Key, quotas, s.clusterID)
	s.slots.SetLimits(done.Key, inFlight, s.clusterID)
	s.quota.SetSingleUse(done.Key, done.SingleUse > 0, int64(done.SingleUse)*1000)
	if done.Deleted && done.Product {
		s.quota.ForgetLosses(done.Key)
	}
	res.Changed = append(res.Changed, done.Key)
}

// carry transfers moved consumers' usage from an API's quotas to a product's. It matches per-consumer and per-key
// limits by name, which implies that their windows are the same.
func (s *state) carry(moved *catalog.Result) {
	for _, from := range s.quota.Rules(moved.Key) {
		for _, to := range s.quota.Rules(moved.To) {
			switch name := from.Limit.Name(); {
			case name != to.Limit.Name():
			case from.By == quota.ByConsumer:
				s.quota.Carry(moved.Key, name, moved.To, name, moved.Carried)
			case from.By == quota.ByKey:
				s.quota.Carry(moved.Key, name, moved.To, name, moved.CarriedKeys)
			}
		}
	}
}
