package main

import (
	"bytes"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/node/admin/api"
)

func (a *app) usageCommand() *cobra.Command {
	var f clientFlags
	var csv bool
	asked := map[string]*string{}
	cmd := &cobra.Command{
		Use:   "usage KEY",
		Short: "Add up what the callers of a domain or product have used",
		Long: "Add up what the callers of a domain or product have used: the count for invoices. Without a time, the command shows\n" +
			"this month. It counts windows that have ended, and each window in the month in which it began.",
		Example: "  tollgate usage partners --month 2026-12 --by consumer --csv > december.csv\n" +
			"  tollgate usage partners --caller acme --by day",
		Args: cli.Takes("KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if csv && f.json {
				return cli.Usagef("--csv and --json: give one of them")
			}
			query := url.Values{"domain": {args[0]}}
			for name, text := range asked {
				if *text != "" {
					query.Set(name, *text)
				}
			}
			return a.call(cmd, &f, api.Request{Method: http.MethodGet, Path: api.UsagePath, Query: query}, func(response []byte, out *bytes.Buffer) error {
				var u api.Usage
				if err := read(response, &u); err != nil {
					return err
				}
				if u.Incomplete {
					fmt.Fprintln(a.Stderr, "warning: this node still copies records from other nodes, so some usage is missing: ask again later")
				}
				if len(u.Others) > 0 {
					fmt.Fprintf(a.Stderr, "warning: a deploy has changed what counts. Calls may be missing here that only these have counted: %s. Add them up with --window\n", limitsText(u.Others))
				}
				for _, w := range u.Warnings {
					fmt.Fprintln(a.Stderr, "warning:", cli.Cell(w.Message))
				}
				if csv {
					return consumercsv.WriteUsage(out, &u)
				}
				return showUsage(&u, out)
			})
		},
	}
	f.add(cmd)
	for _, flag := range []struct{ name, query, help string }{
		{"month", "month", "`MONTH` to add up, such as 2026-12 (default this month)"},
		{"from", "from", "first `DAY`, such as 2026-12-24, or a time such as 2026-12-24T09:00:00Z"},
		{"to", "to", "`DAY` or time at which the usage ends; the day itself does not count (default now)"},
		{"time-zone", "timeZone", "`ZONE` in which days and months begin, such as Asia/Seoul (default that of the quotas, or UTC if they have several)"},
		{"by", "by", "add up by `GROUP`: consumer, endpoint, plan, day, month or label:NAME"},
		{"caller", "caller", "count only this `CONSUMER`"},
		{"window", "window", "add up the quota with this `WINDOW`: its resetTimeSeconds, or the unit of its period (default: the one that has counted most)"},
	} {
		asked[flag.query] = cmd.Flags().String(flag.name, "", flag.help)
	}
	cmd.Flags().BoolVar(&csv, "csv", false, "print a CSV file for billing programs and spreadsheets")
	return cmd
}

func showUsage(u *api.Usage, out *bytes.Buffer) error {
	zone := u.From.Location()
	period := fmt.Sprintf("%s to %s", u.From.In(zone).Format(time.RFC3339), u.To.In(zone).Format(time.RFC3339))
	if len(u.Groups) == 0 {
		fmt.Fprintf(out, "%s: nothing is recorded from %s. The usage of an hour or more is recorded when its window ends.\n", cli.Cell(u.Domain), period)
		return nil
	}
	head := "UNITS|LOST"
	named := false
	if u.By != "" {
		head = strings.ToUpper(u.By) + "|" + head
		for _, g := range u.Groups {
			named = named || g.Name != ""
		}
		if named {
			head = strings.Replace(head, "|", "|NAME|", 1)
		}
	}
	rows := make([][]string, 0, len(u.Groups)+1)
	row := func(key, name string, units, lost int64) {
		var cells []string
		if u.By != "" {
			cells = append(cells, key)
		}
		if named {
			cells = append(cells, name)
		}
		rows = append(rows, append(cells, strconv.FormatInt(units, 10), strconv.FormatInt(lost, 10)))
	}
	for _, g := range u.Groups {
		key := g.Key
		if key == "" {
			key = "(none)"
		}
		row(key, g.Name, g.Units, g.Lost)
	}
	if len(u.Groups) > 1 {
		row("(sum)", "", u.Units, u.Lost)
	}
	if err := cli.Table(out, head, rows); err != nil {
		return err
	}
	fmt.Fprintf(out, "\nWindows that began from %s, counted by: %s\n", period, limitsText(u.Conditions))
	return nil
}

// limitsText names the conditions that were added up.
func limitsText(list []api.UsageCondition) string {
	names := make([]string, len(list))
	for i, c := range list {
		name := "the quota"
		if c.Endpoint != "" {
			name += " of " + cli.Cell(c.Endpoint)
		}
		if c.By != "" {
			name += " by " + cli.Cell(c.By)
		}
		if c.Period != nil {
			name += fmt.Sprintf(" for each %s (%s)", c.Period.Unit, c.Period.TimeZone)
		} else {
			name += fmt.Sprintf(" for %d s", c.ResetTimeSeconds)
		}
		names[i] = name
	}
	return strings.Join(names, "; ")
}
