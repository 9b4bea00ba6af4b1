package catalog

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/wire"
)

// Limits on an API's history. The latest revision is always retained.
const (
	MaxHistory      = 50
	MaxHistoryBytes = 16 << 20 // total size of the documents as stored
)

// ErrNoRevision means that the revision never existed or is no longer retained.
var ErrNoRevision = errors.New("no such revision")

// Past is a revision in an API's history, with a record of who saved it and when.
type Past struct {
	Revision
	// At is the cluster time of the save in milliseconds, or 0 if unknown. Name and Note come from the Origin.
	At         int64
	Name, Note string
	// Files is copied from Command.Files.
	Files []string
}

// addToHistory appends the draft to the history. It copies the slice, which may be shared.
func (e *Entry) addToHistory(c *Command, now int64, before Revision) {
	past := slices.Clone(e.History)
	if len(past) == 0 && before.Number != 0 { // saved before histories were recorded
		past = append(past, Past{Revision: before})
	}
	past = append(past, Past{e.Draft, now, c.By.Name, c.By.Note, c.Files})

	size := 0
	for i := len(past) - 1; i >= 0; i-- {
		size += len(past[i].Document)
		if i < len(past)-1 && (len(past)-i > MaxHistory || size > MaxHistoryBytes) {
			past = slices.Clone(past[i+1:]) // let the dropped revisions be collected
			break
		}
	}
	e.History = past
}

// Past looks up a retained revision by number.
func (e *Entry) Past(number uint64) (Past, bool) {
	for _, p := range e.Revisions() {
		if p.Number == number {
			return p, true
		}
	}
	return Past{}, false
}

// Revisions returns the retained revisions from oldest to latest. It always includes the draft.
func (e *Entry) Revisions() []Past {
	if len(e.History) == 0 {
		return []Past{{Revision: e.Draft}}
	}
	return e.History
}

// Histories writes the history section of a snapshot.
type Histories struct {
	state *State
	files bool
}

// HistoriesPart returns a writer for the state's histories, which is valid until the state changes. If the
// files argument is true, the output includes the file names added in feature level 6.
func (s *State) HistoriesPart(files bool) Histories { return Histories{s, files} }

// Tags for the encoding of a revision in a history.
const (
	pastInline = 0
	pastDraft  = 1
	pastLive   = 2
)

// WriteTo writes every non-empty history:
//
//	n uint | n × ( key string | k uint | k × past )
//	past  00 revision | 01 (the draft) | 02 (the deployed revision)
//	      then at uint | name string | note string [ | files, as of feature level 6 ]
//
// Revisions are in ascending order and are encoded as in State.Append.
func (h Histories) WriteTo(w io.Writer) (written int64, err error) {
	n := uint64(0)
	h.state.entries.Scan(func(_ string, e *Entry) bool {
		if len(e.History) > 0 {
			n++
		}
		return true
	})

	b := wire.AppendUints(nil, n)
	flush := func() bool {
		var n int
		n, err = w.Write(b)
		written = written + int64(n)
		b = b[:0]
		return err == nil
	}
	if !flush() {
		return written, err
	}

	h.state.entries.Scan(func(_ string, e *Entry) bool {
		if len(e.History) == 0 {
			return true
		}

		b = wire.AppendUints(wire.AppendString(b, e.Key), uint64(len(e.History)))
		for i := range e.History {
			p := &e.History[i]
			switch p.Serial {
			case e.Draft.Serial:
				b = append(b, pastDraft)
			case e.Deployed.Serial:
				b = append(b, pastLive)
			default:
				b = appendRevision(append(b, pastInline), p.Revision)
			}

			b = wire.AppendUints(b, uint64(p.At))
			b = wire.AppendString(wire.AppendString(b, p.Name), p.Note)
			if h.files {
				b = appendFiles(b, p.Files)
			}
		}
		return flush()
	})
	return written, err
}

// DecodeHistories decodes the output of Histories.WriteTo into the state.
func (s *State) DecodeHistories(b []byte, files bool) error {
	d := decoder{wire.NewReader(b)}
	previous := ""
	for range d.Uint("number of histories", 0, math.MaxUint32) {
		key := d.String("key", 1, config.MaxKeyBytes)
		e, ok := s.Entry(key)
		if d.Err() == nil && (!ok || key <= previous) {
			d.Fail("the history of %q belongs to no API or does not come after %q", key, previous)
		}
		if d.Err() != nil {
			break
		}

		previous = key
		e.History = wire.List(d.Reader, "revisions", MaxHistory, func() Past { return d.past(&e, files) })
		rising := slices.IsSortedFunc(e.History, func(a, b Past) int { return cmpSerial(a, b) })
		if d.Err() == nil && (len(e.History) == 0 || !rising || e.History[len(e.History)-1].Serial != e.Draft.Serial) {
			d.Fail("the history of %q does not ascend to its draft", key)
		}
		s.entries.Set(key, &e)
	}

	if err := d.Done(); err != nil {
		return fmt.Errorf("histories: %w", err)
	}
	return nil
}

// cmpSerial treats equal serials as out of order, so that duplicates fail the sort check.
func cmpSerial(a, b Past) int {
	if a.Serial < b.Serial {
		return -1
	}
	return 1
}

func (d *decoder) past(e *Entry, files bool) (p Past) {
	switch kind := d.Byte(); kind {
	case pastDraft:
		p.Revision = e.Draft
	case pastLive:
		p.Revision = e.Deployed
		if e.Deployed.Serial == e.Draft.Serial || e.Deployed.Serial == 0 {
			d.Fail("a revision refers to a deployed revision that is missing or is the draft")
		}
	case pastInline:
		p.Revision = d.revision(e.Draft.Serial, e.Draft.Number)
		if p.Serial == e.Draft.Serial || p.Serial == e.Deployed.Serial {
			d.Fail("duplicate revision")
		}
	default:
		d.Fail("a revision is of kind %d, must be 0 to 2", kind)
	}

	p.At = int64(d.Uint("at", 0, math.MaxInt64))
	p.Name = d.String("name", 0, maxOriginBytes)
	p.Note = d.String("note", 0, maxNoteBytes)
	if files {
		p.Files = d.files()
	}
	return p
}
