package store

import (
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
	"github.com/tollgate/tollgate/store/wire"
)

// MaxCommandBytes limits the size of an encoded command. It leaves room for the largest OpenAPI document plus
// its limits.
const MaxCommandBytes = 24 << 20

// The first byte of a command. Level1 commands keep the encoding that predates feature levels.
const (
	commandWithoutLevel = 1
	commandWithLevel    = 2
)

// Kind is the type of a command.
type Kind uint8

// The command kinds. Their numeric values are part of the log format.
const (
	// KindInit sets a new cluster's ID. Later ones have no effect.
	KindInit Kind = iota + 1
	// KindCatalog changes an API or product.
	KindCatalog
	// KindBatches applies quota and concurrency batches.
	KindBatches
	// KindMember records a member's listener addresses.
	KindMember
	// KindForget deletes the state of a member that has left.
	KindForget
	// KindCheckpoint makes every replica compute the digest of its state at this index, without changing it.
	// Requires Level2.
	KindCheckpoint
	// KindPiece carries part of a KindCatalog command that is too large for one entry.
	KindPiece
	// KindConsumer changes a consumer or its API keys. Requires Level3.
	KindConsumer
	// KindReset ends a counter's current window, and KindAdjust adds to its limit. Both require Level3.
	KindReset
	KindAdjust
	// KindAudit only adds an entry to the audit log. Requires Level3.
	KindAudit
	// KindRestorePiece carries part of a backup, and KindRestore restores it. Both require Level3.
	KindRestorePiece
	KindRestore
	// KindSealed stores values that are encrypted with the cluster key. Requires Level5.
	KindSealed
	// KindFreeSlots frees the slots of a process that has exited or is partitioned. Requires Level6.
	KindFreeSlots
	// KindUsageSent records which usage records the usage webhook has acknowledged. Requires Level6.
	KindUsageSent
	// KindRegions records statements, transfer requests and responses from other regions. Requires Level6.
	KindRegions
	// KindSecret changes a secret that APIs refer to by name. Requires Level7.
	KindSecret
	// KindTopUp adds to a prepaid balance. Requires Level7.
	KindTopUp
	// KindChangeSet stages, activates or discards several deploys and deletions. Requires Level8.
	KindChangeSet
	// KindRefund refunds the prepaid units that were lost with nodes. Requires Level8.
	KindRefund
	// KindOverride sets or removes one caller's own limit. Requires Level8.
	KindOverride
	// KindKeyUses records when API keys were last used. Requires Level8.
	KindKeyUses
	// KindRefundLosses refunds everything that an API or product has lost with nodes. Requires Level9.
	KindRefundLosses
)

// since returns the feature level that introduced the kind.
func (k Kind) since() FeatureLevel {
	switch k {
	case KindCheckpoint, KindPiece:
		return Level2
	case KindConsumer, KindReset, KindAdjust, KindAudit, KindRestorePiece, KindRestore:
		return Level3
	case KindSealed:
		return Level5
	case KindFreeSlots, KindUsageSent, KindRegions:
		return Level6
	case KindSecret, KindTopUp:
		return Level7
	case KindChangeSet, KindRefund, KindOverride, KindKeyUses:
		return Level8
	case KindRefundLosses:
		return Level9
	}
	return Level1
}

// MinLevel returns the lowest feature level at which the command can be applied, based on its contents and
// its Level field.
func (c *Command) MinLevel() FeatureLevel {
	level := max(c.Level, c.Kind.since())
	if c.Kind == KindConsumer && c.Consumer.NeedsLevel8() {
		return max(level, Level8)
	}
	if c.Kind == KindConsumer && c.Consumer.NeedsLevel7() {
		return max(level, Level7)
	}
	if c.Kind == KindConsumer && !c.Consumer.IsPlain() {
		return max(level, Level6)
	}
	if c.Caller != "" {
		return max(level, Level7)
	}
	if c.Kind == KindRegions && c.Region.NeedsLevel7() {
		return max(level, Level7)
	}

	if c.Kind != KindCatalog {
		return level
	}
	if c.Catalog.Op == catalog.OpKeep {
		return max(level, Level9)
	}
	if c.Catalog.ChangesSuspension() || c.Catalog.SetsExpiry() || c.Catalog.Draft.NeedsLevel7() {
		level = max(level, Level7)
	}
	if c.Catalog.Draft.NeedsLevel8() {
		level = max(level, Level8)
	}
	if !(c.Catalog.IsPlain() && c.Catalog.By.IsZero()) {
		level = max(level, Level3)
	}
	if c.Catalog.Draft.PublicURLs != nil {
		level = max(level, Level4)
	}
	if c.Catalog.Draft.Offer != nil || c.Catalog.Files != nil || c.Catalog.Op >= catalog.OpConsumers {
		level = max(level, Level6)
	}
	return max(level, FeatureLevel(c.Catalog.Draft.Needs))
}

// ForLevel returns a copy of the command without the optional details that the feature level doesn't support: the
// origin and source files of an API change, and the caller's name for the audit log.
func (c Command) ForLevel(level FeatureLevel) Command {
	if level < Level7 {
		c.Caller = ""
	}
	if c.Kind != KindCatalog || level >= Level6 {
		return c
	}

	change := *c.Catalog
	change.Files = nil
	if level < Level3 {
		change.By = catalog.Origin{}
	}
	c.Catalog = &change
	return c
}

// Command is one log entry. Its Kind determines which fields are used and encoded:
//
//	version:byte(1) kind:byte time:u term:u payload           at Level1
//	version:byte(2) kind:byte level:u time:u term:u payload   at later levels
//	KindInit     clusterID:s
//	KindCatalog  catalog.Command
//	KindBatches   leaseMillis:u longLeaseMillis:u minLease:u
//	             ends:u { rule:u end:u }                       since Level3
//	             count:u { batch:s }                           (quota.Batch)
//	             count:u { batch:s }                           (slots.Batch) since Level6
//	KindMember   id:s admin:s proxy:s
//	KindForget   id:s
//	KindCheckpoint
//	KindPiece    of:u total:u bytes:s, of a catalog.Command
//	KindConsumer catalog.ConsumerCommand by
//	KindReset    target by [ caller:s since Level7 ]
//	KindAdjust   target add:u(zigzag) by [ caller:s since Level7 ]
//	KindAudit    action:s of:s by
//	KindRestorePiece id:s total:u offset:u bytes:s
//	KindRestore  id:s by
//	KindSealed   count:u { key:s value:s }
//	KindFreeSlots slots.Process
//	KindUsageSent index:u part:u
//	KindRegions  ends as in KindBatches, entry:s (quota.RegionEntry) by
//	KindSecret   SecretCommand by
//	KindTopUp    TopUpCommand by
//	KindChangeSet ChangeSetCommand by
//	KindRefund   RefundCommand by
//	KindOverride OverrideCommand by
//	KindKeyUses  see catalog.AppendKeyUses
//	KindRefundLosses RefundLossesCommand by
//	by           catalog.Origin
//	target       domain:s endpoint:s reset:u unit:u zone:s by:s shadow:u caller:16 bytes window:u
//
// u is a uvarint, and s is a length-prefixed string.
type Command struct {
	Kind Kind
	// Level is the feature level at which the command is applied. Zero means Level1.
	Level FeatureLevel
	// Time is the cluster time at which the leader proposed the command, in ms, and Term is that leader's Raft
	// term. If Term differs from the log entry's term, Time is ignored, because it came from the clock of a
	// different term.
	Time      int64
	Term      uint64
	ClusterID string
	Catalog   *catalog.Command
	// Batches and Slots hold encoded quota and concurrency batches. Leases limits the leases that are granted,
	// and Ends holds the calendar window boundaries to apply first.
	Batches [][]byte
	Slots   [][]byte
	Leases  quota.Params
	Ends    []quota.CalendarEnd
	// Consumer is the payload of KindConsumer.
	Consumer catalog.ConsumerCommand
	// Target is the window that KindReset or KindAdjust changes, and Add is the adjustment.
	Target quota.Target
	Add    int64
	// Caller is the consumer ID or label value behind Target.Caller, for the audit log. It may be empty.
	Caller string
	// By is the origin of KindConsumer, KindReset, KindAdjust and KindAudit. KindCatalog carries its origin in
	// Catalog. For KindAudit, Action says what was done and Subject names its subject.
	By              catalog.Origin
	Action, Subject string
	Member          Member
	Piece           Piece
	// Restore is the payload of KindRestorePiece. KindRestore uses only its ID.
	Restore RestorePiece
	// Sealed is the payload of KindSealed.
	Sealed []Sealed
	// Process is the payload of KindFreeSlots.
	Process slots.Process
	// UsageSent is the payload of KindUsageSent.
	UsageSent UsageSent
	// Region is the payload of KindRegions.
	Region quota.RegionEntry
	// Secret is the payload of KindSecret.
	Secret SecretCommand
	// TopUp is the payload of KindTopUp.
	TopUp TopUpCommand
	// ChangeSet is the payload of KindChangeSet.
	ChangeSet ChangeSetCommand
	// Refund is the payload of KindRefund.
	Refund RefundCommand
	// Override is the payload of KindOverride.
	Override OverrideCommand
	// KeyUses is the payload of KindKeyUses.
	KeyUses []catalog.KeyUse
	// RefundLosses is the payload of KindRefundLosses.
	RefundLosses RefundLossesCommand
}

const (
	maxAddressBytes = 255
	// MaxCallerBytes limits Command.Caller. It leaves room for a product name before the consumer ID.
	MaxCallerBytes = 1024
	// maxEnds limits the length of Command.Ends.
	maxEnds = 4096
)

// Append appends the command's encoding.
func (c *Command) Append(b []byte) []byte {
	if c.Level <= Level1 {
		b = append(b, commandWithoutLevel, byte(c.Kind))
	} else {
		b = append(b, commandWithLevel, byte(c.Kind))
		b = wire.AppendUints(b, uint64(c.Level))
	}
	b = wire.AppendUints(b, uint64(c.Time))
	b = wire.AppendUints(b, c.Term)

	switch c.Kind {
	case KindInit:
		b = wire.AppendString(b, c.ClusterID)
	case KindCatalog:
		b = c.Catalog.Append(b)
	case KindBatches:
		b = wire.AppendUints(b, uint64(c.Leases.LeaseMillis))
		b = wire.AppendUints(b, uint64(c.Leases.LongLeaseMillis))
		b = wire.AppendUints(b, uint64(c.Leases.MinLease))
		if c.Level >= Level3 {
			b = c.appendEnds(b)
		}
		b = wire.AppendUints(b, uint64(len(c.Batches)))
		for _, batch := range c.Batches {
			b = wire.AppendString(b, batch)
		}
		if c.Level >= Level6 {
			b = wire.AppendUints(b, uint64(len(c.Slots)))
			for _, batch := range c.Slots {
				b = wire.AppendString(b, batch)
			}
		}
	case KindMember:
		b = wire.AppendString(b, c.Member.ID)
		b = wire.AppendString(b, c.Member.AdminAddress)
		b = wire.AppendString(b, c.Member.ProxyAddress)
	case KindForget:
		b = wire.AppendString(b, c.Member.ID)
	case KindPiece:
		b = wire.AppendUints(b, c.Piece.FirstIndex)
		b = wire.AppendUints(b, c.Piece.Total)
		b = wire.AppendString(b, c.Piece.Bytes)
	case KindConsumer:
		b = c.By.Append(c.Consumer.Append(b))
	case KindReset:
		b = c.appendCaller(c.By.Append(c.Target.Append(b)))
	case KindAdjust:
		b = c.appendCaller(c.By.Append(wire.AppendUints(c.Target.Append(b), wire.Zigzag(c.Add))))
	case KindRestorePiece:
		b = wire.AppendUints(wire.AppendString(b, c.Restore.ID), c.Restore.Total, c.Restore.Offset)
		b = wire.AppendString(b, c.Restore.Bytes)
	case KindRestore:
		b = c.By.Append(wire.AppendString(b, c.Restore.ID))
	case KindAudit:
		b = c.By.Append(wire.AppendString(wire.AppendString(b, c.Action), c.Subject))
	case KindSealed:
		b = appendSealed(b, c.Sealed)
	case KindSecret:
		b = c.By.Append(c.Secret.append(b))
	case KindTopUp:
		b = c.By.Append(c.TopUp.append(b))
	case KindChangeSet:
		b = c.By.Append(c.ChangeSet.append(b))
	case KindRefund:
		b = c.By.Append(c.Refund.append(b))
	case KindRefundLosses:
		b = c.By.Append(c.RefundLosses.append(b))
	case KindOverride:
		b = c.By.Append(c.Override.append(b))
	case KindKeyUses:
		b = catalog.AppendKeyUses(b, c.KeyUses)
	case KindFreeSlots:
		b = c.Process.Append(b)
	case KindUsageSent:
		b = c.UsageSent.append(b)
	case KindRegions:
		b = c.By.Append(wire.AppendString(c.appendEnds(b), c.Region.Append(nil)))
	}
	return b
}

func (c *Command) appendCaller(b []byte) []byte {
	if c.Level < Level7 {
		return b
	}
	return wire.AppendString(b, c.Caller)
}

func (c *Command) appendEnds(b []byte) []byte {
	b = wire.AppendUints(b, uint64(len(c.Ends)))
	for _, e := range c.Ends {
		b = wire.AppendUints(b, e.Rule, uint64(e.End))
	}
	return b
}
