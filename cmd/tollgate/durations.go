package main

import (
	"cmp"
	"errors"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/quantity"
)

// parseWindow converts a window, which may be empty, to the form that nodes of every release accept.
func parseWindow(text string) (api.Window, error) {
	if text == "" {
		return "", nil
	}
	window, ok := quantity.ParseWindow(text)
	if !ok {
		return "", cli.Usagef("invalid window %q: must be %s", text, quantity.WindowForms)
	}
	return api.Window(quantity.AdminWindow(window)), nil
}

// acceptConfigDurations makes every duration flag of a command and its subcommands accept a config file's spellings.
func acceptConfigDurations(cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if _, isSetting := f.Value.(*flagValue); isSetting || f.Value.Type() != "duration" {
			return
		}
		f.Value = durationValue{f.Value}
		if f.DefValue == time.Duration(0).String() { // pflag hides this default only for its own type
			f.DefValue = "0"
		}
	})
	for _, sub := range cmd.Commands() {
		acceptConfigDurations(sub)
	}
}

// durationValue wraps pflag's duration.
type durationValue struct{ pflag.Value }

func (v durationValue) Set(text string) error {
	d, ok := quantity.ParseDuration(text)
	if !ok {
		return errors.New("must be a duration such as 30s, 15m or 7d")
	}
	return v.Value.Set(d.String())
}

// secondsValue wraps an integer flag, so that its seconds can also be written as a window.
type secondsValue struct{ pflag.Value }

func (v secondsValue) Set(text string) error {
	if window, ok := quantity.ParseWindow(text); ok {
		text = strconv.FormatUint(uint64(cmp.Or(window.ResetSeconds, window.Period.Unit.Seconds())), 10)
	}
	if v.Value.Set(text) != nil {
		return errors.New("must be a number of seconds, or a duration such as 10m")
	}
	return nil
}
