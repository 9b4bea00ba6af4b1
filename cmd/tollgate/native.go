package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/apply"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/rollout"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/assembly"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/overlay"
	"github.com/tollgate/tollgate/store/config/reader"
)

// This file implements the commands' support for native files, each of which can declare several APIs and products.

// defaultFile returns ./tollgate.yaml if it is native, or "". A file that cannot be read counts as native, so that
// the command reports the cause.
func (a *app) defaultFile() string {
	text, err := apply.ReadFile(assembly.DefaultName, a.Stdin)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return ""
	case err == nil && !formats.IsNative(text):
		fmt.Fprintf(a.Stderr, "note: ignoring ./%s, because its top level must have apis or products, "+
			"and none of openapi, descriptors and product\n", assembly.DefaultName)
		return ""
	}
	return assembly.DefaultName
}

// readInput reads the file that a command was given. Standard input has no name.
func (a *app) readInput(name string) (overlay.File, error) {
	text, err := apply.ReadFile(name, a.Stdin)
	if name == "-" {
		name = ""
	}
	return overlay.File{Name: name, Text: text}, err
}

// assemble splits a native file into its entries, and checks that the flags suit it. After an *invalidError, it
// still returns the entries that could be assembled.
func (a *app) assemble(file overlay.File, flags *documentFlags) ([]assembly.Entry, error) {
	if flags.overlays != nil {
		return nil, cli.Usagef("--with cannot be used with a native file; " +
			"set openapi on the API, and write the settings next to it or under routes")
	}

	assembled, err := assembly.Assemble(file, a.Env, assembly.Directory(filepath.Dir(file.Name)))
	var problems overlay.Problems
	if errors.As(err, &problems) {
		return assembled.Entries, &invalidError{display.DocumentName(file.Name), problems}
	}
	return assembled.Entries, flags.checkOverrides(assembled)
}

// checkOverrides rejects the flags that override an API's settings, unless it is clear which API they mean.
func (f *documentFlags) checkOverrides(file *assembly.File) error {
	apis := file.APIs()
	for _, o := range []struct {
		given      bool
		flag, hint string
	}{
		{f.key != "", "--key", "change the name under apis or products"},
		{f.name != "", "--title", "set title"},
		{f.scheme != "", "--scheme", "set httpsOnly"},
		{f.backends != nil, cmp.Or(f.backendFlag, "--backend"), "set backend"},
		{f.publicURLs != nil, "--public-url", "set urls"},
	} {
		if o.given && apis != 1 {
			return cli.Usagef("%s works only on a file with one API, and this one has %d; %s in the file instead",
				o.flag, apis, o.hint)
		}
	}

	if f.key != "" && len(file.Entries) > 1 {
		return cli.Usagef("--key cannot rename an API in a file that also has products, " +
			"because they refer to it by name; change the name under apis in the file instead")
	}
	return nil
}

// forEntry returns the flags that apply to an entry.
func (f *documentFlags) forEntry(e assembly.Entry) *documentFlags {
	if e.Product {
		return &documentFlags{}
	}
	return f
}

// importEntries imports each entry of a native file, with the query and headers of rq. If there are several, it
// checks all of them in every region before it saves any.
func (a *app) importEntries(
	ctx context.Context, f *clientFlags, entries []assembly.Entry, flags *documentFlags, rq api.Request,
) error {
	if len(entries) > 1 && rq.IfMatch != "" && rq.IfMatch != "*" {
		return cli.Usagef("--if-match works only on a file with one API or product, and this one has %d", len(entries))
	}
	regions, err := a.regionsOf(ctx, f)
	if err != nil {
		return err
	}
	if err := checkIfMatch(regions, rq.IfMatch); err != nil {
		return err
	}

	requests := make([]api.Request, len(entries))
	for i, e := range entries {
		requests[i] = rq
		requests[i].Body = e.Text
		requests[i].Query = flags.forEntry(e).query()
		maps.Copy(requests[i].Query, rq.Query)
	}

	orders := map[string][]int{} // indexes of the entries, by cluster ID
	for _, r := range regions {
		orders[r.ID], err = a.checkEntries(ctx, r, f, entries, requests)
		if err != nil && r.Name != "" {
			return fmt.Errorf("region %s: %w", r.Name, err)
		} else if err != nil {
			return err
		}
	}

	var names []string
	for _, e := range entries {
		names = append(names, e.Name)
	}

	return client.EachRegion(regions, func(r client.Region) error {
		for n, i := range orders[r.ID] {
			if n > 0 && !f.json {
				r.Name = "" // the region's title has been printed
			}
			err := a.callRegion(ctx, r, f, requests[i], func(response *api.Answer, out *bytes.Buffer) error {
				var saved api.Saved
				if err := client.Decode(response.Body, &saved); err != nil {
					return err
				}
				saved.Warnings = apply.WithoutMissingAPIs(saved.Warnings, names)
				a.printSaved(&saved, out, rq.Query.Has("dryRun"), entries[i].Document)
				return nil
			})
			if err != nil {
				return client.WithDocument(err, entries[i].Document)
			}
		}
		return nil
	})
}

// checkEntries makes a dry run of each import, and returns the order in which to make them.
func (a *app) checkEntries(
	ctx context.Context, r client.Region, f *clientFlags, entries []assembly.Entry, requests []api.Request,
) ([]int, error) {
	if len(entries) == 1 {
		return []int{0}, nil
	}

	var errs []error
	changes := make([]rollout.Change, len(entries))
	for i, rq := range requests {
		rq.Query = maps.Clone(rq.Query)
		rq.Query.Set("dryRun", "true")

		var saved api.Saved
		var rejected *client.RejectedError
		response, err := r.Do(ctx, rq)
		if err == nil {
			err = client.Decode(response.Body, &saved)
		}
		switch {
		case errors.As(err, &rejected):
			errs = append(errs, client.WithDocument(err, entries[i].Document))
			if f.json && len(errs) == 1 {
				errs = append(errs, r.PrintJSON(a.Process, rejected.Response.Body))
			}
		case err != nil:
			return nil, err
		}

		changes[i] = rollout.Change{
			Key:      cmp.Or(saved.Key, entries[i].Name),
			URLs:     saved.PublicURLs,
			OnlyURLs: saved.OnlyPublicURLs,
			Product:  entries[i].Product,
			Native:   true,
		}
	}

	var live []catalog.Summary
	if errs == nil && requests[0].Query.Has("deploy") {
		var err error
		if live, err = r.APIs(ctx); err != nil {
			return nil, err
		}
	}
	for i, problems := range rollout.Conflicts(changes, live) {
		if problems != nil {
			errs = append(errs, entries[i].Locate(problems))
		}
	}

	if errs == nil && requests[0].Query.Has("deploy") {
		errs = checkUnits(entries)
	}
	if errs != nil {
		return nil, apply.NothingChanged(errs)
	}
	return rollout.Order(changes, live), nil
}

// checkUnits checks a file's products against its APIs, which a dry run of each entry doesn't see together.
func checkUnits(entries []assembly.Entry) (errs []error) {
	if !slices.ContainsFunc(entries, func(e assembly.Entry) bool { return e.Product }) {
		return nil
	}

	docs := make([]*reader.Document, len(entries))
	for i, e := range entries {
		var err error
		if docs[i], err = formats.Parse(e.Text, reader.Options{KeepPlaceholders: true}); err != nil {
			return nil // it relies on a flag or a later release, so leave the check to the node
		}
	}

	for i, report := range new(currency.Index).Check(docs, nil, nil) {
		if report.Problems != nil {
			errs = append(errs, entries[i].Locate(report.Problems))
		}
	}
	return errs
}
