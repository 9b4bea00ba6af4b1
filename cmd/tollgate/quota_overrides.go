package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/quota"
)

// overrideFlags select a caller's individual limit.
type overrideFlags struct {
	clientFlags
	target api.OverrideTarget
	window string
}

func (f *overrideFlags) add(cmd *cobra.Command) {
	f.clientFlags.add(cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.target.By, "by", "",
		"what the limit is keyed `BY`, such as consumer, key, label:team or claim:org")
	flags.StringVar(&f.target.Caller, "caller", "",
		"the `CALLER`: a consumer ID, a key's prefix, or the value of the label or claim")
	flags.StringVar(&f.target.Endpoint, "route", "",
		"`ROUTE` that the limit is set on, such as \"GET /items/{id}\" (default: the API itself)")
	flags.StringVar(&f.window, "window", "", "the limit's `WINDOW`, such as month or 15m, if several limits match")
	flags.BoolVar(&f.target.Shadow, "shadow", false, "select the limit that is in shadow mode")
	flags.BoolVar(&f.target.Bucket, "bucket", false,
		"select the token bucket, if a fixed window has the same length and callers")
	_ = cmd.MarkFlagRequired("by")
	_ = cmd.MarkFlagRequired("caller")
}

func (a *app) setQuotaCommand() *cobra.Command {
	var f overrideFlags
	var burst amount
	cmd := &cobra.Command{
		Use:   "set API LIMIT",
		Short: "Give one caller an individual limit",
		Long: "Override the max of a limit for one caller, until tollgate quota unset. LIMIT is a number, dollars such as 50usd,\n" +
			"or unlimited, followed by the limit's window. The override takes precedence over the caller's plan, applies at\n" +
			"once, and keeps the count.",
		Example: "  tollgate quota set maps --by consumer --caller acme 5000/month\n" +
			"  tollgate quota set ai --by consumer --caller kim 200usd/month\n" +
			"  tollgate quota set maps --by key --caller tg_4fGh81Kz 50/s --burst 100",
		Args: cli.Takes("API", "LIMIT"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			value, window, hasWindow := strings.Cut(args[1], "/")
			override := api.Override{OverrideTarget: f.target, Unlimited: value == "unlimited", Burst: uint32(burst.units)}
			err = positiveAmount{&override.Max, &override.Unit}.Set(value)

			badValue := err != nil && !override.Unlimited
			emptyWindow := hasWindow && window == ""
			switch {
			case badValue || emptyWindow:
				return cli.Usagef("invalid limit %q: must be a positive number or unlimited, and a window, "+
					"such as 5000/month; for dollars, write 50usd/month", args[1])
			case cmd.Flags().Changed("burst") && (burst.units < 1 || burst.units > quota.MaxBurst):
				return cli.Usagef("invalid --burst %s: must be at least 1 and at most %s",
					burst.unit.FormatSigned(burst.units), burst.unit.Format(quota.MaxBurst))
			case burst.units != 0 && !override.Unlimited && burst.unit != override.Unit:
				return cli.Usagef("--burst and the limit %q must both be in dollars, or neither", args[1])
			case hasWindow && f.window != "":
				return cli.Usagef("--window cannot be combined with the window in %q", args[1])
			}

			override.Window, err = parseWindow(window + f.window)
			if err != nil {
				return err
			}
			body, err := json.Marshal(override)
			if err != nil {
				return err
			}
			err = a.changeOverride(cmd, &f, args[0], "/set", body, "now has")
			return withNames(err, map[string]string{"$.max": "LIMIT"})
		},
	}

	f.add(cmd)
	cmd.Flags().Var(&burst, "burst",
		"for a token bucket, the caller's burst as an `AMOUNT` of units or dollars (default: that of its plan)")
	return cmd
}

func (a *app) unsetQuotaCommand() *cobra.Command {
	var f overrideFlags
	cmd := &cobra.Command{
		Use:     "unset API [WINDOW]",
		Short:   "Return a caller with an individual limit to its plan",
		Example: "  tollgate quota unset maps --by consumer --caller acme",
		Args:    cli.Takes("API", "[WINDOW]"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if len(args) > 1 && f.window != "" {
				return cli.Usagef("--window cannot be combined with the window in %q", args[1])
			} else if len(args) > 1 { // also accept the LIMIT of quota set
				f.window = args[1][strings.Index(args[1], "/")+1:]
			}

			f.target.Window, err = parseWindow(f.window)
			if err != nil {
				return err
			}
			body, err := json.Marshal(f.target)
			if err != nil {
				return err
			}
			return a.changeOverride(cmd, &f, args[0], "/unset", body, "no longer has")
		},
	}

	f.add(cmd)
	return cmd
}

// changeOverride posts a change to a path below the API's quota.
func (a *app) changeOverride(cmd *cobra.Command, f *overrideFlags, key, path string, body []byte, verb string) error {
	rq := api.Request{Method: http.MethodPost, Path: api.QuotaPath(key) + path, Body: body}
	return a.call(cmd, &f.clientFlags, rq, func(response []byte, out *bytes.Buffer) error {
		var o api.ChangedOverride
		if err := client.Decode(response, &o); err != nil {
			return err
		}
		fmt.Fprintf(out, "%s: %s %s %s the individual limit %s%s\n",
			cli.Cell(key), cli.Cell(o.By), cli.Cell(o.Caller), verb, cli.Cell(spellOverride(&o.Override)), display.NotYetOn(o.Pending))
		return nil
	})
}

// spellOverride formats an override as the LIMIT of quota set.
func spellOverride(o *api.Override) string {
	text := "unlimited"
	if !o.Unlimited {
		text = o.Unit.Format(o.Max)
	}
	text += "/" + string(o.Window)
	if _, isCalendar := quota.ParseUnit(string(o.Window)); !isCalendar {
		text += "s"
	}
	if o.Burst != 0 {
		text += ", burst " + o.Unit.Format(uint64(o.Burst))
	}
	return text
}

// showOverrides prints the individual limits, if there are any.
func showOverrides(list []api.Override, out *bytes.Buffer) error {
	if len(list) == 0 {
		return nil
	}

	rows := make([][]string, len(list))
	for i, o := range list {
		route := cmp.Or(o.Endpoint, routeOf(nil))
		keyedBy := o.By
		if o.Shadow {
			keyedBy += " shadow"
		}
		caller := o.Caller
		if o.Consumer != "" {
			caller += " (" + o.Consumer + ")"
		}
		rows[i] = []string{route, keyedBy, caller, spellOverride(&o)}
	}

	out.WriteString("\n")
	return cli.Table(out, "ROUTE|BY|CALLER|OVERRIDE", rows)
}
