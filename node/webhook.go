package node

import (
	"context"
	"encoding/json"
	"log/slog"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
)

const (
	// hookTimeout limits an attempt to deliver an event, and hookAttempts the number of attempts.
	// The first pause between them is hookInterval, and each further one is twice as long.
	hookTimeout  = 5 * time.Second
	hookAttempts = 5
	hookInterval = 500 * time.Millisecond
	// hookRetryAfter is the longest Retry-After that the node honors, because later events wait in a bounded queue.
	hookRetryAfter = time.Minute
)

// webhook delivers events to a URL, one at a time.
type webhook struct {
	receiver
	logger *slog.Logger
	queue  chan api.Event
	pause  time.Duration
}

func newWebhook(url string, key []byte, logger *slog.Logger) *webhook {
	return &webhook{
		receiver: newReceiver(url, key, hookTimeout), logger: logger, queue: make(chan api.Event, eventQueue), pause: hookInterval,
	}
}

// enqueue accepts an event for delivery. It returns false if too many events wait.
func (h *webhook) enqueue(e api.Event) bool {
	select {
	case h.queue <- e:
		return true
	default:
		return false
	}
}

// run delivers events until ctx ends.
func (h *webhook) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-h.queue:
			h.deliver(ctx, e)
		}
	}
}

// deliver tries to deliver an event up to hookAttempts times.
func (h *webhook) deliver(ctx context.Context, e api.Event) {
	body, err := json.Marshal(e)
	if err != nil { // cannot happen: it has only plain fields
		return
	}
	pause := h.pause
	for attempt := 1; ; attempt++ {
		if err = h.post(ctx, "application/json", body); err == nil || ctx.Err() != nil {
			return
		}
		if attempt == hookAttempts {
			h.logger.Error("an event was not brought to the webhook", "error", err, "attempts", attempt, "domain", e.Domain, "percent", e.Percent)
			return
		}
		t := time.NewTimer(max(pause, retryAfter(err, hookRetryAfter)))
		select {
		case <-ctx.Done():
			t.Stop()
			return
		case <-t.C:
		}
		pause *= 2
	}
}
