package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/config"
)

// keyColumn is a column of the list of keys. An optional one appears only if some key has a value for it.
type keyColumn struct {
	title    string
	optional bool
	value    func(*api.Key) string
	// absent stands for an empty value.
	absent string
}

func budgetColumn(title string, units func(*api.KeyBudget) uint64) keyColumn {
	return keyColumn{title: title, optional: true, value: func(k *api.Key) string {
		if k.Budget.Units == 0 {
			return ""
		}
		return k.Budget.Unit.Format(units(&k.Budget))
	}}
}

// keyColumns starts with the columns of earlier releases, which scripts may select by position.
var keyColumns = []keyColumn{
	{title: "PREFIX", value: func(k *api.Key) string { return k.Prefix }},
	{title: "CREATED", value: func(k *api.Key) string { return k.CreatedAt }},
	{title: "EXPIRES", optional: true, absent: "never", value: func(k *api.Key) string {
		if hasExpired(*k) {
			return k.ExpiresAt + " (expired)"
		}
		return k.ExpiresAt
	}},
	{title: "LAST USED", optional: true, value: func(k *api.Key) string { return k.LastUsedAt }},
	budgetColumn("BUDGET", func(b *api.KeyBudget) uint64 { return b.Units }),
	budgetColumn("USED", func(b *api.KeyBudget) uint64 { return b.Used }),
	budgetColumn("RESERVED", func(b *api.KeyBudget) uint64 { return b.Reserved }),
	budgetColumn("LOST", func(b *api.KeyBudget) uint64 { return b.Lost }),
	{
		title:    "SCOPES",
		optional: true,
		absent:   "(all)",
		value:    func(k *api.Key) string { return strings.Join(k.Scopes.List(), ",") },
	},
	{title: "NAME", optional: true, value: func(k *api.Key) string { return k.Name }},
}

func showKeyTable(keys []api.Key, out *bytes.Buffer) error {
	var titles []string
	rows := make([][]string, len(keys))
	for _, c := range keyColumns {
		if c.optional && !slices.ContainsFunc(keys, func(k api.Key) bool { return c.value(&k) != "" }) {
			continue
		}
		titles = append(titles, c.title)
		for i := range keys {
			rows[i] = append(rows[i], cmp.Or(c.value(&keys[i]), c.absent))
		}
	}
	return cli.Table(out, strings.Join(titles, "|"), rows)
}

// scopeFlag implements the repeatable --scope flag.
type scopeFlag struct{ into *api.Scopes }

func (f scopeFlag) String() string { return string(*f.into) }
func (f scopeFlag) Type() string   { return "string" }

func (f scopeFlag) Set(text string) error {
	added := api.Scopes(strings.ReplaceAll(text, ",", " ")).List()
	if len(added) == 0 {
		return errors.New("must name a scope")
	}
	*f.into = api.NewScopes(append(f.into.List(), added...)...)
	return nil
}

// checkKeyFlags rejects values that would be mistaken for a missing flag. An unset shell variable must not result in a key
// without an expiry, or in the rotation of all keys.
func checkKeyFlags(cmd *cobra.Command) error {
	for _, rule := range []struct{ name, fault string }{
		{"expires", "is empty: must be a duration such as 7d"},
		{"overlap", "is empty: must be a duration such as 7d"},
		{"key", "is empty: must be a key's prefix"},
	} {
		if flag := cmd.Flags().Lookup(rule.name); flag != nil && flag.Changed && flag.Value.String() == "" {
			return cli.Usagef("--%s %s", rule.name, rule.fault)
		}
	}
	return nil
}

var errBudgetInRegions = cli.Usagef("--budget cannot be combined with several regions, " +
	"because each would allow the whole budget: pass the address of one region")

// keyFlags maps the fields of a key's request body to their flags.
var keyFlags = map[string]string{
	"$.expires": "--expires",
	"$.overlap": "--overlap",
	"$.budget":  "--budget",
	"$.scopes":  "--scope",
	"$.name":    "--name",
}

// withKeyFlags makes a rejection's problems refer to flags instead of fields.
func withKeyFlags(err error) error { return withNames(err, keyFlags) }

// withNames replaces the paths of a rejection's problems with the names of flags or arguments.
func withNames(err error, names map[string]string) error {
	if rejected, ok := errors.AsType[*client.RejectedError](err); ok {
		for i, p := range rejected.Response.Problems {
			rejected.Response.Problems[i].Path = cmp.Or(names[p.Path], p.Path)
		}
	}
	return err
}

func (a *app) putKeyCommand() *cobra.Command {
	var f clientFlags
	var change api.KeyChange
	var name string
	cmd := &cobra.Command{
		Use:   "put API CONSUMER PREFIX",
		Short: "Change an API key's expiry, budget or name",
		Long: "Change an API key's expiry, budget or name. " +
			"A new budget keeps the count, and also applies to the keys that share it\n" +
			"after a rotation. Once all keys of a budget have expired, they cannot be extended.",
		Example: "  tollgate keys put shop kim tg_4fGh81Kz --expires never\n" +
			"  tollgate keys put shop kim tg_4fGh81Kz --budget 2000",
		Args: cli.Takes("API", "CONSUMER", "PREFIX"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkKeyFlags(cmd); err != nil {
				return err
			}
			if cmd.Flags().Changed("name") {
				change.Name = &name
			}
			if change == (api.KeyChange{}) {
				return cli.Usagef("nothing to change: pass --expires, --budget or --name")
			}

			regions, err := a.regionsOf(cmd.Context(), &f)
			if err != nil {
				return err
			}
			if len(regions) > 1 && change.Budget != 0 {
				return errBudgetInRegions
			}

			body, err := json.Marshal(change)
			if err != nil {
				return err
			}
			rq := api.Request{Method: http.MethodPut, Path: api.KeyPath(args[0], args[1], args[2]), Body: body}
			return withKeyFlags(a.callRegions(cmd, &f, regions, rq, a.showChangedKey))
		},
	}

	f.add(cmd)
	cmd.Flags().StringVar(&change.Expires, "expires", "",
		"`WHEN` the key expires: never, a duration such as 90d, a date (at 00:00 UTC) or an RFC 3339 time")
	cmd.Flags().Var(positiveAmount{&change.Budget, &change.Unit}, "budget",
		"the new total `AMOUNT`, including what is already used: units, or dollars such as 5usd")
	cmd.Flags().StringVar(&name, "name", "", "the key's `NAME`; an empty one removes it")
	return cmd
}

func (a *app) showChangedKey(response []byte, out *bytes.Buffer) error {
	var k api.ChangedKey
	if err := client.Decode(response, &k); err != nil {
		return err
	}

	a.warnOfKey(k.Warnings)
	if len(k.Pending) > 0 {
		fmt.Fprintf(a.Stderr, "warning: the key was changed%s\n", display.NotYetOn(k.Pending))
	}
	return showKeyTable([]api.Key{k.Key}, out)
}

func (a *app) warnOfKey(warnings []config.Problem) {
	for i := range warnings {
		if flag := keyFlags[warnings[i].Path]; flag != "" {
			warnings[i].Message = flag + ": " + warnings[i].Message
		}
	}
	display.ConsumerWarnings(a.Stderr, warnings)
}
