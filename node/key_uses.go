package node

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
)

// A node reports a key only if its recorded last use is stale, and sends its reports in batches. A busy key therefore
// costs about one report per node per hour, whatever its request rate.

const (
	// keyUseStale is the age at which a last use is stale. It leaves part of the guaranteed hour for the report.
	keyUseStale = 50 * time.Minute
	// keyUseInterval is how often a node sends its reports, in up to keyUseBatches log entries.
	keyUseInterval = 2 * time.Second
	keyUseBatches  = 5
	// keyUseTimeout is how long a node waits for those entries before it tries again.
	keyUseTimeout = 10 * time.Second
	// maxKeyUses bounds the unsent reports. Any other key stays stale, so a later request reports it.
	maxKeyUses = 100_000
	// lastKeyUsesWait is how long a stopping node tries to send its remaining reports.
	lastKeyUsesWait = 250 * time.Millisecond
)

// keyUses collects the keys whose last use is stale.
type keyUses struct {
	clock func() time.Time
	// staleBefore is a Unix time that is refreshed periodically, so that requests don't read the clock.
	staleBefore atomic.Int64
	// unsent maps a *catalog.Key to its *catalog.KeyUse. Reading it takes no lock, which matters while reports
	// cannot be sent and every request finds its key stale.
	unsent sync.Map
	count  atomic.Int64
}

func (u *keyUses) refresh() { u.staleBefore.Store(u.clock().Add(-keyUseStale).Unix()) }

// note implements proxy.Config.KeyUsed.
func (u *keyUses) note(consumer *catalog.Consumer, key *catalog.Key) {
	staleBefore := u.staleBefore.Load()
	if key.LastUsed >= staleBefore {
		return
	}

	report, isQueued := u.unsent.Load(key)
	if isQueued && report.(*catalog.KeyUse).At >= staleBefore {
		return
	}
	if !isQueued && u.count.Load() >= maxKeyUses {
		return
	}

	_, replaced := u.unsent.Swap(key, &catalog.KeyUse{
		Owner:    consumer.Owner,
		Consumer: consumer.ID,
		Prefix:   key.Prefix,
		At:       u.clock().Unix(),
	})
	if !replaced {
		u.count.Add(1)
	}
}

// flush passes the reports to send in batches. It keeps those that send fails for.
func (u *keyUses) flush(send func([]catalog.KeyUse) error) {
	for range keyUseBatches {
		taken := map[*catalog.Key]*catalog.KeyUse{}
		var batch []catalog.KeyUse
		for key, value := range u.unsent.Range {
			use := value.(*catalog.KeyUse)
			taken[key.(*catalog.Key)] = use
			batch = append(batch, *use)
			if len(batch) == catalog.MaxKeyUses {
				break
			}
		}

		if len(batch) == 0 || send(batch) != nil {
			return
		}

		for key, use := range taken {
			sent := u.unsent.CompareAndDelete(key, use)
			if sent {
				u.count.Add(-1)
			}
		}
		if len(batch) < catalog.MaxKeyUses {
			return
		}
	}
}

// openKeyUses starts reporting the keys that this node's requests use.
func (n *Node) openKeyUses() (stopFunc, error) {
	n.keyUses = &keyUses{clock: n.cfg.Clock}
	n.keyUses.refresh()

	flush := func(ctx context.Context, timeout time.Duration) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		n.keyUses.flush(func(batch []catalog.KeyUse) error {
			if n.store.Level() < store.Level8 {
				return store.ErrUpgrading
			}
			_, err := n.cluster.Apply(ctx, store.Command{Kind: store.KindKeyUses, KeyUses: batch})
			return err
		})
	}

	stop := runInBackground(func(ctx context.Context) {
		for sleep(ctx, keyUseInterval) {
			n.keyUses.refresh()
			flush(ctx, keyUseTimeout)
		}
	})

	return func(ctx context.Context) error {
		err := stop(ctx)
		flush(ctx, lastKeyUsesWait)
		return err
	}, nil
}
