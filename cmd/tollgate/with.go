package main

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/overlay"
)

// addWith adds --with.
func addWith(flags *pflag.FlagSet, into *[]string) {
	flags.StringArrayVar(into, "with", nil, "`FILE` that adds plugins to the document, or an OpenAPI Overlay; repeat the flag for more")
}

// readWith reads a document and puts into it what stands in files beside it.
func (a *app) readWith(file string, with []string) (*overlay.Document, error) {
	a.warnOfUnused(file, with)
	var files []overlay.File
	for i, name := range append([]string{file}, with...) {
		if i > 0 && name == "-" {
			return nil, cli.Usagef("--with -: must be a file; only the document can come from standard input")
		}
		text, err := a.readDocument(name)
		if err != nil {
			return nil, err
		}
		if name == "-" {
			name = ""
		}
		files = append(files, overlay.File{Name: name, Text: text})
	}
	document, err := overlay.Merge(files[0], files[1:]...)
	var problems overlay.Problems
	if errors.As(err, &problems) {
		return nil, &invalidError{documentName(file) + " with " + strings.Join(with, ", "), problems}
	}
	return document, err
}

// warnOfUnused tells of a file that apply would add to the document: without it, the API would lose its
// plugins.
func (a *app) warnOfUnused(file string, with []string) {
	if file == "" || file == "-" || with != nil {
		return
	}
	for _, gateway := range gatewayFiles(file) {
		fmt.Fprintf(a.Stderr, "warning: %s stands beside the document and is not used: add --with %s\n", cli.Cell(gateway), cli.Cell(gateway))
	}
}

// fileNames are the names of a document and of the files beside it, for people who look where a domain
// comes from. Folders that only this machine has say nothing to them.
func fileNames(file string, with []string) (names []string) {
	for _, name := range append([]string{file}, with...) {
		if filepath.IsAbs(name) {
			name = filepath.Base(name)
		}
		if name == "-" {
			name = "standard input"
		}
		names = append(names, name)
	}
	return names
}

// invalidError is what is wrong with the files of a document.
type invalidError struct {
	files    string
	problems overlay.Problems
}

func (e *invalidError) Error() string {
	return fmt.Sprintf("%s is not valid: %s%s", e.files, cli.Plural(len(e.problems), "problem"), placedLines(e.problems))
}

// placedLines has a line for each problem.
func placedLines(problems overlay.Problems) string {
	var b strings.Builder
	for _, p := range problems {
		b.WriteString("\n" + cli.Cell(p.String()))
	}
	return b.String()
}

// located has an error of a node name the files and lines that its problems are about.
func located(err error, document *overlay.Document) error {
	var rejected *rejectedError
	if errors.As(err, &rejected) {
		rejected.document = document
	}
	return err
}

// placed are problems with their files and lines, if the document is known.
func placed(problems []catalog.Problem, document *overlay.Document) (list overlay.Problems) {
	if document != nil {
		return document.Locate(problems)
	}
	for _, p := range problems {
		list = append(list, overlay.Problem{Problem: p})
	}
	return list
}
