package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/overlay"
	"github.com/tollgate/tollgate/store/config/reader"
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
	cmd.AddCommand(a.rateLimitApplyCommand(), a.rateLimitListCommand(), a.rateLimitShowCommand(), a.rateLimitDeleteCommand())
	return cmd
}

func (a *app) rateLimitApplyCommand() *cobra.Command {
	var f clientFlags
	var from string
	var dryRun, recursive, merge bool
	cmd := &cobra.Command{
		Use:   "apply -f PATH",
		Short: "Deploy rate limit files",
		Long: "Deploy a rate limit file, or all such files (*.yaml, *.yml, *.json) in a directory, and show what changed. If\n" +
			"any file is invalid, nothing is deployed. Domains that are not in the files keep their limits.",
		Example: "  tollgate ratelimit apply -f limits --dry-run",
		Args:    cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if from == "" {
				return cli.Usagef("-f is required; set it to a rate limit file or a directory of them")
			}
			c, err := a.client(&f)
			if err != nil {
				return err
			}
			ap := &applyRun{app: a, client: c, ctx: cmd.Context(), quiet: f.json, limits: true, merge: merge}
			all, err := ap.plan(from, recursive, false)
			if err != nil {
				return err
			}
			return all.finish(dryRun)
		},
	}
	f.add(cmd)
	cmd.Flags().StringVarP(&from, "file", "f", "", "`PATH` to a rate limit file or a directory of them")
	cmd.Flags().BoolVar(&recursive, "recursive", false, "include files in subdirectories")
	cmd.Flags().BoolVar(&merge, "merge", false, "combine files that configure the same domain")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the changes without making them")
	return cmd
}

func (a *app) rateLimitListCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the rate limit domains",
		Args:  cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.call(cmd, &f, api.Request{Method: http.MethodGet, Path: api.DomainsPath, Query: url.Values{"ratelimit": {"true"}}}, func(response []byte, out *bytes.Buffer) error {
				var list []catalog.Summary
				if err := read(response, &list); err != nil {
					return err
				}
				if len(list) == 0 {
					out.WriteString("There are no limits yet. To add some, run `tollgate ratelimit apply -f PATH`.\n")
					return nil
				}
				rows := make([][]string, len(list))
				for i, d := range list {
					live := ""
					if d.DeployedRevision != nil {
						live = strconv.FormatUint(*d.DeployedRevision, 10)
					}
					rows[i] = []string{d.Name, live, d.Key}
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
			request := api.Request{Method: http.MethodGet, Path: api.DomainPath(config.LimitsKey(args[0])), Query: url.Values{"deployed": {"true"}}, Accept: accept}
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
			return a.everywhere(cmd, &f, api.Request{Method: http.MethodDelete, Path: api.DomainPath(key), Query: url.Values{"confirm": {key}}}, func(_ []byte, out *bytes.Buffer) error {
				fmt.Fprintf(out, "%s: deleted\n", cli.Cell(args[0]))
				return nil
			})
		},
	}
	f.add(cmd)
	return cmd
}

// checkLimits rejects a file that is not a rate limit configuration, such as an API spec.
func checkLimits(document []byte) error {
	doc, err := formats.Parse(document, reader.Options{New: true})
	if err == nil && doc.API.Limits == nil {
		return errors.New("describes an API, not limits for the rate limit service; deploy it with `tollgate apply`")
	}
	return err
}

// mergeLimits combines files that share a domain.
func mergeLimits(files []*plannedChange) (merged []*plannedChange, wrong []error) {
	type content struct {
		Domain      string            `json:"domain"`
		Descriptors []json.RawMessage `json:"descriptors"`
	}
	byDomain := map[string][]*plannedChange{}
	var names []string
	contents := map[*plannedChange]content{}
	for _, f := range files {
		doc, err := formats.Parse(f.document.Text, reader.Options{New: true})
		var c content
		if err == nil {
			err = json.Unmarshal(doc.JSON, &struct {
				Descriptors *[]json.RawMessage `json:"descriptors"`
			}{&c.Descriptors})
		}
		if err != nil {
			wrong = append(wrong, fmt.Errorf("%s: %w", f.File, err))
			continue
		}
		c.Domain = doc.API.Limits.Domain
		if byDomain[c.Domain] == nil {
			names = append(names, c.Domain)
		}
		byDomain[c.Domain], contents[f] = append(byDomain[c.Domain], f), c
	}
	for _, name := range names {
		of := byDomain[name]
		if len(of) > 1 {
			all := content{Domain: name}
			one := &plannedChange{}
			for i, f := range of {
				all.Descriptors = append(all.Descriptors, contents[f].Descriptors...)
				one.File += f.File
				if i < len(of)-1 {
					one.File += ", "
				}
			}
			text, err := json.Marshal(all)
			if err != nil {
				wrong = append(wrong, fmt.Errorf("%s: %w", one.File, err))
				continue
			}
			one.document = overlay.Plain(overlay.File{Name: one.File, Text: text})
			of = []*plannedChange{one}
		}
		merged = append(merged, of...)
	}
	return merged, wrong
}
