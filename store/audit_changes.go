package store

import (
	"fmt"
	"iter"
	"slices"
	"strconv"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// FieldChange is the old and new value of one of a consumer's fields.
type FieldChange struct {
	// Field is "plan", "suspended" or "label:NAME".
	Field string
	// Old and New are empty for a plan or label that is not set. A suspension is "true" or "false".
	Old, New string
}

const (
	labelFieldPrefix = "label:"
	// maxFieldChanges covers the plan, the suspension, and the replacement of every label by another.
	maxFieldChanges = 2 + 2*config.MaxLabels
	// maxAuditedImports is how many consumers of one import get an audit log entry each, so that a large import
	// cannot displace the rest of the log.
	maxAuditedImports = 100
)

// fieldChanges compares two versions of a consumer. The old one is nil if it was created, and the new one if it was deleted.
func fieldChanges(old, current *catalog.Consumer) (list []FieldChange) {
	if old == nil {
		old = &catalog.Consumer{}
	}
	if current == nil {
		current = &catalog.Consumer{}
	}

	if old.Plan != current.Plan {
		list = append(list, FieldChange{"plan", old.Plan, current.Plan})
	}
	if old.Suspended != current.Suspended {
		list = append(list, FieldChange{"suspended", strconv.FormatBool(old.Suspended), strconv.FormatBool(current.Suspended)})
	}

	if slices.Equal(old.Labels, current.Labels) {
		return list
	}

	var names []string
	for _, l := range slices.Concat(old.Labels, current.Labels) {
		names = append(names, l.Name)
	}
	slices.Sort(names)

	for _, name := range slices.Compact(names) {
		if before, after := old.Label(name), current.Label(name); before != after {
			list = append(list, FieldChange{labelFieldPrefix + name, before, after})
		}
	}
	return list
}

// recordImport adds an import to the audit log, given both versions of the consumers that already existed. From
// Level8, those whose plan, labels or suspension changed get an entry each, ahead of the import's own.
func (s *state) recordImport(by *catalog.Origin, owner string, updates iter.Seq2[*catalog.Consumer, *catalog.Consumer]) {
	changed := 0
	for old, current := range updates {
		if s.level < Level8 || by.IsZero() {
			break
		}
		if old.Plan == current.Plan && old.Suspended == current.Suspended && slices.Equal(old.Labels, current.Labels) {
			continue
		}

		changed++
		if changed <= maxAuditedImports {
			s.addAudit(by, ActionImportConsumers, owner, 0)
			last := &s.audit[len(s.audit)-1]
			last.Consumer = old.ID
			last.Changes = fieldChanges(old, current)
		}
	}

	s.addAudit(by, ActionImportConsumers, owner, 0)
	if changed > maxAuditedImports {
		s.audit[len(s.audit)-1].Detail = fmt.Sprintf("changed %d consumers, of which the first %d are listed",
			changed, maxAuditedImports)
	}
}

// withCurrent pairs earlier versions of consumers with their current ones.
func (s *state) withCurrent(earlier []*catalog.Consumer) iter.Seq2[*catalog.Consumer, *catalog.Consumer] {
	return func(yield func(old, current *catalog.Consumer) bool) {
		for _, old := range earlier {
			if !yield(old, s.catalog.Consumer(old.Owner, old.ID)) {
				return
			}
		}
	}
}

// appendAuditChanges appends the entries' top-up IDs and changes, or nothing if they have none:
//
//	{ position:u topUp:s n:u { field:s old:s new:s } }
func appendAuditChanges(b []byte, list []Audit) []byte {
	for i := range list {
		a := &list[i]
		if a.TopUp == "" && a.Changes == nil {
			continue
		}

		b = wire.AppendString(wire.AppendUints(b, uint64(i)), a.TopUp)
		b = wire.AppendUints(b, uint64(len(a.Changes)))
		for _, c := range a.Changes {
			b = wire.AppendString(wire.AppendString(wire.AppendString(b, c.Field), c.Old), c.New)
		}
	}
	return b
}

// readAuditChanges reads the output of appendAuditChanges, which must be all that is left, into the entries.
func readAuditChanges(r *wire.Reader, list []Audit) {
	value := func(field string) string { return r.String(field, 0, config.MaxLabelValueBytes) }
	for next := uint64(0); r.Left() && next < uint64(len(list)); {
		i := r.Uint("position", next, uint64(len(list)-1))
		if r.Err() != nil {
			return
		}

		a := &list[i]
		a.TopUp = r.String("top-up", 0, quota.MaxTopUpIDBytes)
		a.Changes = wire.List(r, "changed fields", maxFieldChanges, func() FieldChange {
			return FieldChange{
				Field: r.String("field", 1, len(labelFieldPrefix)+config.MaxLabelNameBytes),
				Old:   value("old value"),
				New:   value("new value"),
			}
		})

		if a.TopUp == "" && len(a.Changes) == 0 {
			r.Fail("entry %d has neither a top-up nor changes", i)
		}
		next = i + 1
	}
}
