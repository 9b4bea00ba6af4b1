package stats

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
)

// Step is a resolution in seconds, with its retention period.
type Step struct {
	Seconds int64
	Keep    time.Duration
}

const day = 24 * time.Hour

// Steps lists the stored resolutions, finest first.
var Steps = [...]Step{{60, day}, {600, 90 * day}, {86400, 2 * 365 * day}}

// minute is the finest step in seconds, and the flush interval.
const minute = 60

// MaxPoints is the maximum number of points in a result, about 20 MB as JSON.
const MaxPoints = 100_000

// ErrTooMany means that a result would exceed MaxPoints.
var ErrTooMany = errors.New("the result would exceed 100000 points: choose one route, a longer step or a shorter time range")

// Query selects points for an API. Times are in Unix seconds.
type Query struct {
	API string
	// Endpoint is "METHOD /pattern", or empty for all endpoints.
	Endpoint string
	// From is the start of the first point and To is the end of the last. Both are multiples of Step.
	From, To int64
	// Step is one of Steps, in seconds.
	Step int64
}

// Unset marks a From or To that was not specified.
const Unset = -1

// defaultSpan is the length of the default time range, in seconds.
const defaultSpan = 3600

// Complete fills in the defaults: the range is the last hour, and the step is the finest one whose retention
// period reaches back to From. It then widens the range to whole steps. An empty range is left with From >= To.
func (q *Query) Complete(now time.Time) {
	to, from := q.To, q.From
	if to == Unset {
		to = now.Unix() + 1 // include the current step
	}
	if from == Unset {
		from = max(0, to-defaultSpan)
	}

	if q.Step == 0 {
		q.Step = Steps[len(Steps)-1].Seconds
		for _, s := range slices.Backward(Steps[:]) {
			if from+s.Seconds >= now.Add(-s.Keep).Unix() {
				q.Step = s.Seconds
			}
		}
	}

	if from >= to {
		q.From, q.To = from, to
		return
	}

	q.To = floor(to+q.Step-1, q.Step)
	if q.From == Unset { // keep the default span from gaining an extra step
		from = max(0, q.To-defaultSpan)
	}
	q.From = floor(from, q.Step)
}

// MaxTime is the latest time that can be queried, the end of the year 9999.
const MaxTime = 253_402_300_799

// isValid reports whether the query is valid and aligned to its step.
func (q *Query) isValid() bool {
	return slices.ContainsFunc(Steps[:], func(s Step) bool { return s.Seconds == q.Step }) &&
		q.From >= 0 && q.From%q.Step == 0 && q.To%q.Step == 0 && q.To <= MaxTime+q.Step
}

// floor rounds a time down to the start of its step.
func floor(at, step int64) int64 { return at - at%step }

// Point summarizes an endpoint's requests during the step that starts at At.
type Point struct {
	At       int64
	Endpoint string
	reqstats.Counts
}

// accumulator accumulates a query's result, with one entry per time and endpoint.
type accumulator struct {
	query Query
	sums  map[position]*reqstats.Counts
}

type position struct {
	at       int64
	endpoint string
}

func newAccumulator(q Query) *accumulator { return &accumulator{q, map[position]*reqstats.Counts{}} }

// add adds counts that match the query. It returns ErrTooMany if the result is full.
func (a *accumulator) add(at int64, endpoint string, c *reqstats.Counts) error {
	at = floor(at, a.query.Step)
	inRange := at >= a.query.From && at < a.query.To
	isSelected := a.query.Endpoint == "" || a.query.Endpoint == endpoint
	if !inRange || !isSelected {
		return nil
	}

	sum := a.sums[position{at, endpoint}]
	if sum == nil {
		if len(a.sums) == MaxPoints {
			return ErrTooMany
		}
		sum = &reqstats.Counts{}
		a.sums[position{at, endpoint}] = sum
	}
	sum.Add(c)
	return nil
}

// points returns the result, sorted by time and then by endpoint.
func (a *accumulator) points() []Point {
	list := make([]Point, 0, len(a.sums))
	for p, c := range a.sums {
		if c.Total() > 0 {
			list = append(list, Point{p.at, p.endpoint, *c})
		}
	}

	slices.SortFunc(list, func(x, y Point) int {
		return cmp.Or(cmp.Compare(x.At, y.At), strings.Compare(x.Endpoint, y.Endpoint))
	})
	return list
}

// Merge sums the members' results for one query.
func Merge(q Query, responses [][]Point) ([]Point, error) {
	result := newAccumulator(q)
	for _, points := range responses {
		for i := range points {
			if err := result.add(points[i].At, points[i].Endpoint, &points[i].Counts); err != nil {
				return nil, err
			}
		}
	}
	return result.points(), nil
}

// Sum returns the total over all points.
func Sum(points []Point) (sum reqstats.Counts) {
	for i := range points {
		sum.Add(&points[i].Counts)
	}
	return sum
}
