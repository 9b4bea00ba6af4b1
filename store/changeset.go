package store

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// A catalog.ChangeSet can be far larger than a log entry, so it is staged in the state piece by piece, and takes effect
// with the entry that activates it. Every step can be repeated safely, which lets a change set outlast its leader.

const (
	// MaxChangeSetBytes limits the total size of the staged change sets, so that they fit in one part of a snapshot.
	MaxChangeSetBytes = 2<<30 - 1<<20
	// maxChangeSets limits how many change sets the state remembers, whether staged or active.
	maxChangeSets = 1024
	// changeSetTime is how long a change set is remembered after its latest step, in milliseconds of cluster time.
	changeSetTime = 10 * 60 * 1000
)

// ErrNoChangeSet means that the staged part of a change set is gone.
var ErrNoChangeSet = errclass.Conflict.New("nothing was changed, because the staged changes timed out or were displaced by others; try again")

// ChangeSetStep is the operation of a ChangeSetCommand.
type ChangeSetStep uint8

// The steps of a change set. Their numeric values are part of the log format.
const (
	// StageChanges stores a piece.
	StageChanges ChangeSetStep = iota
	// ActivateChanges stores the last piece and applies the whole change set. If that fails, it stays staged.
	ActivateChanges
	// DiscardChanges drops the pieces.
	DiscardChanges
)

// ChangeSetCommand is the payload of KindChangeSet.
type ChangeSetCommand struct {
	Step ChangeSetStep
	// ID identifies the change set, and Offset is the position of Bytes in its encoding.
	ID     string
	Offset uint64
	Bytes  []byte
	// Basis, if set, is the result of Store.Basis from before the change set was checked. If it is outdated, the
	// activation fails with catalog.ErrPrecondition.
	Basis []byte
}

// append appends step:u id:s offset:u bytes:s basis:s.
func (c *ChangeSetCommand) append(b []byte) []byte {
	b = wire.AppendUints(wire.AppendString(wire.AppendUints(b, uint64(c.Step)), c.ID), c.Offset)
	return wire.AppendString(wire.AppendString(b, c.Bytes), c.Basis)
}

func readChangeSetCommand(r *wire.Reader) ChangeSetCommand {
	return ChangeSetCommand{
		Step:   ChangeSetStep(r.Uint("step", 0, uint64(DiscardChanges))),
		ID:     r.String("change set", 1, maxAddressBytes),
		Offset: r.Uint("offset", 0, MaxChangeSetBytes-pieceBytes),
		Bytes:  append([]byte(nil), r.Bytes("piece", 0, pieceBytes)...), // nil if empty
		Basis:  append([]byte(nil), r.Bytes("basis", 0, sha256.Size)...),
	}
}

// ChangeSetSteps compresses the documents of a change set, and returns the commands that stage it, followed by the one
// that activates it.
func ChangeSetSteps(id string, set catalog.ChangeSet) ([]ChangeSetCommand, error) {
	set = slices.Clone(set)
	for i := range set {
		if err := set[i].Check(); err != nil {
			return nil, err
		}
		set[i].Pack()
	}

	encoded := set.Append(nil)
	if len(encoded) > MaxChangeSetBytes-pieceBytes {
		return nil, fmt.Errorf("the changes need %d bytes in the log, but the limit is %d",
			len(encoded), MaxChangeSetBytes-pieceBytes)
	}

	var steps []ChangeSetCommand
	for piece := range slices.Chunk(encoded, pieceBytes) {
		steps = append(steps, ChangeSetCommand{
			Step:   StageChanges,
			ID:     id,
			Offset: uint64(len(steps) * pieceBytes),
			Bytes:  piece,
		})
	}
	steps[len(steps)-1].Step = ActivateChanges
	return steps, nil
}

// stagedSet is a change set that the state remembers. Its bytes are append-only, so snapshots can share them.
type stagedSet struct {
	id string
	at int64 // cluster time of the latest step, in ms
	// active is set once the change set has taken effect. It then has no bytes.
	active bool
	bytes  []byte
}

// changeSets lists the remembered change sets in the order of their latest steps. The state replaces the slice instead
// of modifying it, so that snapshots can share it.
type changeSets []stagedSet

// find returns the change set with this ID, or an empty one.
func (all changeSets) find(id string) stagedSet {
	if i := slices.IndexFunc(all, func(s stagedSet) bool { return s.id == id }); i >= 0 {
		return all[i]
	}
	return stagedSet{id: id}
}

func (all changeSets) without(id string) changeSets {
	return slices.DeleteFunc(slices.Clone(all), func(s stagedSet) bool { return s.id == id })
}

// with returns a copy that ends with the given change set. It makes room by dropping those that have been idle longest.
func (all changeSets) with(latest stagedSet) changeSets {
	all = append(all.without(latest.id), latest)

	size := 0
	for i, set := range slices.Backward(all) {
		size += len(set.bytes)
		if size > MaxChangeSetBytes || len(all)-i > maxChangeSets {
			return slices.Delete(all, 0, i+1)
		}
	}
	return all
}

// dropChangeSets forgets the change sets that have been idle for too long.
func (s *state) dropChangeSets() {
	for len(s.changeSets) > 0 && s.quota.Now()-s.changeSets[0].at > changeSetTime {
		s.changeSets = s.changeSets.without(s.changeSets[0].id)
	}
}

// applyChangeSet applies a KindChangeSet command.
func (s *state) applyChangeSet(c *ChangeSetCommand, by *catalog.Origin, res *Result) error {
	staged := s.changeSets.find(c.ID)
	received := uint64(len(staged.bytes))
	switch {
	case staged.active: // the command is a retry
		return nil
	case c.Step == DiscardChanges:
		s.changeSets = s.changeSets.without(c.ID)
		return nil
	case c.Offset > received:
		return ErrNoChangeSet
	case c.Offset == received:
		staged.bytes = append(staged.bytes, c.Bytes...)
	}

	staged.at = s.quota.Now()
	s.changeSets = s.changeSets.with(staged)
	if c.Step != ActivateChanges {
		return nil
	}

	if c.Basis != nil && !bytes.Equal(c.Basis, s.basis()) {
		return catalog.ErrPrecondition
	}
	set, err := catalog.DecodeChangeSet(staged.bytes)
	if err != nil {
		return err
	}
	if err := s.activate(set, by, res); err != nil {
		return err
	}

	s.changeSets = s.changeSets.with(stagedSet{id: c.ID, at: staged.at, active: true})
	return nil
}

// activate makes all changes of a set, or returns an error and makes none.
func (s *state) activate(set catalog.ChangeSet, by *catalog.Origin, res *Result) error {
	if _, rejected := s.catalog.After(set); rejected != nil {
		return rejected[0]
	}
	set = set.WithoutKeeps()

	var withdrawn []string
	deleted := map[string]bool{}
	for i := range set {
		c := &set[i]
		if c.Op == catalog.OpDelete {
			deleted[c.Key] = true
		}
		if s.catalog.Withdraws(c) {
			withdrawn = append(withdrawn, c.Subject())
		}
	}

	var balances []quota.Balance
	for _, key := range slices.Sorted(maps.Keys(deleted)) {
		balances = append(balances, s.balancesToDelete(key)...)
	}

	return s.deleteBalances(balances, func() error {
		if s.withdrawing != nil && withdrawn != nil {
			s.withdrawing(s.applied, withdrawn)
		}

		for i := range set {
			c := &set[i]
			c.By = *by
			before := s.consumersBefore(c)
			done := s.catalog.ApplyChecked(c, s.quota.Now())
			s.recordCatalog(c, done, nil)

			former := s.changedSince(before)
			s.former = append(s.former, former...)
			s.followConsumers(former, res)
			s.setLimits(&done, res)
		}
		return nil
	})
}

// basis returns a digest of what a node consults, apart from the changed APIs themselves, to decide whether a token may
// deploy them: the live URLs, the products' APIs and the secrets. Apply cannot repeat those checks, because they need
// the router, the parser and the cluster key, but it can tell whether their inputs have changed.
func (s *state) basis() []byte {
	h := sha256.New()
	var b []byte
	list := func(items []string) {
		b = wire.AppendUints(b, uint64(len(items)))
		for _, item := range items {
			b = wire.AppendString(b, item)
		}
	}

	for _, e := range s.catalog.Deployed() {
		b = wire.AppendBool(wire.AppendString(b[:0], e.Key), e.Deployed.OnlyPublicURLs)
		list(e.Deployed.PublicURLs)
		if offer := e.Deployed.Offer; offer != nil {
			list(offer.APIs)
		}
		h.Write(b)
	}

	for _, secret := range s.secrets.Sorted() {
		b = wire.AppendUints(wire.AppendString(b[:0], secret.Name), uint64(secret.ChangedAt), uint64(len(secret.Sealed)))
		list(secret.APIs)
		h.Write(b)
	}
	return h.Sum(nil)
}

// Basis returns the value for ChangeSetCommand.Basis.
func (s *Store) Basis() []byte { return read(s, (*state).basis) }

// Catalog returns a private copy of the APIs, products and consumers.
func (s *Store) Catalog() *catalog.State { return s.machine.catalog() }

// OnWithdrawal sets a function that is called just before the change set at a log index deletes APIs or products, or some
// of their limits. It is called with the state machine's lock held, so it must not block or call the store.
func (s *Store) OnWithdrawal(notify func(index uint64, keys []string)) {
	s.machine.mu.Lock()
	defer s.machine.mu.Unlock()
	s.machine.state.withdrawing = notify
}

// WriteTo implements io.WriterTo:
//
//	count:u { id:s at:u active:u bytes:s }
func (all changeSets) WriteTo(w io.Writer) (written int64, err error) {
	parts := [][]byte{wire.AppendUints(nil, uint64(len(all)))}
	for _, set := range all {
		head := wire.AppendBool(wire.AppendUints(wire.AppendString(nil, set.id), uint64(set.at)), set.active)
		parts = append(parts, wire.AppendUints(head, uint64(len(set.bytes))), set.bytes)
	}

	for _, part := range parts {
		n, err := w.Write(part)
		written += int64(n)
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

func decodeChangeSets(b []byte) (changeSets, error) {
	r := wire.NewReader(b)
	all := wire.List(r, "change sets", maxChangeSets, func() stagedSet {
		return stagedSet{
			id:     r.String("change set", 1, maxAddressBytes),
			at:     int64(r.Uint("at", 0, math.MaxInt64)),
			active: r.Bool("active"),
			bytes:  bytes.Clone(r.Bytes("pieces", 0, MaxChangeSetBytes)),
		}
	})
	if err := r.Done(); err != nil {
		return nil, fmt.Errorf("change sets: %w", err)
	}
	return all, nil
}
