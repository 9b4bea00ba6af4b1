// Package memory keeps admin requests from exhausting a node's memory. A limit on a body's size is not enough, because
// decoding can take hundreds of times as much, and many requests can run at once. A request therefore reserves an estimate
// before each expensive step, and either waits for its turn or is rejected if the node could never afford it.
package memory

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"

	"github.com/prometheus/procfs"
)

// classes lists the size classes, each with the number of requests that may be in it at once. Smaller requests cost about
// as much as their connection, and never wait. A request only ever waits for a larger class than its own, and the one
// request in the largest class waits for nothing, so there is no deadlock.
var classes = [...]struct {
	above int64
	slots int
}{
	{above: 64 << 10, slots: 32},
	{above: 1 << 20, slots: 4},
	{above: 16 << 20, slots: 1},
}

const (
	noClass      = -1
	largestClass = len(classes) - 1
)

func classOf(bytes int64) int {
	class := largestClass
	for class > noClass && bytes <= classes[class].above {
		class--
	}
	return class
}

// ErrBusy means that a request's context ended while it was waiting for its turn.
var ErrBusy = errors.New("this node is busy with other large admin requests; try again")

// TooLargeError means that a request needs more memory than the node has to spare.
type TooLargeError struct{ Needed, Spare int64 }

// Error implements error.
func (e *TooLargeError) Error() string {
	return fmt.Sprintf("the request needs an estimated %d MiB of memory or more, but this node can spare only %d MiB: "+
		"split the request, or raise the node's memory limit or GOMEMLIMIT", e.Needed>>20+1, e.Spare>>20)
}

// Budget shares memory between requests. It is safe for concurrent use.
type Budget struct {
	slots   [len(classes)]chan struct{}
	waiting [len(classes)]atomic.Int32
	spare   func() int64
}

// NewBudget returns a budget in which the largest request may use as many bytes as spare returns.
func NewBudget(spare func() int64) *Budget {
	b := &Budget{spare: spare}
	for i, class := range classes {
		b.slots[i] = make(chan struct{}, class.slots)
	}
	return b
}

// acquire waits for a slot in a class.
func (b *Budget) acquire(ctx context.Context, class int) error {
	select {
	case b.slots[class] <- struct{}{}:
		return nil
	default:
	}

	b.waiting[class].Add(1)
	defer b.waiting[class].Add(-1)
	select {
	case b.slots[class] <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ErrBusy
	}
}

// Spare returns three quarters of the memory that the process can still use, under Go's memory limit or the machine's.
func Spare() int64 {
	limit := min(debug.SetMemoryLimit(-1), machineMemory())
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	return max(limit-int64(live[0].Value.Uint64()), 0) / 4 * 3
}

// machineMemory returns the machine's memory in bytes, or math.MaxInt64 on a system without /proc.
func machineMemory() int64 {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return math.MaxInt64
	}
	info, err := fs.Meminfo()
	if err != nil || info.MemTotalBytes == nil {
		return math.MaxInt64
	}
	return int64(*info.MemTotalBytes)
}

// Reservation is the memory of one request. It is not safe for concurrent use.
type Reservation struct {
	budget *Budget
	bytes  int64
	class  int
	// ceiling is what the node could spare when the request entered the largest class.
	ceiling int64
}

// Begin returns an empty reservation. Shrink it to 0 when the request ends.
func (b *Budget) Begin() *Reservation { return &Reservation{budget: b, class: noClass} }

// Bytes returns the reserved amount.
func (r *Reservation) Bytes() int64 { return r.bytes }

// DelaysOthers reports whether another request is waiting for a slot like this one's.
func (r *Reservation) DelaysOthers() bool {
	return r.class != noClass && r.budget.waiting[r.class].Load() > 0
}

// Grow reserves more bytes. It fails with ErrBusy or a *TooLargeError.
func (r *Reservation) Grow(ctx context.Context, bytes int64) error {
	if err := r.Queue(ctx, bytes); err != nil {
		return err
	}

	total := r.bytes + bytes
	if classOf(total) == largestClass && total > r.ceiling {
		runtime.GC() // the previous request's memory may still have counted as live
		r.ceiling = max(r.ceiling, r.budget.spare())
		if total > r.ceiling {
			return &TooLargeError{Needed: total, Spare: r.ceiling}
		}
	}
	r.bytes = total
	return nil
}

// Queue waits for the request's turn to use more bytes, without asking whether the node can spare them. It suits work on
// stored data, which the client can't make any smaller. It fails with ErrBusy.
func (r *Reservation) Queue(ctx context.Context, bytes int64) error {
	class := classOf(r.bytes + bytes)
	if class <= r.class {
		return nil
	}

	if err := r.budget.acquire(ctx, class); err != nil {
		return err
	}
	r.moveTo(class)
	if class == largestClass {
		r.ceiling = r.budget.spare()
	}
	return nil
}

// Release returns some bytes, but keeps the request's turn for its next step.
func (r *Reservation) Release(bytes int64) { r.bytes -= bytes }

// Shrink declares that the request holds only this many bytes, and will need no more. It never waits.
func (r *Reservation) Shrink(bytes int64) {
	r.bytes = bytes
	switch class := classOf(bytes); {
	case class == noClass:
		r.moveTo(noClass)
	case class < r.class:
		select {
		case r.budget.slots[class] <- struct{}{}:
			r.moveTo(class)
		default:
		}
	}
}

// moveTo frees the request's slot, once it has acquired one in another class.
func (r *Reservation) moveTo(class int) {
	if r.class != noClass {
		<-r.budget.slots[r.class]
	}
	r.class = class
}
