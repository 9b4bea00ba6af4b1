package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/apply"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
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
	var overrides documentFlags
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
				list, err = a.parse(args[0], &overrides)
				if len(list) == 1 && !list[0].Native {
					warnings = len(unusedOverlays(args[0], overrides.overlays)) // parse has printed these
				}
			} else {
				list, err = a.parseFiles(args, recursive, &overrides)
			}
			invalid, isInvalid := errors.AsType[*invalidError](err)
			if err != nil && (!isInvalid || !asJSON) {
				return err
			}

			for _, p := range list {
				warnings += len(p.Warnings)
			}
			if err == nil && strict && warnings > 0 {
				err = apply.StrictError(warnings)
			}

			if asJSON {
				return errors.Join(err, a.printVerdict(list, invalid, err == nil))
			}
			var out strings.Builder
			for _, p := range list {
				display.Warnings(a.Stderr, p.Warnings, p.from)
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
	overrides.add(cmd)
	return cmd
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

	document, err := a.mergeWith(file, flags.overlays)
	if err != nil {
		return nil, err
	}
	doc, err := flags.parse(document)
	var problems config.Problems
	if errors.As(err, &problems) {
		return nil, &invalidError{display.DocumentName(name), document.Locate(problems)}
	}
	return []parsed{{doc, document, name}}, err
}

// parseNative parses every entry of a native file, and reports all of their problems together.
func (a *app) parseNative(file overlay.File, flags *documentFlags) (list []parsed, err error) {
	entries, err := a.assemble(file, flags)
	invalid := &invalidError{files: display.DocumentName(file.Name)}
	if err != nil && !errors.As(err, &invalid) {
		return nil, err
	}

	for _, e := range entries {
		doc, err := flags.forEntry(e).parse(e.Document)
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
	opts.Key = f.key
	opts.Name = f.name
	opts.Scheme = f.scheme
	opts.PublicURLs = f.publicURLs
	opts.Merged = f.overlays != nil

	if err := opts.SetBackends(f.backends); err != nil {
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
			v.Key = p.API.Key
			v.Name = p.API.Name
		}
		if p.from.IsNative() || len(list) > 1 {
			v.Entries = append(v.Entries, verdictEntry{
				Key:     p.API.Key,
				Name:    p.API.Name,
				Product: p.API.Product != nil,
				Secrets: p.API.Secrets,
			})
		}
		v.Warnings = append(v.Warnings, p.from.Locate(p.Warnings)...)
	}
	return a.PrintJSON(v)
}

// describe summarizes a valid spec.
func describe(p parsed) string {
	file := display.DocumentName(p.file)
	if p.from.IsNative() {
		summary := fmt.Sprintf("%s is valid: %s\n", file, describeNative(p.API))
		return summary + display.ExampleLine(formats.Example(p.Document)) + secretsLine(p.API)
	}

	name := fmt.Sprintf("%s (%s)", cli.Cell(p.API.Key), cli.Cell(p.API.Name))
	limits := cli.Plural(len(p.API.AllLimits()), "limit")
	if product := p.API.Product; product != nil {
		apis := cli.Plural(len(product.APIs), "API")
		return fmt.Sprintf("%s is valid: product %s with %s and %s\n", file, name, apis, limits)
	}

	routes := cli.Plural(len(p.API.Endpoints), "route")
	summary := fmt.Sprintf("%s is valid: API %s with %s and %s\n", file, name, routes, limits)
	return summary + display.ExampleLine(p.API.Example())
}

// secretsLine names the secrets that an API needs. Only a node can tell whether they exist.
func secretsLine(api *config.API) string {
	if api.Secrets == nil {
		return ""
	}
	return "Secrets that must exist when you deploy it: " + strings.Join(api.Secrets, ", ") + "\n"
}

func describeNative(api *config.API) string {
	name := cli.Cell(api.Key)
	limits := cli.Plural(len(api.AllLimits()), "limit")
	if api.Name != api.Key {
		name += " (" + cli.Cell(api.Name) + ")"
	}
	if api.Product != nil {
		return fmt.Sprintf("product %s with %s and %s", name, cli.Plural(len(api.Product.APIs), "API"), limits)
	}
	return fmt.Sprintf("API %s with %s and %s", name, cli.Plural(len(api.Endpoints), "route"), limits)
}

// addWith adds --with.
func addWith(flags *pflag.FlagSet, into *[]string) {
	flags.StringArrayVar(into, "with", nil,
		"merge a gateway `FILE` or an OpenAPI Overlay into the OpenAPI document; can be repeated")
}

// mergeWith merges overlay files into a spec.
func (a *app) mergeWith(file overlay.File, overlays []string) (*overlay.Document, error) {
	a.warnOfUnused(file.Name, overlays)
	files := []overlay.File{file}
	for _, name := range overlays {
		if name == "-" {
			return nil, cli.Usagef("--with -: must be a file; only the document can come from standard input")
		}
		overlayFile, err := a.readInput(name)
		if err != nil {
			return nil, err
		}
		files = append(files, overlayFile)
	}

	document, err := overlay.Merge(files[0], files[1:]...)
	var problems overlay.Problems
	if errors.As(err, &problems) {
		return nil, &invalidError{display.DocumentName(file.Name) + " with " + strings.Join(overlays, ", "), problems}
	}
	return document, err
}

// warnOfUnused warns if there is an overlay file that `tollgate apply` would use, but that was not passed to
// this command. Without the overlay, the API would lose its plugins.
func (a *app) warnOfUnused(file string, overlays []string) {
	for _, unused := range unusedOverlays(file, overlays) {
		fmt.Fprintf(a.Stderr, "warning: ignoring %s, which is next to the document; to use it, add --with %s\n",
			cli.Cell(unused), cli.Cell(unused))
	}
}

func unusedOverlays(file string, overlays []string) []string {
	if file == "" || file == "-" || overlays != nil {
		return nil
	}
	return apply.OverlayFiles(file)
}

// invalidError lists the validation errors in a spec and its overlays.
type invalidError struct {
	files    string
	problems overlay.Problems
}

func (e *invalidError) Error() string {
	return fmt.Sprintf("%s is not valid: %s%s", e.files, cli.Plural(len(e.problems), "problem"), display.ProblemLines(e.problems))
}
