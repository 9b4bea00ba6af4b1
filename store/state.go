package store

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
	"github.com/tollgate/tollgate/store/wire"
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
	// withdrawing, if set, is the function from Store.OnWithdrawal. It has no effect on the state.
	withdrawing func(index uint64, keys []string)
}

func newState() state {
	return state{level: Level1, members: map[string]Member{}, catalog: catalog.NewState(), quota: quota.NewState(), slots: slots.NewState()}
}

// apply applies one command. It is deterministic: it depends only on the state and its arguments.
func (s *state) apply(index, term uint64, c *decoded) Result {
	s.applied = index
	s.level = max(s.level, c.Level)
	s.quota.Upgrade(s.level.quotas())
	if c.Term == term {
		s.quota.Advance(c.Time)
	}
	s.quota.BeginTerm(term)
	s.slots.Advance(s.quota.Now())
	if s.level >= Level7 {
		s.slots.LimitGrants()
	}
	s.dropPieces(term)
	s.dropRestore()
	s.dropChangeSets()
	res := Result{Index: index}
	s.sweepKeys(&res)
	switch c.Kind {
	case KindInit:
		if s.clusterID == "" {
			s.clusterID = c.ClusterID
		}
	case KindCatalog:
		s.change(*c.Catalog, &res)
	case KindPiece:
		var whole []byte
		whole, res.Err = s.addPiece(index, term, c.Piece)
		if whole != nil {
			s.change(assembled(whole), &res)
		}
	case KindBatches:
		for _, e := range c.Ends {
			s.quota.SetEnd(e)
		}
		s.quota.BeginBatches(c.Leases)
		res.Batches = make([]quota.Result, len(c.batches))
		for i, f := range c.batches {
			res.Batches[i] = s.quota.Apply(f)
		}
		res.Slots = make([]slots.Result, len(c.slots))
		for i, f := range c.slots {
			res.Slots[i] = s.slots.Apply(f)
		}
	case KindMember:
		s.members[c.Member.ID] = c.Member
		s.quota.SetMembers(len(s.members))
	case KindForget:
		delete(s.members, c.Member.ID)
		s.quota.SetMembers(len(s.members))
		s.quota.Forget(c.Member.ID)
		s.slots.Forget(c.Member.ID)
	case KindConsumer:
		before := consumersBefore{some: s.consumers(c.Consumer.Owner, c.Consumer.ID)}
		old := s.catalog.Consumer(c.Consumer.Owner, c.Consumer.ID)
		res.Err = s.applyConsumer(&c.Consumer)
		res.Consumer = res.Err == nil
		if res.Consumer {
			s.recordConsumer(&c.By, &c.Consumer, c.Level, old)
			s.former = append(s.former, s.changedSince(before)...)
			s.followConsumers(before.some, &res)
		}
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
			s.record(&c.By, ActionRestore, "", 0)
		}
	case KindAudit:
		s.record(&c.By, c.Action, c.Of, 0)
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
			s.record(&c.By, ActionRemoveRegion, c.Region.Remove, 0)
		}
	}
	return res
}

// change applies a catalog command.
func (s *state) change(c catalog.Command, res *Result) {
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

// The first byte of a snapshot. Level1 snapshots keep the encoding that predates feature levels.
const (
	stateFirst = 1
	stateLevel = 2
)

// snapshot is a point-in-time copy of the state, which can be written while the state keeps changing.
type snapshot struct {
	applied    uint64
	level      FeatureLevel
	clusterID  string
	generation uint64
	members    map[string]Member
	catalog    *catalog.State
	quota      *quota.Snapshot
	slots      *slots.State
	usageSent  UsageSent
	pieces     *assembly
	audit      []Audit
	restoring  *restoring
	sealed     sealed
	secrets    Secrets
	changeSets changeSets
}

// snapshot returns a copy of the state. It is cheap, because everything but the member list is copy-on-write.
func (s *state) snapshot() *snapshot {
	return &snapshot{s.applied, s.level, s.clusterID, s.generation, maps.Clone(s.members), s.catalog.Clone(), s.quota.Snapshot(), s.slots.Clone(), s.usageSent, s.pieces, audited(s.audit), s.restoring, s.sealed.copy(), s.secrets, s.changeSets}
}

// WriteTo implements io.WriterTo. The encoding is canonical, so equal states produce identical bytes. Each
// part is encoded twice, first to find its length, which avoids buffering it.
//
//	version:byte(1) applied:u clusterID:s           at Level1
//	version:byte(2) level:u applied:u clusterID:s   at later levels
//	                [ generation:u since level 3 ]
//	members:u { id:s admin:s proxy:s } catalog:s quota:s [ consumers:s histories:s audit:s restoring:s since level 3 ]
//	                [ sealed:s since level 5 ] [ slots:s usageSent:s since level 6 ] [ secrets:s since level 7 ]
//	                [ changeSets:s since level 8 ] [ pieces ]
//	pieces: term:u of:u total:u bytes:s, only while a large change is being assembled
func (s *snapshot) WriteTo(w io.Writer) (int64, error) {
	b := []byte{stateFirst}
	if s.level > Level1 {
		b = wire.AppendUints([]byte{stateLevel}, uint64(s.level))
	}
	b = wire.AppendUints(b, s.applied)
	b = wire.AppendString(b, s.clusterID)
	if s.level >= Level3 {
		b = wire.AppendUints(b, s.generation)
	}
	b = wire.AppendUints(b, uint64(len(s.members)))
	for _, id := range slices.Sorted(maps.Keys(s.members)) {
		m := s.members[id]
		b = wire.AppendString(b, m.ID)
		b = wire.AppendString(b, m.AdminAddress)
		b = wire.AppendString(b, m.ProxyAddress)
	}
	var written int64
	parts := []io.WriterTo{s.catalog, s.quota}
	if s.level >= Level3 {
		parts = append(parts, s.catalog.ConsumersPart(s.level >= Level6), s.catalog.HistoriesPart(s.level >= Level6), auditPart{s.audit, s.level}, s.restoring)
	}
	if s.level >= Level5 {
		parts = append(parts, s.sealed)
	}
	if s.level >= Level6 {
		parts = append(parts, s.slots, s.usageSent)
	}
	if s.level >= Level7 {
		parts = append(parts, s.secrets)
	}
	if s.level >= Level8 {
		parts = append(parts, s.changeSets)
	}
	for _, part := range parts {
		length, _ := part.WriteTo(io.Discard)
		b = wire.AppendUints(b, uint64(length))
		n, err := w.Write(b)
		written += int64(n)
		if err != nil {
			return written, err
		}
		m, err := part.WriteTo(w)
		written += m
		if err != nil {
			return written, err
		}
		b = b[:0]
	}
	if a := s.pieces; a != nil {
		b = wire.AppendUints(b, a.term)
		b = wire.AppendUints(b, a.of)
		b = wire.AppendUints(b, a.total)
		b = wire.AppendString(b, a.bytes)
	}
	n, err := w.Write(b)
	return written + int64(n), err
}

// append appends the canonical encoding of the state.
func (s *state) append(b []byte) []byte {
	buf := bytes.NewBuffer(b)
	_, _ = s.snapshot().WriteTo(buf) // writing to a buffer never fails
	return buf.Bytes()
}

// decodeState is the inverse of state.append.
func decodeState(b []byte) (state, error) {
	s := newState()
	if len(b) == 0 || b[0] != stateFirst && b[0] != stateLevel {
		return state{}, fmt.Errorf("this node reads versions %d and %d", stateFirst, stateLevel)
	}
	r := wire.NewReader(b[1:])
	if b[0] == stateLevel {
		s.level = FeatureLevel(r.Uint("rules", uint64(Level1)+1, math.MaxUint32))
		if r.Err() == nil && !KnownLevels().Has(s.level) {
			return state{}, &unknownLevel{"the snapshot", s.level}
		}
	}
	const most = math.MaxInt32 // a sanity check that real lengths never reach
	s.applied = r.Uint("applied", 0, math.MaxUint64)
	s.clusterID = r.String("cluster ID", 0, maxAddressBytes)
	if s.level >= Level3 {
		s.generation = r.Uint("generation", 0, math.MaxUint64)
	}
	for range r.Uint("number of members", 0, most) {
		m := Member{ID: r.String("ID", 0, maxAddressBytes), AdminAddress: r.String("admin address", 0, maxAddressBytes), ProxyAddress: r.String("proxy address", 0, maxAddressBytes)}
		if r.Err() != nil {
			break
		}
		s.members[m.ID] = m
	}
	cat, quo := r.Bytes("catalogue", 0, most), r.Bytes("quotas", 0, most)
	var consumers, histories, audit, restoring []byte
	if s.level >= Level3 {
		consumers, histories, audit, restoring = r.Bytes("consumers", 0, most), r.Bytes("histories", 0, most), r.Bytes("audit", 0, most), r.Bytes("restoring", 0, most)
	}
	var sealed []byte
	if s.level >= Level5 {
		sealed = r.Bytes("sealed", 0, most)
	}
	var inFlight, sent []byte
	if s.level >= Level6 {
		inFlight, sent = r.Bytes("places", 0, most), r.Bytes("usage sent", 0, most)
	}
	var secrets []byte
	if s.level >= Level7 {
		secrets = r.Bytes("secrets", 0, most)
	}
	var staged []byte
	if s.level >= Level8 {
		staged = r.Bytes("change sets", 0, most)
	}
	if r.Left() {
		s.pieces = decodeAssembly(r)
	}
	if err := r.Done(); err != nil {
		return state{}, err
	}
	var err error
	if s.catalog, err = catalog.DecodeState(cat); err != nil {
		return state{}, err
	}
	if consumers != nil {
		if err := s.catalog.DecodeConsumers(consumers, s.level >= Level6); err != nil {
			return state{}, err
		}
		if err := s.catalog.DecodeHistories(histories, s.level >= Level6); err != nil {
			return state{}, err
		}
		if s.audit, err = decodeAudit(audit, s.level); err != nil {
			return state{}, err
		}
		if s.restoring, err = decodeRestoring(restoring); err != nil {
			return state{}, err
		}
	}
	if sealed != nil {
		if s.sealed, err = decodeSealed(sealed); err != nil {
			return state{}, err
		}
	}
	if secrets != nil {
		if s.secrets, err = decodeSecrets(secrets); err != nil {
			return state{}, err
		}
	}
	if staged != nil {
		if s.changeSets, err = decodeChangeSets(staged); err != nil {
			return state{}, err
		}
	}
	if s.quota, err = quota.DecodeState(quo, s.level.quotas()); err != nil {
		return state{}, err
	}
	if inFlight != nil {
		if s.slots, err = slots.Decode(inFlight); err != nil {
			return state{}, err
		}
		r := wire.NewReader(sent)
		s.usageSent = readUsageSent(r)
		if r.Done() != nil {
			return state{}, r.Done()
		}
	}
	return s, nil
}
