package admin

import (
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/node/admin/memory"
)

// The number of listings and of usage reports that may run at a time.
const (
	maxListings = 8
	maxReports  = 2
)

// queue has one slot for each request that may run at a time.
type queue struct {
	slots   chan struct{}
	waiting atomic.Int64
}

func newQueue(slots int) *queue { return &queue{slots: make(chan struct{}, slots)} }

// enter waits for a slot, which the request occupies until its response has been sent.
func (r *request) enter(q *queue) error {
	q.waiting.Add(1)
	defer q.waiting.Add(-1)

	select {
	case q.slots <- struct{}{}:
		r.turn = q
		return nil
	case <-r.Context().Done():
		return memory.ErrBusy
	}
}

// finish frees the request's memory and its slot.
func (r *request) finish() {
	r.memory.Shrink(0)
	if r.turn != nil {
		<-r.turn.slots
	}
}

// delaysOthers reports whether another request is waiting for this one's memory or slot.
func (r *request) delaysOthers() bool {
	return r.memory.DelaysOthers() || (r.turn != nil && r.turn.waiting.Load() > 0)
}

// pacedWriter writes a route's response, which must be passed in one piece. The request keeps only the memory for that
// response. Its client may read at any pace, as a pager or a script does, unless that keeps other requests waiting.
type pacedWriter struct {
	http.ResponseWriter
	request *request
}

// Unwrap supports http.ResponseController.
func (w pacedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Write implements io.Writer.
func (w pacedWriter) Write(body []byte) (written int, err error) {
	w.request.memory.Shrink(int64(len(body)))

	var sent atomic.Int64
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() { w.abortIfSlow(&sent, done) })
	defer wg.Wait()
	defer close(done)

	for written < len(body) && err == nil {
		var n int
		n, err = w.ResponseWriter.Write(body[written:min(written+stallBytes, len(body))])
		written += n
		sent.Add(int64(n))
	}
	return written, err
}

// abortIfSlow aborts the response if it falls maxLag behind contendedBytesPerSecond while others are waiting. The sent
// argument counts the bytes since the previous check.
func (w pacedWriter) abortIfSlow(sent *atomic.Int64, done <-chan struct{}) {
	for lag := time.Duration(0); lag < maxLag; {
		select {
		case <-done:
			return
		case <-time.After(time.Second):
		}

		progress := time.Duration(sent.Swap(0)) * time.Second / contendedBytesPerSecond
		if w.request.delaysOthers() {
			lag = max(lag+time.Second-progress, 0)
		}
	}
	_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Now())
}
