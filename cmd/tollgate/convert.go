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
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/toast"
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
	var force, requireHTTPS bool
	var overrides documentFlags
	cmd := &cobra.Command{
		Use:   "convert FILE...",
		Short: "Convert TOAST documents or a Kong file",
		Long: "Convert configuration into a directory for `tollgate apply`, with a report of what behaves differently. No node is needed.\n\n" +
			"TOAST documents and products become one tollgate.yaml, next to their OpenAPI documents without the gateway extension.\n\n" +
			"Kong's declarative file, as decK writes it, becomes a document per service, a product with the consumers' quotas,\n" +
			"and a CSV file with the consumers and the SHA-256 of their keys.",
		Example: "  tollgate convert shop.json partners.yaml --output apis/ && tollgate apply -f apis\n" +
			"  tollgate convert kong.yaml --host api.shop.example --output apis/ && tollgate apply -f apis",
		Args: func(cmd *cobra.Command, args []string) error { return cli.Takes("FILE")(cmd, args[:min(1, len(args))]) },
		RunE: func(_ *cobra.Command, args []string) error {
			if output == "" {
				return cli.Usagef("--output is required; set it to the directory for the converted files")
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
			if len(args) > 1 || toast.IsDocument(text) || formats.IsNative(text) {
				return a.convertDocuments(args, &overrides, requireHTTPS, output, force)
			}
			result, err := kong.Convert(text, opts)
			if err != nil {
				return fmt.Errorf("%s %w", args[0], err)
			}
			if err := writeConverted(output, result.Files, result.Report, force); err != nil {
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
	flags.StringVarP(&output, "output", "o", "", "`DIR` for the converted files and the report; created if necessary")
	flags.StringArrayVar(&opts.Hosts, "host", nil, "`HOST` for Kong routes that have no hosts; can be repeated")
	flags.StringArrayVar(&opts.Origins, "origin", nil, "`ORIGIN` to allow instead of * in Kong's cors plugin, such as https://app.example; can be repeated")
	flags.StringVar(&opts.Product, "product", "customers", "`NAME` of the product for Kong's consumers")
	flags.StringArrayVar(&opts.Without, "without", nil, "Kong `PLUGIN` to ignore; can be repeated")
	flags.BoolVar(&force, "force", false, "overwrite files in the output directory")
	flags.BoolVar(&requireHTTPS, "require-https", false, "the nodes run with --require-https, so write httpsOnly for documents that list only https")
	overrides.add(cmd)
	return cmd
}

// writeConverted writes the converted files, overwriting existing ones only if force is set. The files are
// private to the owner because specs can contain secrets.
func writeConverted(directory string, files []kong.File, report string, force bool) error {
	files = append(files, kong.File{Name: reportFile, Text: []byte(report)})
	if !force {
		for _, f := range files {
			if _, err := os.Lstat(filepath.Join(directory, f.Name)); !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("%s already exists; choose another directory, or overwrite it with --force", filepath.Join(directory, f.Name))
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
