package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/kong"
	"github.com/tollgate/tollgate/node"
)

const (
	// maxKongBytes is the maximum size of a Kong config file.
	maxKongBytes = 64 << 20
	// reportFile is the conversion report's name in the output directory.
	reportFile = "report.txt"
)

func (a *app) convertCommand() *cobra.Command {
	var opts kong.Options
	var output string
	var force bool
	cmd := &cobra.Command{
		Use:   "convert FILE",
		Short: "Convert a file of Kong into documents",
		Long: "Convert Kong's declarative file, as decK writes it, into a folder for `tollgate apply`: a document for each service,\n" +
			"a product with the quotas of the consumers, and a CSV file with the consumers and the SHA-256 of their keys. The\n" +
			"report says what is different, and what is not converted. No node is needed.",
		Example: "  tollgate convert kong.yaml --host api.shop.example --output apis/ && tollgate apply -f apis",
		Args:    cli.Takes("FILE"),
		RunE: func(_ *cobra.Command, args []string) error {
			if output == "" {
				return cli.Usagef("--output is missing: the folder for the documents")
			}
			for _, h := range opts.Hosts {
				if strings.ContainsAny(h, "/: *") || h == "" {
					return cli.Usagef("--host %s: must be a host name, such as api.shop.example", cli.Cell(h))
				}
			}
			text, err := node.ReadTextFile(args[0], maxKongBytes)
			if err != nil {
				return err
			}
			result, err := kong.Convert(text, opts)
			if err != nil {
				return fmt.Errorf("%s %w", args[0], err)
			}
			if err := writeConverted(output, result, force); err != nil {
				return err
			}
			var out strings.Builder
			out.WriteString(result.Report)
			fmt.Fprintf(&out, "\n%s: %s, %s. The report is in %s.\n", cli.Cell(output), cli.Plural(result.Documents, "document"), cli.Plural(result.Consumers, "consumer"), reportFile)
			if result.Documents > 0 {
				fmt.Fprintf(&out, "Next: tollgate apply -f %s\n", output)
			}
			if result.Consumers > 0 {
				fmt.Fprintf(&out, "Then: tollgate consumers import %s %s\n", opts.Product, filepath.Join(output, kong.CustomersFile))
			}
			return a.Print([]byte(out.String()))
		},
	}
	flags := cmd.Flags()
	flags.StringVarP(&output, "output", "o", "", "`FOLDER` for the documents and the report; it is created")
	flags.StringArrayVar(&opts.Hosts, "host", nil, "`HOST` at which clients call routes without hosts; repeat the flag for more")
	flags.StringArrayVar(&opts.Origins, "origin", nil, "`ORIGIN` of a website, such as https://app.example, in place of * in cors; repeat the flag for more")
	flags.StringVar(&opts.Product, "product", "customers", "`KEY` of the product with the consumers")
	flags.StringArrayVar(&opts.Without, "without", nil, "leave out this `PLUGIN` of Kong; repeat the flag for more")
	flags.BoolVar(&force, "force", false, "replace files of the folder")
	return cmd
}

// writeConverted writes the converted files, overwriting existing ones only if force is set. The files are
// private to the owner because specs can contain secrets.
func writeConverted(directory string, result *kong.Result, force bool) error {
	files := append(result.Files, kong.File{Name: reportFile, Text: []byte(result.Report)})
	if !force {
		for _, f := range files {
			if _, err := os.Lstat(filepath.Join(directory, f.Name)); !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("%s exists: choose another folder, or replace its files with --force", filepath.Join(directory, f.Name))
			}
		}
	}
	if err := os.MkdirAll(directory, 0o755); err != nil {
		return err
	}
	for _, f := range files {
		if err := os.WriteFile(filepath.Join(directory, f.Name), f.Text, 0o600); err != nil {
			return err
		}
	}
	return nil
}
