package bench

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/bench/report"
	"github.com/tollgate/tollgate/store/config"
)

// Requests are recorded per cell, which is a combination of endpoint, caller and node. A cell's number is
// ((api × endpoints + endpoint) × callers + caller) × nodes + node.

// keys returns the names of the setup's APIs.
func (s *Setup) keys() []string {
	list := make([]string, s.APIs)
	for i := range list {
		list[i] = fmt.Sprintf("bench%d", i)
	}
	return list
}

// cells returns the number of cells, or 0 if the setup has no quota.
func (s *Setup) cells() int {
	if len(s.Quotas) == 0 {
		return 0
	}
	return s.targets() * s.Nodes
}

// targets returns the number of distinct requests.
func (s *Setup) targets() int { return s.APIs * s.Endpoints * s.callers() }

// callers returns the number of distinct callers per API.
func (s *Setup) callers() int { return max(s.Callers, 1) }

// node and target return a cell's node index and target index.
func (s *Setup) node(cell int32) int   { return int(cell) % s.Nodes }
func (s *Setup) target(cell int32) int { return int(cell) / s.Nodes }

// counters returns the number of counters that q creates. The counter method returns the counter that a cell's
// requests use.
func (s *Setup) counters(q Quota) int {
	switch q.On {
	case OnAPI:
		return s.APIs
	case OnCaller:
		return s.APIs * s.callers()
	}
	return s.APIs * s.Endpoints
}

func (s *Setup) counter(q Quota, cell int32) int {
	endpoint := s.target(cell) / s.callers()
	caller := s.target(cell) % s.callers()
	switch q.On {
	case OnAPI:
		return endpoint / s.Endpoints
	case OnCaller:
		return endpoint/s.Endpoints*s.callers() + caller
	}
	return endpoint
}

// maxRequests returns the number of requests that q admits per window.
func (s *Setup) maxRequests(q Quota) uint64 { return q.Limit / uint64(s.Units) }

// prepare returns the function that builds requests, cycling through the targets. Like package load, it assigns
// connection c to node c modulo the node count. Its arguments are the duration of the load and any API keys,
// ordered by API and then by caller.
func (s *Setup) prepare(whole time.Duration, keys []string) (func(req *fasthttp.Request, conn, n int) int, error) {
	return s.prepareFrom(s.templates(keys), whole)
}

// templates returns the setup's distinct requests, indexed by target.
func (s *Setup) templates(keys []string) []load.Target {
	var body []byte
	if s.Payload > 0 {
		body = Payload(s.Payload)
	}

	targets := make([]load.Target, 0, s.targets())
	for d, key := range s.keys() {
		for e := range s.Endpoints {
			for c := range s.callers() {
				t := load.Target{Method: s.method(), URI: target(key, e), Body: body, Counter: len(targets)}
				switch {
				case s.Auth == APIKey:
					t.Header = [][2]string{{config.DefaultAPIKeyHeader, keys[d*s.Callers+c]}}
				case s.Callers > 0:
					t.Header = [][2]string{{callerField, caller(c)}}
				}
				targets = append(targets, t)
			}
		}
	}
	return targets
}

// prepareFrom is like prepare, but uses only the given templates.
func (s *Setup) prepareFrom(
	targets []load.Target, whole time.Duration,
) (func(req *fasthttp.Request, conn, n int) int, error) {
	next, err := s.authenticated(targets, whole)
	if err != nil {
		return nil, err
	}
	if s.Strangers {
		next = withStrangers(next)
	}

	counted := len(s.Quotas) > 0
	return func(req *fasthttp.Request, conn, n int) int {
		target := next(req, conn, n)
		switch {
		case target < 0:
			return target
		case !counted:
			return -1
		}
		return target*s.Nodes + conn%s.Nodes
	}, nil
}

// caller returns the name of the numbered caller.
func caller(number int) string { return fmt.Sprintf("caller-%d", number) }

// withStrangers makes every second request come from a new caller.
func withStrangers(next func(req *fasthttp.Request, conn, n int) int) func(req *fasthttp.Request, conn, n int) int {
	return func(req *fasthttp.Request, conn, n int) int {
		target := next(req, conn, n/2)
		if n%2 == 0 {
			return target
		}
		req.Header.Set(callerField, fmt.Sprintf("stranger-%d-%d", conn, n))
		return -1
	}
}

// authenticated returns a request builder that adds the setup's credentials.
func (s *Setup) authenticated(
	targets []load.Target, whole time.Duration,
) (func(req *fasthttp.Request, conn, n int) int, error) {
	switch s.Auth {
	case HMAC:
		return load.HMAC(secret, targets...), nil
	case SingleUse:
		return load.SingleUse(secret, targets...), nil
	case JWT:
		return load.JWT(secret, issuer, whole+time.Hour, targets...)
	}

	if s.Plan {
		return load.LongTail(s.budgets(), targets...), nil
	}
	if s.Zipf {
		return load.Zipf(targets...), nil
	}
	return load.Plain(targets...), nil
}

// Payload returns a deterministic, incompressible body of size bytes.
func Payload(size int) []byte {
	body := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(body) // never fails
	return body
}

// exactness checks the requests against the setup's first quota. It returns nil if there is no quota.
func (s *Setup) exactness(requests []load.Request) *report.Exactness {
	if len(s.Quotas) == 0 {
		return nil
	}

	q := s.Quotas[0]
	byCounter := slices.Clone(requests)
	for i := range byCounter {
		byCounter[i].Counter = int32(s.counter(q, byCounter[i].Counter))
	}
	e := load.Exactness(byCounter, s.maxRequests(q), q.Window, s.counters(q))
	return &e
}
