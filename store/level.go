package store

import (
	"errors"
	"fmt"

	"github.com/tollgate/tollgate/store/quota"
)

// FeatureLevel versions the behavior of the state machine. Every log entry carries the level at which it must
// be applied, and the leader raises the level once all members support the next one.
//
// Any change to how commands are applied needs a new level, and the old behavior must stay in the code for as
// long as a log can contain entries at the old level. Otherwise, replicas on different releases would silently
// diverge.
type FeatureLevel uint32

// Rules is the name under which the admin client's MemberStatus exposed FeatureLevel in release 1.0.
type Rules = FeatureLevel

// The feature levels that this release supports. DESIGN.md explains how to retire one.
const (
	// Level1 is the level of all entries written before feature levels existed.
	Level1 FeatureLevel = 1
	// Level2 adds KindCheckpoint, KindPiece and compressed documents.
	Level2 FeatureLevel = 2
	// Level3 adds per-caller limits, calendar windows and costs (quota.VersionCallers), KindReset and KindAdjust,
	// revision history, the audit log, restores, and generations for recovered clusters.
	Level3 FeatureLevel = 3
	// Level4 adds document fields that release 90e5765 doesn't support (config.Draft.Needs), and public URLs,
	// which must be unique among live APIs.
	Level4 FeatureLevel = 4
	// Level5 adds KindSealed.
	Level5 FeatureLevel = 5
	// Level6 adds:
	//   - document fields that release dde1f2a doesn't support (config.Draft.Needs), and documents' source
	//     files
	//   - products, bulk consumer changes (catalog.OpConsumers), and consumer labels, claims and longer IDs
	//   - API keys that are unique across the cluster, and consumers and keys in the audit log
	//   - raising the limit of an exhausted window by deploying (quota.VersionCommonLeases)
	//   - concurrency limits (package slots) and multi-region quotas (KindRegions)
	Level6 FeatureLevel = 6
	// Level7 is the feature level of release 1.1.0. It:
	//   - records which regions are empty or unreachable (quota.VersionCaps)
	//   - limits a node to one unconfirmed grant of concurrency slots
	//   - names the caller and amount of an adjustment in the audit log
	//   - lets imports suspend consumers
	//   - gives usage records globally unique IDs
	//   - allows cost pointers that sum over a list
	//   - allows native documents, and public URLs without a host
	//   - allows limits that count only admitted requests, or ignore their cost
	//   - adds bulk leases
	//   - lets API keys expire
	//   - adds KindSecret
	//   - adds prepaid balances and KindTopUp
	//   - allows spending caps on targets
	Level7 FeatureLevel = 7
	// Level8 is the feature level of release 1.2.0. It:
	//   - adds KindChangeSet and KindRefund
	//   - keeps books on what allowances lose with nodes (quota.VersionBudgets)
	//   - gives bulk leases to rate limits and token buckets (quota.VersionBudgets)
	//   - lets a bulk lease bill a request again after its wait for a concurrency slot (quota.VersionBudgets)
	//   - allows document fields that release 1.1.0 doesn't support (config.Draft.Needs)
	//   - gives separate counters to a new consumer with the ID of one that has moved to a product
	//   - adds KindOverride and KindKeyUses
	//   - gives API keys names, budgets and scopes, and lets a rotated key continue the old one's counts
	//   - records changes of plans, labels and suspensions, and the IDs of top-ups, in the audit log
	//   - lets a command create a consumer only if it doesn't exist
	Level8 FeatureLevel = 8
	// Level9 does the following:
	//   - counts according to quota.VersionRefunds, which changes late corrections, alerts, overflows and losses
	//   - lets a change set depend on the APIs that it leaves unchanged (catalog.OpKeep)
	//   - makes a rotation continue a valid key rather than a later one that has expired
	//   - adds KindRefundLosses
	//   - makes a refund skip the consumers that have lost nothing
	Level9 FeatureLevel = 9

	oldestLevel = Level1
	latestLevel = Level9
)

// quotas returns the quota.Version that batches and counters use at this feature level.
func (l FeatureLevel) quotas() quota.Version {
	switch {
	case l < Level3:
		return quota.VersionInitial
	case l < Level6:
		return quota.VersionCallers
	case l < Level7:
		return quota.VersionCommonLeases
	case l < Level8:
		return quota.VersionCaps
	case l < Level9:
		return quota.VersionBudgets
	}
	return quota.VersionRefunds
}

// LevelRange is the inclusive range of feature levels that a node supports.
type LevelRange struct{ Oldest, Latest FeatureLevel }

// KnownLevels returns the feature levels that this release supports.
func KnownLevels() LevelRange { return LevelRange{oldestLevel, latestLevel} }

// Has reports whether the range includes a level.
func (r LevelRange) Has(level FeatureLevel) bool { return r.Oldest <= level && level <= r.Latest }

// String formats the range for error messages.
func (r LevelRange) String() string {
	if r.Oldest == r.Latest {
		return fmt.Sprint("feature level ", r.Oldest)
	}
	return fmt.Sprintf("feature levels %d to %d", r.Oldest, r.Latest)
}

// unknownLevelError is the error for an entry or snapshot at a feature level that this release doesn't support. None
// of it has been applied.
type unknownLevelError struct {
	where string
	level FeatureLevel
}

func (e *unknownLevelError) Error() string {
	advice := "it was written by a newer release of Tollgate: start this node with that release, " +
		"and finish upgrading all nodes before starting another upgrade"
	if e.level < oldestLevel {
		advice = "it was written by an older release of Tollgate: run this node with an intermediate release until it has taken a snapshot"
	}
	return fmt.Sprintf("%s has feature level %d, but this release supports %v, so it was not applied. %s",
		e.where, e.level, KnownLevels(), advice)
}

// Level returns the cluster's current feature level.
func (s *Store) Level() FeatureLevel {
	return read(s, func(st *state) FeatureLevel { return st.level })
}

// RaiseLevel makes this node propose entries at level r while it is the leader. The caller must have confirmed
// that every member supports r. The cluster reaches the level with the next entry, and can never go back.
func (s *Store) RaiseLevel(r FeatureLevel) {
	for {
		have := s.raised.Load()
		if uint32(r) <= have || s.raised.CompareAndSwap(have, uint32(r)) {
			return
		}
	}
}

// ErrUpgrading means that a command needs a feature level that some member doesn't support yet. Nothing was
// proposed.
var ErrUpgrading = errors.New("a member is unreachable or runs an older release without this feature: upgrade all nodes first")

// BatchVersion returns the latest batch version that this node may propose as the leader.
func (s *Store) BatchVersion() quota.Version { return s.proposalLevel().quotas() }

// proposalLevel returns the feature level of this node's next proposal.
func (s *Store) proposalLevel() FeatureLevel { return max(s.Level(), FeatureLevel(s.raised.Load())) }
