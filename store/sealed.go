package store

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/tidwall/btree"

	"github.com/tollgate/tollgate/store/wire"
)

// Limits on sealed values.
const (
	maxSealedKey = 512
	// MaxSealedBytes limits the size of one value.
	MaxSealedBytes = 64 << 10
	// MaxSealedAtOnce limits the number of values in one command.
	MaxSealedAtOnce = 16
	// maxSealed limits the total number of values.
	maxSealed = 1 << 17
)

// ErrManySealed means that the store has no room for another sealed value.
var ErrManySealed = errors.New("the cluster has reached its limit on stored certificates")

// Sealed is an opaque value that was encrypted before it entered the log. An empty Value deletes the key.
type Sealed struct {
	Key   string
	Value []byte
}

// sealed maps keys to sealed values. The zero value is empty, and copying the struct shares the tree.
type sealed struct{ tree *btree.Map[string, []byte] }

// set applies all of a command's changes, or none of them.
func (s *sealed) set(list []Sealed) error {
	if s.tree == nil {
		s.tree = &btree.Map[string, []byte]{}
	}

	added := 0
	for _, v := range list {
		if len(v.Value) > 0 && s.get(v.Key) == nil {
			added++
		}
	}
	if added > 0 && s.tree.Len()+added > maxSealed {
		return ErrManySealed
	}

	for _, v := range list {
		if len(v.Value) == 0 {
			s.tree.Delete(v.Key)
			continue
		}
		s.tree.Set(v.Key, v.Value)
	}
	return nil
}

// add copies the values from a backup that don't exist here.
func (s *sealed) add(from sealed) {
	for _, v := range from.list("") {
		if s.get(v.Key) == nil {
			_ = s.set([]Sealed{v}) // a certificate that doesn't fit is ordered again
		}
	}
}

func (s sealed) get(key string) []byte {
	if s.tree == nil {
		return nil
	}
	value, _ := s.tree.Get(key)
	return value
}

// list returns the values whose keys start with prefix, sorted by key.
func (s sealed) list(prefix string) (all []Sealed) {
	if s.tree == nil {
		return nil
	}
	s.tree.Ascend(prefix, func(key string, value []byte) bool {
		if !strings.HasPrefix(key, prefix) {
			return false
		}
		all = append(all, Sealed{key, value})
		return true
	})
	return all
}

// copy returns an independent copy for a snapshot.
func (s sealed) copy() sealed {
	if s.tree == nil {
		return s
	}
	return sealed{s.tree.Copy()}
}

// WriteTo implements io.WriterTo: count:u { key:s value:s }.
func (s sealed) WriteTo(w io.Writer) (int64, error) {
	n, err := w.Write(appendSealed(nil, s.list("")))
	return int64(n), err
}

func appendSealed(b []byte, list []Sealed) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for _, v := range list {
		b = wire.AppendString(wire.AppendString(b, v.Key), v.Value)
	}
	return b
}

func readSealed(r *wire.Reader, limit uint64) []Sealed {
	return wire.List(r, "sealed values", limit, func() Sealed {
		return Sealed{r.String("key", 1, maxSealedKey), append([]byte(nil), r.Bytes("value", 0, MaxSealedBytes)...)} // nil if empty
	})
}

func decodeSealed(b []byte) (s sealed, err error) {
	r := wire.NewReader(b)
	list := readSealed(r, maxSealed)
	if err := r.Done(); err != nil {
		return s, fmt.Errorf("sealed values: %w", err)
	}
	err = s.set(list)
	return s, err
}

// Sealed returns the encrypted value for a key, or nil. It returns the same slice until the value changes, and
// the caller must not modify it.
func (s *Store) Sealed(key string) []byte {
	return read(s, func(st *state) []byte { return st.sealed.get(key) })
}

// SealedUnder returns the values whose keys start with prefix, sorted by key.
func (s *Store) SealedUnder(prefix string) []Sealed {
	return read(s, func(st *state) []Sealed { return st.sealed.list(prefix) })
}
