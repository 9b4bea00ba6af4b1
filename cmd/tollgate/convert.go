package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/kong"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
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
	var force, strict, requireHTTPS bool
	var overrides documentFlags
	cmd := &cobra.Command{
		Use:   "convert FILE...",
		Short: "Convert TOAST documents or a Kong file",
		Long: "Convert configuration into a directory for `tollgate apply`, with a report of what behaves differently. " +
			"No node is needed.\n\n" +
			"TOAST documents and products become one tollgate.yaml, " +
			"next to their OpenAPI documents without the gateway extension.\n\n" +
			"Kong's declarative file becomes a native file per API, a product, and a CSV file with the consumers and the SHA-256\n" +
			"of their keys. A URL that can't be served as Kong serves it responds with HTTP 503, " +
			"and the report says how to fix it.\n" +
			"The exit status is 1 if no route could be converted.",
		Example: "  tollgate convert shop.json partners.yaml --output apis/ && tollgate apply -f apis\n" +
			"  tollgate convert kong.yaml --host api.shop.example --output apis/ && tollgate apply -f apis",
		Args: func(cmd *cobra.Command, args []string) error { return cli.Takes("FILE")(cmd, args[:min(1, len(args))]) },
		RunE: func(_ *cobra.Command, args []string) error {
			if output == "" {
				return cli.Usagef("--output is required; set it to the directory for the converted files")
			}
			for _, h := range opts.Hosts {
				if strings.ContainsAny(h, "/: *") || h == "" || net.ParseIP(h) != nil {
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
			return a.convertKong(args[0], text, opts, output, force, strict)
		},
	}

	flags := cmd.Flags()
	flags.StringVarP(&output, "output", "o", "", "`DIR` for the converted files and the report; created if necessary")
	flags.StringArrayVar(&opts.Hosts, "host", nil,
		"`HOST` for Kong routes that have no hosts (default every host); can be repeated")
	flags.StringArrayVar(&opts.Origins, "origin", nil,
		"`ORIGIN` to allow instead of * or a regular expression in Kong's cors plugin, such as https://app.example; can be repeated")
	flags.StringVar(&opts.Product, "product", "customers", "`NAME` of the product for Kong's consumers")
	flags.StringArrayVar(&opts.Without, "without", nil, "Kong `PLUGIN` to ignore; can be repeated")
	flags.BoolVar(&strict, "strict", false, "exit with status 1 if a Kong route is closed or a consumer loses access")
	flags.BoolVar(&force, "force", false, "overwrite files in the output directory")
	flags.BoolVar(&requireHTTPS, "require-https", false,
		"the nodes run with --require-https, so write httpsOnly for documents that list only https")
	overrides.add(cmd)
	return cmd
}

func (a *app) convertKong(name string, text []byte, opts kong.Options, output string, force, strict bool) error {
	if fault := reader.KeyFault(opts.Product, "name"); fault != "" {
		return cli.Usagef("invalid --product %s: %s", cli.Cell(opts.Product), fault)
	}
	result, err := kong.Convert(text, opts)
	if err != nil {
		return fmt.Errorf("%s %w", name, err)
	}

	var removed []string
	if force {
		if removed, err = removeStale(output, result.Files); err != nil {
			return err
		}
	}
	if err := writeConverted(output, result.Files, result.Report, force); err != nil {
		return err
	}

	var out strings.Builder
	fmt.Fprintf(&out, "%s\n%s: %s, %s. The report is in %s.\n", result.Report, cli.Cell(output),
		cli.Plural(result.APIs, "API"), cli.Plural(result.Consumers, "consumer"), reportFile)
	for _, name := range removed {
		fmt.Fprintf(&out, "If you applied the earlier conversion, first run: tollgate delete %s\n", cli.Cell(name))
	}
	if result.APIs > 0 {
		fmt.Fprintf(&out, "Next: tollgate apply -f %s\n", output)
	}
	if result.Consumers > 0 {
		fmt.Fprintf(&out, "Then: tollgate consumers import %s %s\n",
			opts.Product, filepath.Join(output, kong.CustomersFile))
	}

	switch err := a.Print([]byte(out.String())); {
	case err != nil:
		return err
	case result.APIs == 0:
		return fmt.Errorf("%s has no route that could be converted", name)
	case strict && result.Closed:
		return errors.New("--strict: some routes are closed, or some consumers lose access; see the report")
	}
	return nil
}

// removeStale removes the files that only an earlier conversion wrote, since they might serve a route that is now
// closed. It returns the names of their APIs and products.
func removeStale(directory string, current []kong.File) (names []string, err error) {
	entries, _ := os.ReadDir(directory) // it may not exist yet
	written := map[string]bool{}
	for _, f := range current {
		written[f.Name] = true
	}

	for _, e := range entries {
		name, isYAML := strings.CutSuffix(e.Name(), ".yaml")
		if !isYAML || written[e.Name()] || !e.Type().IsRegular() {
			continue
		}

		path := filepath.Join(directory, e.Name())
		text, err := os.ReadFile(path)
		if err == nil && bytes.Contains(text, []byte(kong.Marker)) {
			names = append(names, name)
			err = os.Remove(path)
		}
		if err != nil {
			return nil, err
		}
	}
	return names, nil
}

// writeConverted writes the converted files, overwriting existing ones only if force is set. The files are
// private to the owner because specs can contain secrets.
func writeConverted(directory string, files []kong.File, report string, force bool) error {
	files = append(files, kong.File{Name: reportFile, Text: []byte(report)})
	if !force {
		for _, f := range files {
			if _, err := os.Lstat(filepath.Join(directory, f.Name)); !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("%s already exists; choose another directory, or overwrite it with --force",
					filepath.Join(directory, f.Name))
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
