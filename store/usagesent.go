package store

import (
	"cmp"
	"context"
	"io"
	"math"

	"github.com/tollgate/tollgate/store/usage"
	"github.com/tollgate/tollgate/store/wire"
)

// UsageSent is the newest usage record that the receiver of --usage-webhook has confirmed.
type UsageSent struct {
	Index uint64
	Part  int
}

// after reports whether a record comes later.
func (u UsageSent) after(o UsageSent) bool {
	return cmp.Or(cmp.Compare(u.Index, o.Index), cmp.Compare(u.Part, o.Part)) > 0
}

func (u UsageSent) append(b []byte) []byte { return wire.AppendUints(b, u.Index, uint64(u.Part)) }

func readUsageSent(r *wire.Reader) UsageSent {
	return UsageSent{r.Uint("index", 0, math.MaxUint64), int(r.Uint("part", 0, math.MaxInt32))}
}

// WriteTo implements io.WriterTo.
func (u UsageSent) WriteTo(w io.Writer) (int64, error) {
	n, err := w.Write(u.append(nil))
	return int64(n), err
}

// UnsentUsage returns up to n usage records that the receiver has not confirmed, in their order. It returns none
// on a node that does not lead, and none beyond a gap that the node has yet to copy from others.
func (s *Store) UnsentUsage(n int) ([]usage.Record, error) {
	sent := read(s, func(st *state) UsageSent { return st.usageSent })
	if !s.IsLeader() {
		return nil, nil
	}
	return s.Usage().Next(sent.Index, sent.Part, n, s.people())
}

// ConfirmUsage has the cluster remember that the receiver has all records up to this one.
func (s *Store) ConfirmUsage(ctx context.Context, last *usage.Record) error {
	_, err := s.Apply(ctx, Command{Kind: KindUsageSent, UsageSent: UsageSent{last.Index, last.Part}})
	return err
}
