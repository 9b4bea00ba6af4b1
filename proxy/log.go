package proxy

import (
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/proxy/upstream"
)

// Keys of log lines.
const (
	keyCause       = "cause"
	keyCode        = "code"
	keyDomain      = "domain"
	keyEndpoint    = "endpoint"
	keyError       = "error"
	keyMethod      = "method"
	keyViolation   = "mistake"
	keyOmitted     = "omitted"
	keyPanic       = "panic"
	keyReason      = "reason"
	keySeconds     = "seconds"
	keyServer      = "server"
	keyStack       = "stack"
	keyStatus      = "status"
	keyTookSeconds = "tookSeconds"
)

// failureInterval is how long a failure of the same domain and reason is only
// counted after one was logged: servers fail at the rate of requests.
const failureInterval = 10 * time.Second

// failureLog logs the failures of the servers of one domain.
type failureLog struct {
	log         *slog.Logger
	msg, domain string

	by [upstream.Reasons]sparse
}

// sparse lets one line of a kind through each failureInterval, and counts the others.
type sparse struct {
	mu      sync.Mutex
	last    time.Time
	omitted int
}

// line reports whether a line is due, and how many were omitted since the last one.
func (s *sparse) line(now time.Time) (omitted int, due bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.last.IsZero() && now.Sub(s.last) < failureInterval {
		s.omitted++
		return 0, false
	}
	omitted, s.last, s.omitted = s.omitted, now, 0
	return omitted, true
}

// add logs a failure with its reason, or counts it for the next line.
func (l *failureLog) add(server string, e *upstream.Error, now time.Time) {
	omitted, due := l.by[e.Reason].line(now)
	if !due {
		return
	}
	l.log.Warn(l.msg, keyDomain, l.domain, keyServer, server, keyReason, e.Reason.String(), keyError, e.Err, keyOmitted, omitted)
}

// invalidRequests is the plugin.InvalidRequests of a domain.
type invalidRequests struct {
	total  prometheus.Counter
	log    *slog.Logger
	domain string
	lines  sparse
}

// Rejected implements plugin.InvalidRequests.
func (i *invalidRequests) Rejected() { i.total.Inc() }

// Reported implements plugin.InvalidRequests. Clients repeat their mistakes at the rate of
// requests: the log has one line in a while, the access log has all.
func (i *invalidRequests) Reported(endpoint, clientError string) {
	i.total.Inc()
	if omitted, due := i.lines.line(time.Now()); due {
		i.log.Warn("a request does not match the document, and passes", keyDomain, i.domain, keyEndpoint, endpoint, keyViolation, clientError, keyOmitted, omitted)
	}
}
