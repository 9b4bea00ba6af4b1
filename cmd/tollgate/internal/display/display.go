// Package display formats the output that several commands share: problems, warnings, diffs and the nodes that have
// yet to confirm a change.
package display

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/overlay"
)

// DocumentName returns a file's name for messages. Standard input is "-" or has no name.
func DocumentName(file string) string {
	if file == "-" || file == "" {
		return "the document"
	}
	return file
}

// Locate adds file names and line numbers to problems, if the spec is known.
func Locate(problems []config.Problem, document *overlay.Document) (list overlay.Problems) {
	if document != nil {
		return document.Locate(problems)
	}
	for _, p := range problems {
		list = append(list, overlay.Problem{Problem: p})
	}
	return list
}

// ProblemLines formats one problem per line.
func ProblemLines(problems overlay.Problems) string {
	var b strings.Builder
	for _, p := range problems {
		b.WriteString("\n" + cli.Cell(p.String()))
	}
	return b.String()
}

// Warnings prints warnings to stderr, keeping stdout for results. The document is the spec that the warnings refer
// to, if known.
func Warnings(stderr io.Writer, warnings []config.Problem, document *overlay.Document) {
	for _, p := range Locate(warnings, document) {
		fmt.Fprintf(stderr, "warning: %s\n", cli.Cell(p.String()))
	}
}

// ConsumerWarnings prints warnings without their JSON paths, which refer to a request that the user never saw.
func ConsumerWarnings(stderr io.Writer, warnings []config.Problem) {
	for _, w := range warnings {
		if flag := ConsumerFlag(w.Path); flag != "" {
			w.Message = flag + ": " + w.Message
		} else if strings.HasPrefix(w.Message, "has no effect") { // an import's plan column
			w.Message = "the plan " + w.Message
		}
		fmt.Fprintf(stderr, "warning: %s\n", cli.Cell(w.Message))
	}
}

// ConsumerFlag returns the flag of `consumers put` that sets the field at a JSON path, or "" if there is none.
func ConsumerFlag(path string) string {
	if label, ok := strings.CutPrefix(path, "$.labels"); ok {
		return strings.TrimSpace("--label " + strings.Trim(label, ".[]'"))
	}
	return map[string]string{"$.name": "--name", "$.plan": "--plan", "$.claimValue": "--claim-value"}[path]
}

// ExampleLine formats a sample request and its backend URL. Seeing them at import time makes a duplicated or
// missing path prefix obvious.
func ExampleLine(example string) string {
	if example == "" {
		return ""
	}
	return "  " + cli.Cell(example) + "\n"
}

// NotYetOn formats the list of nodes that have not confirmed a change.
func NotYetOn(pending []string) string {
	if len(pending) == 0 {
		return ""
	}
	names := make([]string, len(pending))
	for i, id := range pending {
		names[i] = cli.Cell(id)
	}
	return ", but not yet on " + strings.Join(names, ", ")
}

// WriteDiff writes one line per change.
func WriteDiff(d *api.Diff, out *bytes.Buffer) {
	for _, c := range d.Changes {
		WriteChange(c, out)
	}
}

// WriteChange writes one line of a diff.
func WriteChange(c api.Change, out *bytes.Buffer) {
	path := cli.Cell(c.Path)
	draft := diffValue(c.Draft)
	live := diffValue(c.Deployed)

	switch {
	case c.Deployed == nil:
		fmt.Fprintf(out, "+ %s: %s\n", path, draft)
	case c.Draft == nil:
		fmt.Fprintf(out, "- %s: %s\n", path, live)
	case isMask(c.Draft) && isMask(c.Deployed):
		fmt.Fprintf(out, "~ %s: secret changed\n", path)
	default:
		fmt.Fprintf(out, "~ %s: %s -> %s\n", path, live, draft)
	}
}

func isMask(value json.RawMessage) bool { return string(value) == `"`+config.SecretPlaceholder+`"` }

// maxDiffValue is the number of characters at which a diff truncates a value.
const maxDiffValue = 200

// diffValue formats a value on one line, truncating it if necessary.
func diffValue(value json.RawMessage) string {
	text := []rune(string(value))
	if len(text) <= maxDiffValue {
		return cli.Cell(string(text))
	}
	return strings.TrimRight(cli.Cell(string(text[:maxDiffValue])), " ") + "…"
}
