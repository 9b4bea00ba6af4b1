package store

import (
	"bytes"
	"errors"
	"fmt"
	"math"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
	"github.com/tollgate/tollgate/store/wire"
)

// decoded is a command whose batches have been decoded too.
type decoded struct {
	Command
	batches []*quota.Batch
	slots   []*slots.Batch
	r       *wire.Reader
}

// DecodeCommand is the inverse of Command.Append. It validates the whole command, including its batches.
func DecodeCommand(b []byte) (Command, error) {
	d, err := decode(b)
	return d.Command, err
}

func decode(b []byte) (decoded, error) {
	switch {
	case len(b) > MaxCommandBytes:
		return decoded{}, fmt.Errorf("command of %d bytes: must be at most %d", len(b), MaxCommandBytes)
	case len(b) < 2:
		return decoded{}, errors.New("command: truncated")
	case b[0] != commandWithoutLevel && b[0] != commandWithLevel:
		return decoded{}, fmt.Errorf("command version %d: this node supports versions %d and %d",
			b[0], commandWithoutLevel, commandWithLevel)
	}

	d := decoded{Command: Command{Kind: Kind(b[1]), Level: Level1}, r: wire.NewOldReader(b[2:])}
	if b[0] == commandWithLevel {
		d.r = wire.NewReader(b[2:])
		d.Level = FeatureLevel(d.r.Uint("rules", uint64(Level1)+1, math.MaxUint32))
		if d.r.Err() == nil && !KnownLevels().Has(d.Level) {
			return d, &unknownLevelError{"a command", d.Level}
		}
	}

	d.Time = int64(d.r.Uint("time", 0, math.MaxInt64))
	d.Term = d.r.Uint("term", 0, math.MaxUint64)
	if d.r.Err() == nil && d.Level < d.Kind.since() {
		d.r.Fail("not supported at feature level %d", d.Level)
	}

	d.payload()
	if err := d.r.Done(); err != nil {
		return decoded{}, fmt.Errorf("command kind %d: %w", d.Kind, err)
	}
	return d, nil
}

func (d *decoded) payload() {
	text := func(field string) string { return d.r.String(field, 0, maxAddressBytes) }

	switch d.Kind {
	case KindInit:
		d.ClusterID = text("cluster ID")
	case KindCatalog:
		d.decodeCatalog()
	case KindBatches:
		d.decodeBatches()
	case KindMember:
		d.Member = Member{ID: text("ID"), AdminAddress: text("admin address"), ProxyAddress: text("proxy address")}
	case KindForget:
		d.Member.ID = text("ID")
	case KindCheckpoint:
	case KindPiece:
		d.decodePiece()
	case KindConsumer:
		d.decodeConsumer()
		d.By = catalog.ReadOrigin(d.r)
	case KindReset:
		d.Target = quota.ReadTarget(d.r)
		d.By = catalog.ReadOrigin(d.r)
		d.decodeCaller()
	case KindAdjust:
		d.Target = quota.ReadTarget(d.r)
		d.Add = wire.Unzigzag(d.r.Uint("add", 0, math.MaxUint64))
		d.By = catalog.ReadOrigin(d.r)
		d.decodeCaller()
	case KindRestorePiece:
		d.Restore = RestorePiece{ID: text("restore"), Total: d.r.Uint("total", 1, MaxStateBytes)}
		d.Restore.Offset = d.r.Uint("offset", 0, d.Restore.Total)
		d.Restore.Bytes = bytes.Clone(d.r.Bytes("piece", 1, int(min(d.Restore.Total-d.Restore.Offset, MaxCommandBytes))))
	case KindRestore:
		d.Restore.ID = text("restore")
		d.By = catalog.ReadOrigin(d.r)
	case KindAudit:
		d.Action = d.r.String("action", 1, maxActionBytes)
		d.Subject = text("of")
		d.By = catalog.ReadOrigin(d.r)
	case KindSealed:
		d.Sealed = readSealed(d.r, MaxSealedAtOnce)
	case KindSecret:
		d.Secret = readSecretCommand(d.r)
		d.By = catalog.ReadOrigin(d.r)
	case KindTopUp:
		d.TopUp = readTopUpCommand(d.r)
		d.By = catalog.ReadOrigin(d.r)
	case KindChangeSet:
		d.ChangeSet = readChangeSetCommand(d.r)
		d.By = catalog.ReadOrigin(d.r)
	case KindRefund:
		d.Refund = readRefundCommand(d.r)
		d.By = catalog.ReadOrigin(d.r)
	case KindRefundLosses:
		d.RefundLosses = readRefundLossesCommand(d.r)
		d.By = catalog.ReadOrigin(d.r)
	case KindOverride:
		d.Override = readOverrideCommand(d.r)
		d.By = catalog.ReadOrigin(d.r)
	case KindKeyUses:
		d.KeyUses = catalog.ReadKeyUses(d.r)
	case KindFreeSlots:
		d.Process = slots.ReadProcess(d.r)
	case KindUsageSent:
		d.UsageSent = readUsageSent(d.r)
	case KindRegions:
		d.decodeRegions()
	default:
		d.r.Fail("unknown kind")
	}
}

func (d *decoded) decodeCaller() {
	if d.Level >= Level7 {
		d.Caller = d.r.String("caller", 0, MaxCallerBytes)
	}
}

func (d *decoded) decodeConsumer() {
	d.Consumer = catalog.ReadConsumerCommand(d.r)

	if d.Level < Level6 && !d.Consumer.IsPlain() {
		d.r.Fail("consumer labels and this form of ID are not supported at feature level %d", d.Level)
	}
	if d.Level < Level7 && d.Consumer.NeedsLevel7() {
		d.r.Fail("API keys cannot expire at feature level %d", d.Level)
	}
	if d.Level < Level8 && d.Consumer.NeedsLevel8() {
		d.r.Fail("API keys cannot have names, budgets or scopes, and consumers cannot be created conditionally, "+
			"at feature level %d", d.Level)
	}
}

func (d *decoded) decodeCatalog() {
	if d.r.Err() != nil {
		return
	}

	cmd, err := catalog.DecodeCommand(d.r.Rest())
	d.Catalog = &cmd
	if err != nil {
		d.r.Fail("%w", err)
	} else if problem := unsupportedFeature(&cmd, d.Level); problem != "" {
		d.r.Fail("%s at feature level %d", problem, d.Level)
	}
}

// unsupportedFeature describes the first feature of a catalog command that needs a higher level, or returns "".
func unsupportedFeature(cmd *catalog.Command, level FeatureLevel) string {
	switch {
	case level < Level2 && cmd.Draft.Size > 0:
		return "compressed documents are not supported"
	case level < Level3 && !(cmd.IsPlain() && cmd.By.IsZero()):
		return "per-caller limits, rollbacks and origins are not supported"
	case level < Level4 && cmd.Draft.PublicURLs != nil:
		return "public URLs are not supported"
	case level < Level6 && cmd.Draft.Offer != nil:
		return "products are not supported"
	case level < Level6 && cmd.Op >= catalog.OpConsumers:
		return "consumer imports are not supported"
	case level < Level7 && cmd.ChangesSuspension():
		return "an import cannot suspend consumers"
	case level < Level7 && cmd.SetsExpiry():
		return "API keys cannot expire"
	case level < Level7 && cmd.Draft.NeedsLevel7():
		return "the URLs, limits or product of a native file are not supported"
	case level < Level8 && cmd.Draft.NeedsLevel8():
		return "exclusive products, and limits with statuses, waits, keys or unlimited plans, are not supported"
	}
	return ""
}

func (d *decoded) decodePiece() {
	d.Piece.FirstIndex = d.r.Uint("of", 0, math.MaxUint64)
	d.Piece.Total = d.r.Uint("total", 0, MaxCommandBytes)
	part := d.r.Bytes("piece", 0, int(d.Piece.Total))
	if len(part) == 0 && (d.Piece.FirstIndex != 0 || d.Piece.Total != 0) {
		d.r.Fail("an empty piece")
	}
	d.Piece.Bytes = append([]byte(nil), part...) // nil if empty
}

func (d *decoded) decodeEnds() {
	d.Ends = wire.List(d.r, "ends of windows", maxEnds, func() quota.CalendarEnd {
		return quota.CalendarEnd{Rule: d.r.Uint("rule", 1, math.MaxUint64), End: int64(d.r.Uint("end", 1, math.MaxInt64))}
	})
}

func (d *decoded) decodeRegions() {
	d.decodeEnds()
	raw := d.r.Bytes("entry", 0, MaxCommandBytes)
	d.By = catalog.ReadOrigin(d.r)
	if d.r.Err() != nil {
		return
	}

	e, err := quota.DecodeRegionEntry(raw)
	if err != nil {
		d.r.Fail("%w", err)
		return
	}

	d.Region = *e
	if e.NeedsLevel7() && d.Level < Level7 {
		d.r.Fail("the entry about regions needs feature level %d", Level7)
	}
}

func (d *decoded) decodeBatches() {
	number := func(field string) uint32 { return uint32(d.r.Uint(field, 0, math.MaxUint32)) }
	d.Leases = quota.Params{
		LeaseMillis:     number("lease"),
		LongLeaseMillis: number("long lease"),
		MinLease:        number("smallest lease"),
	}

	decode := quota.DecodeOldBatch
	if d.Level >= Level2 {
		decode = func(b []byte) (*quota.Batch, error) { return quota.DecodeBatch(b, d.Level.quotas()) }
	}
	if d.Level >= Level3 {
		d.decodeEnds()
	}

	for range d.r.Uint("number of batches", 0, math.MaxUint64) {
		raw := d.r.Bytes("frame", 0, MaxCommandBytes)
		if d.r.Err() != nil {
			return
		}
		batch, err := decode(raw)
		if err != nil {
			d.r.Fail("%w", err)
			return
		}
		d.Batches = append(d.Batches, raw)
		d.batches = append(d.batches, batch)
	}

	if d.Level < Level6 {
		return
	}
	for range d.r.Uint("number of concurrency batches", 0, math.MaxUint64) {
		raw := d.r.Bytes("frame", 0, MaxCommandBytes)
		if d.r.Err() != nil {
			return
		}
		batch, err := slots.DecodeBatch(raw)
		if err != nil {
			d.r.Fail("%w", err)
			return
		}
		d.Slots = append(d.Slots, raw)
		d.slots = append(d.slots, batch)
	}
}
