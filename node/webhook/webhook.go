// Package webhook delivers quota events and usage records to the operator's HTTP endpoints. Requests are
// optionally signed with HMAC-SHA256, and failed ones are retried with exponential backoff.
package webhook

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
)

// drainTimeout is the timeout for reading a response body.
const drainTimeout = time.Second

// receiver is a webhook endpoint.
type receiver struct {
	url string
	// key, if set, signs each request.
	key []byte
	// token is sent as a bearer token unless it is empty.
	token  string
	client *http.Client
}

// statusError is an unsuccessful response.
type statusError struct {
	status int
	// retryAfter is the Retry-After delay, or 0.
	retryAfter time.Duration
}

func (e *statusError) Error() string { return fmt.Sprintf("the receiver returned HTTP %d", e.status) }

// retryAfter returns the Retry-After delay in err, capped at limit.
func retryAfter(err error, limit time.Duration) time.Duration {
	if failed, ok := errors.AsType[*statusError](err); ok {
		return min(failed.retryAfter, limit)
	}
	return 0
}

// parseRetryAfter parses a Retry-After value in seconds or as a date. It returns 0 if the value is invalid.
func parseRetryAfter(value string) time.Duration {
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil || errors.Is(err, strconv.ErrRange) {
		return time.Duration(seconds) * time.Second
	}
	if at, err := http.ParseTime(value); err == nil {
		return max(time.Until(at), 0)
	}
	return 0
}

func newReceiver(url string, key []byte, timeout time.Duration) receiver {
	return receiver{
		url: url,
		key: key,
		client: &http.Client{Timeout: timeout, CheckRedirect: func(*http.Request, []*http.Request) error {
			return http.ErrUseLastResponse
		}},
	}
}

// post makes one delivery attempt. The signature covers the timestamp as well as the body, which lets receivers
// detect replays.
func (r receiver) post(ctx context.Context, contentType string, body []byte) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, r.url, bytes.NewReader(body))
	if err != nil {
		return err
	}

	timestamp := strconv.FormatInt(time.Now().Unix(), 10)
	req.Header.Set("Content-Type", contentType)
	req.Header.Set("User-Agent", "tollgate-events")
	req.Header.Set("X-Tollgate-Timestamp", timestamp)
	if r.token != "" {
		req.Header.Set("Authorization", "Bearer "+r.token)
	}
	if len(r.key) > 0 {
		mac := hmac.New(sha256.New, r.key)
		mac.Write(append([]byte(timestamp+"."), body...))
		req.Header.Set("X-Tollgate-Signature", "sha256="+hex.EncodeToString(mac.Sum(nil)))
	}

	resp, err := r.client.Do(req)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return failed.Err // omit the URL, which may contain a secret
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	// Drain the body so that the connection can be reused. Only the status decides the outcome.
	timeout := time.AfterFunc(drainTimeout, cancel)
	defer timeout.Stop()
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, 64<<10))

	switch resp.StatusCode / 100 {
	case 2:
		return nil
	case 3:
		return fmt.Errorf("the receiver returned HTTP %d, and redirects are not followed: configure the final URL",
			resp.StatusCode)
	}
	return &statusError{resp.StatusCode, parseRetryAfter(resp.Header.Get("Retry-After"))}
}

const (
	// eventQueue is the number of events that can wait for delivery.
	eventQueue = 1024
	// Each event gets up to eventAttempts attempts, and each attempt times out after eventTimeout. The delay
	// between attempts starts at eventBackoff and then doubles.
	eventTimeout  = 5 * time.Second
	eventAttempts = 5
	eventBackoff  = 500 * time.Millisecond
	// eventRetryAfter is the longest Retry-After that the node honors, because later events wait in a bounded queue.
	eventRetryAfter = time.Minute
)

// EventSender delivers events to a URL, one at a time.
type EventSender struct {
	receiver
	logger  *slog.Logger
	queue   chan api.Event
	backoff time.Duration
}

// NewEventSender returns a sender that signs its requests with key, unless key is empty. Call Run to start it.
func NewEventSender(url string, key []byte, logger *slog.Logger) *EventSender {
	return &EventSender{
		receiver: newReceiver(url, key, eventTimeout),
		logger:   logger,
		queue:    make(chan api.Event, eventQueue),
		backoff:  eventBackoff,
	}
}

// Enqueue queues an event for delivery. It returns false if the queue is full.
func (s *EventSender) Enqueue(e api.Event) bool {
	select {
	case s.queue <- e:
		return true
	default:
		return false
	}
}

// Run delivers events until ctx is canceled.
func (s *EventSender) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-s.queue:
			s.deliver(ctx, e)
		}
	}
}

// ErrUnwanted means that the receiver has rejected an event for its content, so that a retry would fail too.
var ErrUnwanted = errors.New("the event is unwanted")

// Send makes one attempt to deliver an event, for callers that keep track of retries themselves.
func (s *EventSender) Send(ctx context.Context, e api.Event) error {
	body, err := json.Marshal(e)
	if err != nil {
		return err
	}

	err = s.post(ctx, "application/json", body)
	if failed, ok := errors.AsType[*statusError](err); ok {
		switch failed.status {
		case http.StatusBadRequest, http.StatusConflict, http.StatusUnprocessableEntity:
			return fmt.Errorf("%w: %w", ErrUnwanted, err)
		}
	}
	return err
}

// deliver tries to deliver an event up to eventAttempts times.
func (s *EventSender) deliver(ctx context.Context, e api.Event) {
	body, err := json.Marshal(e)
	if err != nil { // cannot happen: it has only plain fields
		return
	}

	backoff := s.backoff
	for attempt := 1; ; attempt++ {
		err = s.post(ctx, "application/json", body)
		if err == nil || ctx.Err() != nil {
			return
		}
		if attempt == eventAttempts {
			s.logger.Error("cannot deliver an event to the webhook",
				"error", err, "attempts", attempt, "domain", e.Domain, "percent", e.Percent)
			return
		}

		t := time.NewTimer(max(backoff, retryAfter(err, eventRetryAfter)))
		select {
		case <-ctx.Done():
			t.Stop()
			return
		case <-t.C:
		}
		backoff *= 2
	}
}
