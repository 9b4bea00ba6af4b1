// Package calendar computes the boundaries of calendar windows. It uses an embedded time zone database and
// never reads the clock, so its results are the same on every machine.
package calendar

import (
	"archive/zip"
	"bytes"
	_ "embed"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// zones is the public-domain IANA time zone database, copied from Go's lib/time/zoneinfo.zip. Importing
// time/tzdata would not do, because package time prefers the system's database, which varies between machines.
//
//go:embed zoneinfo.zip
var zones []byte

// archive indexes the files in zones by name.
var archive = sync.OnceValue(func() map[string]*zip.File {
	r, err := zip.NewReader(bytes.NewReader(zones), int64(len(zones)))
	if err != nil {
		panic(fmt.Sprintf("the embedded time zones: %v", err)) // the binary is corrupt
	}
	files := make(map[string]*zip.File, len(r.File))
	for _, f := range r.File {
		files[f.Name] = f
	}
	return files
})

// loaded caches time zones by name.
var loaded sync.Map

// Load returns the time zone with the given IANA name. Other names, such as "Local", are rejected.
func Load(name string) (*time.Location, error) {
	if loc, ok := loaded.Load(name); ok {
		return loc.(*time.Location), nil
	}

	f := archive()[name]
	if f == nil || f.FileInfo().IsDir() {
		return nil, fmt.Errorf("unknown time zone %q", name)
	}
	r, err := f.Open()
	if err != nil {
		return nil, fmt.Errorf("time zone %q: %w", name, err)
	}
	defer r.Close()

	data, err := io.ReadAll(r)
	if err != nil {
		return nil, fmt.Errorf("time zone %q: %w", name, err)
	}
	loc, err := time.LoadLocationFromTZData(name, data)
	if err != nil {
		return nil, fmt.Errorf("time zone %q: %w", name, err)
	}

	loaded.Store(name, loc)
	return loc, nil
}

// Next returns the end of the window that contains t.
//
// Minutes and hours are measured in elapsed time, and end early if the zone's UTC offset changes. Days, weeks
// (starting on Monday) and months end at the first instant of the next local date, which is well defined even
// if midnight is skipped or repeated.
func Next(unit quota.Unit, zone *time.Location, t time.Time) time.Time {
	t = t.In(zone)
	switch unit {
	case quota.Minute:
		return nextElapsed(t, 60)
	case quota.Hour:
		return nextElapsed(t, 3600)
	}

	y, m, d := t.Date()
	switch unit {
	case quota.Week:
		d += 7 - int(t.Weekday()+6)%7
	case quota.Month:
		m, d = m+1, 1
	default:
		d++
	}
	return firstOn(t, time.Date(y, m, d, 0, 0, 0, 0, time.UTC).Unix())
}

// nextElapsed returns the next local time that is a multiple of the given number of seconds, or the next change
// of UTC offset if that comes first.
func nextElapsed(t time.Time, seconds int64) time.Time {
	_, offset := t.Zone()
	local := t.Unix() + int64(offset)
	past := local % seconds
	if past < 0 {
		past += seconds
	}

	end := time.Unix(t.Unix()-past+seconds, 0)
	if _, change := t.ZoneBounds(); !change.IsZero() && change.Before(end) {
		end = change
	}
	return end.In(t.Location())
}

// firstOn returns the first instant after t at which the local time has reached the given value, in seconds.
func firstOn(t time.Time, local int64) time.Time {
	for {
		_, offset := t.Zone()
		at := time.Unix(local-int64(offset), 0).In(t.Location())
		_, change := t.ZoneBounds()
		switch {
		case at.Before(t): // an offset change skipped that time
			return t
		case change.IsZero() || at.Before(change):
			return at
		}
		t = change
	}
}
