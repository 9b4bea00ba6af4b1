package main

import (
	"bytes"
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/node/admin/api"
)

func (a *app) revisionsCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "revisions API [REVISION]",
		Short: "List an API's revisions, or print one",
		Long: "List an API's saved revisions, latest first, with the author, time and note of each. With REVISION, print that\n" +
			"revision's configuration. To compare revisions, use `tollgate diff API --from N`; to redeploy one, use\n" +
			"`tollgate rollback API N`.",
		Args: cli.Takes("API", "[REVISION]"),
		RunE: func(cmd *cobra.Command, args []string) error {
			rq := api.Request{Method: http.MethodGet, Path: api.RevisionsPath(args[0])}
			if len(args) == 1 {
				return a.call(cmd, &f, rq, showRevisions)
			}

			rq.Path += "/" + url.PathEscape(args[1])
			if !f.json {
				rq.Accept = api.AcceptAsItCame
			}
			return a.call(cmd, &f, rq, func(response []byte, out *bytes.Buffer) error {
				_, err := out.Write(cli.Line(response))
				return err
			})
		},
	}

	f.add(cmd)
	return cmd
}

func showRevisions(response []byte, out *bytes.Buffer) error {
	var list []api.Revision
	if err := client.Decode(response, &list); err != nil {
		return err
	}

	rows := make([][]string, len(list))
	titles := "REVISION|LIVE|SAVED|BY|NOTE"
	fromFiles := slices.ContainsFunc(list, func(r api.Revision) bool { return r.Files != nil })
	if fromFiles {
		titles += "|FILES"
	}

	for i, r := range list {
		live := ""
		if r.Deployed {
			live = "live"
		}
		rows[i] = []string{strconv.FormatUint(r.Revision, 10), live, r.At, r.Name, r.Note}
		if fromFiles {
			rows[i] = append(rows[i], strings.Join(r.Files, ", "))
		}
	}
	return cli.Table(out, titles, rows)
}

func (a *app) rollbackCommand() *cobra.Command {
	var f clientFlags
	var ifMatch string
	cmd := &cobra.Command{
		Use:   "rollback API REVISION",
		Short: "Redeploy an earlier revision of an API",
		Long: "Redeploy an earlier revision of an API to all nodes. The draft is left unchanged, so the next `tollgate\n" +
			"deploy` undoes the rollback. If --admin-url lists several regions, REVISION refers to the first, and the\n" +
			"others roll back to their revision with the same configuration.",
		Example: "  tollgate rollback shop 7",
		Args:    cli.Takes("API", "REVISION"),
		RunE: func(cmd *cobra.Command, args []string) error {
			revision, err := strconv.ParseUint(args[1], 10, 64)
			if err != nil || revision == 0 {
				return cli.Usagef("invalid revision %s: must be a positive integer; run `tollgate revisions %s` for a list",
					cli.Cell(args[1]), cli.Cell(args[0]))
			}
			return a.rollBack(cmd, &f, args[0], revision, ifMatch)
		},
	}

	f.add(cmd)
	addIfMatch(cmd, &ifMatch)
	return cmd
}

func (a *app) auditCommand() *cobra.Command {
	var f clientFlags
	var limit int
	var consumer string
	cmd := &cobra.Command{
		Use:   "audit",
		Short: "Show the audit log, latest change first",
		Args:  cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			query := url.Values{"limit": {strconv.Itoa(limit)}}
			if consumer != "" {
				query.Set("consumer", consumer)
			}

			rq := api.Request{Method: http.MethodGet, Path: api.AuditPath, Query: query}
			return a.call(cmd, &f, rq, func(response []byte, out *bytes.Buffer) error {
				return showAudit(response, out, consumer)
			})
		},
	}

	f.add(cmd)
	cmd.Flags().IntVar(&limit, "limit", 50, "show the latest `N` changes, up to 10000")
	cmd.Flags().StringVar(&consumer, "consumer", "", "only show changes to the consumer with this `ID`, or PRODUCT/ID")
	return cmd
}

// auditDetail describes an entry's details, top-up and changes on one line.
func auditDetail(e api.AuditEntry) string {
	var parts []string
	if e.Detail != "" {
		parts = append(parts, e.Detail)
	}
	if e.TopUpID != "" {
		parts = append(parts, "top-up "+e.TopUpID)
	}
	for _, c := range e.Changes {
		field := strings.Replace(c.Field, ":", " ", 1)
		parts = append(parts, fmt.Sprintf("%s: %s -> %s", field, cmp.Or(c.Old, "(none)"), cmp.Or(c.New, "(none)")))
	}
	return strings.Join(parts, ", ")
}

// showAudit prints the audit log, omitting optional columns that are empty. If the node has filtered the list, consumer
// names the filter.
func showAudit(response []byte, out *bytes.Buffer, consumer string) error {
	var list []api.AuditEntry
	if err := client.Decode(response, &list); err != nil {
		return err
	}
	if len(list) == 0 && consumer != "" {
		fmt.Fprintf(out, "The audit log has no changes to %s.\n", cli.Cell(consumer))
		return nil
	}
	if len(list) == 0 {
		out.WriteString("The audit log is empty.\n")
		return nil
	}

	hasConsumers := slices.ContainsFunc(list, func(e api.AuditEntry) bool { return e.Consumer != "" || e.Key != "" })
	hasLabels := slices.ContainsFunc(list, func(e api.AuditEntry) bool { return e.Label != "" })
	hasAmounts := slices.ContainsFunc(list, func(e api.AuditEntry) bool { return e.Amount != 0 })
	hasDetails := slices.ContainsFunc(list, func(e api.AuditEntry) bool { return auditDetail(e) != "" })

	rows := make([][]string, len(list))
	for i, e := range list {
		revision := ""
		if e.Revision > 0 {
			revision = strconv.FormatUint(e.Revision, 10)
		}
		rows[i] = []string{e.At, e.Name, e.Role, e.Address, e.Action, e.Domain, revision}
		if hasConsumers {
			rows[i] = append(rows[i], e.Consumer, e.Key)
		}
		if hasLabels {
			rows[i] = append(rows[i], e.Label)
		}
		if e.Amount != 0 {
			rows[i] = append(rows[i], formatChange(e.Unit, e.Amount))
		} else if hasAmounts {
			rows[i] = append(rows[i], "")
		}
		if hasDetails {
			rows[i] = append(rows[i], auditDetail(e))
		}
	}

	titles := "AT|NAME|ROLE|ADDRESS|ACTION|OF|REVISION"
	if hasConsumers {
		titles += "|CONSUMER|API KEY"
	}
	if hasLabels {
		titles += "|LABEL"
	}
	if hasAmounts {
		titles += "|AMOUNT"
	}
	if hasDetails {
		titles += "|DETAIL"
	}
	return cli.Table(out, titles, rows)
}

// showRevisionDiff prints the differences between two revisions.
func showRevisionDiff(key string, response []byte, out *bytes.Buffer) error {
	var diff api.RevisionDiff
	if err := client.Decode(response, &diff); err != nil {
		return err
	}

	key = cli.Cell(key)
	if diff.Equal {
		fmt.Fprintf(out, "%s: revision %d is the same as revision %d\n", key, diff.To, diff.From)
		return nil
	}

	fmt.Fprintf(out, "%s: from revision %d to revision %d: %s\n",
		key, diff.From, diff.To, changeCount(len(diff.Changes), diff.Truncated))
	for _, c := range diff.Changes {
		display.WriteChange(api.Change{Path: c.Path, Draft: c.To, Deployed: c.From}, out)
	}
	if diff.Truncated {
		out.WriteString("The list is truncated. To see a full revision, run `tollgate revisions API REVISION`.\n")
	}
	return nil
}

func (a *app) diffCommand() *cobra.Command {
	var f clientFlags
	var from, to uint64
	cmd := &cobra.Command{
		Use:   "diff API",
		Short: "Show what a deploy would change, or compare two revisions",
		Long: "Compare an API's draft with its live revision, or compare two revisions with --from and --to. Lines start with\n" +
			"+ for an added value, - for a removed one, and ~ for a changed one, with the old value first. Secrets are\n" +
			"masked, and long values are truncated unless you use --json. The exit status is 0 even if there are\n" +
			"differences.",
		Args: cli.Takes("API"),
		RunE: func(cmd *cobra.Command, args []string) error {
			query := url.Values{}
			show := showDiff
			for name, revision := range map[string]uint64{"from": from, "to": to} {
				if cmd.Flags().Changed(name) {
					query.Set(name, strconv.FormatUint(revision, 10))
					show = showRevisionDiff
				}
			}

			rq := api.Request{Method: http.MethodGet, Path: api.DiffPath(args[0]), Query: query}
			return a.call(cmd, &f, rq, func(response []byte, out *bytes.Buffer) error {
				return show(args[0], response, out)
			})
		},
	}

	f.add(cmd)
	cmd.Flags().Uint64Var(&from, "from", 0, "the old `REVISION` (default: the live one)")
	cmd.Flags().Uint64Var(&to, "to", 0, "the new `REVISION` (default: the draft)")
	return cmd
}

func showDiff(key string, response []byte, out *bytes.Buffer) error {
	var diff api.Diff
	if err := client.Decode(response, &diff); err != nil {
		return err
	}

	key = cli.Cell(key)
	switch {
	case diff.DeployedRevision == nil:
		fmt.Fprintf(out, "%s: nothing is live yet; run `tollgate deploy %s` to deploy the draft (revision %d)\n",
			key, key, diff.DraftRevision)
		return nil
	case diff.Equal:
		fmt.Fprintf(out, "%s: the draft (revision %d) is the same as live revision %d\n",
			key, diff.DraftRevision, *diff.DeployedRevision)
		return nil
	}

	count := changeCount(len(diff.Changes), diff.Truncated)
	fmt.Fprintf(out, "%s: from live revision %d to the draft (revision %d): %s\n",
		key, *diff.DeployedRevision, diff.DraftRevision, count)
	display.WriteDiff(&diff, out)
	if diff.Truncated {
		out.WriteString("The list is truncated. To see both versions in full, run `tollgate export` with and without --deployed.\n")
	}
	return nil
}

// changeCount formats the number of changes.
func changeCount(n int, truncated bool) string {
	count := cli.Plural(n, "change")
	if truncated {
		count = "more than " + count
	}
	return count
}
