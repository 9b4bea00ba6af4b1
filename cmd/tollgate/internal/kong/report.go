package kong

import (
	"fmt"
	"slices"
	"strings"
)

// kind is a part of the report.
type kind int

// The parts of the report, in their order.
const (
	rejected kind = iota
	missing
	differs
	settings
	same
	kinds
)

var titles = [kinds]string{
	rejected: "Not converted, because more people could get in than before, or requests would go elsewhere",
	missing:  "Left out",
	differs:  "Different from Kong",
	settings: "Settings of the nodes",
	same:     "Converted",
}

// line is a fact about some subjects.
type line struct {
	text     string
	subjects []string
}

// report collects what the conversion tells.
type report [kinds][]line

// add adds a fact about a subject; empty: about the whole file.
func (r *report) add(k kind, subject, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	i := slices.IndexFunc(r[k], func(l line) bool { return l.text == text })
	if i < 0 {
		i = len(r[k])
		r[k] = append(r[k], line{text: text})
	}
	if l := &r[k][i]; subject != "" && !slices.Contains(l.subjects, subject) {
		l.subjects = append(l.subjects, subject)
	}
}

// maxSubjects bounds the subjects that a line names.
const maxSubjects = 12

// String is the report for people.
func (r *report) String() string {
	var b strings.Builder
	for k, lines := range r {
		if len(lines) == 0 {
			continue
		}
		if b.Len() > 0 {
			b.WriteByte('\n')
		}
		fmt.Fprintf(&b, "%s:\n", titles[k])
		for _, l := range lines {
			b.WriteString("- ")
			if n := len(l.subjects); n > 0 {
				b.WriteString(strings.Join(l.subjects[:min(n, maxSubjects)], ", "))
				if n > maxSubjects {
					fmt.Fprintf(&b, " and %d more", n-maxSubjects)
				}
				b.WriteString(": ")
			}
			b.WriteString(l.text + "\n")
		}
	}
	return b.String()
}
