package body

import "time"

// A client that sends or reads slowly is waited for as long as it gets on: a
// pause may last for the timeout, and when it has been waited for longer than
// slowStart, slowRate bytes must have moved for each second of that.
const (
	slowStart = 10 * time.Second
	slowRate  = 240 // bytes a second
)

// Pace is what one client did while it was waited for.
type Pace struct {
	// Timeout is how long a pause may last.
	Timeout time.Duration

	moved  int64
	waited time.Duration
	// paused is the wait since the last byte.
	paused time.Duration
}

// NextTimeout is how long to wait for the next byte.
func (p *Pace) NextTimeout() time.Duration {
	return min(p.Timeout-p.paused, max(slowStart, time.Duration(p.moved)*(time.Second/slowRate))-p.waited)
}

// Note adds one wait and what it brought.
func (p *Pace) Note(n int, waited time.Duration) {
	p.moved += int64(n)
	p.waited += waited
	if p.paused += waited; n > 0 {
		p.paused = 0
	}
}
