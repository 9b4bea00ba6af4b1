// Package overlay puts what a gateway adds to an API into the document of the API. Programs generate
// their document at each build, so plugins stand in files of their own beside it.
//
// The package is pure: it reads no files.
package overlay

import (
	"errors"
	"fmt"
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
