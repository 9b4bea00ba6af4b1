package body

import (
	"errors"
	"fmt"
	"io"
	"net/netip"
	"sync"

	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

// ErrNoMemory means that the memory budget is exhausted.
var ErrNoMemory = errors.New("the memory for bodies is exhausted")

// ErrShareExhausted is the ErrNoMemory of a client that has reached the per-client limit.
var ErrShareExhausted = fmt.Errorf("%w for this client address", ErrNoMemory)

// A body starts with small pieces, so that a stalled body uses little memory. It continues with large pieces,
// so that a long body needs few system calls.
const (
	SmallPiece = 16 << 10
	LargePiece = 64 << 10
	// smallPieces is the number of small pieces per body.
	smallPieces = 2
)

// Overhead is charged for each body in addition to its pieces. It approximates the memory of the connection and
// request, so that the budget limits those too.
const Overhead = 16 << 10

// Store allocates the memory for all request bodies.
type Store struct {
	budget       *Budget
	small, large Memory
}

// NewStore returns a Store that is limited by b.
func NewStore(b *Budget) *Store {
	return &Store{
		budget: b,
		small:  Memory{size: SmallPiece, maxWarm: 2 << 20},
		large:  Memory{size: LargePiece, maxWarm: 14 << 20},
	}
}

// Held is a buffered body. The zero value is empty, and it can be reused after Release.
type Held struct {
	// Pieces holds the body's bytes in order.
	Pieces [][]byte

	store   *Store
	account Account
}

// Collect buffers a body. It returns io.EOF at the end of the body, nil once the buffered size exceeds the
// given maximum, or ErrPause if the client pauses after the first bytes. Pieces are only allocated when there
// is data for them. The caller must call Release regardless of the result.
func (h *Held) Collect(s *Store, a Account, r *Reader, limit int) error {
	if err := a.reserve(Overhead); err != nil {
		return err
	}
	h.store = s
	h.account = a

	var piece []byte // the free part of the last piece
	for buffered := 0; buffered <= limit; {
		if len(piece) == 0 {
			err := r.await()
			if err == nil {
				piece, err = h.grow()
			}
			if err == ErrPause && buffered == 0 {
				continue
			}
			if err != nil {
				return err
			}
		}

		n, err := r.Read(piece)
		if err != nil {
			return err
		}
		piece = piece[n:]
		buffered += n
		last := &h.Pieces[len(h.Pieces)-1]
		*last = (*last)[:len(*last)+n]
	}
	return nil
}

// Fill buffers everything that r yields, and returns httpsyntax.ErrTooLarge if that is more than the given
// maximum. The caller must call Release regardless of the result.
func (h *Held) Fill(s *Store, a Account, r io.Reader, limit int64) error {
	if err := h.Prepare(s, a); err != nil {
		return err
	}

	for {
		last := &h.Pieces[len(h.Pieces)-1]
		n, err := r.Read((*last)[len(*last):cap(*last)])
		*last = (*last)[:len(*last)+n]
		limit -= int64(n)
		switch {
		case limit < 0:
			return httpsyntax.ErrTooLarge
		case err == io.EOF:
			return nil
		case err == nil && len(*last) == cap(*last):
			_, err = h.grow()
		}
		if err != nil {
			return err
		}
	}
}

// Charged returns the number of bytes that the body takes from its account.
func (h *Held) Charged() (n int64) {
	if h.store == nil {
		return 0
	}
	for _, p := range h.Pieces {
		n += int64(cap(p))
	}
	return n + Overhead
}

// Prepare allocates the buffer for a body that streams from its first byte.
func (h *Held) Prepare(s *Store, a Account) error {
	if err := a.reserve(Overhead); err != nil {
		return err
	}
	h.store = s
	h.account = a
	_, err := h.grow()
	return err
}

// grow allocates another piece.
func (h *Held) grow() ([]byte, error) {
	m := h.store.memory(len(h.Pieces))
	if err := h.account.reserve(m.size); err != nil {
		return nil, err
	}
	p := m.take()
	h.Pieces = append(h.Pieces, p[:0])
	return p, nil
}

// memory returns the allocator for a body's i-th piece.
func (s *Store) memory(i int) *Memory {
	if i < smallPieces {
		return &s.small
	}
	return &s.large
}

// Keep frees all pieces but the last, which it returns as a buffer for the rest of the body.
func (h *Held) Keep() []byte {
	last := len(h.Pieces) - 1
	for i := range h.Pieces[:last] {
		h.freePiece(i)
	}
	kept := h.Pieces[last]
	return kept[:cap(kept)]
}

// Release frees the pieces, which must not be used afterwards.
func (h *Held) Release() {
	if h.store == nil {
		return
	}
	for i := range h.Pieces {
		h.freePiece(i)
	}
	h.account.Give(Overhead)
	*h = Held{Pieces: h.Pieces[:0]}
}

// freePiece frees the i-th piece if it is still held.
func (h *Held) freePiece(i int) {
	if p := h.Pieces[i]; p != nil {
		m := h.store.memory(i)
		m.give(p)
		h.account.Give(m.size)
		h.Pieces[i] = nil
	}
}

// Budget limits the memory for bodies, in total and per client. It is safe for concurrent use.
type Budget struct {
	total, perClient int64

	mu      sync.Mutex
	held    int64
	clients map[netip.Addr]int64
}

// NewBudget returns a Budget with the given total and per-client limits in bytes.
func NewBudget(total, perClient int64) *Budget {
	return &Budget{total: total, perClient: perClient, clients: make(map[netip.Addr]int64)}
}

// Take reserves n bytes for a client, and reports whether they were available.
func (b *Budget) Take(client netip.Addr, n int) bool { return b.reserve(client, n) == nil }

// reserve is like Take, but says which limit is in the way.
func (b *Budget) reserve(client netip.Addr, n int) error {
	b.mu.Lock()
	defer b.mu.Unlock()

	used := b.clients[client]
	switch {
	case used+int64(n) > b.perClient:
		return ErrShareExhausted
	case b.held+int64(n) > b.total:
		return ErrNoMemory
	}

	b.held += int64(n)
	b.clients[client] = used + int64(n)
	return nil
}

// Hold charges a client for n bytes that are already in use, even if that exceeds the limits.
func (b *Budget) Hold(client netip.Addr, n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.held += int64(n)
	b.clients[client] += int64(n)
}

// Share returns the per-client limit.
func (b *Budget) Share() int64 { return b.perClient }

// Largest returns the size of the largest body that one client can have buffered.
func (b *Budget) Largest() int64 { return b.perClient - Overhead - LargePiece }

// Give releases n of a client's bytes.
func (b *Budget) Give(client netip.Addr, n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.held -= int64(n)
	if left := b.clients[client] - int64(n); left > 0 {
		b.clients[client] = left
	} else {
		delete(b.clients, client)
	}
}

// Held returns the number of bytes in use.
func (b *Budget) Held() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.held
}

// Of returns a client's account. The zero Addr is treated like any other client.
func (b *Budget) Of(client netip.Addr) Account { return Account{b, client} }

// Account is one client's view of a Budget.
type Account struct {
	budget *Budget
	client netip.Addr
}

// Take reserves n bytes, and reports whether they were available.
func (a Account) Take(n int) bool { return a.budget.Take(a.client, n) }

func (a Account) reserve(n int) error { return a.budget.reserve(a.client, n) }

// Hold charges n bytes that are already in use, even if that exceeds the limits.
func (a Account) Hold(n int) { a.budget.Hold(a.client, n) }

// Give releases n bytes.
func (a Account) Give(n int) { a.budget.Give(a.client, n) }

// Memory allocates fixed-size pieces. Where possible it bypasses the Go heap, which can grow to twice the live
// data and is slow to shrink. It is safe for concurrent use.
type Memory struct {
	size int
	// maxWarm limits the total size in bytes of the free pieces that stay resident.
	maxWarm int

	mu sync.Mutex
	// warm holds free pieces that are resident, and cold holds free pieces whose memory was returned to the
	// system.
	warm, cold [][]byte
}

func (m *Memory) take() []byte {
	m.mu.Lock()
	defer m.mu.Unlock()

	if len(m.warm) == 0 {
		if len(m.cold) == 0 {
			m.cold = moreMemory(m.cold, m.size)
		}
		m.warm, m.cold = move(m.warm, m.cold)
	}
	p := m.warm[len(m.warm)-1]
	m.warm = m.warm[:len(m.warm)-1]
	return p
}

func (m *Memory) give(p []byte) {
	p = p[:m.size]
	m.mu.Lock()
	defer m.mu.Unlock()
	if (len(m.warm)+1)*m.size <= m.maxWarm {
		m.warm = append(m.warm, p)
	} else if cool(p) {
		m.cold = append(m.cold, p)
	}
}

// move transfers the last element of the second slice to the end of the first, and returns both slices.
func move(to, from [][]byte) (_, _ [][]byte) {
	last := len(from) - 1
	to = append(to, from[last])
	from[last] = nil
	return to, from[:last]
}
