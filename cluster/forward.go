package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/errclass"
)

const (
	// leaderWait is how long a change waits for a leader to be elected.
	leaderWait = 3 * time.Second
	// retryInterval is the backoff after a failed attempt. A leader change cuts it short.
	retryInterval = 20 * time.Millisecond
)

// signal broadcasts an event to any number of goroutines.
type signal struct {
	mu sync.Mutex
	ch chan struct{}
}

func newSignal() *signal { return &signal{ch: make(chan struct{})} }

// next returns a channel that the next call to notify closes.
func (s *signal) next() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ch
}

func (s *signal) notify() {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.ch)
	s.ch = make(chan struct{})
}

// onLeader runs an operation on the leader. It calls the local function if this node is the leader, and the
// remote function otherwise. It retries only after ErrNotLeader, which guarantees that nothing was proposed, so
// no operation is applied twice.
func onLeader[T any](
	ctx context.Context, c *Cluster, local func() (T, error), remote func(clusterpb.ClusterClient) (T, error),
) (T, error) {
	var none T
	until := time.Now().Add(leaderWait)
	for {
		moved := c.leaderMoved.next()
		id, addr := c.leader()
		if id != "" {
			begin := time.Now()
			v, err := attempt(c, id, addr, local, remote)
			if !errors.Is(err, store.ErrNotLeader) {
				return v, err
			}
			until = until.Add(time.Since(begin)) // don't count the time spent sending a large change
		}

		awaitRetry(ctx, moved)
		if ctx.Err() != nil || time.Now().After(until) {
			return none, store.ErrNoLeader
		}
	}
}

// awaitRetry waits for retryInterval, or until the leader changes. The channel may be nil.
func awaitRetry(ctx context.Context, leaderMoved <-chan struct{}) {
	timer := time.NewTimer(retryInterval)
	defer timer.Stop()

	select {
	case <-leaderMoved:
	case <-timer.C:
	case <-ctx.Done():
	}
}

func attempt[T any](
	c *Cluster, id, addr string, local func() (T, error), remote func(clusterpb.ClusterClient) (T, error),
) (T, error) {
	if id == c.cfg.ID {
		return local()
	}

	peer, err := c.peers.at(id, addr)
	if err != nil {
		var none T
		return none, err
	}

	v, err := remote(peer)
	err = fromWire(err)
	if errors.Is(err, errUnreachable) {
		err = fmt.Errorf("%w (leader %s: %v)", store.ErrUnknownOutcome, id, err)
	}
	return v, err
}

// Applied is the result of a configuration change.
type Applied struct {
	// Index is the log index that a replica must reach to see the change.
	Index uint64
	// Revision and Serial identify the revision that was saved or deployed. Both are 0 after a delete.
	Revision, Serial uint64
	// Repeated is set if a top-up added nothing, because the balance already had it.
	Repeated bool
}

// Apply sends a change to the leader and waits until this node has applied it too. It returns the store's
// errors, catalog.ErrNotFound or catalog.ErrPrecondition.
func (c *Cluster) Apply(ctx context.Context, cmd store.Command) (Applied, error) {
	cmd = cmd.ForLevel(c.store.Level())
	cmd.Level = cmd.MinLevel()

	// Check the level here, because a leader on an older release can't give a useful error.
	if !c.Supports(ctx, cmd.Level) {
		return Applied{}, conflict("%v", store.ErrUpgrading)
	}

	encoded := cmd.Append(nil)
	if len(encoded) > store.MaxCommandBytes {
		return Applied{}, reject("the change needs %d bytes in the log, but the limit is %d",
			len(encoded), store.MaxCommandBytes)
	}

	done, err := onLeader(ctx, c,
		func() (Applied, error) { return c.applyHere(ctx, cmd) },
		func(p clusterpb.ClusterClient) (Applied, error) {
			r, err := p.Apply(ctx, &clusterpb.ApplyRequest{Command: encoded})
			return Applied{Index: r.GetIndex(), Revision: r.GetRevision(), Serial: r.GetSerial()}, err
		})
	if err != nil {
		return Applied{}, err
	}

	if err := c.store.WaitApplied(ctx, done.Index); err != nil {
		return done, fmt.Errorf("the change is committed, but this node has not applied it yet: %w", err)
	}
	done.Repeated = cmd.Kind == store.KindTopUp && c.store.IsRepeated(&cmd.TopUp, done.Index)
	return done, nil
}

func (c *Cluster) applyHere(ctx context.Context, cmd store.Command) (Applied, error) {
	if err := c.checkRegions(&cmd); err != nil {
		return Applied{}, err
	}

	res, err := c.store.Apply(ctx, cmd)
	if errors.Is(err, store.ErrUpgrading) { // the members may not have been polled since they were upgraded
		c.raiseLevel(ctx)
		res, err = c.store.Apply(ctx, cmd)
	}
	if errors.Is(err, store.ErrUpgrading) {
		return Applied{}, conflict("%v", err)
	}
	if err != nil {
		return Applied{}, err
	}

	if class := errclass.Of(res.Err); class != errclass.None {
		return Applied{}, rejectionOf(res.Err, class)
	}
	return Applied{Index: res.Index, Revision: res.Catalog.Revision, Serial: res.Catalog.Serial}, res.Err
}

// Refresh blocks until this node's replica reflects every change that any node acknowledged before the call. It
// returns the leader's cluster time if the leader has responded, even if the replica then fails to catch up.
func (c *Cluster) Refresh(ctx context.Context) (now int64, err error) {
	type read struct {
		index uint64
		now   int64
	}

	r, err := onLeader(ctx, c,
		func() (read, error) {
			index, now, err := c.store.ReadIndex(ctx)
			return read{index, now}, err
		},
		func(p clusterpb.ClusterClient) (read, error) {
			r, err := p.ReadIndex(ctx, &clusterpb.ReadIndexRequest{})
			return read{r.GetIndex(), r.GetNow()}, err
		})

	if errors.Is(err, store.ErrUnknownOutcome) {
		return 0, store.ErrNoLeader // a read changes nothing, so its outcome is never in doubt
	} else if err != nil {
		return 0, err
	}
	return r.now, c.store.WaitApplied(ctx, r.index)
}

// Restore replaces the APIs, quotas and consumers with the contents of a backup, and waits until this node has
// applied it. The backup is sent in pieces, which are resent if the leader changes. Restore returns the same
// errors as Apply, or store.ErrNoRestore. Every member must support the backup's feature level, because the others
// could not read it.
func (c *Cluster) Restore(ctx context.Context, backup *store.Restorable, origin catalog.Origin) (Applied, error) {
	id := uuid.NewString()
	err := backup.Pieces(id, func(p store.RestorePiece) error {
		_, err := c.applyWithRetry(ctx, time.Time{}, store.Command{
			Kind:    store.KindRestorePiece,
			Level:   backup.Info.Level,
			Restore: p,
		})
		return err
	})
	if err != nil {
		return Applied{}, err
	}

	return c.Apply(ctx, store.Command{
		Kind:    store.KindRestore,
		Level:   backup.Info.Level,
		Restore: store.RestorePiece{ID: id},
		By:      origin,
	})
}

// applyWithRetry applies an idempotent command, retrying across leader changes. It starts no attempt after the given time,
// unless that is zero.
func (c *Cluster) applyWithRetry(ctx context.Context, until time.Time, cmd store.Command) (Applied, error) {
	failure := store.ErrNoLeader
	for {
		done, err := c.Apply(ctx, cmd)
		switch {
		case errors.Is(err, store.ErrUnknownOutcome):
			failure = err // even if later attempts find no leader
		case !errors.Is(err, store.ErrNoLeader):
			return done, err
		}

		expired := !until.IsZero() && time.Now().After(until)
		if expired || ctx.Err() != nil {
			return Applied{}, failure
		}
		awaitRetry(ctx, nil)
	}
}

const (
	// servedWait limits how long a deploy waits for the members to serve it.
	servedWait = 2 * time.Second
	// unresponsiveTimeout is how long a deploy waits for an unresponsive member.
	unresponsiveTimeout = time.Second
)

// AwaitServed waits up to 2 s for all reachable members to serve the configuration as of the given log index.
// It returns the IDs of the members that have not confirmed it.
func (c *Cluster) AwaitServed(ctx context.Context, index uint64) (pending []string) {
	ctx, cancel := context.WithTimeout(ctx, servedWait)
	defer cancel()

	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, s := range c.store.Servers().List {
		wg.Go(func() {
			if err := c.awaitServedBy(ctx, s, index); err != nil {
				mu.Lock()
				defer mu.Unlock()
				pending = append(pending, s.ID)
			}
		})
	}

	wg.Wait()
	slices.Sort(pending)
	return pending
}

// awaitServedBy waits for one member, and gives up early if the member is unresponsive.
func (c *Cluster) awaitServedBy(ctx context.Context, s store.Server, index uint64) error {
	if s.ID == c.cfg.ID {
		return c.cfg.Local.AwaitServed(ctx, index)
	}

	peer, err := c.peers.at(s.ID, s.Address)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	wg.Go(func() {
		alive, done := context.WithTimeout(ctx, unresponsiveTimeout)
		defer done()
		if _, err := peer.Identify(alive, &clusterpb.IdentifyRequest{Asker: c.cfg.ID}); err != nil {
			cancel()
		}
	})

	_, err = peer.Served(ctx, &clusterpb.ServedRequest{Index: index})
	return fromWire(err)
}
