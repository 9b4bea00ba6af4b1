package body

import (
	"errors"
	"net/netip"
	"sync"
)

// ErrNoMemory: the budget has no more for this body.
var ErrNoMemory = errors.New("the budget for bodies is used up")

// A body begins with small pieces, so that one of which little comes holds
// little, and goes on with large ones, so that a long one is read with few
// calls.
const (
	SmallPiece = 16 << 10
	LargePiece = 64 << 10
	// smallPieces is how many small ones come first.
	smallPieces = 2
)

// Overhead is what a body that is waited for counts besides its pieces: about
// what its connection and call need, so that they have their bound too.
const Overhead = 16 << 10

// Store holds the bodies of a process.
type Store struct {
	budget       *Budget
	small, large Memory
}

// NewStore makes a Store that holds what a Budget allows.
func NewStore(b *Budget) *Store {
	return &Store{budget: b, small: Memory{size: SmallPiece, warmest: 2 << 20}, large: Memory{size: LargePiece, warmest: 14 << 20}}
}

// Held is a body in memory. The zero value is none; it can be used again after
// Release.
type Held struct {
	// Pieces are the body's bytes, in order.
	Pieces [][]byte

	store   *Store
	account Account
}

// Collect reads a body until its end, io.EOF; until more than most bytes of it
// are there, nil; or until a pause behind the first ones, ErrPause. A piece is
// taken when there is data for it, never before. Whatever the error, Release
// gives the pieces back.
func (h *Held) Collect(s *Store, a Account, r *Reader, most int) error {
	if !a.Take(Overhead) {
		return ErrNoMemory
	}
	h.store, h.account = s, a
	var piece []byte // of the last one, what is free
	for have := 0; have <= most; {
		if len(piece) == 0 {
			err := r.await()
			if err == nil {
				piece, err = h.grow()
			}
			if err == ErrPause && have == 0 {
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
		have += n
		last := &h.Pieces[len(h.Pieces)-1]
		*last = (*last)[:len(*last)+n]
	}
	return nil
}

// Prepare takes the memory for a body that streams from its first byte on.
func (h *Held) Prepare(s *Store, a Account) error {
	if !a.Take(Overhead) {
		return ErrNoMemory
	}
	h.store, h.account = s, a
	_, err := h.grow()
	return err
}

// grow takes one more piece.
func (h *Held) grow() ([]byte, error) {
	m := h.store.memory(len(h.Pieces))
	if !h.account.Take(m.size) {
		return nil, ErrNoMemory
	}
	p := m.take()
	h.Pieces = append(h.Pieces, p[:0])
	return p, nil
}

// memory is where the i-th piece of a body comes from.
func (s *Store) memory(i int) *Memory {
	if i < smallPieces {
		return &s.small
	}
	return &s.large
}

// Keep gives back all pieces but one, and returns that one's memory to be used
// for what is still to come. Nobody may use the others any more.
func (h *Held) Keep() []byte {
	last := len(h.Pieces) - 1
	for i := range h.Pieces[:last] {
		h.giveBack(i)
	}
	kept := h.Pieces[last]
	return kept[:cap(kept)]
}

// Release gives the pieces back. Nobody may use them any more.
func (h *Held) Release() {
	if h.store == nil {
		return
	}
	for i := range h.Pieces {
		h.giveBack(i)
	}
	h.account.Give(Overhead)
	*h = Held{Pieces: h.Pieces[:0]}
}

// giveBack gives the i-th piece back, unless that has happened.
func (h *Held) giveBack(i int) {
	if p := h.Pieces[i]; p != nil {
		m := h.store.memory(i)
		m.give(p)
		h.account.Give(m.size)
		h.Pieces[i] = nil
	}
}

// Budget is how many bytes of memory bodies may hold, together and for each
// client. Its methods may be called at the same time.
type Budget struct {
	total, each int64

	mu      sync.Mutex
	held    int64
	clients map[netip.Addr]int64
}

// NewBudget makes a Budget of so many bytes in all, and for one client.
func NewBudget(total, each int64) *Budget {
	return &Budget{total: total, each: each, clients: make(map[netip.Addr]int64)}
}

// Take takes n bytes for a client, or reports that it may not have them.
func (b *Budget) Take(client netip.Addr, n int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	has := b.clients[client]
	if b.held+int64(n) > b.total || has+int64(n) > b.each {
		return false
	}
	b.held += int64(n)
	b.clients[client] = has + int64(n)
	return true
}

// Hold takes n bytes for a client that it uses already, whatever is left.
func (b *Budget) Hold(client netip.Addr, n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.held += int64(n)
	b.clients[client] += int64(n)
}

// Share is how many bytes one client may have.
func (b *Budget) Share() int64 { return b.each }

// Give gives back what a client has taken.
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

// Held is how many bytes are taken.
func (b *Budget) Held() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.held
}

// Of is the account of one client; the zero Addr is one like any other.
func (b *Budget) Of(client netip.Addr) Account { return Account{b, client} }

// Account is one client's side of a Budget.
type Account struct {
	budget *Budget
	client netip.Addr
}

// Take takes n bytes, or reports that it may not have them.
func (a Account) Take(n int) bool { return a.budget.Take(a.client, n) }

// Hold takes n bytes that are in use already, whatever is left.
func (a Account) Hold(n int) { a.budget.Hold(a.client, n) }

// Give gives n bytes back.
func (a Account) Give(n int) { a.budget.Give(a.client, n) }

// Memory gives out pieces of memory of one size. They are not the garbage
// collector's where the system has another way: its heap may grow to twice of
// what is held, and shrinks late. Its methods may be called at the same time.
type Memory struct {
	size int
	// warmest bounds the memory of free pieces that is kept for the next body.
	warmest int

	mu sync.Mutex
	// warm are free pieces as they were given back, cold those whose memory
	// the system has again.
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
	if (len(m.warm)+1)*m.size <= m.warmest {
		m.warm = append(m.warm, p)
	} else if cool(p) {
		m.cold = append(m.cold, p)
	}
}

// move takes the last of from to the end of to.
func move(to, from [][]byte) (_, _ [][]byte) {
	last := len(from) - 1
	to = append(to, from[last])
	from[last] = nil
	return to, from[:last]
}
