package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/calendar"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// Apply proposes a command and waits for its result. A change of the domains
// that changes nothing is no entry of the log; a large one is several.
func (s *Store) Apply(ctx context.Context, c Command) (Result, error) {
	c = c.Known(s.proposing())
	switch c.Kind {
	case KindCatalog:
	case KindPiece: // another node's: what the pieces come to was not checked
		return Result{}, errors.New("a change is cut into pieces by the leader alone")
	default:
		if s.proposing() < c.LeastLevel() {
			return Result{}, ErrUpgrading
		}
		return s.Propose(c).Wait(ctx)
	}
	if res, done, err := s.unchanged(ctx, c.Catalog); done || err != nil {
		return res, err
	}
	if s.proposing() < c.LeastLevel() {
		return Result{}, ErrUpgrading
	}
	if s.proposing() < Level2 {
		return s.Propose(c).Wait(ctx)
	}
	change := *c.Catalog
	change.Pack()
	if encoded := change.Append(nil); len(encoded) > pieceBytes {
		return s.inPieces(ctx, cut(encoded))
	}
	return s.Propose(Command{Kind: KindCatalog, Catalog: &change}).Wait(ctx)
}

// unchanged answers a command that saves what the draft is already, as Apply of
// the revision that is there would have been answered: it decides before
// anything is proposed. Where that revision is to be deployed and is not yet, a
// small entry says so.
func (s *Store) unchanged(ctx context.Context, c *catalog.Command) (res Result, done bool, err error) {
	if c.Op != catalog.OpPut || c.MustBeNew {
		return Result{}, false, nil
	}
	e, ok := s.Domain(c.Draft.Key)
	if !ok || !c.If.Holds(e.Draft.Serial) || !saves(&e, &c.Draft) {
		return Result{}, false, nil
	}
	if c.Deploy && e.Deployed.Serial != e.Draft.Serial {
		deploy := catalog.Deploy(e.Key)
		deploy.If.Serials = []uint64{e.Draft.Serial}
		deploy.By = c.By
		res, err = s.Propose(Command{Kind: KindCatalog, Catalog: &deploy}).Wait(ctx)
		return res, err == nil && res.Err == nil, err // another change came before it: as if there were none
	}
	// What this replica has may be old: a leader that was deposed does not know.
	index, _, err := s.ReadIndex(ctx)
	if err != nil {
		return Result{}, false, err
	}
	if now, _ := s.Domain(e.Key); now.Draft.Serial != e.Draft.Serial || now.Deployed.Serial != e.Deployed.Serial {
		return Result{}, false, nil
	}
	res = Result{Index: index, Catalog: catalog.Result{Key: e.Key, Revision: e.Draft.Number, Serial: e.Draft.Serial}}
	if c.Deploy {
		res.Catalog.Deployed, res.Catalog.Limits, res.Catalog.SingleUse = true, e.Deployed.Limits, e.Deployed.SingleUse
	}
	return res, true, nil
}

// saves tells whether a draft is what the domain has.
func saves(e *catalog.Entry, d *catalog.Draft) bool {
	if d.Size != 0 || e.Name != d.Name || e.Endpoints != d.Endpoints || e.Draft.SingleUse != d.SingleUse || !e.Draft.Offer.Equal(d.Offer) || !slices.Equal(e.Draft.PublicURLs, d.PublicURLs) || !slices.EqualFunc(e.Draft.Limits, d.Limits, quota.Limit.Equal) {
		return false
	}
	if size := e.Draft.Size; size != 0 && size != len(d.Document) {
		return false
	}
	doc, err := e.Draft.JSON()
	return err == nil && bytes.Equal(doc, d.Document)
}

// inPieces proposes a change one piece after the other: what else is proposed
// goes between them. A change whose last piece was not proposed is not made.
func (s *Store) inPieces(ctx context.Context, pieces []Piece) (Result, error) {
	select {
	case s.large <- struct{}{}: // one at a time: another first piece drops what has come
		defer func() { <-s.large }()
	case <-ctx.Done():
		return Result{}, ErrNotLeader // nothing was proposed
	}
	var of uint64
	for i, p := range pieces {
		p.Of = of
		res, err := s.Propose(Command{Kind: KindPiece, Piece: p}).Wait(ctx)
		last := i == len(pieces)-1
		if err == nil && res.Err == errPiece || errors.Is(err, ErrUnknownOutcome) && !last {
			err = ErrNotLeader // another leader came between: the change is not made
		}
		if ctx.Err() != nil && !last { // nobody goes on with it
			s.Propose(Command{Kind: KindPiece})
		}
		if err != nil || last {
			return res, err
		}
		if i == 0 {
			of = res.Index
		}
	}
	panic("a change without pieces")
}

// pieceBytes is the most of a change of the catalogue that goes into one entry.
// At 20 Mbit/s it takes 26 ms to each follower, a small part of the time after
// which a follower that hears nothing stands for election; and what else is
// proposed waits for no more than that.
const pieceBytes = 64 << 10

// Piece is a part of a change that is too large for one entry. The first one
// begins a change, and is named by its index in the log; the last one has the
// change made. There is one change in pieces at a time: another first piece, or
// a new term, drops what has come of the one before.
type Piece struct {
	// Of is the index of the first piece; 0 in that itself.
	Of uint64
	// Total is the size of the whole, in bytes. A first piece of nothing drops
	// what is there.
	Total uint64
	Bytes []byte
}

// assembly is a change that has come in part. Its bytes are only ever appended
// to, so that snapshots may share them.
type assembly struct {
	term, of, total uint64
	bytes           []byte
}

// decodeAssembly reads the pieces of a state.
func decodeAssembly(r *wire.Reader) *assembly {
	a := &assembly{term: r.Uint("term of pieces", 0, math.MaxUint64), of: r.Uint("index of pieces", 1, math.MaxUint64), total: r.Uint("size of pieces", 2, MaxCommandBytes)}
	if r.Err() == nil {
		a.bytes = bytes.Clone(r.Bytes("pieces", 1, int(a.total)-1))
	}
	return a
}

// errPiece: a piece fits nothing that has come before it.
var errPiece = errors.New("a piece of a change whose beginning was dropped")

// addPiece takes a piece in. It returns the whole once that is there.
func (s *state) addPiece(index, term uint64, p Piece) (whole []byte, err error) {
	if p.Of == 0 {
		s.pieces = nil
		if p.Total == 0 {
			return nil, nil
		}
		s.pieces = &assembly{term: term, of: index, total: p.Total}
	}
	a := s.pieces
	if a == nil || p.Of != 0 && p.Of != a.of || p.Total != a.total || uint64(len(a.bytes)+len(p.Bytes)) > a.total {
		return nil, errPiece
	}
	// A new value: a snapshot may have the old one.
	a = &assembly{a.term, a.of, a.total, append(a.bytes, p.Bytes...)}
	if s.pieces = a; uint64(len(a.bytes)) < a.total {
		return nil, nil
	}
	s.pieces = nil
	return a.bytes, nil
}

// dropPieces drops what a leader of an earlier term did not bring to an end:
// nobody does.
func (s *state) dropPieces(term uint64) {
	if s.pieces != nil && s.pieces.term < term {
		s.pieces = nil
	}
}

// assembled is the change that a whole is.
func assembled(whole []byte) catalog.Command {
	c, err := catalog.DecodeCommand(whole)
	if err != nil { // as with any committed bytes that cannot be decoded
		panic(fmt.Sprintf("a change of %d bytes that came in pieces: %v", len(whole), err))
	}
	return c
}

// cut cuts a change into pieces.
func cut(change []byte) (list []Piece) {
	for part := range slices.Chunk(change, pieceBytes) {
		list = append(list, Piece{Total: uint64(len(change)), Bytes: part})
	}
	return list
}

// maxEndsAnEntry bounds how many windows of the calendar one entry ends: ten thousand
// end at midnight.
const maxEndsAnEntry = 1000

// ends are the ends of the windows of the calendar that are to be known at a cluster
// time, in ms. The state machine knows no calendar: two machines' zone files may differ.
func (s *Store) ends(at int64) []quota.CalendarEnd {
	type dueAt struct {
		ends    []quota.CalendarEnd
		periods []quota.Period
	}
	due := read(s, func(st *state) (d dueAt) {
		at = max(at, st.quota.Now())
		d.ends, d.periods = st.quota.CalendarDue(at, maxEndsAnEntry)
		return d
	})
	for i, p := range due.periods {
		due.ends[i].End = s.end(p, at, due.ends[i].End)
	}
	return due.ends
}

// end is the end of a period's window that runs at a cluster time, last that of the one
// before. A zone that this release does not know, since a newer one deployed it, goes on
// with windows of the nominal length.
func (s *Store) end(p quota.Period, at, last int64) int64 {
	zone, err := calendar.Load(p.Zone)
	if err == nil {
		return calendar.Next(p.Unit, zone, time.UnixMilli(at)).UnixMilli()
	}
	s.cfg.Logger.Warn("windows of the calendar end by their nominal length", "error", err, "unit", p.Unit.String())
	length := int64(p.Unit.Seconds()) * 1000
	if last == 0 {
		last = at
	}
	return last + ((at-last)/length+1)*length
}
