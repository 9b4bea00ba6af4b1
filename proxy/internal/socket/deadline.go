package socket

import (
	"errors"
	"os"
	"sync"
	"time"
)

// Interrupt is a deadline that makes all reads or writes fail, even those that would not have to wait.
var Interrupt = time.Unix(1, 0)

// Once maxOverdue bytes have been transferred after a deadline, no further operation is attempted, so a peer that
// is always ready still times out. It is enough for a request head or several TLS records.
const maxOverdue = 64 << 10

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	if err := c.SetReadDeadline(t); err != nil {
		return err
	}
	return c.SetWriteDeadline(t)
}

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error { return c.readDeadline.change(t) }

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(t time.Time) error { return c.writeDeadline.change(t) }

// deadline is a lazily updated I/O deadline. Most deadlines only move later and never expire, and setting the
// runtime's timer costs four times as much as recording the new time. The timer is therefore left alone, and is
// only set again if it fires early.
type deadline struct {
	set func(time.Time) error

	mu sync.Mutex
	// The at field is the real deadline. timer is the deadline that the runtime knows, which is never later.
	// Zero means no deadline.
	at, timer time.Time
	// missed is the last deadline that expired, and overdue counts the bytes transferred after it.
	missed  time.Time
	overdue int
}

func (d *deadline) change(t time.Time) error {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.at = t
	if t.IsZero() {
		return nil
	}
	if timerFiresFirst := !d.timer.IsZero() && !t.Before(d.timer); timerFiresFirst {
		return nil
	}
	d.timer = t
	return d.set(t)
}

// firedEarly reports whether err came from the timer firing before the real deadline, in which case the caller
// should retry.
func (d *deadline) firedEarly(err error) bool {
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return false
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.at.IsZero() && !time.Now().Before(d.at) {
		return false
	}
	d.timer = d.at
	return d.set(d.at) == nil
}

// lastChance is called after an operation has failed with err. If the deadline has expired, it runs the
// operation once more without waiting. A node that was paused or starved of CPU can miss a deadline although
// the peer was ready in time, and the runtime then reports a timeout without even trying the socket.
//
// The attempt function returns how many bytes it transferred and whether it finished. lastChance returns nil if
// it finished, and otherwise err.
func (d *deadline) lastChance(err error, attempt func() (n int, done bool)) error {
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.missed.Equal(d.at) {
		d.missed = d.at
		d.overdue = 0
	}
	if d.at.Equal(Interrupt) || d.overdue >= maxOverdue {
		return err
	}

	n, done := attempt()
	d.overdue += n
	if !done {
		return err
	}
	return nil
}
