package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/assembly"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/overlay"
	"github.com/tollgate/tollgate/store/config/reader"
)

// verdict is the output of `tollgate validate --json`.
type verdict struct {
	// Valid is also false if there are warnings under --strict.
	Valid bool `json:"valid"`
	// Key and Name are empty if the spec is invalid. For a native file, they describe the first entry.
	Key      string           `json:"key"`
	Name     string           `json:"name"`
	Errors   overlay.Problems `json:"errors"`
	Warnings overlay.Problems `json:"warnings"`
	// Entries lists the APIs and products of a valid native file, or of several files.
	Entries []verdictEntry `json:"entries,omitempty"`
}

type verdictEntry struct {
	Key     string `json:"key"`
	Name    string `json:"name"`
	Product bool   `json:"product,omitempty"`
	// Secrets lists the names of the secrets that the API refers to.
	Secrets []string `json:"secrets,omitempty"`
}

func (a *app) validateCommand() *cobra.Command {
	var asJSON, recursive, strict bool
	var beside documentFlags
	cmd := &cobra.Command{
		Use:   "validate [PATH...|-]",
		Short: "Validate config files or an OpenAPI document",
		Long: "Validate a config file, or a Swagger or OpenAPI document, without connecting to a node. Without an argument,\n" +
			"the command checks ./tollgate.yaml. Use - to read from standard input.\n\n" +
			"Given a directory or several files, the command reads them as `tollgate apply` would, and also checks that no\n" +
			"two of them declare the same name or URL.",
		Example: "  tollgate validate\n" +
			"  tollgate validate apis/ --strict",
		Args: func(_ *cobra.Command, args []string) error {
			if slices.Contains(args, "") { // probably an unset variable
				return cli.Usagef("PATH is empty")
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) (err error) {
			if len(args) == 0 {
				args = []string{a.defaultFile()}
				if args[0] == "" {
					return cli.Usagef("nothing to validate; pass a FILE or -, or create ./%s", assembly.DefaultName)
				}
			}
			var list []parsed
			warnings := 0
			if isOneFile(args) {
				list, err = a.parse(args[0], &beside)
				if len(list) == 1 && !list[0].Native {
					warnings = len(unusedOverlays(args[0], beside.with)) // parse has printed these
				}
			} else {
				list, err = a.parseFiles(args, recursive, &beside)
			}
			invalid, isInvalid := errors.AsType[*invalidError](err)
			if err != nil && (!isInvalid || !asJSON) {
				return err
			}
			for _, p := range list {
				warnings += len(p.Warnings)
			}
			if err == nil && strict && warnings > 0 {
				err = strictError(warnings)
			}
			if asJSON {
				return errors.Join(err, a.printVerdict(list, invalid, err == nil))
			}
			var out strings.Builder
			for _, p := range list {
				a.warn(p.Warnings, p.from)
				out.WriteString(describe(p))
			}
			if err != nil {
				return err
			}
			return a.Print([]byte(out.String()))
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the result as JSON")
	cmd.Flags().BoolVar(&recursive, "recursive", false, "include files in subdirectories")
	cmd.Flags().BoolVar(&strict, "strict", false, "treat warnings as errors, and exit with 1")
	beside.add(cmd)
	return cmd
}

// strictError is the error for warnings under --strict.
func strictError(warnings int) error {
	return fmt.Errorf("found %s, and --strict allows none", cli.Plural(warnings, "warning"))
}

// parsed is a valid API or product, and the document that it was read from.
type parsed struct {
	*reader.Document
	from *overlay.Document
	file string
}

// parse parses a file the way a node would. It returns an *invalidError if validation fails.
func (a *app) parse(name string, flags *documentFlags) ([]parsed, error) {
	file, err := a.readInput(name)
	if err != nil {
		return nil, err
	}
	if assembly.Accepts(file.Name, file.Text) {
		return a.parseNative(file, flags)
	}
	document, err := a.mergeWith(file, flags.with)
	if err != nil {
		return nil, err
	}
	doc, err := flags.parse(document)
	var problems config.Problems
	if errors.As(err, &problems) {
		return nil, &invalidError{documentName(name), document.Locate(problems)}
	}
	return []parsed{{doc, document, name}}, err
}

// parseNative parses every entry of a native file, and reports all of their problems together.
func (a *app) parseNative(file overlay.File, flags *documentFlags) (list []parsed, err error) {
	entries, err := a.assemble(file, flags)
	invalid := &invalidError{files: documentName(file.Name)}
	if err != nil && !errors.As(err, &invalid) {
		return nil, err
	}
	for _, e := range entries {
		doc, err := flags.of(e).parse(e.Document)
		var problems config.Problems
		if errors.As(err, &problems) {
			invalid.problems = append(invalid.problems, e.Locate(problems)...)
			continue
		} else if err != nil {
			return nil, err
		}
		list = append(list, parsed{doc, e.Document, file.Name})
	}
	invalid.problems = append(invalid.problems, conflicts(list)...)
	if len(invalid.problems) > 0 {
		return nil, invalid
	}
	return list, nil
}

// parse parses one document with the flags applied to it.
func (f *documentFlags) parse(document *overlay.Document) (*reader.Document, error) {
	opts := node.ParseOptions()
	opts.Key, opts.Name, opts.Scheme = f.key, f.name, f.scheme
	opts.PublicURLs, opts.Beside = f.publicURLs, f.with != nil
	if err := opts.GiveServers(f.backends); err != nil {
		return nil, err
	}
	return formats.Parse(document.Text, opts)
}

func (a *app) printVerdict(list []parsed, invalid *invalidError, valid bool) error {
	v := verdict{Valid: valid, Errors: overlay.Problems{}, Warnings: overlay.Problems{}}
	if invalid != nil {
		v.Errors = invalid.problems
	}
	for i, p := range list {
		if i == 0 {
			v.Key, v.Name = p.API.Key, p.API.Name
		}
		if p.from.IsNative() || len(list) > 1 {
			v.Entries = append(v.Entries, verdictEntry{p.API.Key, p.API.Name, p.API.Product != nil, p.API.Secrets})
		}
		v.Warnings = append(v.Warnings, p.from.Locate(p.Warnings)...)
	}
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return a.Print(cli.Line(b))
}

// describe summarizes a valid spec.
func describe(p parsed) string {
	d, file := p.API, p.file
	if p.from.IsNative() {
		return fmt.Sprintf("%s is valid: %s\n", documentName(file), describeNative(d)) + exampleLine(formats.Example(p.Document)) + secretsLine(d)
	}
	if d.Product != nil {
		return fmt.Sprintf("%s is valid: product %s (%s) with %s and %s\n", documentName(file), cli.Cell(d.Key), cli.Cell(d.Name),
			cli.Plural(len(d.Product.APIs), "API"), cli.Plural(len(d.AllLimits()), "limit"))
	}
	return fmt.Sprintf("%s is valid: API %s (%s) with %s and %s\n", documentName(file), cli.Cell(d.Key), cli.Cell(d.Name),
		cli.Plural(len(d.Endpoints), "route"), cli.Plural(len(d.AllLimits()), "limit")) + exampleLine(d.Example())
}

// secretsLine names the secrets that an API needs. Only a node can tell whether they exist.
func secretsLine(d *config.API) string {
	if d.Secrets == nil {
		return ""
	}
	return "Secrets that must exist when you deploy it: " + strings.Join(d.Secrets, ", ") + "\n"
}

func describeNative(d *config.API) string {
	name, limits := cli.Cell(d.Key), cli.Plural(len(d.AllLimits()), "limit")
	if d.Name != d.Key {
		name += " (" + cli.Cell(d.Name) + ")"
	}
	if d.Product != nil {
		return fmt.Sprintf("product %s with %s and %s", name, cli.Plural(len(d.Product.APIs), "API"), limits)
	}
	return fmt.Sprintf("API %s with %s and %s", name, cli.Plural(len(d.Endpoints), "route"), limits)
}

func documentName(file string) string {
	if file == "-" || file == "" {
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
		return nil, fmt.Errorf("cannot read standard input: %w", err)
	}
	if size := int64(len(raw)) + more; size > config.MaxDocumentBytes {
		return nil, fmt.Errorf("%s is %d bytes, which exceeds the limit of %d (%d MiB)", documentName(file), size, config.MaxDocumentBytes, config.MaxDocumentBytes>>20)
	}
	return raw, nil
}

// addWith adds --with.
func addWith(flags *pflag.FlagSet, into *[]string) {
	flags.StringArrayVar(into, "with", nil, "merge a gateway `FILE` or an OpenAPI Overlay into the OpenAPI document; can be repeated")
}

// mergeWith merges overlay files into a spec.
func (a *app) mergeWith(file overlay.File, with []string) (*overlay.Document, error) {
	a.warnOfUnused(file.Name, with)
	files := []overlay.File{file}
	for _, name := range with {
		if name == "-" {
			return nil, cli.Usagef("--with -: must be a file; only the document can come from standard input")
		}
		beside, err := a.readInput(name)
		if err != nil {
			return nil, err
		}
		files = append(files, beside)
	}
	document, err := overlay.Merge(files[0], files[1:]...)
	var problems overlay.Problems
	if errors.As(err, &problems) {
		return nil, &invalidError{documentName(file.Name) + " with " + strings.Join(with, ", "), problems}
	}
	return document, err
}

// warnOfUnused warns if there is an overlay file that `tollgate apply` would use, but that was not passed to
// this command. Without the overlay, the API would lose its plugins.
func (a *app) warnOfUnused(file string, with []string) {
	for _, gateway := range unusedOverlays(file, with) {
		fmt.Fprintf(a.Stderr, "warning: ignoring %s, which is next to the document; to use it, add --with %s\n", cli.Cell(gateway), cli.Cell(gateway))
	}
}

func unusedOverlays(file string, with []string) []string {
	if file == "" || file == "-" || with != nil {
		return nil
	}
	return gatewayFiles(file)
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
