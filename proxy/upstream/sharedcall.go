package upstream

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"slices"
	"strings"
	"time"
)

// do implements transport.
func (h *shared) do(req *Request, a *Response, by time.Time) (rest, fate, error) {
	s := h.server
	if h.requests.enter(time.Now().Add(s.cfg.ConnWait)) != nil {
		return nil, uncertain, s.unsent(errBusy, Busy)
	}
	r := &sharedRest{of: h}
	open := true
	defer func() { // also after a panic
		if open {
			r.close()
		}
	}()
	c, err := h.open(by)
	if err != nil {
		return nil, uncertain, s.unsent(err, Connect)
	}
	began := time.Now()
	ctx, cancel := context.WithCancel(context.Background())
	r.watch = watch{client: req.Client, cancel: cancel, timeout: req.timeout(&s.cfg)}
	if req.Timeout > 0 {
		r.watch.end = by
	}
	var trace httptrace.ClientTrace
	if req.BackendSession != nil {
		if !req.BackendSession.enter(&r.watch) {
			c.Release()
			return nil, uncertain, ErrCut
		}
		r.session = &sharedSession{of: req.BackendSession, conn: c.conn}
		r.session.watch(&trace)
	}
	if req.Interim != nil {
		trace.Got1xxResponse = r.watch.interim(req)
	}
	message := h.message(req, r)
	if req.Interim != nil || req.BackendSession != nil {
		ctx = httptrace.WithClientTrace(ctx, &trace)
	}
	if r.upload != nil {
		r.watch.beginUpload()
	} else {
		r.watch.begin(began, by)
	}
	used := c.used.Swap(true)
	r.response, err = c.RoundTrip(message.WithContext(ctx))
	ended := r.watch.pause()
	r.held.keep()
	if err != nil && r.session != nil && !errors.Is(err, context.Canceled) { // net/http has waited for the end
		r.session.note(&r.session.ended)
	}
	if err == nil {
		err = h.take(a, r.response)
	}
	if err == nil {
		a.pass(req, Version20)
		r.length = r.response.ContentLength
		open = false
		return r, uncertain, nil
	}
	if cut := r.upload.failed(); cut != nil {
		return nil, uncertain, cut
	}
	if ended != nil {
		if c.conn.last.Load() < began.UnixNano() { // the backend was silent: the connection may be dead
			h.forget(c)
		}
		return nil, uncertain, s.broken(ended)
	}
	failed := s.fail(err, Broken)
	what := uncertain
	if failed.local = hasPrefix(err, unsendable); !failed.local {
		what = afterFailure(err, used)
	}
	if what == unprocessed {
		h.forget(c)
	}
	failed.Unsent = what == unprocessed || failed.local
	if failed.Unsent && r.upload != nil && r.upload.repeatable() {
		req.Coming, r.upload = r.upload, nil
	}
	return nil, what, failed
}

// interim passes interim responses on. net/http calls the hook in the goroutine that reads the
// connection. This goroutine must not wait for a client.
func (w *watch) interim(req *Request) func(int, textproto.MIMEHeader) error {
	told := 0
	return func(code int, from textproto.MIMEHeader) error {
		if told++; told > maxInterim {
			return fmt.Errorf("more than %d interim answers", maxInterim)
		}
		if code == http.StatusEarlyHints {
			var own Response
			h := head{status: code, fields: own.appendFields(nil, http.Header(from))}
			w.tell(func() { req.Interim.EarlyHints(h.endToEnd(false, len(req.ID) > 0)) })
		}
		return nil
	}
}

// streamError has the fields of the error with which net/http reports that one stream has failed.
// errors.As can fill a streamError from this error.
type streamError struct {
	StreamID, Code uint32
	Cause          error
}

func (e streamError) Error() string { return fmt.Sprintf("stream error %d", e.Code) }

// refusedStream is the error code for a stream that the backend has not begun to process (RFC 9113
// 8.7).
const refusedStream = 7

// refusals are the errors of net/http for requests that the backend has certainly not processed
// (RFC 9113 6.8). net/http exports no names for these errors, so the code compares their text.
var refusals = []string{
	"http2: Transport received Server's graceful shutdown GOAWAY",
	"http2: Transport received GOAWAY from server",
	"http2: client conn not usable",
	"http2: client conn could not be established",
}

// unsendable are the errors of net/http for requests that it will not send, such as one with a larger
// header than the backend has announced that it accepts.
var unsendable = []string{
	"http: invalid ",
	"http2: invalid request ",
	"http2: invalid Host ",
	"http2: invalid HTTP ",
	"http2: invalid Trailer ",
	"http2: idna: ",
	"http2: request header list larger than",
}

func hasPrefix(err error, prefixes []string) bool {
	text := err.Error()
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(text, prefix) })
}

// afterFailure says whether a request without a response may be sent again. used is true if the
// connection had carried other requests before.
func afterFailure(err error, used bool) fate {
	var failed streamError
	if errors.As(err, &failed) {
		if failed.Code == refusedStream {
			return unprocessed
		}
		return uncertain
	}
	if hasPrefix(err, refusals) {
		return unprocessed
	}
	if used {
		return idleClosed
	}
	return uncertain
}
