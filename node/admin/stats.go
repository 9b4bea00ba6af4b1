package admin

import (
	"context"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/stats"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/store/config"
)

// Stats is the part of Control that reads request statistics.
type Stats interface {
	// Stats sums an API's statistics across all members, and lists the members that did not respond. The query
	// must have its defaults filled in. Stats may return ErrNotFound, or a Rejection if there are too many
	// points.
	Stats(ctx context.Context, q stats.Query) (points []stats.Point, missing []string, err error)
}

func (s *server) getStats(r *request) (any, error) {
	key, err := r.apiName()
	if err != nil {
		return nil, err
	}
	q, err := r.query.stats(s.Clock())
	if err != nil {
		return nil, err
	}

	q.API = key
	points, missing, err := s.Control.Stats(r.Context(), q)
	if err != nil {
		return nil, noSuchAPI(key, err)
	}

	sum := stats.Sum(points)
	out := api.Stats{
		Domain:  key,
		From:    q.From,
		To:      q.To,
		Step:    q.Step,
		Missing: missing,
		Sum:     newCallStats(&sum),
		Points:  make([]api.StatsPoint, len(points)),
	}
	if out.Missing == nil {
		out.Missing = []string{}
	}
	for i := range points {
		p := &points[i]
		out.Points[i] = api.StatsPoint{At: p.At, Endpoint: p.Endpoint, CallStats: newCallStats(&p.Counts)}
	}
	return out, nil
}

// stats parses a statistics query and fills in everything but the API name. Empty parameters get their
// defaults.
func (q query) stats(now time.Time) (stats.Query, error) {
	parsed := stats.Query{Endpoint: q["endpoint"], From: stats.Unset, To: stats.Unset}
	var problems []config.Problem
	for name, to := range map[string]*int64{"from": &parsed.From, "to": &parsed.To} {
		if q[name] == "" {
			continue
		}
		at, err := strconv.ParseInt(q[name], 10, 64)
		if err != nil || at < 0 || at > stats.MaxTime {
			problems = append(problems, problemf("?"+name, "must be a Unix time in seconds, from 0 to %d",
				stats.MaxTime))
			continue
		}
		*to = at
	}

	switch step := q["step"]; step {
	case "":
	case "60", "600", "86400":
		parsed.Step, _ = strconv.ParseInt(step, 10, 64)
	default:
		problems = append(problems, problemf("?step", "must be 60, 600 or 86400 seconds"))
	}

	if problems == nil {
		parsed.Complete(now)
		if parsed.From >= parsed.To {
			problems = []config.Problem{problemf("?to", "must be later than from, got %d and %d",
				parsed.To, parsed.From)}
		}
	}
	if problems != nil {
		slices.SortFunc(problems, func(a, b config.Problem) int { return strings.Compare(a.Path, b.Path) })
		return parsed, invalidInput("the query", problems)
	}
	return parsed, nil
}

func newCallStats(c *reqstats.Counts) api.CallStats {
	out := api.CallStats{
		Successes:    c.Successes,
		Failures:     c.Failures,
		ServerErrors: c.ServerErrors,
		ByGateway:    c.ByGateway,
		Total:        c.Total(),
		MeanMillis:   millis(c.Mean()),
		P50Millis:    millis(c.Quantile(0.5)),
		P99Millis:    millis(c.Quantile(0.99)),
		BytesOut:     c.BytesOut,
		Refusals:     make(map[string]uint64, len(c.Rejections)),
	}
	for _, r := range c.Rejections {
		out.Refusals[strconv.Itoa(int(r.Of))] = r.N
	}
	return out
}

// millis converts d to milliseconds, rounded to three decimals.
func millis(d time.Duration) float64 { return math.Round(float64(d)/1e3) / 1e3 }
