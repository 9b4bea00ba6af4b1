package main

import (
	"errors"
	"os"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/apply"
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
	case len(flags.query()) > 0 || flags.overlays != nil:
		return nil, cli.Usagef("--with and the flags that override a setting work only on a single file")
	}

	files, err := apply.Load(a.Process, paths, apply.Options{Recursive: recursive})
	if err != nil {
		return nil, err
	}
	invalid := &invalidError{files: "the configuration in " + strings.Join(paths, ", ")}
	for _, err := range files.Errors {
		invalid.add(err)
	}

	fileByKey := map[string]string{}
	for _, source := range files.Sources {
		sourceFlags := documentFlags{overlays: source.Overlays}
		doc, err := sourceFlags.parse(source.Document)
		if problems, ok := errors.AsType[config.Problems](err); ok {
			invalid.add(source.Document.Locate(problems))
			continue
		} else if err != nil {
			return nil, err
		}

		key := doc.API.Key
		if earlier := fileByKey[key]; earlier != "" {
			invalid.addTo(source.File, apply.DuplicateError(key, source.File, earlier))
			continue
		}
		fileByKey[key] = source.File
		list = append(list, parsed{doc, source.Document, source.File})
	}

	urls := apply.URLIndex{}
	for _, p := range list {
		for _, err := range urls.Add(p.file, p.from, p.API.PublicURLStrings()) {
			invalid.add(err)
		}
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
	changes := make([]rollout.Change, len(list))
	docs := make([]*reader.Document, len(list))
	for i, p := range list {
		api := p.API
		docs[i] = p.Document
		changes[i] = rollout.Change{
			Key:      api.Key,
			URLs:     api.PublicURLStrings(),
			OnlyURLs: api.OnlyPublicURLs,
			Product:  api.Product != nil,
			Native:   p.Native,
		}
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
