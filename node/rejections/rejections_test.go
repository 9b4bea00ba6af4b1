package rejections

import (
	"bytes"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

var (
	start     = time.Date(2026, 12, 1, 14, 0, 0, 0, time.UTC)
	acme      = Caller{"maps", "acme"}
	perMinute = []byte("100 requests per minute")
)

// fixture is a Log with its own clock.
type fixture struct {
	*Log
	t       testing.TB
	dir     string
	bounds  bounds
	elapsed atomic.Int64
}

func newFixture(t testing.TB, b bounds) *fixture {
	f := &fixture{t: t, dir: t.TempDir(), bounds: b}
	f.open()
	return f
}

func (f *fixture) open() {
	f.Log = open(Config{Dir: f.dir, Clock: f.now, Logger: slog.New(slog.DiscardHandler)}, f.bounds)
	f.t.Cleanup(f.Log.Close)
}

func (f *fixture) restart()             { f.Close(); f.open() }
func (f *fixture) now() time.Time       { return start.Add(time.Duration(f.elapsed.Load())) }
func (f *fixture) pass(d time.Duration) { f.elapsed.Add(int64(d)) }
func (f *fixture) path() string         { return filepath.Join(f.dir, fileName) }

func everything(who Caller) Query {
	return Query{Owners: []string{who.Owner}, ID: who.ID, To: start.AddDate(100, 0, 0)}
}

func (f *fixture) result(q Query) Result {
	f.t.Helper()
	result, err := Merge([][]byte{f.Query(q)})
	if err != nil {
		f.t.Fatal(err)
	}
	return result
}

func (f *fixture) total(who Caller) (n uint64) {
	for _, c := range f.result(everything(who)).Counts {
		n += c.N
	}
	return n
}

func TestCountsPerMinuteAndReason(t *testing.T) {
	t.Parallel()
	f := newFixture(t, defaultBounds)
	limit := slices.Clone(perMinute)
	f.Record(acme, "geo", 20004, limit)
	f.collect()
	f.Record(acme, "geo", 20004, limit)
	copy(limit, "200") // the proxy reuses its buffer
	f.Record(acme, "geo", 20004, limit)
	f.Record(Caller{"other", "acme"}, "geo", 40304, nil)
	f.pass(2 * time.Minute)
	f.Record(acme, "tiles", 40101, nil)
	f.pass(-time.Minute) // the clock is corrected
	f.Record(acme, "geo", 40304, nil)
	want := []Count{
		{start, "maps", Reason{"geo", 20004, "100 requests per minute"}, 2},
		{start, "maps", Reason{"geo", 20004, "200 requests per minute"}, 1},
		{start.Add(time.Minute), "maps", Reason{"geo", 40304, ""}, 1},
		{start.Add(2 * time.Minute), "maps", Reason{"tiles", 40101, ""}, 1},
	}
	for range 2 {
		oneAPI, oneMinute := everything(acme), everything(acme)
		oneAPI.API = "tiles"
		oneMinute.From, oneMinute.To = start.Add(90*time.Second), start.Add(2*time.Minute)
		for _, c := range []struct {
			q    Query
			want []Count
		}{{everything(acme), want}, {oneAPI, want[3:]}, {oneMinute, want[2:3]}} {
			if got := f.result(c.q); !slices.Equal(got.Counts, c.want) || !got.IncompleteBefore.IsZero() {
				t.Errorf("%+v: got %v, want %v", c.q, got, c.want)
			}
		}
		f.restart()
	}
	response := f.Query(everything(acme))
	if both, err := Merge([][]byte{response, nil, response}); err != nil || len(both.Counts) != len(want) || both.Counts[0].N != 4 {
		t.Errorf("two nodes: got %v, %v", both, err)
	}
}

func TestConcurrentRecordsAreExact(t *testing.T) {
	t.Parallel()
	f := newFixture(t, defaultBounds)
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for i := range 5000 {
				f.Record(acme, "geo", i%50, perMinute)
				if i%1000 == 0 {
					f.collect()
				}
			}
		})
	}
	wg.Wait()
	if got := f.total(acme); got != 40_000 {
		t.Errorf("counted %d, want 40000", got)
	}
}

func TestExpiry(t *testing.T) {
	t.Parallel()
	f := newFixture(t, defaultBounds)
	f.Record(acme, "geo", 20004, perMinute)
	f.pass(Retention)
	f.restart()
	if got := f.total(acme); got != 1 {
		t.Errorf("after seven days: counted %d, want 1", got)
	}
	f.pass(time.Minute)
	if got := f.total(acme); got != 0 {
		t.Errorf("a minute later: counted %d, want 0", got)
	}
	f.expire()
	f.Close()
	if saved, err := os.ReadFile(f.path()); err != nil || len(saved) > 0 {
		t.Errorf("the journal still has %d bytes, %v", len(saved), err)
	}
}

// TestCrash copies the journal of a running Log, which is what a crash leaves behind.
func TestCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, after := newFixture(t, defaultBounds), &fixture{t: t, dir: t.TempDir(), bounds: defaultBounds}
		f.Record(acme, "geo", 20004, perMinute)
		time.Sleep(saveInterval)
		synctest.Wait()
		if err := os.CopyFS(after.dir, os.DirFS(f.dir)); err != nil {
			t.Fatal(err)
		}
		after.open()
		if got := after.total(acme); got != 1 {
			t.Errorf("counted %d, want 1", got)
		}
	})
}

func TestOtherCallersSurviveAFlood(t *testing.T) {
	t.Parallel()
	f := newFixture(t, bounds{counters: 100, callers: 100, rows: 200, rowsPerCaller: 150})
	for range 10 {
		f.Record(acme, "geo", 20004, perMinute)
		f.pass(time.Minute)
	}
	for range 100 {
		for i := range 30 {
			f.Record(Caller{"maps", fmt.Sprint("flood", i%3)}, "geo", i, nil)
		}
		f.collect()
		f.pass(time.Minute)
	}
	for range 2 {
		quiet, loud := f.result(everything(acme)), f.result(everything(Caller{"maps", "flood0"}))
		if len(quiet.Counts) != 10 || !quiet.IncompleteBefore.IsZero() {
			t.Errorf("the quiet caller has %+v", quiet)
		}
		last := loud.Counts[len(loud.Counts)-1]
		if len(loud.Counts) > 100 || loud.IncompleteBefore.IsZero() || !last.Minute.Equal(f.now().Add(-time.Minute)) {
			t.Errorf("a flooding caller has %d counts up to %v, incomplete before %v", len(loud.Counts), last.Minute, loud.IncompleteBefore)
		}
		f.restart()
	}
}

func TestManyCallersStayBounded(t *testing.T) {
	t.Parallel()
	b := bounds{counters: 20_000, callers: 10_000, rows: 30_000, rowsPerCaller: 100}
	f := newFixture(t, b)
	f.stop() // the test does the saving
	f.wg.Wait()
	for round := range 30 {
		for i := range 25_000 {
			f.Record(Caller{"maps", fmt.Sprint((round*25_000 + i) % 100_000)}, "geo", 20004, perMinute)
		}
		f.save()
		f.pass(time.Minute)
		info, err := os.Stat(f.path())
		if err != nil {
			t.Fatal(err)
		}
		if len(f.history.callers) > b.callers || f.history.rows > b.rows || len(f.recorder.tables) > 2 || info.Size() > slackBytes+1<<20 {
			t.Fatalf("round %d: %d callers, %d rows, %d tables, %d bytes", round, len(f.history.callers), f.history.rows, len(f.recorder.tables), info.Size())
		}
	}
	f.restart()
	if f.result(everything(acme)).IncompleteBefore.IsZero() {
		t.Error("the result doesn't say that counts were dropped")
	}
}

func TestDamageOnlyLosesItsFrames(t *testing.T) {
	t.Parallel()
	f := newFixture(t, defaultBounds)
	for range 5 {
		f.Record(acme, "geo", 20004, perMinute)
		f.restart()
	}
	f.Close()
	intact, err := os.ReadFile(f.path())
	if err != nil {
		t.Fatal(err)
	}
	flipped, noise := slices.Clone(intact), make([]byte, 4096)
	flipped[len(flipped)/2] ^= 1
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
	for name, c := range map[string]struct {
		content []byte
		want    uint64
	}{"truncated": {intact[:len(intact)-3], 4}, "flipped": {flipped, 4}, "noise": {noise, 0}} {
		if err := os.WriteFile(f.path(), c.content, 0o600); err != nil {
			t.Fatal(err)
		}
		f.open()
		f.Record(acme, "geo", 20004, perMinute)
		f.restart()
		if got := f.total(acme); got != c.want+1 {
			t.Errorf("%s: counted %d, want %d", name, got, c.want+1)
		}
		f.Close()
	}
}

func TestFailedWritesAreMadeUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, defaultBounds)
		if err := os.Mkdir(f.path(), 0o700); err != nil {
			t.Fatal(err)
		}
		f.Record(acme, "geo", 20004, perMinute)
		time.Sleep(2 * saveInterval)
		synctest.Wait()
		if err := os.Remove(f.path()); err != nil {
			t.Fatal(err)
		}
		f.Record(acme, "geo", 20004, perMinute)
		f.restart()
		if got := f.total(acme); got != 2 {
			t.Errorf("counted %d, want 2", got)
		}
	})
}

func TestRepeatedRecordDoesNotAllocate(t *testing.T) {
	f := newFixture(t, defaultBounds)
	if n := testing.AllocsPerRun(1000, func() { f.Record(acme, "geo", 20004, perMinute) }); n != 0 {
		t.Errorf("%v allocations, want none", n)
	}
}

func FuzzFrames(f *testing.F) {
	f.Add([]byte("\x00\x04maps\x04acme\x00\x01\x07\x02\x00\x03geo\x09\x00"))
	f.Fuzz(func(t *testing.T, payload []byte) {
		first, second := newHistory(defaultBounds), newHistory(defaultBounds)
		w := frameWriter{payload: bytes.Clone(payload)}
		_, _ = readFrames(w.finish(), first.add)
		if _, err := readFrames(first.encode(), second.add); err != nil || second.rows != first.rows {
			t.Errorf("read back %d of %d rows, %v", second.rows, first.rows, err)
		}
	})
}

// BenchmarkRecord measures a flood of rejections, including the work of collecting and saving them.
func BenchmarkRecord(b *testing.B) {
	for _, n := range []int{1, 100_000} {
		b.Run(fmt.Sprint("callers=", n), func(b *testing.B) {
			l := Open(Config{Dir: b.TempDir(), Clock: time.Now, Logger: slog.New(slog.DiscardHandler)})
			defer l.Close()
			callers := make([]Caller, n)
			for i := range callers {
				callers[i] = Caller{"maps", fmt.Sprint("customer-", i)}
			}
			b.ReportAllocs()
			b.ResetTimer()
			b.RunParallel(func(pb *testing.PB) {
				for i := 0; pb.Next(); i++ {
					l.Record(callers[i%n], "geo", 20004, perMinute)
				}
			})
		})
	}
}
