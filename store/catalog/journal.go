package catalog

import "weak"

// maxJournal is the number of changes that a journal remembers.
const maxJournal = 1 << 16

// journal lists the latest changes to consumers, so that data derived from a million of them can be kept up to date
// without another scan. It is not part of the replicated state.
type journal struct {
	// count is the number of changes so far, and latest holds the consumers of the last few. It is append-only, so clones
	// of a State can share it.
	count  uint64
	latest []*Consumer
}

// add records that a consumer has been replaced. Either argument may be nil.
func (j *journal) add(old, updated *Consumer) {
	if len(j.latest) >= 2*maxJournal {
		j.latest = append([]*Consumer(nil), j.latest[maxJournal:]...)
	}

	if old != nil && (updated == nil || updated.Owner != old.Owner) {
		j.latest = append(j.latest, old)
		j.count++
	}
	if updated != nil {
		j.latest = append(j.latest, updated)
		j.count++
	}
}

// Version identifies the consumers of a State at one time.
type Version struct {
	index   weak.Pointer[Callers] // a restore replaces it
	changes uint64
}

// Version returns the consumers' current version.
func (s *State) Version() Version { return Version{weak.Make(s.callers), s.journal.count} }

// ChangedSince lists the consumers that were created, changed, moved or deleted since an earlier version, oldest change
// first. It returns false if it no longer knows all of them.
func (s *State) ChangedSince(v Version) (changed []*Consumer, ok bool) {
	j := &s.journal
	if v.index.Value() != s.callers || v.changes > j.count || j.count-v.changes > uint64(len(j.latest)) {
		return nil, false
	}
	return j.latest[len(j.latest)-int(j.count-v.changes):], true
}
