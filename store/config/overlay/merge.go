// Package overlay puts what a gateway adds to an API into the document of the API. Programs generate
// their document at each build, so plugins stand in files of their own beside it.
//
// The package is pure: it reads no files.
package overlay

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// File is a file with the name that messages have. The name is empty for standard input.
type File struct {
	Name string
	Text []byte
}

// sourceFile is a file that was read.
type sourceFile struct {
	*source.File
	name string
	// opened counts the values of this file that have become nodes.
	opened int
}

// Document is a document with what other files have added to it.
type Document struct {
	// Text is what to import: JSON, or the document as it is if nothing was added.
	Text []byte

	file File
	root *node // nil until it is needed
}

// Plain is a document to which nothing is added.
func Plain(document File) *Document { return &Document{Text: document.Text, file: document} }

// Merge adds files to a document, one after the other. Each has the form of the document and only
// what the gateway adds (gateway.go), or is an OpenAPI Overlay (overlay.go). Its error is of type
// Problems: then nothing must be published.
func Merge(document File, beside ...File) (*Document, error) {
	d := Plain(document)
	if len(beside) == 0 {
		return d, nil
	}
	into, err := read(document)
	if err != nil {
		return nil, err
	}
	d.root = root(into)
	if !d.root.isObject() || d.root.field("openapi") == nil && d.root.field("swagger") == nil {
		return nil, d.Locate([]config.Problem{{Path: "$", Message: "has neither openapi nor swagger, so it is no document: name the document first, and this file with --with"}})
	}
	for _, f := range beside {
		from, err := read(f)
		if err != nil {
			return nil, notDocument(err)
		}
		if problems := add(d.root, document.Name, from); problems != nil {
			return nil, problems
		}
	}
	if into.YAML {
		d.keepFormat()
	}
	var b strings.Builder
	b.Grow(d.root.size())
	d.root.write(&b)
	d.Text = []byte(b.String())
	return d, nil
}

// keepFormat notes that the document came as YAML, in which people get it back.
func (d *Document) keepFormat() {
	if ext := d.root.field(source.Extension); ext != nil && ext.isObject() && ext.field("format") == nil {
		format := &node{key: "format", name: `"format"`, from: ext.from, at: ext.at, json: `"yaml"`}
		ext.add(format)
		ext.list, ext.index = append([]*node{format}, ext.list[:len(ext.list)-1]...), nil // it goes first
	}
}

// notDocument has messages about a text ask for a file beside a document, which is no document.
func notDocument(err error) error {
	var problems Problems
	if errors.As(err, &problems) {
		for i := range problems {
			problems[i].Message = strings.Replace(problems[i].Message, source.WantDocument, "a file with plugins in JSON or YAML", 1)
		}
	}
	return err
}

func read(f File) (*sourceFile, error) {
	text, err := source.Read(f.Text)
	if err == nil {
		return &sourceFile{File: text, name: f.Name}, nil
	}
	var problems config.Problems
	if !errors.As(err, &problems) {
		return nil, fmt.Errorf("%s: %w", f.Name, err)
	}
	return nil, Plain(f).Locate(problems)
}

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
