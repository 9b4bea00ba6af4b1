package kong

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/cmd/cli"
)

// section is a part of the report.
type section int

// The sections, in order of their consequences.
const (
	closedURLs section = iota
	lockedOut
	different
	notes
	sections
)

var titles = [sections]string{
	closedURLs: "These URLs now respond with HTTP 503",
	lockedOut:  "These consumers lose access",
	different:  "Behavior that differs from Kong",
	notes:      "Notes",
}

// closure is a reason for responding with HTTP 503.
type closure struct {
	// subject names the route that can't be converted. The reason ends with a remedy.
	subject, reason string
	// fringe is true if only unusual spellings of a route's paths are closed, so that the route itself works.
	fringe bool
}

// set is a list without duplicates.
type set struct {
	items []string
	seen  map[string]bool
}

func (s *set) add(items ...string) {
	for _, item := range items {
		if s.seen == nil {
			s.seen = map[string]bool{}
		}
		if item != "" && !s.seen[item] {
			s.seen[item] = true
			s.items = append(s.items, item)
		}
	}
}

// maxShown is the number of items after which a list is abbreviated.
const maxShown = 12

func (s *set) String() string {
	if n := len(s.items) - maxShown; n > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(s.items[:maxShown], ", "), n)
	}
	return strings.Join(s.items, ", ")
}

// entry is a message, together with everything that it applies to.
type entry struct {
	text string
	// excess names the working routes that lose some of these URLs.
	subjects, urls, excess set
}

// report collects messages, and says each of them once.
type report struct {
	entries [sections][]*entry
	byText  map[string]*entry
}

func newReport() *report { return &report{byText: map[string]*entry{}} }

// add records a message about a subject, which may be empty.
func (r *report) add(s section, subject, format string, args ...any) *entry {
	text := fmt.Sprintf(format, args...)
	e := r.byText[text]
	if e == nil {
		e = &entry{text: text}
		r.byText[text] = e
		r.entries[s] = append(r.entries[s], e)
	}
	e.subjects.add(subject)
	return e
}

// close records that a URL responds with HTTP 503.
func (r *report) close(c *closure, url string, excess []string) {
	s := closedURLs
	if c.fringe {
		s = different
	}
	e := r.add(s, c.subject, "%s", c.reason)
	e.urls.add(url)
	e.excess.add(excess...)
}

func (r *report) String() string {
	var lines []string
	for s, entries := range r.entries {
		if len(entries) == 0 {
			continue
		}

		lines = append(lines, titles[s]+":")
		for _, e := range entries {
			lines = e.appendLines(lines, section(s))
		}
		lines = append(lines, "")
	}
	return strings.Join(mapped(lines, printable), "\n")
}

// appendLines formats an entry for a section.
func (e *entry) appendLines(lines []string, s section) []string {
	text := e.text + "."
	if len(e.subjects.items) > 0 {
		text = e.subjects.String() + ": " + text
	}

	if s == closedURLs { // list every URL, since this is the section to act on
		for _, url := range slices.Sorted(slices.Values(e.urls.items)) {
			lines = append(lines, "- "+url)
		}
		lines = append(lines, "    "+text)
	} else {
		lines = append(lines, "- "+text)
		if len(e.urls.items) > 0 {
			lines = append(lines, "    This affects "+e.urls.String())
		}
	}

	if len(e.excess.items) > 0 {
		lines = append(lines, "    Because the URLs can't be separated exactly, this also closes some of "+e.excess.String()+".")
	}
	return lines
}

// printable escapes control characters, so that a name in the Kong file can't forge lines or drive the terminal.
func printable(text string) string {
	if text == "" {
		return ""
	}
	return cli.Cell(text)
}

// merge appends another report's entries.
func (r *report) merge(other *report) {
	for s := range r.entries {
		r.entries[s] = append(r.entries[s], other.entries[s]...)
	}
}
