package main

import (
	"bytes"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/apply"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// rateLimitCommand manages the rate limit service's domains, which are stored like APIs.
func (a *app) rateLimitCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ratelimit",
		Short: "Manage limits for the Envoy rate limit service",
		Long: "Manage the limits that Tollgate enforces for other proxies through Envoy's rate limit service protocol. The\n" +
			"files use the envoyproxy/ratelimit format. To use the revisions, rollback, diff and quota commands on a\n" +
			"domain, pass ratelimit~DOMAIN as the API name.",
		Args: cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}

	cmd.AddCommand(a.rateLimitApplyCommand(), a.rateLimitListCommand(), a.rateLimitShowCommand(),
		a.rateLimitDeleteCommand())
	return cmd
}

func (a *app) rateLimitApplyCommand() *cobra.Command {
	var f clientFlags
	var path string
	options := apply.Options{RateLimits: true}
	cmd := &cobra.Command{
		Use:   "apply -f PATH",
		Short: "Deploy rate limit files",
		Long: "Deploy a rate limit file, or all such files (*.yaml, *.yml, *.json) in a directory, and show what changed. If\n" +
			"any file is invalid, nothing is deployed. Domains that are not in the files keep their limits.",
		Example: "  tollgate ratelimit apply -f limits --dry-run",
		Args:    cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if path == "" {
				return cli.Usagef("-f is required; set it to a rate limit file or a directory of them")
			}

			c, err := a.client(&f)
			if err != nil {
				return err
			}
			options.JSON = f.json
			return apply.Run(cmd.Context(), a.Process, c, path, options)
		},
	}

	f.add(cmd)
	cmd.Flags().StringVarP(&path, "file", "f", "", "`PATH` to a rate limit file or a directory of them")
	cmd.Flags().BoolVar(&options.Recursive, "recursive", false, "include files in subdirectories")
	cmd.Flags().BoolVar(&options.Merge, "merge", false, "combine files that configure the same domain")
	cmd.Flags().BoolVar(&options.DryRun, "dry-run", false, "show the changes without making them")
	return cmd
}

func (a *app) rateLimitListCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the rate limit domains",
		Args:  cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			rq := api.Request{Method: http.MethodGet, Path: api.DomainsPath, Query: url.Values{"ratelimit": {"true"}}}
			return a.call(cmd, &f, rq, func(response []byte, out *bytes.Buffer) error {
				var list []catalog.Summary
				if err := client.Decode(response, &list); err != nil {
					return err
				}
				if len(list) == 0 {
					out.WriteString("There are no limits yet. To add some, run `tollgate ratelimit apply -f PATH`.\n")
					return nil
				}

				rows := make([][]string, len(list))
				for i, summary := range list {
					live := ""
					if summary.DeployedRevision != nil {
						live = strconv.FormatUint(*summary.DeployedRevision, 10)
					}
					rows[i] = []string{summary.Name, live, summary.Key}
				}
				return cli.Table(out, "DOMAIN|REVISION|API", rows)
			})
		},
	}

	f.add(cmd)
	return cmd
}

func (a *app) rateLimitShowCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "show DOMAIN",
		Short: "Print a domain's limits",
		Args:  cli.Takes("DOMAIN"),
		RunE: func(cmd *cobra.Command, args []string) error {
			accept := api.AcceptAsItCame
			if f.json {
				accept = ""
			}

			request := api.Request{
				Method: http.MethodGet,
				Path:   api.DomainPath(config.LimitsKey(args[0])),
				Query:  url.Values{"deployed": {"true"}},
				Accept: accept,
			}
			return a.call(cmd, &f, request, func(response []byte, out *bytes.Buffer) error {
				_, err := out.Write(cli.Line(response))
				return err
			})
		},
	}

	f.add(cmd)
	return cmd
}

func (a *app) rateLimitDeleteCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "delete DOMAIN",
		Short: "Delete a domain's limits and their counters",
		Args:  cli.Takes("DOMAIN"),
		RunE: func(cmd *cobra.Command, args []string) error {
			key := config.LimitsKey(args[0])
			rq := api.Request{Method: http.MethodDelete, Path: api.DomainPath(key), Query: url.Values{"confirm": {key}}}
			return a.callAllRegions(cmd, &f, rq, func(_ []byte, out *bytes.Buffer) error {
				fmt.Fprintf(out, "%s: deleted\n", cli.Cell(args[0]))
				return nil
			})
		},
	}

	f.add(cmd)
	return cmd
}
