package main

import (
	"errors"
	"os"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/rollout"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/config/overlay"
	"github.com/tollgate/tollgate/store/config/reader"
)

// This file implements validate for a directory or several files, which it reads as apply would.

// isOneFile reports whether the arguments name a single file, or standard input.
func isOneFile(paths []string) bool {
	info, err := os.Stat(paths[0])
	return len(paths) == 1 && (paths[0] == "-" || err != nil || !info.IsDir())
}

// parseFiles parses the config files at several paths, and checks that they can be deployed together. It returns an
// *invalidError with the problems of all files if validation fails.
func (a *app) parseFiles(paths []string, recursive bool, flags *documentFlags) (list []parsed, err error) {
	switch {
	case slices.Contains(paths, "-"):
		return nil, cli.Usagef("- reads standard input, and cannot be combined with other files")
	case len(flags.query()) > 0 || flags.with != nil:
		return nil, cli.Usagef("--with and the flags that override a setting work only on a single file")
	}
	ap := &applyRun{app: a}
	read, err := ap.readPaths("", paths, recursive, false)
	if err != nil {
		return nil, err
	}
	invalid := &invalidError{files: "the configuration in " + strings.Join(paths, ", ")}
	for _, err := range read.wrong {
		invalid.add(err)
	}
	files := map[string]string{}
	var plans []*plannedChange
	for _, p := range read.documents {
		doc, err := (&documentFlags{with: p.With}).parse(p.document)
		if problems, ok := errors.AsType[config.Problems](err); ok {
			invalid.add(p.document.Locate(problems))
			continue
		} else if err != nil {
			return nil, err
		}
		key := doc.API.Key
		if earlier := files[key]; earlier != "" {
			invalid.addTo(p.File, ap.declaredTwice(key, p.File, earlier))
			continue
		}
		files[key], p.publicURLs = p.File, doc.API.PublicURLStrings()
		list, plans = append(list, parsed{doc, p.document, p.File}), append(plans, p)
	}
	for _, err := range sharedURLs(plans) {
		invalid.add(err)
	}
	invalid.problems = append(invalid.problems, conflicts(list)...)
	if len(invalid.problems) > 0 {
		return nil, invalid
	}
	return list, nil
}

// conflicts returns the problems of the native APIs whose URLs or names collide with another API in the list, and
// of the products that count the cost of its APIs in the wrong unit.
func conflicts(list []parsed) (found overlay.Problems) {
	changes, docs := make([]rollout.Change, len(list)), make([]*reader.Document, len(list))
	for i, p := range list {
		d := p.API
		docs[i] = p.Document
		changes[i] = rollout.Change{Key: d.Key, URLs: d.PublicURLStrings(), OnlyURLs: d.OnlyPublicURLs, Product: d.Product != nil, Native: p.Native}
	}
	for i, problems := range rollout.Conflicts(changes, nil) {
		found = append(found, list[i].from.Locate(problems)...)
	}
	for i, report := range new(currency.Index).Check(docs, nil, nil) {
		found = append(found, list[i].from.Locate(report.Problems)...)
	}
	return found
}

// add adds the problems in an error. An error that has no location in a file becomes a single problem.
func (e *invalidError) add(err error) {
	problems, located := errors.AsType[overlay.Problems](err)
	if !located {
		problems = overlay.Problems{{Problem: config.Problem{Path: "$", Message: err.Error()}}}
	}
	e.problems = append(e.problems, problems...)
}

// addTo adds an error that concerns a whole file, and that begins with the file's name.
func (e *invalidError) addTo(file string, err error) {
	message := strings.TrimPrefix(err.Error(), file+": ")
	e.problems = append(e.problems, overlay.Problem{File: file, Problem: config.Problem{Path: "$", Message: message}})
}
