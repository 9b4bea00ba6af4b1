// Package catalog is what a cluster knows of its domains: it turns Swagger 2.0
// documents into checked domains and back (Parse, Export), and it is the
// replicated state that keeps every domain's draft and deployed revision
// (State, Command).
//
// The package is pure. It reads no clock, does no I/O and depends on no map
// order, so that every node comes to the same bytes.
package catalog

import (
	"errors"
	"fmt"

	"github.com/tidwall/btree"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Problem is an alias of config.Problem, which the admin client exposes under this name.
type Problem = config.Problem

// Revision is one saved state of a domain. Its slices are read-only.
type Revision struct {
	// Number counts the saved drafts of a domain from 1. A domain that was
	// deleted and made anew counts from 1 again.
	Number uint64
	// Serial counts the saved drafts of the whole catalogue from 1 and is
	// never used twice: what is cached per revision is cached under it.
	Serial uint64
	// Document is the document as it is kept; Revision.JSON is what was saved.
	Document []byte
	// Size is 0, or the bytes of the document if Document is compressed.
	Size int
	// Limits are the quota conditions the document configures, SingleUse, PublicURLs and
	// Offer are as in a Draft.
	Limits     []quota.Limit
	SingleUse  uint32
	PublicURLs []string
	Offer      *config.Offer
}

// Entry is one domain of the catalogue.
type Entry struct {
	Key  string
	Name string // of the draft
	// Draft is the newest saved revision.
	Draft Revision
	// Deployed is what is live; Number is 0 when nothing is.
	Deployed Revision
	// Endpoints is the number of the draft's endpoints.
	Endpoints int
	// History is the saved drafts, the newest, which is Draft, last. It is empty where
	// nothing was saved since there are histories.
	History []Past
}

// Summary is one line of the list of domains.
type Summary struct {
	Key  string `json:"key"`
	Name string `json:"name"`
	// DraftRevision counts from 1; DeployedRevision is null when nothing is
	// deployed.
	DraftRevision    uint64  `json:"draftRevision"`
	DeployedRevision *uint64 `json:"deployedRevision"`
	Endpoints        int     `json:"endpoints"`
	// PublicURLs are those that are live, or those of the draft if nothing is.
	PublicURLs []string `json:"publicUrls,omitempty"`
	// Offer is set for a product: what is live, or that of the draft if nothing is.
	Offer *config.Offer `json:"-"`
	// Files are those that the live document comes from, or the draft if nothing is live.
	Files []string `json:"files,omitempty"`
}

var (
	// ErrNotFound is the answer to a command on a domain that does not exist.
	ErrNotFound = errors.New("no such domain")
	// ErrExists is the answer to a Put of a domain that must be new and is not.
	ErrExists = errors.New("there is a domain of that key already")
	// ErrOtherKind is the answer to a Put of a product in the place of an API, or the other way
	// round: its consumers would be others.
	ErrOtherKind = errors.New("an API has this key, or a product: the two cannot replace each other; choose another key, or delete what has it")
)

// State is the catalogue: every domain with its draft and what is deployed of
// it. The same commands in the same order make equal states anywhere.
//
// A State is not safe for use by several goroutines at once. What it hands
// out may be kept and shared: entries are replaced, never changed.
type State struct {
	serial  uint64                    // of the newest revision
	domains btree.Map[string, *Entry] // what they point at is never changed
	// public has the keys of the live domains by their public URLs, without the scheme.
	public btree.Map[string, string]
	consumers
}

// NewState is an empty catalogue.
func NewState() *State { return &State{consumers: newConsumers()} }

// Clone is a copy for reading that later commands to s do not change; it may be read while
// they are applied. It shares what does not change of it, and costs nothing. Its Callers
// are those of s.
func (s *State) Clone() *State {
	return &State{s.serial, *s.domains.Copy(), *s.public.Copy(), consumers{s.byID.Copy(), s.callers}}
}

// Result is what a command did.
type Result struct {
	Key string
	// Revision is the number, and Serial the serial, of the revision that
	// was saved or deployed; both are 0 after a delete.
	Revision, Serial uint64
	// Deployed is true when the command made a revision live. Conditions are
	// then the quota conditions now in force, replacing all the domain had.
	Deployed  bool
	Limits    []quota.Limit
	SingleUse uint32 // as in Draft
	// Carried are the consumers whose use of quotas is to count on those of the product To.
	Carried []quota.Carried
	To      string
	// Deleted is true when the domain is gone, and with it its conditions.
	Deleted bool
}

// Apply makes one change. It takes over c.Draft, which is read-only from then
// on. ErrNotFound, ErrPrecondition, ErrExists, ErrOtherKind, ErrNoRevision, URLTakenError and
// LimitsError, in this order, and for OpConsumers the errors of commands on consumers are its only
// errors; the state is then as it was. What is saved is remembered as of
// cluster time now, in ms; 0: not at all, as by rules 1 and 2.
func (s *State) Apply(c Command, now int64) (Result, error) {
	if c.Op == OpPut {
		old, taken := s.Entry(c.Draft.Key)
		if !c.If.Holds(old.Draft.Serial) {
			return Result{}, ErrPrecondition
		}
		if taken && c.MustBeNew {
			return Result{}, ErrExists
		}
		if taken && (old.Draft.Offer == nil) != (c.Draft.Offer == nil) {
			return Result{}, ErrOtherKind
		}
		if c.Deploy {
			if err := s.deployable(c.Draft.Key, c.Draft.PublicURLs, c.Draft.Limits, c.Draft.Offer); err != nil {
				return Result{}, err
			}
		}
		return s.put(&c, now), nil
	}
	e, ok := s.Entry(c.Key)
	if !ok {
		return Result{}, ErrNotFound
	}
	if !c.If.Holds(e.Draft.Serial) {
		return Result{}, ErrPrecondition
	}
	switch c.Op {
	case OpDeploy:
		rev := e.Draft
		if c.Revision != 0 {
			past, kept := e.Past(c.Revision)
			if !kept {
				return Result{}, ErrNoRevision
			}
			rev = past.Revision
		}
		if err := s.deployable(c.Key, rev.PublicURLs, rev.Limits, rev.Offer); err != nil {
			return Result{}, err
		}
		return s.deploy(e, rev), nil
	case OpDelete:
		s.release(&e)
		s.callers.withdraw(c.Key)
		s.domains.Delete(c.Key)
		s.removeAll(c.Key)
		return Result{Key: c.Key, Deleted: true}, nil
	case OpMove:
		return Result{Key: c.Key}, s.move(&e, c.To)
	case OpCarry:
		return Result{Key: c.Key, Carried: s.carry(e.Key, c.To), To: c.To}, nil
	case OpConsumers:
		return Result{Key: c.Key}, s.importConsumers(e.Key, c.Consumers, now)
	}
	// DecodeCommand lets no other through: a node that went on would differ
	// from one that knows the operation.
	panic(fmt.Sprintf("catalog: unknown operation %d", c.Op))
}

func (s *State) put(c *Command, now int64) Result {
	s.serial++
	d := &c.Draft
	e, _ := s.Entry(d.Key)
	before := e.Draft
	e.Key, e.Name, e.Endpoints = d.Key, d.Name, d.Endpoints
	e.Draft = Revision{
		Number:     e.Draft.Number + 1,
		Serial:     s.serial,
		Document:   d.Document,
		Size:       d.Size,
		Limits:     d.Limits,
		SingleUse:  d.SingleUse,
		PublicURLs: d.PublicURLs,
		Offer:      d.Offer,
	}
	if now > 0 {
		e.addToHistory(c, now, before)
	}
	s.domains.Set(d.Key, &e)
	s.offer(&e)
	if c.Deploy {
		return s.deploy(e, e.Draft)
	}
	return Result{Key: e.Key, Revision: e.Draft.Number, Serial: e.Draft.Serial}
}

// deploy makes a revision live; again, if it is already.
func (s *State) deploy(e Entry, rev Revision) Result {
	s.release(&e)
	e.Deployed = rev
	s.claim(&e)
	s.domains.Set(e.Key, &e)
	return Result{
		Key:       e.Key,
		Revision:  e.Deployed.Number,
		Serial:    e.Deployed.Serial,
		Deployed:  true,
		Limits:    e.Deployed.Limits,
		SingleUse: e.Deployed.SingleUse,
	}
}

// Entry is one domain.
func (s *State) Entry(key string) (Entry, bool) {
	if e, ok := s.domains.Get(key); ok {
		return *e, true
	}
	return Entry{}, false
}

// Summaries lists all domains, sorted by key.
func (s *State) Summaries() []Summary {
	list := make([]Summary, 0, s.domains.Len())
	s.domains.Scan(func(_ string, e *Entry) bool {
		past := e.Revisions()
		sum := Summary{Key: e.Key, Name: e.Name, DraftRevision: e.Draft.Number, Endpoints: e.Endpoints, PublicURLs: e.Draft.PublicURLs, Offer: e.Draft.Offer, Files: past[len(past)-1].Files}
		if e.Deployed.Number != 0 {
			live, _ := e.Past(e.Deployed.Number)
			sum.PublicURLs, sum.Offer, sum.Files = e.Deployed.PublicURLs, e.Deployed.Offer, live.Files
			number := e.Deployed.Number // a pointer into e would keep its documents
			sum.DeployedRevision = &number
		}
		list = append(list, sum)
		return true
	})
	return list
}

// Deployed lists the domains of which something is live, sorted by key.
func (s *State) Deployed() []Entry {
	var list []Entry
	s.domains.Scan(func(_ string, e *Entry) bool {
		if e.Deployed.Number != 0 {
			list = append(list, *e)
		}
		return true
	})
	return list
}

// Replace puts the domains and consumers of another state, a backup's, in the place of
// this one's. Their revisions get serials that none of this state's ever had. It takes
// from over.
func (s *State) Replace(from *State) {
	offset := s.serial
	s.serial += from.serial
	var all []*Entry
	from.domains.Scan(func(_ string, e *Entry) bool {
		all = append(all, e)
		return true
	})
	*s = State{serial: s.serial, consumers: from.consumers}
	for _, e := range all {
		e.Draft.Serial += offset
		if e.Deployed.Serial != 0 {
			e.Deployed.Serial += offset
		}
		for i := range e.History {
			e.History[i].Serial += offset
		}
		s.domains.Set(e.Key, e)
		s.claim(e)
	}
}
