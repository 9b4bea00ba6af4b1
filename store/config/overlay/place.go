package overlay

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// Problem is one at a line of a file. File is empty if the problem is not about a value of a document.
type Problem struct {
	config.Problem
	File string `json:"file,omitempty"`
	// Line counts from 1; 0 if it is not known.
	Line int `json:"line,omitempty"`
}

// Location is FILE:LINE, which editors and terminals make a link of.
func (p Problem) Location() string {
	if p.Line == 0 {
		return p.File
	}
	return fmt.Sprintf("%s:%d", p.File, p.Line)
}

func (p Problem) String() string {
	if p.File == "" {
		return p.Path + ": " + p.Message
	}
	if p.Path == "$" {
		return p.Location() + ": " + p.Message
	}
	return p.Location() + ": " + p.Path + ": " + p.Message
}

// Problems is everything wrong with the files.
type Problems []Problem

// Error lists the problems, one a line.
func (ps Problems) Error() string {
	lines := make([]string, len(ps))
	for i, p := range ps {
		lines[i] = p.String()
	}
	return strings.Join(lines, "\n")
}

var (
	lineInMessage = regexp.MustCompile(`\bline (\d+)`)
	step          = regexp.MustCompile(`^(?:\.([A-Za-z0-9_]+…?)|\['((?:[^'\\]|\\.)*)'\]|\[(\d+)\])`)
)

// Locate says for each problem of the document which file and line the value came from. If the
// document lacks a value, the place is that of the innermost value around it.
func (d *Document) Locate(problems []config.Problem) Problems {
	located := make(Problems, len(problems))
	for i, p := range problems {
		located[i] = d.locate(p)
	}
	return located
}

func (d *Document) locate(p config.Problem) Problem {
	if d.root == nil {
		d.root = &node{from: &sourceFile{name: d.file.Name}, json: "{}"}
		if from, _ := source.Read(d.file.Text); from != nil {
			d.root = root(&sourceFile{File: from, name: d.file.Name})
		}
	}
	rest, isPath := strings.CutPrefix(p.Path, "$")
	if !isPath { // of the request
		return Problem{Problem: p}
	}
	found := Problem{File: d.root.from.name, Problem: p}
	if line := lineInMessage.FindStringSubmatch(p.Message); p.Path == "$" && line != nil {
		found.Line, _ = strconv.Atoi(line[1]) // digits
		return found
	}
	if d.root.from.File == nil {
		return found
	}
	at := d.root
	for {
		name := step.FindStringSubmatch(rest)
		if name == nil {
			break
		}
		next := at.child(name)
		if next == nil {
			break
		}
		at, rest = next, rest[len(name[0]):]
	}
	found.File, found.Line = at.from.name, at.from.Line(at.at)
	return found
}

// child is the member or item that a step of a path names.
func (n *node) child(step []string) *node {
	if step[3] != "" {
		i, err := strconv.Atoi(step[3])
		if !n.isArray() || err != nil || i >= len(n.parts()) {
			return nil
		}
		return n.parts()[i]
	}
	name := step[1] + strings.NewReplacer(`\'`, `'`, `\\`, `\`).Replace(step[2])
	begin, cut := strings.CutSuffix(name, "…") // long names are cut off
	if found := n.field(name); found != nil || !cut || !n.isObject() {
		return found
	}
	for _, m := range n.parts() {
		if strings.HasPrefix(m.key, begin) {
			return m
		}
	}
	return nil
}
