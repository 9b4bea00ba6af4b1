package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/overlay"
	"github.com/tollgate/tollgate/store/config/reader"
)

// verdict is the output of `tollgate validate --json`.
type verdict struct {
	Valid bool `json:"valid"`
	// Key and Name are empty if the spec is invalid.
	Key      string           `json:"key"`
	Name     string           `json:"name"`
	Errors   overlay.Problems `json:"errors"`
	Warnings overlay.Problems `json:"warnings"`
}

func (a *app) validateCommand() *cobra.Command {
	var asJSON bool
	var beside documentFlags
	cmd := &cobra.Command{
		Use:   "validate FILE|-",
		Short: "Check a Swagger or OpenAPI document without a node",
		Args:  cli.Takes("FILE|-"),
		RunE: func(_ *cobra.Command, args []string) error {
			document, doc, err := a.parse(args[0], &beside)
			var invalid *invalidError
			if err != nil && !errors.As(err, &invalid) {
				return err
			}
			if asJSON {
				return errors.Join(err, a.printVerdict(document, doc, invalid))
			}
			if err != nil {
				return err
			}
			a.warn(doc.Warnings, document)
			return a.Print([]byte(describe(args[0], doc)))
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON, for scripts")
	beside.add(cmd)
	return cmd
}

// parse parses a spec the way a node would. It returns an *invalidError if validation fails.
func (a *app) parse(file string, beside *documentFlags) (*overlay.Document, *reader.Document, error) {
	document, err := a.readWith(file, beside.with)
	if err != nil {
		return nil, nil, err
	}
	opts := node.ParseOptions()
	opts.Key, opts.Name, opts.Scheme = beside.key, beside.name, beside.scheme
	opts.PublicURLs, opts.Beside = beside.publicURLs, beside.with != nil
	var doc *reader.Document
	if err = opts.GiveServers(beside.backends); err == nil {
		doc, err = formats.Parse(document.Text, opts)
	}
	var problems config.Problems
	if errors.As(err, &problems) {
		err = &invalidError{documentName(file), document.Locate(problems)}
	}
	return document, doc, err
}

func (a *app) printVerdict(document *overlay.Document, doc *reader.Document, invalid *invalidError) error {
	v := verdict{Valid: doc != nil, Errors: overlay.Problems{}, Warnings: overlay.Problems{}}
	if invalid != nil {
		v.Errors = invalid.problems
	}
	if doc != nil {
		v.Key, v.Name = doc.Domain.Key, doc.Domain.Name
		v.Warnings = append(v.Warnings, document.Locate(doc.Warnings)...)
	}
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return a.Print(cli.Line(b))
}

// describe summarizes a valid spec.
func describe(file string, doc *reader.Document) string {
	d := doc.Domain
	if d.Product != nil {
		return fmt.Sprintf("%s is valid: product %s (%s) with %s and %s\n", documentName(file), cli.Cell(d.Key), cli.Cell(d.Name),
			cli.Plural(len(d.Product.APIs), "API"), cli.Plural(len(d.AllLimits()), "quota condition"))
	}
	return fmt.Sprintf("%s is valid: domain %s (%s) with %s and %s\n", documentName(file), cli.Cell(d.Key), cli.Cell(d.Name),
		cli.Plural(len(d.Endpoints), "endpoint"), cli.Plural(len(d.AllLimits()), "quota condition")) + exampleLine(d.Example())
}

func documentName(file string) string {
	if file == "-" {
		return "the document"
	}
	return file
}

// readDocument reads a file, or standard input for "-". If it is too large, the error gives its actual size.
func (a *app) readDocument(file string) ([]byte, error) { return readDocument(file, a.Stdin) }

func readDocument(file string, in io.Reader) ([]byte, error) {
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		in = f
	}
	raw, err := io.ReadAll(io.LimitReader(in, config.MaxDocumentBytes+1))
	more := int64(0)
	if err == nil && len(raw) > config.MaxDocumentBytes {
		more, err = io.Copy(io.Discard, in)
	}
	switch {
	case err != nil && file != "-":
		return nil, err // already includes the file name
	case err != nil:
		return nil, fmt.Errorf("read the document: %w", err)
	}
	if size := int64(len(raw)) + more; size > config.MaxDocumentBytes {
		return nil, fmt.Errorf("%s has %d bytes, at most %d (%d MiB) are allowed", documentName(file), size, config.MaxDocumentBytes, config.MaxDocumentBytes>>20)
	}
	return raw, nil
}

// addWith adds --with.
func addWith(flags *pflag.FlagSet, into *[]string) {
	flags.StringArrayVar(into, "with", nil, "`FILE` that adds plugins to the document, or an OpenAPI Overlay; repeat the flag for more")
}

// readWith reads a spec and merges its overlay files into it.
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

// warnOfUnused warns if there is an overlay file that `tollgate apply` would use, but that was not passed to
// this command. Without the overlay, the API would lose its plugins.
func (a *app) warnOfUnused(file string, with []string) {
	if file == "" || file == "-" || with != nil {
		return
	}
	for _, gateway := range gatewayFiles(file) {
		fmt.Fprintf(a.Stderr, "warning: %s stands beside the document and is not used: add --with %s\n", cli.Cell(gateway), cli.Cell(gateway))
	}
}

// fileNames returns the source file names to record with a revision. Absolute paths are reduced to their base
// names, since local directories mean nothing to other users.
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

// invalidError lists the validation errors in a spec and its overlays.
type invalidError struct {
	files    string
	problems overlay.Problems
}

func (e *invalidError) Error() string {
	return fmt.Sprintf("%s is not valid: %s%s", e.files, cli.Plural(len(e.problems), "problem"), placedLines(e.problems))
}

// placedLines formats one problem per line.
func placedLines(problems overlay.Problems) string {
	var b strings.Builder
	for _, p := range problems {
		b.WriteString("\n" + cli.Cell(p.String()))
	}
	return b.String()
}

// located attaches a spec to a node's error, so that its problems show file names and line numbers.
func located(err error, document *overlay.Document) error {
	var rejected *rejectedError
	if errors.As(err, &rejected) {
		rejected.document = document
	}
	return err
}

// placed adds file names and line numbers to problems, if the spec is known.
func placed(problems []config.Problem, document *overlay.Document) (list overlay.Problems) {
	if document != nil {
		return document.Locate(problems)
	}
	for _, p := range problems {
		list = append(list, overlay.Problem{Problem: p})
	}
	return list
}
