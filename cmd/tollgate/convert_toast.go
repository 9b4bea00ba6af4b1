package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/kong"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/assembly"
	"github.com/tollgate/tollgate/store/config/convert"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/reader"
)

// convertDocuments converts TOAST documents and products into a native file in the output directory.
func (a *app) convertDocuments(files []string, flags *documentFlags, requireHTTPS bool, output string, force bool) error {
	opts := node.ParseOptions()
	opts.Key = flags.key
	opts.Name = flags.name
	opts.Scheme = flags.scheme
	opts.PublicURLs = flags.publicURLs
	opts.Merged = flags.overlays != nil
	opts.KeepPlaceholders = true

	hasOverrides := opts.Key != "" || opts.Name != "" || opts.Merged || opts.PublicURLs != nil || flags.backends != nil
	if len(files) > 1 && hasOverrides {
		return cli.Usagef("--with, --key, --title, --public-url and --backend apply to one document; convert the files one at a time")
	}
	if err := opts.SetBackends(flags.backends); err != nil {
		return cli.Usagef("%v", err)
	}

	var docs []*reader.Document
	for _, file := range files {
		input, err := a.readInput(file)
		if err != nil {
			return err
		}
		if formats.IsNative(input.Text) {
			return fmt.Errorf("%s is already in the native format", display.DocumentName(file))
		}

		document, err := a.mergeWith(input, flags.overlays)
		if err != nil {
			return err
		}
		doc, err := formats.Parse(document.Text, opts)
		if problems, ok := errors.AsType[config.Problems](err); ok {
			return &invalidError{display.DocumentName(file), document.Locate(problems)}
		} else if err != nil {
			return err
		}
		docs = append(docs, doc)
	}

	result, err := convert.Write(docs, convert.Options{RequireHTTPS: requireHTTPS, Check: node.ParseOptions()})
	if err != nil {
		return err
	}
	written := []kong.File{{Name: assembly.DefaultName, Text: result.YAML}}
	for _, f := range result.Specs {
		written = append(written, kong.File(f))
	}
	if err := writeConverted(output, written, result.Report, force); err != nil {
		return err
	}

	specs := cli.Plural(len(result.Specs), "OpenAPI document")
	return a.Print(fmt.Appendf(nil, "%s\n%s: wrote %s and %s. The report is in %s.\nNext: tollgate apply -f %s\n",
		result.Report, cli.Cell(output), assembly.DefaultName, specs, reportFile, output))
}

func (a *app) schemaCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "schema",
		Short:   "Print the JSON Schema of tollgate.yaml",
		Long:    "Print the JSON Schema of tollgate.yaml, which editors use for completion and validation. No running node is needed.",
		Example: "  tollgate schema > tollgate.schema.json",
		Args:    cli.Takes(),
		RunE:    func(*cobra.Command, []string) error { return a.Print(native.Schema()) },
	}
}
