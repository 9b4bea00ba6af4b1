// Package report is what a run of the benchmark leaves behind: its figures as
// data, as tables and as plots, and the comparison of two of them.
package report

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"golang.org/x/perf/benchmath"
)

// Format is the version of a Run's encoding.
const Format = 1

// Run is one run of the benchmark. It is kept as JSON.
type Run struct {
	Format  int       `json:"format"`
	Began   time.Time `json:"began"`
	Seconds float64   `json:"seconds"` // that it took
	// Commit is the revision that the binary was built from, with "+dirty"
	// where the work tree differed from it; "unknown" if it does not tell.
	Commit  string  `json:"commit"`
	Command string  `json:"command"` // that made it
	Machine Machine `json:"machine"`
	// Missing names the peers that were asked for and are not installed.
	Missing []Missing `json:"missing,omitempty"`
	Results []Result  `json:"results"`
}

// Machine is where a run was made.
type Machine struct {
	CPU         string `json:"cpu"`
	Cores       int    `json:"cores"`
	MemoryBytes uint64 `json:"memoryBytes"`
	OS          string `json:"os"` // kernel and its release
	Go          string `json:"go"`
}

// Missing is a peer that was not measured.
type Missing struct {
	System string `json:"system"`
	Why    string `json:"why"`
}

// Result is one scenario, at one point of what it varies.
type Result struct {
	// Scenario names what was done, System to what: "tollgate" or a peer.
	Scenario string `json:"scenario"`
	System   string `json:"system"`
	// Point is where on the scenario's axis this is; nil if it has none.
	Point *Point `json:"point,omitempty"`
	// Load says how it was loaded, such as "closed loop, 64 connections".
	Load string `json:"load"`
	// Speed is how much work of a fixed kind the machine did a second just
	// before, on one core: what neighbours on the machine take shows here.
	Speed float64 `json:"speed"`
	// Slices are the figures of equal stretches of time; medians and noise
	// come from them.
	Slices []Slice `json:"slices"`
	// Latency is of all answered calls, from the intended send time; Lateness,
	// of an open loop, is how much of it the generator itself was behind.
	Latency  Latency  `json:"latency"`
	Lateness *Latency `json:"lateness,omitempty"`
	// Counts are calls by what became of them.
	Counts Counts `json:"counts"`
	// Exactness tells of the quotas; nil where there are none.
	Exactness *Exactness `json:"exactness,omitempty"`
	// Cluster is what the nodes did meanwhile; nil for a peer.
	Cluster *Cluster `json:"cluster,omitempty"`
	// Notes are what a reader of the figures must know.
	Notes []string `json:"notes,omitempty"`
	// Failed is what was wrong. A run with a failed result has failed.
	Failed []string `json:"failed,omitempty"`
}

// Name is the result's name among those of a run.
func (r *Result) Name() string {
	name := r.Scenario
	if r.Point != nil {
		name += "/" + r.Point.String()
	}
	if r.System != "tollgate" {
		name += "@" + r.System
	}
	return name
}

// Point is a value of what a scenario varies, such as 1000 endpoints.
type Point struct {
	Axis  string  `json:"axis"`
	Value float64 `json:"value"`
	// Label stands for the value where a number does not say it.
	Label string `json:"label,omitempty"`
}

// Slice is the figures of a stretch of time.
type Slice struct {
	Seconds float64 `json:"seconds"`
	// Requests were answered in it; latencies in ms.
	Requests uint64  `json:"calls"`
	P50      float64 `json:"p50"`
	P99      float64 `json:"p99"`
	// CPUSeconds is what the gateway's processes used: of all nodes, or of the
	// peer and what it needs; not the load, not the backend.
	CPUSeconds float64 `json:"cpuSeconds"`
}

// Latency is a distribution, in ms.
type Latency struct {
	Mean  float64 `json:"mean"`
	P50   float64 `json:"p50"`
	P90   float64 `json:"p90"`
	P99   float64 `json:"p99"`
	P999  float64 `json:"p99.9"`
	P9999 float64 `json:"p99.99"`
	Max   float64 `json:"max"`
	// Histogram is the whole of it, in µs, as HdrHistogram encodes it (V2,
	// compressed, base64).
	Histogram string `json:"histogram,omitempty"`
}

// Counts are calls by what became of them.
type Counts struct {
	Offered   uint64 `json:"offered"` // the sum of all that follow
	Admitted  uint64 `json:"admitted"`
	Rejected  uint64 `json:"refused"`   // 20004, or a peer's 429
	Undecided uint64 `json:"undecided"` // 50300
	Failed    uint64 `json:"failed"`    // any other status
	Unknown   uint64 `json:"unknown"`   // no answer
	// Unsent calls of an open loop were due, and not made until its end, since
	// every connection was still busy with those before.
	Unsent uint64 `json:"unsent,omitempty"`
}

// Exactness is what the calls show of the quotas' promises (docs/quotas.md).
type Exactness struct {
	// Limit is the units of a window, Windows how many whole ones were seen
	// and Counters of how many counters.
	Limit    uint64 `json:"limit"`
	Windows  int    `json:"windows"`
	Counters int    `json:"counters"`
	// Over are admissions past the limit, Early units that nobody was
	// admitted by although calls were refused, Late admissions begun after the
	// window's first refusal had been returned.
	Over  uint64 `json:"over"`
	Early uint64 `json:"early"`
	Late  uint64 `json:"late"`
	// Used is the share of the windows' units that calls were admitted by, of
	// windows that refused any.
	Used float64 `json:"used"`
}

// Cluster is what the nodes did while they were loaded.
type Cluster struct {
	Nodes      int     `json:"nodes"`
	Nonvoters  int     `json:"nonvoters"`
	LogEntries float64 `json:"logEntries"`
	DiskBytes  float64 `json:"diskBytes"` // written by all nodes
	// Decisions by way: local, strict, replica, unavailable.
	Decisions map[string]float64 `json:"decisions"`
	// PeakMemory is the largest node's, bytes.
	PeakMemory float64 `json:"peakMemory"`
}

// String is the point as it is named.
func (p *Point) String() string {
	if p.Label != "" {
		return p.Axis + "=" + p.Label
	}
	return p.Axis + "=" + strconv.FormatFloat(p.Value, 'f', -1, 64)
}

// Throughput is the answered calls a second of a slice.
func (s Slice) Throughput() float64 { return float64(s.Requests) / s.Seconds }

// CPUPerRequest is the CPU time the gateway used for a call, µs.
func (s Slice) CPUPerRequest() float64 { return s.CPUSeconds / float64(max(s.Requests, 1)) * 1e6 }

// tollgate is the System of our own results.
const tollgate = "tollgate"

// figure is what can be told of every slice of a result.
type figure struct {
	name string // with the unit
	of   func(Slice) float64
	// higher tells that more of it is better.
	higher bool
	// floor is the noise that is allowed at the least between two runs, a
	// share of the figure; see noise.
	floor float64
}

// The figures that results are judged by. Between starts of the same binary
// more differs than between seconds of one: which node leads, where the kernel
// places the threads and memory, when the collector begins. What one call in a
// hundred meets varies most by that.
var (
	requestsPerSecond = figure{"calls/s", Slice.Throughput, true, 0.05}
	medianLatency     = figure{"p50 ms", latencyOf(func(s Slice) float64 { return s.P50 }), false, 0.05}
	tailLatency       = figure{"p99 ms", latencyOf(func(s Slice) float64 { return s.P99 }), false, 0.10}
	cpuPerRequest     = figure{"CPU µs/call", cpuOf, false, 0.05}

	figures = []figure{requestsPerSecond, medianLatency, tailLatency, cpuPerRequest}
)

// latencyOf leaves out slices without calls, as a failover can have them: they
// have no latency.
func latencyOf(of func(Slice) float64) func(Slice) float64 {
	return func(s Slice) float64 {
		if s.Requests == 0 {
			return math.NaN()
		}
		return of(s)
	}
}

// cpuOf leaves out slices without calls, and those whose CPU time could not be
// read, which no gateway does its work in: outside Linux that is all.
func cpuOf(s Slice) float64 {
	if s.Requests == 0 || s.CPUSeconds <= 0 {
		return math.NaN()
	}
	return s.CPUPerRequest()
}

// spread is a figure over the slices of a result.
type spread struct {
	values []float64 // in ascending order
	median float64   // NaN without values
}

// over is the figure of the slices that have it.
func (f figure) over(slices []Slice) spread {
	var values []float64
	for _, s := range slices {
		if v := f.of(s); !math.IsNaN(v) && !math.IsInf(v, 0) {
			values = append(values, v)
		}
	}
	if len(values) == 0 {
		return spread{median: math.NaN()}
	}
	sample := benchmath.NewSample(values, &benchmath.DefaultThresholds)
	// A confidence of 0: the few slices of a run have no interval at 95 %.
	return spread{values: sample.Values, median: benchmath.AssumeNothing.Summary(sample, 0).Center}
}

// known tells whether there is a value.
func (s spread) known() bool { return len(s.values) > 0 }

// low and high are the slices at the ends.
func (s spread) low() float64  { return s.values[0] }
func (s spread) high() float64 { return s.values[len(s.values)-1] }

// span is how far apart the slices at the ends are, as a share of the median;
// 0 where that cannot be told.
func (s spread) span() float64 {
	if !s.known() || s.median <= 0 {
		return 0
	}
	return (s.high() - s.low()) / s.median
}

// perRequest is an amount of the whole load as a share of the calls answered; NaN
// without any.
func (r *Result) perRequest(amount float64) float64 {
	var requests uint64
	for _, s := range r.Slices {
		requests += s.Requests
	}
	if requests == 0 {
		return math.NaN()
	}
	return amount / float64(requests)
}

// seconds is how long was measured.
func (r *Result) seconds() (sum float64) {
	for _, s := range r.Slices {
		sum += s.Seconds
	}
	return sum
}

// File is the name of a Run in its folder.
const File = "report.json"

// Save writes the run to the file File of the folder dir, which is made if it
// is missing. The file is the whole run or, after an error, what it was before.
func (r *Run) Save(dir string) (err error) {
	stored := *r
	stored.Format = Format
	text, err := json.MarshalIndent(&stored, "", "  ")
	if err != nil {
		return fmt.Errorf("encode the run: %w", err)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, ".report-*.json")
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_ = os.Remove(f.Name()) // the error says what matters
		}
	}()
	_, err = f.Write(append(text, '\n'))
	if err == nil {
		err = f.Chmod(0o644) // results are to be looked at by others
	}
	if err == nil {
		err = f.Sync() // or a crash could leave the new name with no content
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), filepath.Join(dir, File))
}

// Load reads the run at path, a file or a folder with File in it. A run of
// another format is an error that says which it is. Members that this version
// does not know are passed over.
func Load(path string) (*Run, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		path = filepath.Join(path, File)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	// Of a run in another format nothing but its number is known to decode.
	var head struct {
		Format int `json:"format"`
	}
	if err := json.Unmarshal(text, &head); err != nil {
		return nil, fmt.Errorf("%s is no report of a benchmark: %w", path, err)
	}
	switch {
	case head.Format == 0:
		return nil, fmt.Errorf("%s is no report of a benchmark: it has no format", path)
	case head.Format > Format:
		return nil, fmt.Errorf("%s has format %d, which is newer than format %d that this version of tollgate reads", path, head.Format, Format)
	case head.Format < Format:
		return nil, fmt.Errorf("%s has format %d, which is older than format %d that this version of tollgate reads", path, head.Format, Format)
	}
	r := new(Run)
	if err := json.Unmarshal(text, r); err != nil {
		return nil, fmt.Errorf("%s cannot be read: %w", path, err)
	}
	return r, nil
}

// DirectoryName names the folder of a run by the time it began, in UTC, and the
// commit, such as 2026-11-22T17-45-24Z-cc558a7a8723: it sorts by time, and no
// file system minds it. Of the revision 12 digits are kept, "+dirty" becomes
// "-dirty".
func DirectoryName(began time.Time, commit string) string {
	revision, dirty := strings.CutSuffix(shortCommit(commit), dirtySuffix)
	name := began.UTC().Format("2006-01-02T15-04-05Z") + "-" + strings.Map(func(c rune) rune {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '.', c == '-':
			return c
		}
		return '_'
	}, revision)
	if dirty {
		name += "-dirty"
	}
	return name
}

// What a commit is called where it is not a revision alone.
const (
	unknownCommit = "unknown"
	dirtySuffix   = "+dirty"
	commitDigits  = 12
)

// ThisMachine is the machine that this process runs on. What the system does
// not tell is left empty: outside Linux that is the processor, or 0: the
// memory.
func ThisMachine() Machine {
	m := Machine{Cores: runtime.NumCPU(), OS: kernel(), Go: runtime.Version()}
	m.CPU, _ = fromFile("/proc/cpuinfo", cpuModel)
	m.MemoryBytes, _ = fromFile("/proc/meminfo", memoryTotal)
	return m
}

// fromFile gives what parse finds in a file, and whether there was such.
func fromFile[T any](path string, parse func(io.Reader) (T, bool)) (v T, ok bool) {
	f, err := os.Open(path)
	if err != nil {
		return v, false // not Linux, or a /proc that is hidden
	}
	defer f.Close()
	return parse(f)
}

// cpuModel reads the form of /proc/cpuinfo, which names the processor's model
// on x86 for each core, and on other architectures at its end or not at all.
func cpuModel(r io.Reader) (string, bool) {
	found := map[string]string{}
	for lines := bufio.NewScanner(r); lines.Scan(); {
		key, value, _ := strings.Cut(lines.Text(), ":")
		if value = strings.TrimSpace(value); value != "" {
			found[strings.TrimSpace(key)] = value
		}
	}
	for _, key := range []string{"model name", "cpu model", "Model", "Hardware", "cpu"} {
		if name := found[key]; name != "" {
			return name, true
		}
	}
	return "", false
}

// memoryTotal reads the form of /proc/meminfo, "MemTotal: 24684096 kB".
func memoryTotal(r io.Reader) (uint64, bool) {
	for lines := bufio.NewScanner(r); lines.Scan(); {
		fields := strings.Fields(lines.Text())
		if len(fields) == 3 && fields[0] == "MemTotal:" && fields[2] == "kB" {
			kib, err := strconv.ParseUint(fields[1], 10, 54)
			return kib << 10, err == nil
		}
	}
	return 0, false
}

// String is the machine in one line.
func (m Machine) String() string {
	cpu := m.CPU
	if cpu == "" {
		cpu = "unknown processor"
	}
	parts := []string{cpu, plural(uint64(m.Cores), "core")}
	if m.MemoryBytes > 0 {
		parts = append(parts, byteSize(float64(m.MemoryBytes)))
	}
	for _, part := range []string{m.OS, m.Go} {
		if part != "" {
			parts = append(parts, part)
		}
	}
	return strings.Join(parts, ", ")
}

// shortCommit cuts a revision to what tells it from others.
func shortCommit(commit string) string {
	revision, dirty := strings.CutSuffix(commit, dirtySuffix)
	if revision == "" {
		return unknownCommit
	}
	revision = fmt.Sprintf("%.*s", commitDigits, revision)
	if dirty {
		revision += dirtySuffix
	}
	return revision
}
