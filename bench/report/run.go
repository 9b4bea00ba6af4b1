// Package report stores benchmark results, renders them as tables and plots, and compares runs.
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
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/perf/benchmath"
)

// Format is the version of Run's JSON encoding.
const Format = 1

// Run is one benchmark run. It is stored as JSON.
type Run struct {
	Format  int       `json:"format"`
	Began   time.Time `json:"began"`
	Seconds float64   `json:"seconds"` // duration of the run
	// Commit is the revision that the binary was built from, or "unknown". It ends in "+dirty" if there were
	// uncommitted changes.
	Commit  string  `json:"commit"`
	Command string  `json:"command"` // the command line
	Machine Machine `json:"machine"`
	// Missing lists the requested peers that were not installed.
	Missing []Missing `json:"missing,omitempty"`
	Results []Result  `json:"results"`
	// Updates lists the later runs that some of the results came from.
	Updates []Update `json:"updates,omitempty"`
}

// Update describes a later run whose scenarios were merged into a stored one. Its other fields are as in Run.
type Update struct {
	Scenarios []string  `json:"scenarios"`
	Began     time.Time `json:"began"`
	Commit    string    `json:"commit"`
	Command   string    `json:"command"`
}

// String describes the update in one line.
func (u Update) String() string {
	return fmt.Sprintf("%s: %s, commit %s",
		strings.Join(u.Scenarios, ", "), u.Began.UTC().Format(timeLayout), shortCommit(u.Commit))
}

// Machine describes the host that ran the benchmark.
type Machine struct {
	CPU         string `json:"cpu"`
	Cores       int    `json:"cores"`
	MemoryBytes uint64 `json:"memoryBytes"`
	OS          string `json:"os"` // kernel name and release
	Go          string `json:"go"`
}

// Missing is a peer that was not measured.
type Missing struct {
	System string `json:"system"`
	Why    string `json:"why"`
}

// Result holds the measurements for one point of a scenario.
type Result struct {
	// Scenario is the scenario's name, and System is "tollgate" or a peer's name.
	Scenario string `json:"scenario"`
	System   string `json:"system"`
	// Point is the position on the scenario's axis, or nil if there is no axis.
	Point *Point `json:"point,omitempty"`
	// Load describes the load, such as "closed loop, 64 connections".
	Load string `json:"load"`
	// Speed is the single-core throughput on a fixed task just before the load. It reveals contention from
	// other workloads.
	Speed float64 `json:"speed"`
	// Slices holds measurements for equal intervals, from which medians and noise are computed.
	Slices []Slice `json:"slices"`
	// Latency covers all responses, measured from the intended send time. In an open loop, Lateness is the part
	// of the latency that the load generator caused.
	Latency  Latency  `json:"latency"`
	Lateness *Latency `json:"lateness,omitempty"`
	// Counts breaks the requests down by outcome.
	Counts Counts `json:"counts"`
	// Exactness is nil if the scenario has no quota.
	Exactness *Exactness `json:"exactness,omitempty"`
	// Loss is set if the scenario measures what a killed node costs each caller.
	Loss *Loss `json:"loss,omitempty"`
	// Failovers holds one time per killed leader, in ms: how long it took until every other node again admitted
	// requests that need the log.
	Failovers []float64 `json:"failovers,omitempty"`
	// Cluster describes the nodes' activity. It is nil for a peer.
	Cluster *Cluster `json:"cluster,omitempty"`
	// Notes are caveats to show with the result.
	Notes []string `json:"notes,omitempty"`
	// Failed lists the failures. One failed result fails the whole run.
	Failed []string `json:"failed,omitempty"`
}

// LoadText returns the value of Result.Load. A rate of 0 means a closed loop.
func LoadText(rate float64, connections int) string {
	text := fmt.Sprintf("%d connections", connections)
	if connections == 1 {
		text = "1 connection"
	}
	if rate == 0 {
		return "closed loop, " + text
	}
	return fmt.Sprintf("open loop, %v calls/s, %s", rate, text)
}

// Name returns a name for r that is unique within its run.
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

// Point is a value on a scenario's axis, such as 1000 endpoints.
type Point struct {
	Axis  string  `json:"axis"`
	Value float64 `json:"value"`
	// Label is shown instead of Value when the number alone would be unclear.
	Label string `json:"label,omitempty"`
}

// Slice holds the measurements for one interval.
type Slice struct {
	Seconds float64 `json:"seconds"`
	// Requests counts the responses in the interval. P50 and P99 are in ms.
	Requests uint64  `json:"calls"`
	P50      float64 `json:"p50"`
	P99      float64 `json:"p99"`
	// CPUSeconds is the CPU time used by all nodes, or by the peer and its dependencies. It excludes the load
	// generator and the backend.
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
	// Histogram is the full distribution in µs, in HdrHistogram's compressed V2 base64 encoding.
	Histogram string `json:"histogram,omitempty"`
}

// Counts breaks requests down by outcome.
type Counts struct {
	Offered   uint64 `json:"offered"` // the sum of the other fields
	Admitted  uint64 `json:"admitted"`
	Rejected  uint64 `json:"refused"`   // Tollgate error 20004, or HTTP 429 from a peer
	Undecided uint64 `json:"undecided"` // HTTP 503 (error 50300)
	Failed    uint64 `json:"failed"`    // any other status
	Unknown   uint64 `json:"unknown"`   // no response
	// Unsent counts open-loop requests that came due but were never sent, because the connections were still
	// busy.
	Unsent uint64 `json:"unsent,omitempty"`
}

// Exactness reports how well the quota guarantees in docs/concepts/guarantees.md were met.
type Exactness struct {
	// Limit is the number of units per window. Windows is the number of complete windows observed, and Counters
	// is the number of counters observed.
	Limit    uint64 `json:"limit"`
	Windows  int    `json:"windows"`
	Counters int    `json:"counters"`
	// Over counts admissions beyond the limit. Early counts units left unused in windows that rejected
	// requests. Late counts admitted requests that started after the window's first rejection had returned.
	Over  uint64 `json:"over"`
	Early uint64 `json:"early"`
	Late  uint64 `json:"late"`
	// Used is the fraction of the quota that was admitted, in windows that rejected requests.
	Used float64 `json:"used"`
}

// Loss reports the units that callers could not use because a node was killed.
type Loss struct {
	// BulkLeases is the number of bulk leases that the node held, or nil if it has no such metric.
	BulkLeases *float64    `json:"bulkLeases,omitempty"`
	Groups     []LossGroup `json:"groups"`
}

// LossGroup covers the callers of one kind (idle, rare or busy) that reached their limit.
type LossGroup struct {
	Kind    string `json:"kind"`
	Callers uint64 `json:"callers"`
	// Units is their total loss, and Most is the largest loss of one caller.
	Units uint64 `json:"units"`
	Most  uint64 `json:"most"`
}

// FailoverTime returns a percentile of r.Failovers by the nearest-rank method, in ms, or NaN if there are none.
func (r *Result) FailoverTime(percentile int) float64 {
	if len(r.Failovers) == 0 {
		return math.NaN()
	}
	sorted := slices.Sorted(slices.Values(r.Failovers))
	return sorted[max((percentile*len(sorted)+99)/100, 1)-1]
}

// Find returns the result with the given name, or nil.
func (r *Run) Find(name string) *Result {
	for i := range r.Results {
		if r.Results[i].Name() == name {
			return &r.Results[i]
		}
	}
	return nil
}

// Cluster describes the nodes' activity during a load.
type Cluster struct {
	Nodes      int     `json:"nodes"`
	Nonvoters  int     `json:"nonvoters"`
	LogEntries float64 `json:"logEntries"`
	DiskBytes  float64 `json:"diskBytes"` // written by all nodes
	// Decisions counts quota decisions by path: local, strict, replica or unavailable.
	Decisions map[string]float64 `json:"decisions"`
	// PeakMemory is the highest peak of any node, in bytes.
	PeakMemory float64 `json:"peakMemory"`
}

// String formats the point as axis=value.
func (p *Point) String() string {
	if p.Label != "" {
		return p.Axis + "=" + p.Label
	}
	return p.Axis + "=" + strconv.FormatFloat(p.Value, 'f', -1, 64)
}

// Throughput returns the slice's responses per second.
func (s Slice) Throughput() float64 { return float64(s.Requests) / s.Seconds }

// CPUPerRequest returns the gateway's CPU time per request, in µs.
func (s Slice) CPUPerRequest() float64 { return s.CPUSeconds / float64(max(s.Requests, 1)) * 1e6 }

// tollgate is the System name for our own results.
const tollgate = "tollgate"

// Direct is the System name for a load that goes straight to the backend.
const Direct = "direct"

// Medians summarizes a result's slices. Latencies are in ms, and CPU is in µs per request.
type Medians struct{ P50, P99, CPU float64 }

// Medians returns the medians over the result's slices.
func (r *Result) Medians() Medians {
	return Medians{medianLatency.medianOf(r), tailLatency.medianOf(r), cpuPerRequest.medianOf(r)}
}

// Above returns m with the latencies of base subtracted.
func (m Medians) Above(base Medians) Medians {
	return Medians{m.P50 - base.P50, m.P99 - base.P99, m.CPU}
}

// figure is a metric that can be computed for each slice.
type figure struct {
	name  string // includes the unit
	value func(Slice) float64
	// higher is true if higher values are better.
	higher bool
	// floor is the minimum noise allowed between two runs, as a fraction. See noise.
	floor float64
}

// The metrics that results are compared by. They vary more between runs than within one, depending on which
// node leads, where the kernel puts threads and memory, and when the garbage collector runs. Tail latency
// varies most.
var (
	requestsPerSecond = figure{"req/s", Slice.Throughput, true, 0.05}
	medianLatency     = figure{"p50 ms", latencyOf(func(s Slice) float64 { return s.P50 }), false, 0.05}
	tailLatency       = figure{"p99 ms", latencyOf(func(s Slice) float64 { return s.P99 }), false, 0.10}
	cpuPerRequest     = figure{"CPU µs/req", cpuOf, false, 0.05}

	figures = []figure{requestsPerSecond, medianLatency, tailLatency, cpuPerRequest}
)

// latencyOf wraps a metric function so that it skips slices without responses, which can occur during failover.
func latencyOf(metric func(Slice) float64) func(Slice) float64 {
	return func(s Slice) float64 {
		if s.Requests == 0 {
			return math.NaN()
		}
		return metric(s)
	}
}

// cpuOf returns the CPU time per request. It returns NaN if the slice has no responses or no CPU reading. CPU
// readings are only available on Linux.
func cpuOf(s Slice) float64 {
	if s.Requests == 0 || s.CPUSeconds <= 0 {
		return math.NaN()
	}
	return s.CPUPerRequest()
}

// spread holds a metric's values across a result's slices.
type spread struct {
	values []float64 // in ascending order
	median float64   // NaN if there are no values
}

// over computes the metric for each slice that has it.
func (f figure) over(slices []Slice) spread {
	var values []float64
	for _, s := range slices {
		if v := f.value(s); !math.IsNaN(v) && !math.IsInf(v, 0) {
			values = append(values, v)
		}
	}
	if len(values) == 0 {
		return spread{median: math.NaN()}
	}
	sample := benchmath.NewSample(values, &benchmath.DefaultThresholds)
	// Use a confidence of 0, since there are too few slices for a 95% interval.
	return spread{values: sample.Values, median: benchmath.AssumeNothing.Summary(sample, 0).Center}
}

// spreadOf computes the metric for a result's slices.
func (f figure) spreadOf(r *Result) spread { return f.over(r.Slices) }

// medianOf returns the metric's median over a result's slices.
func (f figure) medianOf(r *Result) float64 { return f.over(r.Slices).median }

// known reports whether s has any values.
func (s spread) known() bool { return len(s.values) > 0 }

// low and high return the minimum and maximum.
func (s spread) low() float64  { return s.values[0] }
func (s spread) high() float64 { return s.values[len(s.values)-1] }

// span returns the range as a fraction of the median, or 0 if that is undefined.
func (s spread) span() float64 {
	if !s.known() || s.median <= 0 {
		return 0
	}
	return (s.high() - s.low()) / s.median
}

// perRequest divides amount by the number of responses. It returns NaN if there were none.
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

// seconds returns the measured duration.
func (r *Result) seconds() (sum float64) {
	for _, s := range r.Slices {
		sum += s.Seconds
	}
	return sum
}

// File is the name of the JSON file in a run's directory.
const File = "report.json"

// Save atomically writes the run to File in dir, creating dir if necessary.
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
			_ = os.Remove(f.Name()) // best effort; err is already set
		}
	}()

	_, err = f.Write(append(text, '\n'))
	if err == nil {
		err = f.Chmod(0o644) // let other users read the results
	}
	if err == nil {
		err = f.Sync() // otherwise a crash could leave an empty file
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}

	return os.Rename(f.Name(), filepath.Join(dir, File))
}

// Load reads a run from path, which is either the JSON file or its directory. It rejects other format versions
// and ignores unknown fields.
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

	// Check the version first, since the rest of another format may not decode.
	var head struct {
		Format int `json:"format"`
	}
	if err := json.Unmarshal(text, &head); err != nil {
		return nil, fmt.Errorf("%s is not a benchmark report: %w", path, err)
	}
	switch {
	case head.Format == 0:
		return nil, fmt.Errorf("%s is not a benchmark report: it has no format", path)
	case head.Format > Format:
		return nil, fmt.Errorf("%s has format %d, which is newer than format %d that this version of tollgate reads",
			path, head.Format, Format)
	case head.Format < Format:
		return nil, fmt.Errorf("%s has format %d, which is older than format %d that this version of tollgate reads",
			path, head.Format, Format)
	}

	r := new(Run)
	if err := json.Unmarshal(text, r); err != nil {
		return nil, fmt.Errorf("%s cannot be read: %w", path, err)
	}
	return r, nil
}

// DirectoryName returns a portable, chronologically sortable name for a run's directory, such as
// 2026-11-22T17-45-24Z-cc558a7a8723. It consists of the UTC start time and 12 digits of the commit, with
// "+dirty" changed to "-dirty".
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

// Constants for formatting commits.
const (
	unknownCommit = "unknown"
	dirtySuffix   = "+dirty"
	commitDigits  = 12
)

// ThisMachine describes the current host. The CPU model and memory size are left unset outside Linux.
func ThisMachine() Machine {
	m := Machine{Cores: runtime.NumCPU(), OS: kernel(), Go: runtime.Version()}
	m.CPU, _ = fromFile("/proc/cpuinfo", cpuModel)
	m.MemoryBytes, _ = fromFile("/proc/meminfo", memoryTotal)
	return m
}

// fromFile applies parse to a file, and reports whether it found a value.
func fromFile[T any](path string, parse func(io.Reader) (T, bool)) (v T, ok bool) {
	f, err := os.Open(path)
	if err != nil {
		return v, false // not Linux, or /proc is hidden
	}
	defer f.Close()
	return parse(f)
}

// cpuModel extracts the processor model from /proc/cpuinfo. It is listed per core on x86, and at the end or not
// at all on other architectures.
func cpuModel(r io.Reader) (string, bool) {
	found := map[string]string{}
	for lines := bufio.NewScanner(r); lines.Scan(); {
		key, value, _ := strings.Cut(lines.Text(), ":")
		value = strings.TrimSpace(value)
		if value != "" {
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

// memoryTotal parses a /proc/meminfo line such as "MemTotal: 24684096 kB".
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

// String describes the machine in one line.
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

// shortCommit abbreviates a revision.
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
