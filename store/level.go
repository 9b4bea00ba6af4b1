package store

import (
	"errors"
	"fmt"

	"github.com/tollgate/tollgate/store/quota"
)

// FeatureLevel names what applying a command means. What Apply does changes only with a
// new number, and the old meaning stays in the code for as long as a log may hold
// entries of it: replicas of two releases would differ without an error otherwise.
// Each entry carries the number that it is to be applied by. The leader raises it
// once every member has said that it knows the next one.
type FeatureLevel uint32

// Rules is the name under which the admin client's MemberStatus exposed FeatureLevel in release 1.0.
type Rules = FeatureLevel

// The rules that this release can apply. DESIGN.md says how one is retired.
const (
	// Level1 are those of every entry before there were numbers.
	Level1 FeatureLevel = 1
	// Level2 have KindCheckpoint, KindPiece and compressed documents.
	Level2 FeatureLevel = 2
	// Level3 have callers, calendar windows and costs (quota.Third), KindReset and
	// KindAdjust, the history of the domains, the audit, restores, and the generations of
	// a cluster that was recovered.
	Level3 FeatureLevel = 3
	// Level4 have documents with fields that release 90e5765 does not know
	// (catalog.Draft.Needs), and public URLs, which two live domains cannot share.
	// Everything else is as before.
	Level4 FeatureLevel = 4
	// Level5 have KindSealed.
	Level5 FeatureLevel = 5
	// Level6 have documents with parts that release dde1f2a cannot read
	// (catalog.Draft.Needs), the files that documents come from, and the consumers and keys of the
	// audit. A deployment raises the maximum of an exhausted window (quota.Fourth). There are
	// products, and consumers have labels, claims and longer IDs. There are conditions of calls in
	// flight (package places). No two consumers of the cluster have the same key. One change can
	// create many consumers (catalog.OpConsumers). Regions share quotas (KindRegions).
	Level6 FeatureLevel = 6
	// Level7 is the feature level of release 1.1.0. It records empty and unreachable regions
	// (quota.Fifth), limits a node to one unconfirmed grant of concurrency slots, names the caller
	// and amount of an adjustment in the audit log, lets imports suspend consumers, gives usage
	// records globally unique IDs, and allows cost pointers that sum over a list.
	Level7 FeatureLevel = 7

	oldestLevel = Level1
	latestLevel = Level7
)

// quotas is the version of frames and counters that commands by r have.
func (r FeatureLevel) quotas() quota.Version {
	switch {
	case r < Level3:
		return quota.First
	case r < Level6:
		return quota.Third
	case r < Level7:
		return quota.Fourth
	}
	return quota.Fifth
}

// LevelRange are the rules that a node can apply, from Oldest to Newest.
type LevelRange struct{ Oldest, Latest FeatureLevel }

// KnownLevels are those of this release.
func KnownLevels() LevelRange { return LevelRange{oldestLevel, latestLevel} }

// Has reports whether a node of this range can apply entries by r.
func (k LevelRange) Has(r FeatureLevel) bool { return k.Oldest <= r && r <= k.Latest }

// String is for messages.
func (k LevelRange) String() string {
	if k.Oldest == k.Latest {
		return fmt.Sprint("rules ", k.Oldest)
	}
	return fmt.Sprintf("rules %d to %d", k.Oldest, k.Latest)
}

// unknownLevel: an entry or a snapshot is to be read by rules that this release
// does not know. Nothing of it was applied.
type unknownLevel struct {
	where string
	level FeatureLevel
}

func (e *unknownLevel) Error() string {
	what := "a newer release of Tollgate wrote it: start this node with that release, and upgrade all nodes before any is upgraded further"
	if e.level < oldestLevel {
		what = "an older release of Tollgate wrote it: start this node once with a release in between, until it has made a snapshot"
	}
	return fmt.Sprintf("%s has rules %d, this release knows %v; nothing of it is applied. %s", e.where, e.level, KnownLevels(), what)
}

// Level are those that the cluster has come to.
func (s *Store) Level() FeatureLevel {
	return read(s, func(st *state) FeatureLevel { return st.level })
}

// RaiseLevel has this node propose by r from now on while it leads. Every member
// must have said that it knows them. The cluster has come to them with the next
// entry. It never goes back.
func (s *Store) RaiseLevel(r FeatureLevel) {
	for {
		have := s.raised.Load()
		if uint32(r) <= have || s.raised.CompareAndSwap(have, uint32(r)) {
			return
		}
	}
}

// ErrUpgrading: a command needs rules that not every member knows yet. Nothing was
// proposed.
var ErrUpgrading = errors.New("a member runs an older release that does not know this yet, or does not answer: upgrade all nodes first")

// BatchVersion is that of the newest frames that this node may propose while it leads.
func (s *Store) BatchVersion() quota.Version { return s.proposing().quotas() }

// proposing are the rules of this node's next proposal.
func (s *Store) proposing() FeatureLevel { return max(s.Level(), FeatureLevel(s.raised.Load())) }
