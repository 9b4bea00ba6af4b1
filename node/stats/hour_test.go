package stats

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
)

// TestHour compares Hour with Query for minutes that are current, written, expired or from a previous run.
func TestHour(t *testing.T) {
	b := newBench(t)
	random := rand.New(rand.NewPCG(1, 2))
	now := int64(noon)
	for step := range 200 {
		for range random.IntN(4) {
			s := b.recorder.Series([]string{"shop", "pets"}[random.IntN(2)], []string{"GET /a", "GET /b"}[random.IntN(2)])
			s.Record(reqstats.Outcome{Status: []int{200, 404, 503}[random.IntN(3)], Took: time.Duration(random.IntN(50)) * time.Millisecond})
			b.recorder.Retire(s)
		}
		if step%10 == 9 {
			now += 60 * int64(1+random.IntN(3))
			b.at(now)
		}
		if step%47 == 46 {
			b.stop()
			b.start()
		}
		hours := map[string]Hour{}
		for _, h := range b.Hour() {
			hours[h.API] = h
		}
		for _, domain := range []string{"shop", "pets"} {
			want := Hour{API: domain}
			points, err := b.Query(Query{API: domain, From: now - 59*60, To: now + 60, Step: 60})
			if err != nil {
				t.Fatal(err)
			}
			for i := range points {
				p := &points[i]
				want.Minutes = mergeMinutes(want.Minutes, []Minute{{p.At, p.Total(), p.Failures - p.ServerErrors, p.ServerErrors}})
				if p.At > now-5*60 {
					want.Recent.Add(&p.Counts)
				}
			}
			if got := hours[domain]; len(want.Minutes) > 0 && !reflect.DeepEqual(got, want) || len(got.Minutes) != len(want.Minutes) {
				t.Fatalf("step %d, %s:\n%+v\nwant\n%+v", step, domain, got, want)
			}
		}
	}
	b.at(now + 3600)
	if len(b.hours) != 0 {
		t.Errorf("%d APIs are kept without a request in an hour", len(b.hours))
	}
}

var someHours = []Hour{
	{API: "pets", Minutes: []Minute{{noon - 60, 7, 2, 1}, {noon, 1, 0, 1}}, Recent: reqstats.Counts{Successes: 4, Failures: 4, ServerErrors: 2, Times: []reqstats.Count{{Of: 3, N: 8}}}},
	{API: "shop", Minutes: []Minute{{noon, 1 << 40, 0, 0}}, Recent: reqstats.Counts{Successes: 1 << 40}},
}

// TestMergeHours checks that members' hours are summed.
func TestMergeHours(t *testing.T) {
	got := MergeHours([][]Hour{someHours, nil, {{API: "pets", Minutes: []Minute{{noon, 2, 1, 1}}, Recent: reqstats.Counts{Failures: 2, ServerErrors: 1}}, {API: "a"}}})
	if len(got) != 3 || !reflect.DeepEqual(got[1].Minutes, []Minute{{noon - 60, 7, 2, 1}, {noon, 3, 1, 2}}) || got[1].Recent.Total() != 10 || !reflect.DeepEqual(got[2], someHours[1]) {
		t.Errorf("%+v", got)
	}
}

// FuzzDecodeHours checks that any input is either rejected or round-trips.
func FuzzDecodeHours(f *testing.F) {
	f.Add(EncodeHours(someHours))
	f.Add([]byte{format, 0, 0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, raw []byte) {
		list, err := DecodeHours(raw)
		if err != nil {
			return
		}
		again := EncodeHours(list)
		back, err := DecodeHours(again)
		if err != nil || !reflect.DeepEqual(back, list) || !bytes.Equal(EncodeHours(back), again) {
			t.Errorf("%+v, %v", back, err)
		}
	})
}

// BenchmarkHour measures 1,000 APIs with traffic in every minute.
func BenchmarkHour(b *testing.B) {
	h := hours{}
	c := reqstats.Counts{Successes: 9, Times: []reqstats.Count{{Of: 5, N: 9}}}
	for m := range int64(HourMinutes) {
		for i := range 1000 {
			h.add(noon+m*60, string(rune('a'+i)), &c)
		}
	}
	for b.Loop() {
		if list, err := DecodeHours(EncodeHours(h.list(noon + 59*60))); err != nil || len(list) != 1000 {
			b.Fatal(len(list), err)
		}
	}
}

var somePoints = []Point{
	{0, "", reqstats.Counts{Failures: 1, Rejections: []reqstats.Count{{Of: 40401, N: 1}}}},
	{noon, "GET /a/{id}", reqstats.Counts{
		Successes: 1 << 40, Failures: 3, ByGateway: 2, ServerErrors: 1, Micros: 1<<64 - 1, BytesOut: 5,
		Rejections: []reqstats.Count{{Of: 20004, N: 7}, {Of: 40100, N: 1 << 33}}, Times: []reqstats.Count{{Of: 0, N: 1}, {Of: 1, N: 2}, {Of: reqstats.Buckets - 1, N: 300}},
	}},
}

// TestCodec checks that points round-trip and that truncated input is rejected.
func TestCodec(t *testing.T) {
	raw := EncodePoints(somePoints)
	got, err := DecodePoints(raw)
	if err != nil || !reflect.DeepEqual(got, somePoints) {
		t.Errorf("%+v, %v", got, err)
	}
	if got, err = DecodePoints(EncodePoints(nil)); err != nil || len(got) > 0 {
		t.Errorf("%+v, %v", got, err)
	}
	whole := map[int]bool{1: true, len(EncodePoints(somePoints[:1])): true, len(raw): true}
	for i := range raw {
		if _, err := DecodePoints(raw[:i]); (err == nil) != whole[i] {
			t.Errorf("truncated at %d of %d: %v", i, len(raw), err)
		}
	}
	one := appendCounts(nil, &somePoints[1].Counts)
	if _, err := decodeCounts(append(one, 0)); err == nil {
		t.Error("something behind the counts is not noticed")
	}
	if _, err := DecodePoints(append([]byte{format + 1}, raw[1:]...)); err == nil {
		t.Error("another format is read")
	}
}

// FuzzDecodePoints checks that any input is either rejected or round-trips.
func FuzzDecodePoints(f *testing.F) {
	f.Add(EncodePoints(somePoints))
	f.Add([]byte{format, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, raw []byte) {
		points, err := DecodePoints(raw)
		if err != nil {
			return
		}
		again := EncodePoints(points)
		back, err := DecodePoints(again)
		if err != nil || !reflect.DeepEqual(back, points) || !bytes.Equal(EncodePoints(back), again) {
			t.Errorf("%+v, %v", back, err)
		}
	})
}
