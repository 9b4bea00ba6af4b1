// Package catalog implements the replicated state machine that stores APIs, products, consumers and API keys.
// For each API, a [State] holds the draft, the deployed revision and a bounded history, and a [Command] changes
// it. Documents are opaque here: whatever the state machine needs to know about one arrives in a
// [config.Draft].
//
// The package is deterministic. It reads no clock, does no I/O and never depends on map order, so replicas that
// apply the same commands end up with the same bytes.
package catalog

import (
	"errors"
	"fmt"
	"iter"

	"github.com/tidwall/btree"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/quota"
)

// Problem is an alias of config.Problem, which the admin client exposes under this name.
type Problem = config.Problem

// Revision is one saved version of an API. Its slices are read-only.
type Revision struct {
	// Number counts the API's saved drafts, starting at 1. It restarts if the API is deleted and recreated.
	Number uint64
	// Serial counts saved drafts across the whole catalog, starting at 1. It is never reused, which makes it a
	// safe cache key.
	Serial uint64
	// Document may be compressed. Use Revision.JSON to read it.
	Document []byte
	// Size is the uncompressed size in bytes if Document is compressed, and 0 otherwise.
	Size int
	// The remaining fields are copied from the config.Draft.
	Limits         []quota.Limit
	SingleUse      uint32
	PublicURLs     []string
	OnlyPublicURLs bool
	Offer          *config.Offer
}

// Entry is the catalog's record of one API, product or rate limit configuration.
type Entry struct {
	Key  string
	Name string // taken from the draft
	// Draft is the latest saved revision.
	Draft Revision
	// Deployed is the live revision. Its Number is 0 if nothing is deployed.
	Deployed Revision
	// Endpoints is the number of endpoints in the draft.
	Endpoints int
	// History lists the retained revisions from oldest to latest, ending with Draft. It is empty if the API was
	// last saved below feature level 3.
	History []Past
}

// Summary describes one API in a listing.
type Summary struct {
	Key  string `json:"key"`
	Name string `json:"name"`
	// DraftRevision starts at 1. DeployedRevision is nil if nothing is deployed.
	DraftRevision    uint64  `json:"draftRevision"`
	DeployedRevision *uint64 `json:"deployedRevision"`
	Endpoints        int     `json:"endpoints"`
	// PublicURLs, Offer and Files describe the live revision, or the draft if nothing is deployed.
	PublicURLs []string `json:"publicUrls,omitempty"`
	// OnlyPublicURLs is set if that revision is not served at /{key}.
	OnlyPublicURLs bool `json:"onlyPublicUrls,omitempty"`
	// Offer is set only for products.
	Offer *config.Offer `json:"-"`
	// Files names the files that the document was built from.
	Files []string `json:"files,omitempty"`
}

var (
	// ErrNotFound is returned for a command on an API that does not exist.
	ErrNotFound = errors.New("no such domain")
	// ErrExists is returned for a Put with MustBeNew if the API already exists.
	ErrExists = errclass.NameTaken.New("an API or product with that name already exists")
	// ErrOtherKind is returned for a Put that would replace an API with a product or vice versa, which would
	// change the meaning of its consumers.
	ErrOtherKind = errclass.Conflict.New("an API and a product cannot share a name or replace each other; choose another name, or delete the existing one")
)

// State holds every API with its draft, deployed revision and consumers. Applying the same commands in the same
// order always produces the same state.
//
// A State is not safe for concurrent use. The values it returns may be retained and shared, because entries are
// replaced rather than modified.
type State struct {
	serial  uint64                    // serial of the latest revision
	entries btree.Map[string, *Entry] // entries are immutable
	// public maps each live public URL, without its scheme, to the key of its API.
	public btree.Map[string, string]
	consumers
}

// NewState returns an empty catalog.
func NewState() *State { return &State{consumers: newConsumers()} }

// Clone returns a cheap copy-on-write snapshot, which may be read while further commands are applied to s. The
// clone shares its Callers with s, so that index keeps changing.
func (s *State) Clone() *State {
	return &State{s.serial, *s.entries.Copy(), *s.public.Copy(), s.consumers.clone()}
}

// Result describes the effect of a command.
type Result struct {
	Key string
	// Revision and Serial identify the revision that was saved or deployed. Both are 0 after a delete.
	Revision, Serial uint64
	// Deployed reports whether the command made a revision live. If so, Limits replaces all of the API's
	// previous limits.
	Deployed  bool
	Limits    []quota.Limit
	SingleUse uint32 // see config.Draft
	// Carried lists the consumers whose quota usage must be transferred to the product named in To, and
	// CarriedKeys lists their keys.
	Carried, CarriedKeys []quota.Carried
	To                   string
	// Deleted reports whether the API was removed, along with its limits. Product is then set if it was a product.
	Deleted, Product bool
}

// Apply executes a command. It takes ownership of c.Draft, which must not be modified afterwards. The now
// argument is the cluster time in milliseconds, which is stored with a saved revision in the history. If it is
// 0, as at feature levels 1 and 2, no history is recorded.
//
// If Apply fails, the state is unchanged. It checks for ErrNotFound, ErrPrecondition, ErrExists, ErrOtherKind,
// ErrNoRevision, URLTakenError or NameTakenError, and LimitsError, in that order. OpConsumers can also fail
// with the consumer errors, and OpMove with ErrNotOffered or MovedError.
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
			if err := s.Deployable(&c.Draft); err != nil {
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
		rev, kept := e.toDeploy(c.Revision)
		if !kept {
			return Result{}, ErrNoRevision
		}
		if err := s.deployable(c.Key, rev.PublicURLs, rev.OnlyPublicURLs, rev.Limits, rev.Offer); err != nil {
			return Result{}, err
		}
		return s.deploy(e, rev), nil
	case OpDelete:
		return s.remove(&e), nil
	case OpKeep:
		return Result{Key: c.Key}, nil
	case OpMove:
		return Result{Key: c.Key}, s.move(&e, c.To)
	case OpCarry:
		consumers, keys := s.carry(e.Key, c.To)
		return Result{Key: c.Key, Carried: consumers, CarriedKeys: keys, To: c.To}, nil
	case OpConsumers:
		return Result{Key: c.Key}, s.importConsumers(e.Key, c.Consumers, now)
	}

	// DecodeCommand rejects unknown operations. Ignoring one here would make this node diverge from nodes that
	// know it.
	panic(fmt.Sprintf("catalog: unknown operation %d", c.Op))
}

func (s *State) put(c *Command, now int64) Result {
	s.serial++
	d := &c.Draft
	e, _ := s.Entry(d.Key)
	before := e.Draft

	e.Key = d.Key
	e.Name = d.Name
	e.Endpoints = d.Endpoints
	e.Draft = Revision{
		Number:         e.Draft.Number + 1,
		Serial:         s.serial,
		Document:       d.Document,
		Size:           d.Size,
		Limits:         d.Limits,
		SingleUse:      d.SingleUse,
		PublicURLs:     d.PublicURLs,
		OnlyPublicURLs: d.OnlyPublicURLs,
		Offer:          d.Offer,
	}
	if now > 0 {
		e.addToHistory(c, now, before)
	}

	s.entries.Set(d.Key, &e)
	s.offer(&e)
	if c.Deploy {
		return s.deploy(e, e.Draft)
	}
	return Result{Key: e.Key, Revision: e.Draft.Number, Serial: e.Draft.Serial}
}

// deploy makes a revision live, even if it is live already.
func (s *State) deploy(e Entry, rev Revision) Result {
	s.release(&e)
	e.Deployed = rev
	s.claim(&e)
	s.entries.Set(e.Key, &e)
	return Result{
		Key:       e.Key,
		Revision:  e.Deployed.Number,
		Serial:    e.Deployed.Serial,
		Deployed:  true,
		Limits:    e.Deployed.Limits,
		SingleUse: e.Deployed.SingleUse,
	}
}

// toDeploy returns the retained revision with this number, or the draft if the number is 0.
func (e *Entry) toDeploy(number uint64) (rev Revision, kept bool) {
	if number == 0 {
		return e.Draft, true
	}
	past, kept := e.Past(number)
	return past.Revision, kept
}

// remove deletes an API or product, along with its consumers.
func (s *State) remove(e *Entry) Result {
	s.release(e)
	s.callers.withdraw(e.Key)
	s.entries.Delete(e.Key)
	s.removeAll(e.Key)
	return Result{Key: e.Key, Deleted: true, Product: e.Draft.Offer != nil}
}

// Entry looks up an API by key.
func (s *State) Entry(key string) (Entry, bool) {
	if e, ok := s.entries.Get(key); ok {
		return *e, true
	}
	return Entry{}, false
}

// Entries yields all APIs and products, sorted by key. The entries are read-only.
func (s *State) Entries() iter.Seq2[string, *Entry] { return s.entries.Scan }

// Summaries lists all APIs, sorted by key.
func (s *State) Summaries() []Summary {
	list := make([]Summary, 0, s.entries.Len())
	s.entries.Scan(func(_ string, e *Entry) bool {
		past := e.Revisions()
		sum := Summary{
			Key:            e.Key,
			Name:           e.Name,
			DraftRevision:  e.Draft.Number,
			Endpoints:      e.Endpoints,
			PublicURLs:     e.Draft.PublicURLs,
			OnlyPublicURLs: e.Draft.OnlyPublicURLs,
			Offer:          e.Draft.Offer,
			Files:          past[len(past)-1].Files,
		}

		if e.Deployed.Number != 0 {
			live, _ := e.Past(e.Deployed.Number)
			sum.PublicURLs = e.Deployed.PublicURLs
			sum.OnlyPublicURLs = e.Deployed.OnlyPublicURLs
			sum.Offer = e.Deployed.Offer
			sum.Files = live.Files
			number := e.Deployed.Number // a pointer into e would keep its documents in memory
			sum.DeployedRevision = &number
		}

		list = append(list, sum)
		return true
	})
	return list
}

// Deployed lists the APIs that have a live revision, sorted by key.
func (s *State) Deployed() []Entry {
	list := make([]Entry, 0, s.entries.Len())
	s.entries.Scan(func(_ string, e *Entry) bool {
		if e.Deployed.Number != 0 {
			list = append(list, *e)
		}
		return true
	})
	return list
}

// Replace restores a backup by taking over all APIs and consumers from the given state, which the caller must
// not use afterward. The restored revisions get serials that s has never used.
func (s *State) Replace(from *State) {
	offset := s.serial
	s.serial += from.serial

	var all []*Entry
	from.entries.Scan(func(_ string, e *Entry) bool {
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
		s.entries.Set(e.Key, e)
		s.claim(e)
	}
}
