package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
)

const (
	// failoverWait is how long each step of a change set is retried while there is no leader.
	failoverWait = 15 * time.Second
	// discardTimeout limits the attempt to drop a failed change set, which would otherwise expire by itself.
	discardTimeout = time.Second
)

// ChangeSet is a request to change several APIs and products atomically.
type ChangeSet struct {
	Changes catalog.ChangeSet
	By      catalog.Origin
	// Verify checks whatever the state machine cannot, once the changes are staged. It must fail if the precondition of a
	// change does, and is called again whenever its result may be outdated.
	Verify func() error
	// Guarded means that Verify also depends on the live URLs, the products' APIs or the secrets. The changes then take
	// effect only if those are still as they were when it was called.
	Guarded bool
}

// ApplyChangeSet stages a change set, activates it with one log entry, and waits until this node has applied that
// entry. It carries on if the leader changes. An error means that nothing was changed, unless it is
// store.ErrUnknownOutcome or Applied.Index is set.
func (c *Cluster) ApplyChangeSet(ctx context.Context, request ChangeSet) (done Applied, err error) {
	set := request.Changes
	if c.store.Level() < store.Level9 { // only Verify can check these
		set = set.WithoutKeeps()
	}

	level := store.Level8
	for i := range set {
		cmd := store.Command{Kind: store.KindCatalog, Catalog: &set[i]}
		if err := c.checkRegions(&cmd); err != nil {
			return Applied{}, err
		}
		level = max(level, cmd.MinLevel())
	}

	id := uuid.NewString()
	steps, err := store.ChangeSetSteps(id, set)
	if err != nil {
		return Applied{}, reject("%v", err)
	}

	command := func(step store.ChangeSetCommand) store.Command {
		return store.Command{Kind: store.KindChangeSet, Level: level, ChangeSet: step}
	}

	defer func() {
		if err != nil && done.Index == 0 {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardTimeout)
			defer cancel()
			_, _ = c.Apply(ctx, command(store.ChangeSetCommand{Step: store.DiscardChanges, ID: id}))
		}
	}()

	for _, step := range steps[:len(steps)-1] {
		_, err := c.applyWithRetry(ctx, time.Now().Add(failoverWait), command(step))
		if errors.Is(err, store.ErrUnknownOutcome) {
			return Applied{}, store.ErrNoLeader // a staged piece has no effect
		} else if err != nil {
			return Applied{}, err
		}
	}

	activate := command(steps[len(steps)-1])
	activate.By = request.By

	for { // an attempt fails only if another change has succeeded
		if request.Guarded {
			activate.ChangeSet.Basis = c.store.Basis()
		}
		if err := request.Verify(); err != nil {
			return Applied{}, err
		}

		done, err = c.applyWithRetry(ctx, time.Now().Add(failoverWait), activate)
		if !errors.Is(err, catalog.ErrPrecondition) {
			return done, err
		}

		if _, err := c.Refresh(ctx); err != nil {
			return Applied{}, err
		}
	}
}

// Supports reports whether the cluster has reached a feature level, or all of its members are ready for it.
func (c *Cluster) Supports(ctx context.Context, level store.FeatureLevel) bool {
	return level <= c.store.Level() || level <= commonLevel(c.identifyAll(ctx, c.store.Servers()))
}
