package usage

import (
	"errors"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// location is where a batch begins in its file. A receiver asks again and again for what follows the newest
// record that it has. Without the place, each question would read the whole file.
type location struct {
	index uint64 // of the batch; 0 is no place
	at    int64  // in bytes
	// sources are those that the file has described before.
	sources []quota.Source
}

// isFor reports whether a file has the place, and nothing before it that span asks for.
func (p *location) isFor(one *file, span Span) bool {
	return one.From < p.index && p.index <= one.To && p.index <= span.From+1
}

var errEnough = errors.New("enough records")

// Next returns up to n records that follow a record, in the order of the log. Index 0 is before all records.
// Records of other clusters are left out. Next stops at the first gap, because a receiver that confirmed a later
// record would never get the records that are copied into the gap.
func (f *Files) Next(index uint64, part, n int, people People) (list []Record, err error) {
	f.mu.Lock()
	span := Span{max(index, 1) - 1, f.latest().To} // a gap that opens from now on comes after this span
	f.mu.Unlock()
	if gaps := f.Gaps(span); len(gaps) > 0 {
		span.To = gaps[0].From
	}
	first := true
	err = f.batches(span, time.Time{}, false, func(b *Batch) error {
		if first {
			first = false
			f.mu.Lock()
			f.next = b.location
			f.mu.Unlock()
		}
		for i := range b.Records {
			if b.Index == index && i <= part {
				continue
			}
			if list = append(list, newRecord(b, i)); len(list) == n {
				return errEnough
			}
		}
		return nil
	}, nil)
	if err != nil && !errors.Is(err, errEnough) {
		return nil, err
	}
	return list, f.name(list, people)
}
