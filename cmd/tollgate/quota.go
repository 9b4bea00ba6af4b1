package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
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
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/config"
)

func (a *app) quotaCommand() *cobra.Command {
	var f clientFlags
	var caller string
	var top int
	var nearest bool
	var watch time.Duration
	cmd := &cobra.Command{
		Use:   "quota API",
		Short: "Show, reset, adjust, refund or override an API's quota usage",
		Example: "  tollgate quota shop --caller kim\n" +
			"  tollgate quota shop --top 10 --watch 2s",
		Args: cli.Takes("API"),
		RunE: func(cmd *cobra.Command, args []string) error {
			query := url.Values{}
			if cmd.Flags().Changed("caller") {
				query.Set("caller", caller)
			}
			if top > 0 {
				query.Set("top", strconv.Itoa(top))
			}
			if nearest {
				query.Set("nearest", "true")
			}

			show := func() error {
				rq := api.Request{Method: http.MethodGet, Path: api.QuotaPath(args[0]), Query: query}
				return a.call(cmd, &f, rq, func(response []byte, out *bytes.Buffer) error {
					return showQuota(args[0], response, out)
				})
			}
			if watch <= 0 {
				return show()
			}
			return repeatEvery(cmd.Context(), watch, show)
		},
	}

	f.add(cmd)
	cmd.Flags().StringVar(&caller, "caller", "",
		"show usage for one `CALLER`: an IP address, a consumer ID, a key's prefix, or the value of a header, label or claim")
	cmd.Flags().IntVar(&top, "top", 0, "also show the `N` callers with the highest usage of each limit")
	cmd.Flags().BoolVar(&nearest, "nearest", false, "with --top, rank callers by how close they are to their limit")
	cmd.Flags().DurationVar(&watch, "watch", 0, "refresh at this `INTERVAL`, such as 2s, until you press Ctrl-C")
	cmd.AddCommand(a.resetQuotaCommand(), a.adjustQuotaCommand(), a.refundQuotaCommand(),
		a.setQuotaCommand(), a.unsetQuotaCommand())
	return cmd
}

// repeatEvery calls the given function periodically until the function fails. It returns nil when ctx is canceled.
func repeatEvery(ctx context.Context, every time.Duration, do func() error) error {
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	for {
		if err := do(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

func showQuota(key string, response []byte, out *bytes.Buffer) error {
	var quota api.Quota
	if err := client.Decode(response, &quota); err != nil {
		return err
	}

	if quota.Region != "" && len(quota.Conditions)+len(quota.InFlight) > 0 {
		fmt.Fprintf(out, "Region %s (usage in other regions is not included):\n", cli.Cell(quota.Region))
	}

	if len(quota.Conditions) == 0 {
		if len(quota.InFlight) == 0 {
			fmt.Fprintf(out, "%s: no limits are in effect\n", cli.Cell(key))
		}
		showPrepaidLossHint(key, &quota, out)
		return showInFlight(&quota, out)
	}

	if err := showLimits(&quota, out); err != nil {
		return err
	}
	if err := showShared(&quota, out); err != nil {
		return err
	}
	if err := showOverrides(quota.Overrides, out); err != nil {
		return err
	}
	showLosses(key, quota.Losses, out)
	showPrepaidLossHint(key, &quota, out)
	if err := showTopCallers(key, &quota, out); err != nil {
		return err
	}
	return showInFlight(&quota, out)
}

// showLimits prints one row per limit. It only shows the BY column if a limit needs it.
func showLimits(quota *api.Quota, out *bytes.Buffer) error {
	hasCallers := slices.ContainsFunc(quota.Conditions, func(c api.Condition) bool { return formatCallers(&c) != "" })
	titles := "ROUTE"
	if hasCallers {
		titles += "|BY"
	}
	titles += "|USED|LEASED|LOST|MAX|PER|PHASE|WINDOW ENDS"
	if quota.Native {
		titles += "|LIMIT"
	}

	var rows [][]string
	for _, c := range quota.Conditions {
		windowMax := c.MaxUsageQuota
		if c.WindowMax != nil {
			windowMax = *c.WindowMax
		}

		row := []string{routeOf(c.Endpoint)}
		if hasCallers {
			row = append(row, formatCallers(&c))
		}
		row = append(row, usageCells(c)...)
		row = append(row, formatMax(c.Unit, windowMax, c.Unlimited), formatWindow(&c), orEmpty(c.Phase), orEmpty(c.WindowEndsAt))
		if quota.Native {
			row = append(row, spellLimit(&c, windowMax))
		}
		rows = append(rows, row)
	}
	return cli.Table(out, titles, rows)
}

// isPerCaller reports whether a limit has no usage to show, because it is all in per-caller counters.
func isPerCaller(c api.Condition) bool { return c.Callers != nil && c.Caller == "" && c.Used == 0 }

// usageCells formats a limit's USED, LEASED and LOST columns.
func usageCells(c api.Condition) []string {
	switch {
	case !isPerCaller(c):
		return formatAmounts(c.Unit, c.Used, c.Leased, c.Lost)
	case c.Lost > 0:
		return []string{"", "", c.Unit.Format(c.Lost)}
	}
	return []string{"", "", ""}
}

// showTopCallers prints the callers that --top asked for, or suggests that flag.
func showTopCallers(key string, quota *api.Quota, out *bytes.Buffer) error {
	if len(quota.Top) == 0 {
		if slices.ContainsFunc(quota.Conditions, isPerCaller) {
			fmt.Fprintf(out, "\nUsage is counted per caller. To see the heaviest users, run `tollgate quota %s --top 10`.\n",
				cli.Cell(key))
		}
		return nil
	}

	out.WriteString("\n")
	rows := make([][]string, len(quota.Top))
	for i, c := range quota.Top {
		rows[i] = []string{
			routeOf(c.Endpoint), c.By, windowText(c.Window), cmp.Or(c.Caller, c.Digest),
			c.Unit.Format(c.Used), formatMax(c.Unit, c.WindowMax, c.Unlimited), c.WindowEndsAt,
		}
	}
	return cli.Table(out, "ROUTE|BY|WINDOW|CALLER OR DIGEST|USED|MAX|WINDOW ENDS", rows)
}

// formatMax formats a window's limit, or "-" for a meter.
func formatMax(unit config.Unit, n uint64, unlimited bool) string {
	if unlimited {
		return "unlimited"
	}
	if n == 0 {
		return "-"
	}
	return unit.Format(n)
}

// routeOf formats the route that a limit is set on.
func routeOf(endpoint *string) string {
	if endpoint == nil {
		return "(all routes)"
	}
	return *endpoint
}

// spellLimit describes a limit in words. windowMax is its value in the current window.
func spellLimit(c *api.Condition, windowMax uint64) string {
	configured := config.Limit{ResetTimeSeconds: c.ResetTimeSeconds, By: c.By, Meter: c.Meter || c.Unlimited, Burst: uint32(c.Burst)}
	if c.Period != nil {
		configured.Period = &config.Period{Unit: c.Period.Unit, TimeZone: c.Period.TimeZone}
	}

	limit := configured.QuotaLimit("", "")
	if c.Override {
		return c.Unit.SpellLimit(&limit, windowMax) + " (override)"
	}
	return c.Unit.SpellLimit(&limit, windowMax)
}

// formatCallers formats what a limit is keyed by, followed by the caller or the number of callers.
func formatCallers(c *api.Condition) string {
	text := c.By
	switch {
	case c.Caller != "":
		text += " " + c.Caller
	case c.Callers != nil:
		text += fmt.Sprintf(" (%d)", *c.Callers)
	}
	if c.Shadow {
		text += " shadow"
	}
	return text
}

// windowText formats a window, which is either a period unit or a number of seconds that JSON decoded as a
// float64.
func windowText(window any) string {
	if seconds, ok := window.(float64); ok {
		return strconv.FormatFloat(seconds, 'f', -1, 64)
	}
	return fmt.Sprint(window)
}

func formatWindow(c *api.Condition) string {
	if c.Period != nil {
		return c.Period.Unit + " " + c.Period.TimeZone
	}
	return fmt.Sprintf("%ds", c.ResetTimeSeconds)
}

// windowFlags select a quota window.
type windowFlags struct {
	endpoint, target, window, by, caller string
	shadow, bucket                       bool
	windowID                             int64
}

func (f *windowFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.window, "window", "",
		"the limit's `WINDOW`, such as month or 15m, or its length in seconds")
	flags.StringVar(&f.endpoint, "route", "",
		"`ROUTE` that the limit is set on, such as \"GET /items/{id}\" (default: the API itself)")
	cli.Alias(cmd, "route", "endpoint")
	flags.StringVar(&f.target, "target", "", "select the spending cap of the backend target with this `NAME`")
	flags.StringVar(&f.by, "by", "", "what the limit is keyed `BY`, such as consumer or ip")
	flags.StringVar(&f.caller, "caller", "",
		"with --by, the `CALLER` whose window to change, as in tollgate quota --caller")
	flags.BoolVar(&f.shadow, "shadow", false, "select the limit that is in shadow mode")
	flags.BoolVar(&f.bucket, "bucket", false,
		"select the token bucket, if a fixed window has the same length and callers")
	flags.Int64Var(&f.windowID, "window-id", 0,
		"change the window only if it still has this `ID`, which makes retries safe (see tollgate quota --json)")
	_ = cmd.MarkFlagRequired("window")
}

// body builds the request body, including any extra fields that are passed in.
func (f *windowFlags) body(extra map[string]any) ([]byte, error) {
	window, err := parseWindow(f.window)
	if err != nil {
		return nil, err
	}

	fields := map[string]any{"window": window}
	for name, value := range map[string]string{"endpoint": f.endpoint, "target": f.target, "by": f.by, "caller": f.caller} {
		if value != "" {
			fields[name] = value
		}
	}

	if f.shadow {
		fields["shadow"] = true
	}
	if f.bucket {
		fields["bucket"] = true
	}
	if f.windowID != 0 {
		fields["windowId"] = f.windowID
	}

	maps.Copy(fields, extra)
	return json.Marshal(fields)
}

func (a *app) resetQuotaCommand() *cobra.Command {
	var f clientFlags
	var w windowFlags
	cmd := &cobra.Command{
		Use:     "reset API",
		Short:   "Reset a limit by ending its current window",
		Example: "  tollgate quota reset shop --window month --by consumer --caller kim",
		Args:    cli.Takes("API"),
		RunE: func(cmd *cobra.Command, args []string) error {
			body, err := w.body(nil)
			if err != nil {
				return err
			}

			rq := api.Request{Method: http.MethodPost, Path: api.QuotaPath(args[0]) + "/reset", Body: body}
			return a.call(cmd, &f, rq, func(_ []byte, out *bytes.Buffer) error {
				fmt.Fprintf(out, "%s: the window was reset; the next request starts a new one\n", cli.Cell(args[0]))
				return nil
			})
		},
	}

	f.add(cmd)
	w.add(cmd)
	return cmd
}

func (a *app) adjustQuotaCommand() *cobra.Command {
	var f clientFlags
	var w windowFlags
	var add amount
	cmd := &cobra.Command{
		Use:   "adjust API",
		Short: "Raise or lower a limit for the current window only",
		Example: "  tollgate quota adjust shop --window 24h --add 1000\n" +
			"  tollgate quota adjust ai --window month --by consumer --caller kim --add 20usd",
		Args: cli.Takes("API"),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := a.client(&f)
			if err != nil {
				return err
			}
			if err := checkOneRegion(cmd.Context(), c); err != nil {
				return err
			}

			send := func(fields map[string]any) (*api.Answer, error) {
				body, err := w.body(fields)
				if err != nil {
					return nil, err
				}
				return c.Do(cmd.Context(), api.Request{
					Method: http.MethodPost,
					Path:   api.QuotaPath(args[0]) + "/adjust",
					Body:   body,
				})
			}

			response, err := send(map[string]any{"add": add.units, "unit": add.unit})
			if client.LacksField(err) && add.unit == api.PlainUnit { // an older node has only plain units
				response, err = send(map[string]any{"add": add.units})
			}
			err = withNames(err, map[string]string{"$.add": "--add"})

			return a.printResponse(client.Region{Client: c}, &f, response, err, func(_ *api.Answer, out *bytes.Buffer) error {
				fmt.Fprintf(out, "%s: %s for the current window\n", cli.Cell(args[0]), formatChange(add.unit, add.units))
				return nil
			})
		},
	}

	f.add(cmd)
	w.add(cmd)
	cmd.Flags().Var(&add, "add",
		"raise the limit by this `AMOUNT` of units, or of dollars as in 20usd; a negative one lowers it")
	_ = cmd.MarkFlagRequired("add")
	return cmd
}

// showInFlight prints the concurrency limits, with one row per limit or active caller.
func showInFlight(q *api.Quota, out *bytes.Buffer) error {
	if len(q.InFlight) == 0 {
		return nil
	}
	if len(q.Conditions) > 0 {
		out.WriteString("\n")
	}

	var rows [][]string
	addRow := func(limit *api.InFlight, callers string, maxRunning uint64, used api.InUse) {
		waited := ""
		if used.Waiting > 0 {
			waited = fmt.Sprintf("%.1fs", used.WaitedSeconds)
		}
		rows = append(rows, []string{
			routeOf(limit.Endpoint), callers, strconv.Itoa(used.Running), strconv.FormatUint(maxRunning, 10),
			strconv.Itoa(used.Waiting), waited,
		})
	}

	for i := range q.InFlight {
		limit := &q.InFlight[i]
		keyedBy := limit.By
		if limit.Shadow {
			keyedBy = strings.TrimSpace(keyedBy + " shadow")
		}
		if len(limit.Callers) == 0 {
			addRow(limit, keyedBy, limit.Max, limit.InUse)
		}
		for _, c := range limit.Callers {
			addRow(limit, keyedBy+" "+c.Caller, c.Max, c.InUse)
		}
	}

	if err := cli.Table(out, "CONCURRENCY LIMIT ON|BY|RUNNING|MAX|WAITING|FOR", rows); err != nil {
		return err
	}
	if len(q.Missing) > 0 {
		fmt.Fprintf(out, "\nRequests on %s are not included, because there was no response.\n",
			strings.Join(q.Missing, ", "))
	}
	return nil
}
