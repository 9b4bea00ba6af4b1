package stats

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/bbolt"

	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
)

const (
	// HourMinutes is the number of minutes in an Hour, including the current one.
	HourMinutes = 60
	// RecentMinutes is the number of minutes that Hour.Recent covers.
	RecentMinutes = 5
)

// Hour summarizes an API's requests over the last hour.
type Hour struct {
	API string
	// Minutes is in chronological order and omits minutes with no requests.
	Minutes []Minute
	// Recent is the sum of the last RecentMinutes.
	Recent reqstats.Counts
}

// Minute contains the counts for the minute that starts at At, in Unix seconds.
type Minute struct {
	At                                   int64
	Requests, ClientErrors, ServerErrors uint64
}

// hours keeps the last hour of every API in memory, so that an overview needs no disk access. It is guarded by
// Stats.mu.
type hours map[string]*minuteRing

// minuteRing is a ring buffer with one entry per minute. Outdated entries are overwritten.
type minuteRing struct {
	minutes [HourMinutes]Minute
	recent  [RecentMinutes]struct {
		at int64
		reqstats.Counts
	}
}

// add adds counts to a minute.
func (h hours) add(at int64, api string, c *reqstats.Counts) {
	ring := h[api]
	if ring == nil {
		ring = &minuteRing{}
		h[api] = ring
	}

	m := &ring.minutes[at/minute%HourMinutes]
	if m.At > at {
		return // the clock was set back by an hour
	}
	if m.At < at {
		*m = Minute{At: at}
	}
	m.Requests += c.Total()
	m.ClientErrors += c.Failures - min(c.Failures, c.ServerErrors)
	m.ServerErrors += c.ServerErrors

	r := &ring.recent[at/minute%RecentMinutes]
	if r.at < at {
		r.at = at
		r.Counts = reqstats.Counts{}
	}
	if r.at == at {
		r.Add(c)
	}
}

// forget drops APIs that had no requests in the hour that ends with the given minute.
func (h hours) forget(now int64) {
	maps.DeleteFunc(h, func(_ string, ring *minuteRing) bool {
		return !slices.ContainsFunc(ring.minutes[:], func(m Minute) bool { return m.inHour(now) })
	})
}

// inHour reports whether m has requests and falls in the hour that ends with the given minute.
func (m Minute) inHour(now int64) bool {
	return m.Requests > 0 && m.At <= now && m.At > now-HourMinutes*minute
}

// list returns a copy of the hour that ends with the given minute.
func (h hours) list(now int64) []Hour {
	list := make([]Hour, 0, len(h))
	for api, ring := range h {
		hour := Hour{API: api}
		for i := range int64(HourMinutes) { // oldest first
			if m := ring.minutes[(now/minute+1+i)%HourMinutes]; m.inHour(now) {
				hour.Minutes = append(hour.Minutes, m)
			}
		}

		for i := range ring.recent {
			if r := &ring.recent[i]; r.at <= now && r.at > now-RecentMinutes*minute {
				hour.Recent.Add(&r.Counts)
			}
		}

		if len(hour.Minutes) > 0 {
			list = append(list, hour)
		}
	}

	slices.SortFunc(list, func(a, b Hour) int { return cmp.Compare(a.API, b.API) })
	return list
}

// Hour returns the last hour for every API, including the current minute. It does not read the file, so it
// works even if the disk fails.
func (s *Stats) Hour() []Hour {
	s.mu.Lock()
	defer s.mu.Unlock()

	running := hours{}
	s.cfg.Recorder.ReadAll(func(api, _ string, c *reqstats.Counts) { running.add(s.minute, api, c) })
	return MergeHours([][]Hour{s.hours.list(s.minute), running.list(s.minute)})
}

// loadLastHour loads the last hour from a file that this process has not yet written to.
func (s *Stats) loadLastHour(f *file) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	return guarded(func() error {
		return f.db.View(func(tx *bbolt.Tx) error {
			c := tx.Bucket(bucketName(minute)).Cursor()
			api := ""
			from := binary.BigEndian.AppendUint32(nil, uint32(max(0, s.minute/minute-HourMinutes+1)))
			for k, v := c.Seek(from); len(k) > len(from); k, v = c.Next() {
				decode := decodeTotals
				if timeOf(k) > s.minute-RecentMinutes*minute {
					decode = decodeCounts
				}
				counts, err := decode(v)
				if err != nil {
					return fmt.Errorf("%w: %w", errDamaged, err)
				}

				if name, _, _ := bytes.Cut(k[len(from):], []byte{0}); string(name) != api { // saves an allocation
					api = string(name)
				}
				s.hours.add(timeOf(k), api, &counts)
			}
			return nil
		})
	})
}

// MergeHours sums the members' reports for the same hour, sorted by API.
func MergeHours(responses [][]Hour) []Hour {
	all := map[string]*Hour{}
	for _, response := range responses {
		for _, h := range response {
			sum := all[h.API]
			if sum == nil {
				all[h.API] = &h
				continue
			}
			sum.Minutes = mergeMinutes(sum.Minutes, h.Minutes)
			sum.Recent.Add(&h.Recent)
		}
	}

	list := make([]Hour, 0, len(all))
	for _, api := range slices.Sorted(maps.Keys(all)) {
		list = append(list, *all[api])
	}
	return list
}

// mergeMinutes sums two lists, in chronological order.
func mergeMinutes(a, b []Minute) (sum []Minute) {
	all := slices.Concat(a, b)
	slices.SortFunc(all, func(a, b Minute) int { return cmp.Compare(a.At, b.At) })
	for _, m := range all {
		if n := len(sum); n > 0 && sum[n-1].At == m.At {
			sum[n-1].Requests += m.Requests
			sum[n-1].ClientErrors += m.ClientErrors
			sum[n-1].ServerErrors += m.ServerErrors
			continue
		}
		sum = append(sum, m)
	}
	return sum
}
