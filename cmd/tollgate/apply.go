package main

import (
	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/apply"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/store/config/assembly"
)

func (a *app) applyCommand() *cobra.Command {
	var f clientFlags
	var path string
	var options apply.Options
	var watch bool
	cmd := &cobra.Command{
		Use:   "apply [-f PATH]",
		Short: "Deploy a config file, or a directory of them",
		Long: "Deploy a config file, or all config files (*.json, *.yaml, *.yml) in a directory, and show what changed.\n" +
			"Without -f, the command applies ./tollgate.yaml, along with any files that it refers to. All changes,\n" +
			"including those of --prune, take effect together or not at all. APIs that are already up to date are left\n" +
			"alone, and a secret written as ******** keeps its stored value.\n\n" +
			"A TOAST document must contain its own name and backend, as the output of `tollgate export` does. A file named\n" +
			"shop.gateway.yaml adds plugins to shop.json or shop.yaml.\n\n" +
			"With --watch, the command keeps running until it is stopped. It reapplies the files whenever they change, and\n" +
			"retries after a failure.",
		Example: "  tollgate apply\n" +
			"  tollgate apply -f apis/ --prune --dry-run\n" +
			"  tollgate apply -f apis/ --strict --note \"$(git rev-parse --short HEAD)\"\n" +
			"  tollgate apply -f apis/ --watch",
		Args: cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if path == "" && !cmd.Flags().Changed("file") { // an empty -f is probably an unset variable
				path = a.defaultFile()
			}
			if path == "" {
				return cli.Usagef("nothing to apply; pass a file or directory with -f, or create ./%s", assembly.DefaultName)
			}

			c, err := a.client(&f)
			if err != nil {
				return err
			}
			options.JSON = f.json
			if !watch {
				return apply.Run(cmd.Context(), a.Process, c, path, options)
			}

			if options.Prune && !options.Yes && !options.DryRun && a.Terminal {
				return cli.Usagef("--watch cannot ask for confirmation before --prune deletes an API; add --yes")
			}
			connect := func() (*client.Client, error) { return a.client(&f) }
			report := func(err error) { a.Complain(cmd, err) }
			apply.Watch(cmd.Context(), a.Process, connect, path, options, report)
			return nil
		},
	}

	f.add(cmd)
	flags := cmd.Flags()
	flags.StringVarP(&path, "file", "f", "",
		"`PATH` to a config file or a directory of them (default ./"+assembly.DefaultName+")")
	flags.BoolVar(&options.Prune, "prune", false,
		"delete APIs and products that are not in the files, including their quotas and consumers")
	flags.BoolVar(&options.Recursive, "recursive", false, "include files in subdirectories")
	flags.BoolVar(&options.Yes, "yes", false, "don't ask for confirmation before deleting")
	flags.BoolVar(&options.DryRun, "dry-run", false, "show the changes without making them")
	flags.StringVar(&options.Note, "note", "", "`TEXT` to record with each new revision, up to 1,000 characters")
	flags.BoolVar(&options.Strict, "strict", false, "treat warnings as errors: change nothing, and exit with 1")
	flags.BoolVar(&watch, "watch", false, "keep running, and reapply the files whenever they change")
	return cmd
}
