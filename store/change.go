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

// Apply proposes a command and waits for its result. An API change that has no effect is not written to the
// log, and a large one is split across several entries.
func (s *Store) Apply(ctx context.Context, c Command) (Result, error) {
	c = c.ForLevel(s.proposalLevel())
	switch c.Kind {
	case KindCatalog:
	case KindPiece: // pieces from another node would bypass validation
		return Result{}, errors.New("only the leader may split a change into pieces")
	default:
		if s.proposalLevel() < c.MinLevel() {
			return Result{}, ErrUpgrading
		}
		return s.Propose(c).Wait(ctx)
	}

	if res, done, err := s.skipIfUnchanged(ctx, c.Catalog); done || err != nil {
		return res, err
	}
	if s.proposalLevel() < c.MinLevel() {
		return Result{}, ErrUpgrading
	}
	if s.proposalLevel() < Level2 {
		return s.Propose(c).Wait(ctx)
	}

	change := *c.Catalog
	change.Pack()
	if encoded := change.Append(nil); len(encoded) > pieceBytes {
		return s.proposeInPieces(ctx, splitIntoPieces(encoded))
	}
	return s.Propose(Command{Kind: KindCatalog, Catalog: &change}).Wait(ctx)
}

// skipIfUnchanged short-circuits a command that would save a draft identical to the current one, and returns the
// existing revision. If the command also deploys and that revision is not live yet, a small deploy entry is
// proposed instead.
func (s *Store) skipIfUnchanged(ctx context.Context, c *catalog.Command) (res Result, done bool, err error) {
	if c.Op != catalog.OpPut || c.MustBeNew {
		return Result{}, false, nil
	}
	e, ok := s.API(c.Draft.Key)
	if !ok || !c.If.Holds(e.Draft.Serial) || !e.HasDraft(&c.Draft) {
		return Result{}, false, nil
	}

	if c.Deploy && e.Deployed.Serial != e.Draft.Serial {
		deploy := catalog.Deploy(e.Key)
		deploy.If.Serials = []uint64{e.Draft.Serial}
		deploy.By = c.By
		res, err = s.Propose(Command{Kind: KindCatalog, Catalog: &deploy}).Wait(ctx)
		return res, err == nil && res.Err == nil, err // after a concurrent change, fall back to the full command
	}

	// Confirm leadership, because a deposed leader's state may be stale.
	index, _, err := s.ReadIndex(ctx)
	if err != nil {
		return Result{}, false, err
	}
	if now, _ := s.API(e.Key); now.Draft.Serial != e.Draft.Serial || now.Deployed.Serial != e.Deployed.Serial {
		return Result{}, false, nil
	}

	res = Result{Index: index, Catalog: catalog.Result{Key: e.Key, Revision: e.Draft.Number, Serial: e.Draft.Serial}}
	if c.Deploy {
		res.Catalog.Deployed = true
		res.Catalog.Limits = e.Deployed.Limits
		res.Catalog.SingleUse = e.Deployed.SingleUse
	}
	return res, true, nil
}

// proposeInPieces proposes a change one piece at a time, so that other proposals can be interleaved. The change takes
// effect only with its last piece.
func (s *Store) proposeInPieces(ctx context.Context, pieces []Piece) (Result, error) {
	select {
	case s.large <- struct{}{}: // one at a time, because a new first piece discards the previous change
		defer func() { <-s.large }()
	case <-ctx.Done():
		return Result{}, ErrNotLeader // nothing was proposed
	}

	var firstIndex uint64
	for i, p := range pieces {
		p.FirstIndex = firstIndex
		res, err := s.Propose(Command{Kind: KindPiece, Piece: p}).Wait(ctx)

		last := i == len(pieces)-1
		dropped := err == nil && res.Err == errPiece
		interrupted := errors.Is(err, ErrUnknownOutcome) && !last
		if dropped || interrupted {
			err = ErrNotLeader // the leader changed or time ran out, so the change was not made
		}
		if ctx.Err() != nil && !last { // discard the abandoned pieces
			s.Propose(Command{Kind: KindPiece})
		}

		if err != nil || last {
			return res, err
		}
		if i == 0 {
			firstIndex = res.Index
		}
	}
	panic("a change without pieces")
}

// pieceBytes is the most catalog data that goes into one log entry. At 20 Mbit/s, a piece takes 26 ms per
// follower, which is well within the election timeout and limits the delay for other proposals.
const pieceBytes = 64 << 10

// Piece is part of a change that is too large for one log entry. The first piece's log index identifies the
// change, and the last piece applies it. Only one change is assembled at a time: a new first piece or a new
// term discards an incomplete one.
type Piece struct {
	// FirstIndex is the log index of the first piece, or 0 in the first piece itself.
	FirstIndex uint64
	// Total is the size of the whole change, in bytes. An empty first piece just discards the incomplete
	// change.
	Total uint64
	Bytes []byte
}

// assembly is a partially received change. Its bytes are append-only, so snapshots can share them.
type assembly struct {
	term, firstIndex, total uint64
	bytes                   []byte
	// staged is set while the change is being prepared as an import. Snapshots omit it.
	staged *catalog.StagedImport
}

// decodeAssembly decodes a partially received change from a snapshot.
func decodeAssembly(r *wire.Reader) *assembly {
	a := &assembly{
		term:       r.Uint("term of pieces", 0, math.MaxUint64),
		firstIndex: r.Uint("index of pieces", 1, math.MaxUint64),
		total:      r.Uint("size of pieces", 2, MaxCommandBytes),
	}
	if r.Err() == nil {
		a.bytes = bytes.Clone(r.Bytes("pieces", 1, int(a.total)-1))
	}
	return a
}

// errPiece means that a piece doesn't belong to the change being assembled.
var errPiece = errors.New("received a piece of a change whose start was dropped")

// applyPiece applies a KindPiece command.
func (s *state) applyPiece(index, term uint64, p Piece, res *Result) {
	a, err := s.addPiece(index, term, p)
	res.Err = err
	if a == nil {
		return
	}

	if p.FirstIndex == 0 && s.level >= Level8 {
		a.staged = s.catalog.StageImport(a.bytes)
	}
	if uint64(len(a.bytes)) < a.total {
		if a.staged != nil && !a.staged.Advance(s.catalog, a.bytes) {
			a.staged = nil
		}
		return
	}

	s.pieces = nil
	if a.staged == nil || !s.commitImport(a.staged, a.bytes, res) {
		s.changeCatalog(decodeAssembled(a.bytes), res)
	}
}

// commitImport has the effect of changeCatalog for a staged import. If it returns false, nothing has changed.
func (s *state) commitImport(im *catalog.StagedImport, encoded []byte, res *Result) bool {
	if !im.Commit(s.catalog, encoded, s.quota.Now()) {
		return false
	}

	res.Catalog = catalog.Result{Key: im.Owner}
	s.recordImport(&im.By, im.Owner, im.Updates())
	for old, updated := range im.Updates() {
		if differInReports(old, updated) {
			s.reimported = append(s.reimported, old)
		}
	}
	return true
}

// addPiece appends a piece, and returns the change so far, or nil if the piece discards it.
func (s *state) addPiece(index, term uint64, p Piece) (*assembly, error) {
	if p.FirstIndex == 0 {
		s.pieces = nil
		if p.Total == 0 {
			return nil, nil
		}
		s.pieces = &assembly{term: term, firstIndex: index, total: p.Total}
	}

	a := s.pieces
	continues := a != nil && (p.FirstIndex == 0 || p.FirstIndex == a.firstIndex) && p.Total == a.total
	if !continues || uint64(len(a.bytes)+len(p.Bytes)) > a.total {
		return nil, errPiece
	}

	// Allocate a new value, because a snapshot may refer to the old one.
	s.pieces = &assembly{a.term, a.firstIndex, a.total, append(a.bytes, p.Bytes...), a.staged}
	return s.pieces, nil
}

// dropPieces discards an incomplete change from an earlier term, since its leader can no longer finish it.
func (s *state) dropPieces(term uint64) {
	if s.pieces != nil && s.pieces.term < term {
		s.pieces = nil
	}
}

// decodeAssembled decodes a reassembled change.
func decodeAssembled(whole []byte) catalog.Command {
	c, err := catalog.DecodeCommand(whole)
	if err != nil { // as for any committed entry that can't be decoded
		panic(fmt.Sprintf("reassembled change of %d bytes: %v", len(whole), err))
	}
	return c
}

// splitIntoPieces splits a change into pieces.
func splitIntoPieces(change []byte) (list []Piece) {
	for part := range slices.Chunk(change, pieceBytes) {
		list = append(list, Piece{Total: uint64(len(change)), Bytes: part})
	}
	return list
}

// maxEndsPerEntry limits how many calendar windows one log entry ends, because thousands can end at midnight.
const maxEndsPerEntry = 1000

// calendarEnds computes the calendar window boundaries that the state machine needs at the given cluster time, in ms.
// The leader puts them in the log because replicas could have different time zone data.
func (s *Store) calendarEnds(at int64) []quota.CalendarEnd {
	type dueAt struct {
		ends    []quota.CalendarEnd
		periods []quota.Period
	}
	due := read(s, func(st *state) (d dueAt) {
		at = max(at, st.quota.Now())
		d.ends, d.periods = st.quota.CalendarDue(at, maxEndsPerEntry)
		return d
	})

	for i, p := range due.periods {
		due.ends[i].End = s.calendarEnd(p, at, due.ends[i].End)
	}
	return due.ends
}

// calendarEnd returns the end of the period's window that contains the given time. The last argument is the end of the
// previous window. A newer release may have deployed a time zone that this one doesn't know, in which case
// windows get their nominal length.
func (s *Store) calendarEnd(p quota.Period, at, last int64) int64 {
	zone, err := calendar.Load(p.Zone)
	if err == nil {
		return calendar.Next(p.Unit, zone, time.UnixMilli(at)).UnixMilli()
	}

	s.cfg.Logger.Warn("calendar windows will end after their nominal length", "error", err, "unit", p.Unit.String())
	length := int64(p.Unit.Seconds()) * 1000
	if last == 0 {
		last = at
	}
	return last + ((at-last)/length+1)*length
}
