package catalog

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// ChangeSet lists deploys and deletions that take effect together, or not at all. Each command concerns a different
// API or product, and is an OpPut that deploys, an OpDeploy, an OpDelete or an OpKeep. Their order doesn't matter, because
// conflicts are checked against the resulting state. It requires feature level 8.
type ChangeSet []Command

// WithoutKeeps returns the commands that change something.
func (set ChangeSet) WithoutKeeps() ChangeSet {
	return slices.DeleteFunc(slices.Clone(set), func(c Command) bool { return c.Op == OpKeep })
}

// Subject returns the name of the API or product that the command changes.
func (c *Command) Subject() string {
	if c.Op == OpPut {
		return c.Draft.Key
	}
	return c.Key
}

// Append appends the encoding of the change set:
//
//	n uint | n × command string
func (set ChangeSet) Append(b []byte) []byte {
	b = wire.AppendUints(b, uint64(len(set)))
	for i := range set {
		b = wire.AppendString(b, set[i].Append(nil))
	}
	return b
}

// DecodeChangeSet decodes the output of Append, and rejects anything that a change set may not contain. It does not
// retain b.
func DecodeChangeSet(b []byte) (ChangeSet, error) {
	r := wire.NewReader(b)
	seen := map[string]bool{}
	set := wire.List(r, "changes", math.MaxInt32, func() Command {
		c, err := DecodeCommand(r.Bytes("change", 1, math.MaxInt32))
		switch {
		case err != nil:
			r.Fail("%w", err)
		case c.Op != OpDeploy && c.Op != OpDelete && c.Op != OpKeep && !c.Deploy:
			r.Fail("operation %d neither deploys nor deletes", c.Op)
		case seen[c.Subject()]:
			r.Fail("%q is changed twice", c.Subject())
		}
		seen[c.Subject()] = true
		return c
	})

	if err := r.Done(); err != nil {
		return nil, fmt.Errorf("change set: %w", err)
	}
	return set, nil
}

// ChangeError is the reason why one command of a change set is rejected.
type ChangeError struct {
	Key string
	Err error
}

func (e *ChangeError) Error() string { return fmt.Sprintf("%q: %v", e.Key, e.Err) }
func (e *ChangeError) Unwrap() error { return e.Err }

// After returns the APIs and products as the change set would leave them, without consumers. It doesn't change the
// contents of s, but it must not run concurrently with any other use of s. The result omits the rejected commands,
// which are listed in order.
func (s *State) After(set ChangeSet) (after *State, rejected []*ChangeError) {
	after = &State{s.serial, *s.entries.Copy(), *s.public.Copy(), newConsumers()}

	// Take everything that changes offline first, so that each deploy is checked only against revisions that stay.
	for i := range set {
		if e, ok := after.Entry(set[i].Subject()); ok && set[i].Op != OpKeep {
			after.release(&e)
			e.Deployed = Revision{}
			after.entries.Set(e.Key, &e)
		}
	}

	for _, c := range set {
		if _, err := after.Apply(c, 0); err != nil {
			rejected = append(rejected, &ChangeError{c.Subject(), err})
		}
	}
	return after, rejected
}

// ApplyChecked executes a command of a change set in which After has found nothing to reject. The state may contain
// conflicts until all commands of the set have been executed.
func (s *State) ApplyChecked(c *Command, now int64) Result {
	if c.Op == OpPut {
		return s.put(c, now)
	}
	e, _ := s.Entry(c.Key)
	if c.Op == OpDelete {
		return s.remove(&e)
	}
	rev, _ := e.toDeploy(c.Revision)
	return s.deploy(e, rev)
}

// Withdraws reports whether a command of a change set removes something that requests to the live revision rely on,
// which is the API or product itself, or one of its limits.
func (s *State) Withdraws(c *Command) bool {
	e, _ := s.Entry(c.Subject())
	if c.Op == OpDelete || len(e.Deployed.Limits) == 0 {
		return c.Op == OpDelete
	}

	next := c.Draft.Limits
	if c.Op == OpDeploy {
		rev, _ := e.toDeploy(c.Revision)
		next = rev.Limits
	}

	kept := make(map[quota.LimitName]bool, len(next))
	for i := range next {
		kept[next[i].Name()] = true
	}
	return slices.ContainsFunc(e.Deployed.Limits, func(l quota.Limit) bool { return !kept[l.Name()] })
}

// HasDraft reports whether d is identical to the entry's current draft.
func (e *Entry) HasDraft(d *config.Draft) bool {
	current := &e.Draft
	switch {
	case d.Size != 0, current.Size != 0 && current.Size != len(d.Document):
		return false
	case e.Name != d.Name, e.Endpoints != d.Endpoints, current.SingleUse != d.SingleUse, current.OnlyPublicURLs != d.OnlyPublicURLs:
		return false
	case !current.Offer.Equal(d.Offer), !slices.Equal(current.PublicURLs, d.PublicURLs):
		return false
	case !slices.EqualFunc(current.Limits, d.Limits, quota.Limit.Equal):
		return false
	}

	doc, err := current.JSON()
	return err == nil && bytes.Equal(doc, d.Document)
}

// ConflictError marks an error as a conflict between a valid command and the current state.
type ConflictError struct{ Err error }

// Error implements error.
func (e *ConflictError) Error() string { return e.Err.Error() }

// Class implements errclass.Error.
func (e *ConflictError) Class() errclass.Class { return errclass.Conflict }

// Unwrap returns the marked error.
func (e *ConflictError) Unwrap() error { return e.Err }

// IsDeployConflict reports whether err is a ConflictError, or rejects a deploy because of another live API or product.
func IsDeployConflict(err error) bool {
	var marked *ConflictError
	var taken *URLTakenError
	var named *NameTakenError
	var limits *LimitsError
	return errors.As(err, &marked) || errors.As(err, &taken) || errors.As(err, &named) || errors.As(err, &limits) ||
		errors.Is(err, ErrOtherKind)
}
