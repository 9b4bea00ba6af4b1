package main

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/config"
)

func (a *app) usageCommand() *cobra.Command {
	var f clientFlags
	var csv, running bool
	var columns []string
	parameters := map[string]*string{}
	cmd := &cobra.Command{
		Use:   "usage API",
		Short: "Report the usage of an API or product, for billing",
		Long: "Report the usage of an API or product, for billing. By default, the report covers the current month. It\n" +
			"assigns each window to the month in which it began, and includes only windows that have ended unless you\n" +
			"pass --running.",
		Example: "  tollgate usage partners --month 2026-12 --by consumer --csv > december.csv\n" +
			"  tollgate usage partners --by consumer --columns plan,labels --running\n" +
			"  tollgate usage partners --caller acme --by day",
		Args: cli.Takes("API"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if csv && f.json {
				return cli.Usagef("--csv cannot be combined with --json")
			}

			query := url.Values{"domain": {args[0]}}
			for name, text := range parameters {
				if *text != "" {
					query.Set(name, *text)
				}
			}
			if query.Has("window") {
				window, err := parseWindow(query.Get("window"))
				if err != nil {
					return err
				}
				query.Set("window", string(window))
			}
			if running {
				query.Set("running", "true")
			}
			if len(columns) > 0 {
				query.Set("columns", strings.Join(columns, ","))
			}
			byRoute := query.Get("by") == "route"
			if byRoute {
				query.Set("by", "endpoint") // the admin API's name for it
			}

			rq := api.Request{Method: http.MethodGet, Path: api.UsagePath, Query: query}
			return a.call(cmd, &f, rq, func(response []byte, out *bytes.Buffer) error {
				var usage api.Usage
				if err := client.Decode(response, &usage); err != nil {
					return err
				}
				if byRoute {
					usage.By = "route"
				}

				if usage.Incomplete {
					fmt.Fprintln(a.Stderr, "warning: this node is still copying records from other nodes, "+
						"so some usage is missing; try again later")
				}
				if len(usage.Others) > 0 {
					fmt.Fprintf(a.Stderr, "warning: a deploy changed the limits, "+
						"so this report may omit requests that were counted only by: %s. Use --window to report on those\n",
						limitsText(usage.Others))
				}
				for _, w := range usage.Warnings {
					fmt.Fprintln(a.Stderr, "warning:", cli.Cell(w.Message))
				}

				if csv {
					return consumercsv.WriteUsage(out, &usage)
				}
				return showUsage(&usage, out)
			})
		},
	}

	f.add(cmd)
	for _, flag := range []struct{ name, query, help string }{
		{"month", "month", "`MONTH` to report on, such as 2026-12 (default: the current month)"},
		{"from", "from", "start `DATE`, such as 2026-12-24, or a time such as 2026-12-24T09:00:00Z"},
		{"to", "to", "end `DATE` or time, exclusive (default: now)"},
		{"time-zone", "timeZone",
			"time `ZONE` for days and months, such as Asia/Seoul (default: the quotas' time zone, or UTC if they differ)"},
		{"by", "by", "break usage down by `GROUP`: consumer, key, route, plan, day, month or label:NAME"},
		{"caller", "caller", "only include this `CONSUMER`"},
		{"window", "window", "report on the limit with this `WINDOW`: " +
			"a calendar unit such as month, a duration such as 24h, or seconds (default: the limit with the most usage)"},
	} {
		parameters[flag.query] = cmd.Flags().String(flag.name, "", flag.help)
	}
	cmd.Flags().StringSliceVar(&columns, "columns", nil,
		"add `COLUMNS` to a report by consumer or key: plan, labels or label:NAME, separated by commas")
	cmd.Flags().BoolVar(&running, "running", false,
		"include the running window, and mark the rows that it affects as provisional")
	cmd.Flags().BoolVar(&csv, "csv", false, "print CSV for billing systems and spreadsheets")
	return cmd
}

func showUsage(u *api.Usage, out *bytes.Buffer) error {
	zone := u.From.Location()
	period := fmt.Sprintf("%s to %s", u.From.In(zone).Format(time.RFC3339), u.To.In(zone).Format(time.RFC3339))
	if len(u.Groups) == 0 {
		fmt.Fprintf(out, "%s: no usage recorded from %s. "+
			"Usage is recorded when a window ends, and only for windows of an hour or more.\n",
			cli.Cell(u.Domain), period)
		if u.By == "key" {
			fmt.Fprintln(out, "A report by key needs a limit or meter with by: key.")
		}
		if !u.Running {
			fmt.Fprintln(out, "To include the running window, add --running.")
		}
		return nil
	}

	columns := usageColumns(u)
	groups := u.Groups
	if len(groups) > 1 {
		groups = append(slices.Clip(groups), api.UsageGroup{
			Key:         "(sum)",
			Units:       u.Units,
			Lost:        u.Lost,
			Prepaid:     u.Prepaid,
			Provisional: u.Provisional,
		})
	}

	head := make([]string, len(columns))
	rows := make([][]string, len(groups))
	for i, c := range columns {
		head[i] = strings.ToUpper(c.title)
		for j := range groups {
			rows[j] = append(rows[j], c.cell(&groups[j]))
		}
	}
	if err := cli.Table(out, strings.Join(head, "|"), rows); err != nil {
		return err
	}

	fmt.Fprintf(out, "\nWindows that began from %s, counted by: %s\n", period, limitsText(u.Conditions))
	if u.Provisional {
		fmt.Fprintln(out, "The provisional rows include windows that are not recorded yet, so their numbers can still change.")
	}
	return nil
}

// usageColumn is a column of the usage table.
type usageColumn struct {
	title string
	cell  func(*api.UsageGroup) string
}

// usageColumns returns the columns of a report, without the optional ones that would be empty.
func usageColumns(u *api.Usage) (list []usageColumn) {
	add := func(title string, shown bool, cell func(*api.UsageGroup) string) {
		if shown {
			list = append(list, usageColumn{title, cell})
		}
	}
	optional := func(title string, cell func(*api.UsageGroup) string) {
		add(title, slices.ContainsFunc(u.Groups, func(g api.UsageGroup) bool { return cell(&g) != "" }), cell)
	}

	first := u.By
	if u.By == "key" {
		first = "consumer"
	}
	add(first, u.By != "", func(g *api.UsageGroup) string { return cmp.Or(g.Key, "(none)") })
	optional("name", func(g *api.UsageGroup) string { return g.Name })
	add("key", u.By == "key", func(g *api.UsageGroup) string { return g.KeyPrefix })
	optional("key name", func(g *api.UsageGroup) string { return g.KeyName })
	for _, name := range u.Columns {
		add(name, true, func(g *api.UsageGroup) string { return g.Column(name) })
	}

	amount := "units"
	if u.Unit == config.Microdollars {
		amount = "cost"
	}
	add(amount, true, func(g *api.UsageGroup) string { return u.Unit.FormatSigned(g.Units) })
	add("lost", true, func(g *api.UsageGroup) string { return u.Unit.FormatSigned(g.Lost) })
	add("prepaid", u.Prepaid != 0, func(g *api.UsageGroup) string { return u.PrepaidUnit.FormatSigned(g.Prepaid) })
	add("status", u.Running, func(g *api.UsageGroup) string {
		if g.Provisional {
			return "provisional"
		}
		return "recorded"
	})
	return list
}

// limitsText describes a list of limits.
func limitsText(list []api.UsageCondition) string {
	names := make([]string, len(list))
	for i, c := range list {
		name := "the quota"
		if c.Prepaid {
			name = "the prepaid balances"
		}
		if c.Endpoint != "" {
			name += " of " + cli.Cell(c.Endpoint)
		}
		if c.By != "" {
			name += " by " + cli.Cell(c.By)
		}

		if c.Period != nil {
			name += fmt.Sprintf(" per %s (%s)", c.Period.Unit, c.Period.TimeZone)
		} else {
			name += fmt.Sprintf(" per %d s", c.ResetTimeSeconds)
		}
		names[i] = name
	}
	return strings.Join(names, "; ")
}

func (a *app) statsCommand() *cobra.Command {
	var f clientFlags
	var from, to, endpoint string
	var step int
	cmd := &cobra.Command{
		Use:   "stats API",
		Short: "Show request statistics for an API or product",
		Long: "Show an API's request statistics across all nodes. By default, the command shows the last hour, minute by\n" +
			"minute. For a product, it shows its consumers' requests, broken down by API instead of by route. Give times as\n" +
			"Unix seconds or in the form 2026-01-31T09:00:00Z.",
		Example: "  tollgate stats shop --from 2026-01-31T00:00:00Z --step 600\n" +
			"  tollgate stats shop --route \"GET /items/{id}\" --json",
		Args: cli.Takes("API"),
		RunE: func(cmd *cobra.Command, args []string) error {
			query := url.Values{}
			for flag, text := range map[string]string{"from": from, "to": to} {
				if text == "" {
					continue
				}
				at, err := unixSeconds(text)
				if err != nil {
					return cli.Usagef("--%s %s: must be Unix seconds, or a time such as 2026-01-31T09:00:00Z", flag, cli.Cell(text))
				}
				query.Set(flag, strconv.FormatInt(at, 10))
			}

			if step != 0 {
				query.Set("step", strconv.Itoa(step))
			}
			if endpoint != "" {
				query.Set("endpoint", endpoint)
			}
			rq := api.Request{Method: http.MethodGet, Path: api.StatsPath(args[0]), Query: query}
			return a.call(cmd, &f, rq, showStats)
		},
	}

	f.add(cmd)
	flags := cmd.Flags()
	flags.StringVar(&from, "from", "", "start `TIME` (default: an hour before --to)")
	flags.StringVar(&to, "to", "", "end `TIME` (default: now)")
	flags.IntVar(&step, "step", 0,
		"`SECONDS` per row: 60, 600 or 86400, or else 1m, 10m or 1d (default: the finest resolution still stored for --from)")
	stepFlag := flags.Lookup("step")
	stepFlag.Value = secondsValue{stepFlag.Value}
	flags.StringVar(&endpoint, "route", "", "show only this `ROUTE`, such as \"GET /items/{id}\"")
	cli.Alias(cmd, "route", "endpoint")
	return cmd
}

// unixSeconds parses Unix seconds or an RFC 3339 time.
func unixSeconds(text string) (int64, error) {
	if at, err := strconv.ParseInt(text, 10, 64); err == nil {
		return at, nil
	}
	at, err := time.Parse(time.RFC3339, text)
	return at.Unix(), err
}

func showStats(response []byte, out *bytes.Buffer) error {
	var s api.Stats
	if err := client.Decode(response, &s); err != nil {
		return err
	}
	if len(s.Points) == 0 {
		fmt.Fprintf(out, "%s: no requests from %s to %s\n", cli.Cell(s.Domain), formatUnix(s.From), formatUnix(s.To))
	} else {
		rows := make([][]string, 0, len(s.Points)+1)
		for i := range s.Points {
			p := &s.Points[i]
			rows = append(rows, statsRow(formatUnix(p.At), cmp.Or(p.Endpoint, "(none)"), &p.CallStats))
		}
		rows = append(rows, statsRow("(sum)", "", &s.Sum))
		const titles = "AT|ROUTE|TOTAL|SUCCESSES|FAILURES|BY GATEWAY|MEAN MS|P50 MS|P99 MS|BYTES OUT|REJECTIONS"
		if err := cli.Table(out, titles, rows); err != nil {
			return err
		}
	}

	if len(s.Missing) > 0 {
		fmt.Fprintf(out, "\nRequests on %s are not included, because there was no response.\n",
			cli.Cell(strings.Join(s.Missing, ", ")))
	}
	return nil
}

func statsRow(at, endpoint string, c *api.CallStats) []string {
	row := []string{at, endpoint}
	for _, n := range []uint64{c.Total, c.Successes, c.Failures, c.ByGateway} {
		row = append(row, strconv.FormatUint(n, 10))
	}
	for _, ms := range []float64{c.MeanMillis, c.P50Millis, c.P99Millis} {
		row = append(row, strconv.FormatFloat(ms, 'f', 3, 64))
	}

	var rejections []string
	for _, code := range slices.Sorted(maps.Keys(c.Refusals)) {
		rejections = append(rejections, fmt.Sprintf("%s: %d", code, c.Refusals[code]))
	}
	return append(row, strconv.FormatUint(c.BytesOut, 10), strings.Join(rejections, ", "))
}

// formatUnix formats Unix seconds as an RFC 3339 time.
func formatUnix(at int64) string { return time.Unix(at, 0).UTC().Format(time.RFC3339) }

func (a *app) eventsCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "events",
		Short: "Stream quota and key events as they happen",
		Long: "Stream events until you press Ctrl-C. An event is sent when a window's usage reaches one of the limit's\n" +
			"alert thresholds, when a prepaid balance falls below lowBalance, when units are lost with a node, and\n" +
			"14 days before an API key expires. With --json, each event is one line of JSON.",
		Args: cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := a.client(&f)
			if err != nil {
				return err
			}

			return c.WithNode(cmd.Context(), true, func(node *api.Client) error {
				return node.Events(cmd.Context(), func(e api.Event) error {
					if f.json {
						return a.PrintJSON(e)
					}
					return a.Print([]byte(eventLine(&e)))
				})
			})
		},
	}

	f.add(cmd)
	return cmd
}

// eventLine formats an event for the terminal.
func eventLine(e *api.Event) string {
	if e.Type == api.EventKeyExpiring {
		return fmt.Sprintf("%s: the API key %s… of %s expires at %s\n",
			cli.Cell(e.Domain), cli.Cell(e.KeyPrefix), cli.Cell(e.Consumer), cli.Cell(e.ExpiresAt))
	}
	if e.Type == api.EventLowBalance && e.Balance != nil {
		return fmt.Sprintf("%s: the balance of %s is %s, which is below %s\n",
			cli.Cell(e.Domain), cli.Cell(e.Consumer), e.Unit.Format(*e.Balance), e.Unit.Format(e.LowBalance))
	}
	if e.Type == api.EventLostUnits && e.Window != nil {
		limit := limitOfLoss(api.Loss{Endpoint: e.Endpoint, Target: e.Target, By: e.By, Window: e.Window})
		return fmt.Sprintf("%s: %s has lost %s with failed nodes\n", cli.Cell(e.Domain), limit, e.Unit.Format(e.Lost))
	}
	if e.Type == api.EventLostUnits {
		return fmt.Sprintf("%s: the prepaid units that were lost with failed nodes have reached %s\n",
			cli.Cell(e.Domain), e.Unit.Format(e.Lost))
	}

	subject := routeOf(e.Endpoint)
	if e.Percent == 0 {
		return fmt.Sprintf("%s %s: the number of callers by %s exceeds maxCallers; new ones share a counter until %s\n",
			cli.Cell(e.Domain), cli.Cell(subject), cli.Cell(e.By), cli.Cell(e.WindowEndsAt))
	}
	if e.By != "" {
		subject += " by " + e.By + " " + cmp.Or(e.Caller, e.CallerDigest, "others") // the overflow counter has neither
	}
	return fmt.Sprintf("%s %s: %d %% of %s in the window %s, which ends at %s (%s used)\n",
		cli.Cell(e.Domain), cli.Cell(subject), e.Percent, e.Unit.Format(e.MaxUsageQuota),
		windowText(e.Window), cli.Cell(e.WindowEndsAt), e.Unit.Format(e.Used))
}
