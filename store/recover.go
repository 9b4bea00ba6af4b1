package store

import (
	"errors"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/tollgate/tollgate/store/log"
	"github.com/tollgate/tollgate/store/usage"
)

// openUsage opens the usage records in a data directory. It discards damaged records only if the log or another member
// can supply them again.
func openUsage(dataDir string, found log.Contents, logger *slog.Logger) (*usage.Files, error) {
	dir := filepath.Join(dataDir, usageDir)
	err := usage.Verify(dir, found.Snapshot)
	if damage, ok := errors.AsType[*usage.DamageError](err); ok && found.Members > 1 {
		logger.Error("usage records are damaged; copying them from another member", "file", damage.File)
	} else if err != nil {
		return nil, err
	}
	return usage.Open(dir, logger)
}

// Recovery is the result of Recover.
type Recovery struct {
	log.Recovered
	ClusterID string
	// Generation is the cluster's new generation, which is at least 2.
	Generation uint64
	APIs       int
}

// Recoverable describes the data that Recover has found.
type Recoverable struct {
	log.Recovered
	// Identity is the node's cluster identity; see Store.Identity.
	Identity string
}

// Recover makes a stopped node the only voter in its cluster, for use when the quorum is permanently lost.
// Everything in the node's log becomes committed, and entries that only other nodes had are lost. The cluster
// starts a new generation, which rejects nodes from earlier ones.
//
// The confirm function is called before anything is modified, and can abort the recovery by returning an error.
// It returns the other members to keep, which are nonvoters until they rejoin. The id argument is as in
// log.Recover.
func Recover(dir, id string, logger *slog.Logger, confirm func(Recoverable) ([]Server, error)) (r Recovery, err error) {
	var stopped error
	stays := map[string]bool{}
	m := newMachine(func(string, uint64) {}, func(err error) { stopped = err })
	m.dir = dir
	finish := func() {
		m.mu.Lock()
		defer m.mu.Unlock()

		s := &m.state
		s.level = max(s.level, Level3) // generations require Level3
		s.quota.Upgrade(s.level.quotas())
		s.generation = max(s.generation, 1) + 1

		for id := range s.members {
			if !stays[id] {
				delete(s.members, id)
				s.quota.Forget(id)
				s.slots.Forget(id)
			}
		}

		s.quota.SetMembers(len(s.members))
		s.quota.LoseUnits(time.Now().UnixMilli())
		r.ClusterID = s.clusterID
		r.Generation = s.generation
		r.APIs = len(s.catalog.Summaries())
	}

	r.Recovered, err = log.Recover(dir, id, stableKeys, m, logger, func(found log.Recovered) ([]Server, error) {
		r.Recovered = found
		id, err := found.Stable(keyClusterID)
		if err != nil {
			return nil, err
		}
		generation, err := readGeneration(&found)
		if err != nil {
			return nil, err
		}

		// The recovery may apply entries for the first time, and the other members' records will be gone.
		if m.usage, err = openUsage(dir, log.Contents{Snapshot: found.Snapshot, Members: 1}, logger); err != nil {
			return nil, err
		}

		others, err := confirm(Recoverable{found, identityOf(string(id), generation)})
		stays[found.ID] = true
		for _, o := range others {
			stays[o.ID] = true
		}
		return others, err
	}, finish)

	if stopped != nil {
		err = stopped
	}
	if m.usage != nil {
		err = errors.Join(err, m.usage.Close())
	}
	return r, err
}
