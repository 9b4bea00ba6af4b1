package store

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// MaxAudit is the number of entries that the audit log retains.
const MaxAudit = 10_000

// Audit is an audit log entry, which records a successful administrative change.
type Audit struct {
	// At is the cluster time, in ms.
	At                  int64
	Name, Role, Address string
	// Action is one of the Action constants.
	Action string
	// Subject is the API name or member ID, if any. Revision is the revision that was saved or deployed, or 0.
	Subject  string
	Revision uint64
	// Consumer is the ID of the affected consumer, and Key is the prefix of the affected API key. Both are
	// optional, and require Level6.
	Consumer, Key string
	// Label is NAME=VALUE if the change affected a window of a per-label quota. For a per-consumer quota,
	// Consumer is set instead. Amount is what an adjustment or a top-up added. Both fields require Level7.
	Label  string
	Amount int64
	// Detail describes the new value of an override or a key's settings, or what was refunded. It requires Level8.
	Detail string
	// TopUp is a top-up's ID, and Changes lists what changed about the consumer. Both require Level8.
	TopUp   string
	Changes []FieldChange
}

// Audit log actions.
const (
	ActionImport          = "import"
	ActionDeploy          = "deploy"
	ActionRollBack        = "rollback"
	ActionDelete          = "delete"
	ActionPutConsumer     = "consumer.put"
	ActionDeleteConsumer  = "consumer.delete"
	ActionImportConsumers = "consumer.import"
	ActionMove            = "consumer.move"
	ActionAddKey          = "key.create"
	ActionRotateKeys      = "key.rotate"
	ActionPutKey          = "key.put"
	ActionDeleteKey       = "key.delete"
	ActionReset           = "quota.reset"
	ActionAdjust          = "quota.adjust"
	ActionRemoveRegion    = "region.remove"
	ActionJoin            = "member.join"
	ActionLeave           = "member.leave"
	ActionTransfer        = "member.transfer"
	ActionBackup          = "backup"
	ActionRestore         = "restore"
)

const (
	maxActionBytes = 32
	// maxDetailBytes leaves room for the longest route, or list of scopes.
	maxDetailBytes = 64 << 10
)

// addAudit adds a change to the audit log, unless it has no origin.
func (s *state) addAudit(by *catalog.Origin, action, subject string, revision uint64) {
	if by.IsZero() {
		return
	}

	if len(s.audit) >= 2*MaxAudit { // copy, because snapshots share the old array
		s.audit = slices.Clone(s.audit[len(s.audit)-MaxAudit+1:])
	}
	s.audit = append(s.audit, Audit{
		At:       s.quota.Now(),
		Name:     by.Name,
		Role:     by.Role,
		Address:  by.Address,
		Action:   action,
		Subject:  subject,
		Revision: revision,
	})
}

// recordConsumer adds a consumer change to the audit log. The old argument is the consumer's previous version, if any.
func (s *state) recordConsumer(by *catalog.Origin, c *catalog.ConsumerCommand, level FeatureLevel, old *catalog.Consumer) {
	action := consumerActions[c.Op]
	if c.OthersExpire != catalog.Never {
		action = ActionRotateKeys
	}
	s.addAudit(by, action, c.Owner, 0)

	if level >= Level6 && !by.IsZero() {
		last := &s.audit[len(s.audit)-1]
		last.Consumer = c.ID
		last.Key = c.Prefix
		last.Detail = spellKeySettings(c)
		if s.level >= Level8 {
			last.Changes = fieldChanges(old, s.catalog.Consumer(c.Owner, c.ID))
		}
	}
}

// spellKeySettings describes a command's KeySettings, and the expiry that it sets with PutKey.
func spellKeySettings(c *catalog.ConsumerCommand) string {
	var parts []string
	if c.Key.Replaces != "" {
		parts = append(parts, "replaces "+c.Key.Replaces)
	}
	if c.Key.Sets&catalog.SetsExpiry != 0 {
		parts = append(parts, "expires "+cmp.Or(c.Expires.String(), "never"))
	}
	if c.Key.Budget != 0 {
		parts = append(parts, fmt.Sprint("budget ", c.Key.Budget))
	}
	if c.Key.Scopes != nil {
		parts = append(parts, "scopes "+strings.Join(c.Key.Scopes, " "))
	}
	if c.Key.Name != "" || c.Key.Sets&catalog.SetsName != 0 {
		parts = append(parts, `name "`+c.Key.Name+`"`)
	}
	return strings.Join(parts, ", ")
}

// recordWindow records a reset or an adjustment of a quota window.
func (s *state) recordWindow(c *Command, action string) {
	s.addAudit(&c.By, action, c.Target.Owner, 0)
	if c.Level < Level7 || c.By.IsZero() {
		return
	}

	last := &s.audit[len(s.audit)-1]
	last.Amount = c.Add
	if c.Target.Name.By == quota.ByKey {
		last.Key = c.Caller
	} else if name, ok := c.Target.Name.By.Label(); !ok {
		last.Consumer = c.Caller
	} else if c.Caller != "" {
		last.Label = name + "=" + c.Caller
	}
}

// retainedAudit returns the entries that the audit log retains, oldest first.
func retainedAudit(list []Audit) []Audit { return list[max(0, len(list)-MaxAudit):] }

// Audit returns up to n audit log entries, latest first.
func (s *Store) Audit(n int) []Audit {
	list := read(s, func(st *state) []Audit { return retainedAudit(st.audit) })
	list = slices.Clone(list[max(0, len(list)-n):])
	slices.Reverse(list)
	return list
}

var consumerActions = map[catalog.ConsumerOp]string{
	catalog.PutConsumer: ActionPutConsumer, catalog.DeleteConsumer: ActionDeleteConsumer,
	catalog.AddKey: ActionAddKey, catalog.PutKey: ActionPutKey, catalog.DeleteKey: ActionDeleteKey,
}

// recordCatalog adds an API change to the audit log. For an import, before lists the previous versions of its consumers.
func (s *state) recordCatalog(c *catalog.Command, res catalog.Result, before []*catalog.Consumer) {
	switch {
	case c.Op == catalog.OpPut:
		s.addAudit(&c.By, ActionImport, res.Key, res.Revision)
		if c.Deploy {
			s.addAudit(&c.By, ActionDeploy, res.Key, res.Revision)
		}
	case c.Op == catalog.OpDelete:
		s.addAudit(&c.By, ActionDelete, res.Key, 0)
	case c.Op == catalog.OpConsumers:
		s.recordImport(&c.By, res.Key, s.withCurrent(before))
	case c.Op == catalog.OpMove:
		s.addAudit(&c.By, ActionMove, res.Key, 0)
	case c.Op == catalog.OpCarry: // the second half of a move
	case c.Revision != 0:
		s.addAudit(&c.By, ActionRollBack, res.Key, res.Revision)
	default:
		s.addAudit(&c.By, ActionDeploy, res.Key, res.Revision)
	}
}

// auditPart encodes the audit log in a snapshot, oldest entry first:
//
//	n:u { at:u name:s role:s address:s action:s domain:s revision:u }
//	since Level6, consumer:s key:s follow each revision
//	since Level7, label:s amount:u(zigzag) follow each key
//	since Level8, detail:s follows each amount, and appendAuditChanges follows the list
type auditPart struct {
	list  []Audit
	level FeatureLevel
}

// WriteTo implements io.WriterTo.
func (p auditPart) WriteTo(w io.Writer) (int64, error) {
	b := wire.AppendUints(nil, uint64(len(p.list)))
	for i := range p.list {
		a := &p.list[i]
		b = wire.AppendUints(b, uint64(a.At))
		for _, text := range []string{a.Name, a.Role, a.Address, a.Action, a.Subject} {
			b = wire.AppendString(b, text)
		}
		b = wire.AppendUints(b, a.Revision)

		if p.level >= Level6 {
			b = wire.AppendString(wire.AppendString(b, a.Consumer), a.Key)
		}
		if p.level >= Level7 {
			b = wire.AppendUints(wire.AppendString(b, a.Label), wire.Zigzag(a.Amount))
		}
		if p.level >= Level8 {
			b = wire.AppendString(b, a.Detail)
		}
	}

	if p.level >= Level8 {
		b = appendAuditChanges(b, p.list)
	}

	n, err := w.Write(b)
	return int64(n), err
}

func decodeAudit(b []byte, level FeatureLevel) ([]Audit, error) {
	r := wire.NewReader(b)
	text := func(field string) string { return r.String(field, 0, maxAddressBytes) }

	list := wire.List(r, "changes", MaxAudit, func() Audit {
		a := Audit{
			At:       int64(r.Uint("at", 0, math.MaxInt64)),
			Name:     text("name"),
			Role:     text("role"),
			Address:  text("address"),
			Action:   text("action"),
			Subject:  text("domain"),
			Revision: r.Uint("revision", 0, math.MaxUint64),
		}

		if level >= Level6 {
			a.Consumer = r.String("consumer", 0, MaxCallerBytes)
			a.Key = text("key")
		}
		if level >= Level7 {
			a.Label = r.String("label", 0, 2*MaxCallerBytes)
			a.Amount = wire.Unzigzag(r.Uint("amount", 0, math.MaxUint64))
		}
		if level >= Level8 {
			a.Detail = r.String("detail", 0, maxDetailBytes)
		}
		return a
	})

	if level >= Level8 {
		readAuditChanges(r, list)
	}

	if err := r.Done(); err != nil {
		return nil, fmt.Errorf("audit log: %w", err)
	}
	return list, nil
}

// KeyChange is an API key that a restore would reinstate or revoke.
type KeyChange struct {
	Domain, Consumer, Prefix string
	// Valid is true if the key works for longer according to the backup than according to the cluster.
	Valid bool
	// Expires is set if the key works both before and after the restore. It is the new expiry, or "never".
	Expires string
}

// MaxKeyChanges limits how many reinstated keys, and how many revoked keys, KeyChanges lists.
const MaxKeyChanges = 1000

// KeyChanges returns the API keys that a restore would change. The restored and ended results count all
// reinstated and revoked keys, even if the list is truncated.
func (s *Store) KeyChanges(b *Restorable) (list []KeyChange, restored, ended int, err error) {
	current, err := s.machine.snapshot()
	if err != nil {
		return nil, 0, 0, err
	}

	add := func(valid bool, count *int) func(c *catalog.Consumer, k, counterpart *catalog.Key) {
		return func(c *catalog.Consumer, k, counterpart *catalog.Key) {
			*count++
			if *count > MaxKeyChanges {
				return
			}

			change := KeyChange{Domain: c.Owner, Consumer: c.ID, Prefix: k.Prefix, Valid: valid}
			if counterpart != nil && valid {
				change.Expires = cmp.Or(k.Expires().String(), "never")
			} else if counterpart != nil {
				change.Expires = counterpart.Expires().String()
			}
			list = append(list, change)
		}
	}

	at := s.now()
	b.catalog.KeysOutliving(current.catalog, at, add(true, &restored))
	current.catalog.KeysOutliving(b.catalog, at, add(false, &ended))
	return list, restored, ended, nil
}

// SuspensionChange is a consumer that a restore would suspend, or whose suspension it would lift.
type SuspensionChange struct {
	Domain, Consumer string
	// Suspended is the consumer's state in the backup.
	Suspended bool
}

// SuspensionChanges describes how a restore would change suspensions.
type SuspensionChanges struct {
	Lifted, Imposed int
	// List has up to MaxKeyChanges changes of each kind.
	List []SuspensionChange
}

// SuspensionChanges compares the suspensions in a backup with the current ones.
func (s *Store) SuspensionChanges(b *Restorable) (changes SuspensionChanges) {
	b.catalog.SuspensionsChanged(s.machine.catalog(), func(c *catalog.Consumer) {
		count := &changes.Lifted
		if c.Suspended {
			count = &changes.Imposed
		}

		*count++
		if *count <= MaxKeyChanges {
			changes.List = append(changes.List, SuspensionChange{c.Owner, c.ID, c.Suspended})
		}
	})
	return changes
}
