package report

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"golang.org/x/perf/benchunit"
)

// shorter abbreviates Result.Load to fit its column. The presence of a rate still identifies an open loop.
var shorter = strings.NewReplacer(
	"closed loop, ", "",
	"open loop, ", "",
	" connections", " conns",
	" connection", " conn",
	" calls/s", "/s",
)

const tableLegend = `
load: the number of connections, preceded in an open loop by the offered rate. An open loop measures latency from each
request's scheduled time. req/s: completed requests, as the median of the slices ± half their range. p50 to max: latency
in ms, over all slices. µs CPU: CPU time per request, summed over the gateway's processes. rejected: the share of all
requests. quota: "exact" if requests were rejected and every decision was correct; "not reached" if none was rejected;
"not over" if the windows could not be told apart.
`

// WriteTable writes the run as a text table about 140 columns wide, with one line per result, followed by notes
// and missing peers.
func (r *Run) WriteTable(w io.Writer) error {
	var out bytes.Buffer
	fmt.Fprintf(&out, "%s, commit %s, %s\n", r.Began.UTC().Format(timeLayout), shortCommit(r.Commit), r.Command)
	for _, u := range r.Updates {
		fmt.Fprintf(&out, "measured later: %s\n", u)
	}
	fmt.Fprintf(&out, "%s\n\n", r.Machine)

	notes := r.writeRows(&out)
	out.WriteString(tableLegend)
	notes.write(&out)
	r.writeEnd(&out)

	_, err := out.WriteTo(w)
	return err
}

// writeRows writes the table's header and one line per result, and returns the footnotes that they refer to.
func (r *Run) writeRows(out *bytes.Buffer) (notes footnotes) {
	// Left-align the first two columns by hand, because tabwriter aligns all columns the same way.
	names := []string{"result"}
	loads := []string{"load"}
	for i := range r.Results {
		names = append(names, r.Results[i].Name())
		loads = append(loads, shorter.Replace(r.Results[i].Load))
	}
	pad(names)
	pad(loads)

	var table bytes.Buffer
	tw := tabwriter.NewWriter(&table, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintf(tw, "%s\t%s\treq/s\tp50\tp99\tp99.9\tp99.99\tmax ms\tµs CPU\trejected\tquota\t\n", names[0], loads[0])
	for i := range r.Results {
		res := &r.Results[i]
		l := res.Latency
		fmt.Fprintf(tw, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t  %s\n", names[i+1], loads[i+1],
			requestsPerSecond.over(res.Slices), latencyText(res, l.P50), latencyText(res, l.P99), latencyText(res, l.P999),
			latencyText(res, l.P9999), latencyText(res, l.Max), digits(cpuPerRequest.over(res.Slices).median),
			res.Counts.rejected(), res.Exactness, notes.references(res))
	}
	_ = tw.Flush() // writing to memory cannot fail

	for line := range strings.Lines(table.String()) {
		out.WriteString(strings.TrimSpace(line) + "\n")
	}
	return notes
}

// latencyText formats a latency, or a placeholder if there were no responses.
func latencyText(r *Result, ms float64) string {
	if r.Latency.Max == 0 {
		return nothing
	}
	return digits(ms)
}

// writeEnd lists missing peers and failures.
func (r *Run) writeEnd(out *bytes.Buffer) {
	if len(r.Missing) > 0 {
		out.WriteString("\nmissing, not measured:\n")
		for _, m := range r.Missing {
			fmt.Fprintf(out, "  %s: %s\n", m.System, m.Why)
		}
	}

	took := time.Duration(r.Seconds * float64(time.Second)).Round(time.Second)
	failed := r.failed()
	if len(failed) == 0 {
		fmt.Fprintf(out, "\n%s in %v; none failed\n", plural(uint64(len(r.Results)), "result"), took)
		return
	}
	fmt.Fprintf(out, "\n%s in %v; %d FAILED:\n", plural(uint64(len(r.Results)), "result"), took, len(failed))
	for _, res := range failed {
		for _, why := range res.Failed {
			fmt.Fprintf(out, "  %s: %s\n", res.Name(), why)
		}
	}
}

// failed returns the failed results.
func (r *Run) failed() (failed []*Result) {
	for i := range r.Results {
		if len(r.Results[i].Failed) > 0 {
			failed = append(failed, &r.Results[i])
		}
	}
	return failed
}

// notes returns r.Notes plus warnings derived from the measurements.
func (r *Result) notes() []string {
	notes := slices.Clone(r.Notes)
	if n := uint64(len(r.Failovers)); n > 0 {
		notes = append(notes, fmt.Sprintf("failover took %s ms at p50 and %s ms at p99, over %s",
			digits(r.FailoverTime(50)), digits(r.FailoverTime(99)), plural(n, "kill")))
	}

	if r.Loss != nil {
		var largest []string
		for _, g := range r.Loss.Groups {
			largest = append(largest, thousands(g.Most)+" if "+g.Kind)
		}
		notes = append(notes, fmt.Sprintf("the killed node %s; the most units that a caller lost: %s",
			r.Loss.held(), strings.Join(largest, ", ")))
	}

	if r.Lateness != nil && r.Lateness.P99 > r.Latency.P99/10 {
		notes = append(notes, fmt.Sprintf("the load generator was late by %s ms at p99", digits(r.Lateness.P99)))
	}

	for _, c := range []struct {
		n    uint64
		what string
	}{
		{r.Counts.Undecided, "not decided in time (50300)"},
		{r.Counts.Failed, "failed with an error"},
		{r.Counts.Unknown, "without a response"},
		{r.Counts.Unsent, "not sent in time: all connections were busy"},
	} {
		if c.n > 0 {
			notes = append(notes, plural(c.n, "request")+" "+c.what)
		}
	}
	return notes
}

// held says whether the killed node held a bulk lease.
func (l *Loss) held() string {
	switch {
	case l.BulkLeases == nil:
		return "had no metric for bulk leases"
	case *l.BulkLeases == 0:
		return "held no bulk lease"
	}
	return "held " + plural(uint64(*l.BulkLeases), "bulk lease")
}

// footnotes numbers the results' notes, merging duplicates.
type footnotes struct{ texts []string }

// references returns r's footnote references, preceded by FAILED if r failed.
func (f *footnotes) references(r *Result) string {
	var numbers []string
	for _, text := range r.notes() {
		at := slices.Index(f.texts, text)
		if at < 0 {
			f.texts = append(f.texts, text)
			at = len(f.texts) - 1
		}
		numbers = append(numbers, fmt.Sprint(at+1))
	}

	var words []string
	if len(r.Failed) > 0 {
		words = append(words, "FAILED")
	}
	if len(numbers) > 0 {
		words = append(words, "["+strings.Join(numbers, ",")+"]")
	}
	return strings.Join(words, " ")
}

func (f *footnotes) write(out *bytes.Buffer) {
	if len(f.texts) > 0 {
		out.WriteByte('\n')
	}
	for i, text := range f.texts {
		fmt.Fprintf(out, "[%d] %s\n", i+1, text)
	}
}

// pad pads strings to equal width.
func pad(texts []string) {
	width := 0
	for _, t := range texts {
		width = max(width, len([]rune(t)))
	}
	for i, t := range texts {
		texts[i] = fmt.Sprintf("%-*s", width, t)
	}
}

// nothing is the placeholder for a missing value.
const nothing = "-"

// digits formats v with three significant digits, as in 24,100 or 0.124.
func digits(v float64) string {
	switch {
	case math.IsNaN(v) || math.IsInf(v, 0):
		return nothing
	case v < 0:
		return "-" + digits(-v)
	case v == 0:
		return "0"
	}
	v, _ = strconv.ParseFloat(strconv.FormatFloat(v, 'e', 2, 64), 64) // round to three digits
	places := 2 - int(math.Floor(math.Log10(v)))
	if places < 0 {
		return thousands(uint64(v))
	}
	return strconv.FormatFloat(v, 'f', min(places, 6), 64)
}

// plain formats a round number without trailing zeros.
func plain(v float64) string {
	if whole := math.Round(v); whole >= 1000 {
		return thousands(uint64(whole))
	}
	return strconv.FormatFloat(math.Round(v*1e6)/1e6, 'f', -1, 64)
}

// thousands formats n with thousands separators.
func thousands(n uint64) string {
	text := strconv.FormatUint(n, 10)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// percent formats a fraction as a percentage, with extra precision near 0 and 100.
func percent(share float64) string {
	switch p := 100 * share; {
	case math.IsNaN(p) || math.IsInf(p, 0):
		return nothing
	case p == 0:
		return "0 %"
	case p < 0.1:
		return "<0.1 %"
	case p >= 99.95 && p < 100: // don't round up to 100
		return ">99.9 %"
	case p < 10 || (p > 90 && p < 100):
		return fmt.Sprintf("%.1f %%", p)
	default:
		return fmt.Sprintf("%.0f %%", p)
	}
}

// plusMinus formats a fraction as a margin of error.
func plusMinus(share float64) string {
	if share >= 10 {
		return ">±999 %"
	}
	return fmt.Sprintf("±%.0f %%", math.Ceil(max(0, 100*share-1e-9)))
}

// change formats a fraction as a signed percentage.
func change(share float64) string { return fmt.Sprintf("%+.1f %%", 100*share) }

// byteSize formats a size in binary units.
func byteSize(n float64) string {
	if math.IsNaN(n) || math.IsInf(n, 0) {
		return nothing
	}
	s := benchunit.CommonScale([]float64{n}, benchunit.Binary)
	return fmt.Sprintf("%s %sB", digits(n/s.Factor), s.Prefix)
}

// String formats the median ± half the range.
func (s spread) String() string {
	switch {
	case !s.known():
		return nothing
	case len(s.values) == 1:
		return digits(s.median) // a single slice has no range
	}
	return digits(s.median) + " " + plusMinus(s.span()/2)
}

// plural formats n followed by the singular or plural of thing.
func plural(n uint64, thing string) string {
	if n != 1 {
		thing += "s"
	}
	return thousands(n) + " " + thing
}

// rejected formats the percentage of sent requests that were rejected.
func (c Counts) rejected() string { return percent(float64(c.Rejected) / float64(c.Offered-c.Unsent)) }

// String summarizes the check. "exact" means that requests were rejected and every decision was correct, and
// "not reached" means that none were rejected. "not over" means that the windows could not be distinguished.
func (e *Exactness) String() string {
	if e == nil {
		return nothing
	}

	var wrong []string
	for _, n := range []struct {
		what  string
		units uint64
	}{{"OVER", e.Over}, {"LATE", e.Late}, {"EARLY", e.Early}} {
		if n.units > 0 {
			wrong = append(wrong, n.what+" "+thousands(n.units))
		}
	}

	switch {
	case len(wrong) > 0:
		return strings.Join(wrong, ", ")
	case e.Windows == 0:
		return "not over"
	case e.Used == 0:
		return "not reached"
	}
	return "exact, " + plural(uint64(e.Windows), "window")
}
