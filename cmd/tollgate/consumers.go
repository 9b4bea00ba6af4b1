package main

import (
	"bytes"
	"encoding/json"
	"errors"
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
	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
)

func (a *app) consumersCommand() *cobra.Command {
	var f clientFlags
	asked := map[string]*string{}
	var suspended bool
	cmd := &cobra.Command{
		Use:   "consumers KEY",
		Short: "List, create and delete consumers (clients with API keys)",
		Example: "  tollgate consumers shop\n" +
			"  tollgate consumers partners --search acme --plan team",
		Args: cli.Takes("KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			query := url.Values{}
			for name, value := range asked {
				if *value != "" {
					query.Set(name, *value)
				}
			}
			if suspended {
				query.Set("suspended", "true")
			}
			return a.call(cmd, &f, api.Request{Method: http.MethodGet, Path: api.ConsumersPath(args[0]), Query: query}, func(response []byte, out *bytes.Buffer) error {
				query.Del("after")
				return showConsumers(response, out, len(query) > 0)
			})
		},
	}
	f.add(cmd)
	for name, help := range map[string]string{
		"after":  "list the consumers after this `ID`; a list has up to 1,000",
		"search": "list the consumers with this `TEXT` in the ID, the name, a label or the prefix of a key",
		"plan":   "list the consumers with this `PLAN`",
		"label":  "list the consumers with this label: `NAME[=VALUE]`",
	} {
		asked[name] = cmd.Flags().String(name, "", help)
	}
	cmd.Flags().BoolVar(&suspended, "suspended", false, "list the consumers that are suspended")
	cmd.AddCommand(a.putConsumerCommand(), a.deleteConsumerCommand(), a.moveConsumersCommand(), a.importConsumersCommand(), a.exportConsumersCommand())
	return cmd
}

// showConsumers prints a table of consumers, omitting optional columns that are empty. The selected argument is
// true if the list is filtered.
func showConsumers(response []byte, out *bytes.Buffer, selected bool) error {
	var list []api.Consumer
	if err := read(response, &list); err != nil {
		return err
	}
	if len(list) == 0 && selected {
		out.WriteString("No consumer is like that.\n")
		return nil
	}
	if len(list) == 0 {
		out.WriteString("There are no consumers; `tollgate consumers put KEY ID` makes one.\n")
		return nil
	}
	hasLabels := slices.ContainsFunc(list, func(c api.Consumer) bool { return len(c.Labels) > 0 })
	hasSuspended := slices.ContainsFunc(list, func(c api.Consumer) bool { return c.Suspended })
	head := "ID|NAME|PLAN"
	if hasLabels {
		head += "|LABELS"
	}
	if hasSuspended {
		head += "|SUSPENDED"
	}
	rows := make([][]string, len(list))
	for i, c := range list {
		rows[i] = []string{c.ID, c.Name, c.Plan}
		if hasLabels {
			rows[i] = append(rows[i], labelsText(c.Labels))
		}
		if hasSuspended {
			rows[i] = append(rows[i], map[bool]string{true: "yes"}[c.Suspended])
		}
		rows[i] = append(rows[i], prefixes(c.Keys))
	}
	return cli.Table(out, head+"|KEYS", rows)
}

func labelsText(labels map[string]string) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		list = append(list, name+"="+labels[name])
	}
	return strings.Join(list, " ")
}

func prefixes(keys []api.Key) string {
	list := make([]string, len(keys))
	for i, k := range keys {
		list[i] = k.Prefix + "…"
	}
	return strings.Join(list, " ")
}

func (a *app) putConsumerCommand() *cobra.Command {
	var f clientFlags
	var name, plan, claim string
	var labels []string
	var suspended bool
	cmd := &cobra.Command{
		Use:   "put KEY ID",
		Short: "Create a consumer, or change what the flags name",
		Long: "Create a consumer of a domain or product, or change what the flags name; all else stays. The ID can be an e-mail\n" +
			"address.",
		Example: "  tollgate consumers put shop kim --plan pro && tollgate keys add shop kim\n" +
			"  tollgate consumers put partners acme --label organisation=acme-inc --suspended=false",
		Args: cli.Takes("KEY", "ID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			fields := map[string]any{}
			for flag, field := range map[string]struct {
				name  string
				value any
			}{"name": {"name", name}, "plan": {"plan", plan}, "claim-value": {"claimValue", claim}, "suspended": {"suspended", suspended}} {
				if cmd.Flags().Changed(flag) {
					fields[field.name] = field.value
				}
			}
			if len(labels) > 0 {
				byName := map[string]string{}
				for _, l := range labels {
					name, value, ok := strings.Cut(l, "=")
					if !ok {
						return cli.Usagef("--label %s: must be NAME=VALUE; NAME= takes the label away", cli.Cell(l))
					}
					byName[name] = value
				}
				fields["labels"] = byName
			}
			body, err := json.Marshal(fields)
			if err != nil {
				return err
			}
			return a.everywhere(cmd, &f, api.Request{Method: http.MethodPut, Path: api.ConsumerPath(args[0], args[1]), Body: body}, func(response []byte, out *bytes.Buffer) error {
				var c api.Consumer
				if err := read(response, &c); err != nil {
					return err
				}
				a.warn(c.Warnings, nil)
				state := ""
				if c.Suspended {
					state = "; suspended, so all its calls are refused"
				}
				fmt.Fprintf(out, "%s: saved, with %s%s\n", cli.Cell(c.ID), cli.Plural(len(c.Keys), "key"), state)
				return nil
			})
		},
	}
	f.add(cmd)
	cmd.Flags().StringVar(&name, "name", "", "`NAME` for people")
	cmd.Flags().StringVar(&plan, "plan", "", "`PLAN` that selects the maximum in quotas with plans")
	cmd.Flags().StringArrayVar(&labels, "label", nil, "label such as organisation=acme-inc, for quotas by label; `NAME=` takes it away; repeat the flag for more")
	cmd.Flags().StringVar(&claim, "claim-value", "", "`VALUE` of the product's consumerClaim in the tokens of the consumer")
	cmd.Flags().BoolVar(&suspended, "suspended", false, "refuse the calls of the consumer, and keep everything; --suspended=false ends that")
	return cmd
}

func (a *app) deleteConsumerCommand() *cobra.Command {
	var f clientFlags
	var yes bool
	cmd := &cobra.Command{
		Use:   "delete KEY ID",
		Short: "Delete a consumer with its keys",
		Args:  cli.Takes("KEY", "ID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !yes {
				if err := a.Confirm(fmt.Sprintf("Delete the consumer %s of %s? Its keys stop working at once.", cli.Cell(args[1]), cli.Cell(args[0]))); err != nil {
					return err
				}
			}
			return a.everywhere(cmd, &f, api.Request{Method: http.MethodDelete, Path: api.ConsumerPath(args[0], args[1])}, func(_ []byte, out *bytes.Buffer) error {
				fmt.Fprintf(out, "%s: deleted; no key of it is let in any more\n", cli.Cell(args[1]))
				return nil
			})
		},
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&yes, "yes", false, "delete without asking")
	return cmd
}

const (
	// maxCustomersBytes is the maximum size of a consumer CSV file.
	maxCustomersBytes = 64 << 20
	// importTimeout allows for a large file on a slow link.
	importTimeout = 10 * time.Minute
)

func (a *app) importConsumersCommand() *cobra.Command {
	var f clientFlags
	var dryRun, weak bool
	var columnFlags []string
	cmd := &cobra.Command{
		Use:   "import KEY FILE",
		Short: "Create and change many consumers from a CSV file",
		Long: "Create and change the consumers of a domain or product that a CSV file has, with the keys that the customers use\n" +
			"already. The columns are id, name, plan, key or sha256, suspended, and label:NAME for each label. Common headers\n" +
			"such as Customer ID or Status are recognized, and --column assigns any other. A cell can hold a list of keys.\n" +
			"Either all rows are saved or none. An empty cell empties the field. Fields without a column, other consumers, and\n" +
			"keys that are not in the file stay. FILE can be - for standard input.",
		Example: "  tollgate consumers import partners customers.csv --dry-run\n" +
			"  tollgate consumers import partners crm.csv --column id=Email --column plan=Tier",
		Args: cli.Takes("KEY", "FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			columns := make([]consumercsv.Column, len(columnFlags))
			for i, value := range columnFlags {
				var err error
				if columns[i], err = consumercsv.ParseColumn(value); err != nil {
					return cli.Usagef("--column %s: %v", cli.Cell(value), err)
				}
			}
			text, err := a.readCustomers(args[1])
			if err != nil {
				return err
			}
			list, err := consumercsv.Read(text, weak, columns...)
			var faults *consumercsv.Faults
			if errors.As(err, &faults) {
				return fmt.Errorf("%s: nothing is saved: correct these cells\n%w", args[1], faults)
			} else if errors.Is(err, consumercsv.ErrNoHeader) {
				return fmt.Errorf("%s %w\nIf the IDs are in a column with another header, name it with --column id=NAME", args[1], err)
			} else if err != nil {
				return fmt.Errorf("%s %w", args[1], err)
			}
			for _, note := range list.Notes {
				fmt.Fprintf(a.Stderr, "note: %s\n", cli.Cell(note))
			}
			for _, warning := range list.Warnings {
				fmt.Fprintf(a.Stderr, "warning: %s\n", cli.Cell(warning))
			}
			body, err := json.Marshal(api.ConsumerRows{Consumers: list.Rows, ClearLabels: list.ClearLabels})
			if err != nil {
				return err
			}
			if len(body) > api.MaxImportBytes {
				return fmt.Errorf("%s takes %d MiB as JSON, but one import can have at most %d MiB: split the file", args[1], len(body)>>20+1, api.MaxImportBytes>>20)
			}
			query := url.Values{}
			if dryRun {
				query.Set("dryRun", "true")
			}
			if !cmd.Flags().Changed("timeout") {
				f.timeout = importTimeout
			}
			err = a.everywhere(cmd, &f, api.Request{Method: http.MethodPost, Path: api.ConsumersPath(args[0]), Query: query, Body: body}, func(response []byte, out *bytes.Buffer) error {
				return a.showImported(response, out, args[0], dryRun)
			})
			var rejected *rejectedError
			if errors.As(err, &rejected) {
				if rejected.response.Code == 41300 {
					return fmt.Errorf("%s has %s, which is too much for one import: split the file", args[1], cli.Plural(len(list.Rows), "customer"))
				}
				for i := range rejected.response.Problems {
					p := &rejected.response.Problems[i]
					p.Path = list.Cell(p.Path)
				}
			}
			return err
		},
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the changes, and save nothing")
	cmd.Flags().StringArrayVar(&columnFlags, "column", nil, "read a field from the column with this header, as `FIELD=NAME` such as id=Email; ignore=NAME skips a column; can be repeated")
	cmd.Flags().BoolVar(&weak, "weak", false, fmt.Sprintf("accept keys of less than %d characters, which others can guess", consumercsv.MinKeyChars))
	return cmd
}

// readCustomers reads a CSV file, or standard input for "-", as UTF-8.
func (a *app) readCustomers(name string) (string, error) {
	if name != "-" {
		raw, err := node.ReadTextFile(name, maxCustomersBytes)
		return string(raw), err
	}
	raw, err := node.ReadText("standard input", a.Stdin, maxCustomersBytes)
	return string(raw), err
}

// showImported prints the result of an import or a dry run.
func (a *app) showImported(response []byte, out *bytes.Buffer, key string, dryRun bool) error {
	var t api.TakenIn
	if err := read(response, &t); err != nil {
		return err
	}
	a.warn(t.Warnings, nil)
	if dryRun && len(t.Changes) > 0 {
		rows := make([][]string, len(t.Changes))
		for i, c := range t.Changes {
			what := c.Fields
			if c.Created {
				what = append([]string{"new"}, what...)
			}
			if c.Keys > 0 {
				what = append(what, cli.Plural(c.Keys, "key"))
			}
			rows[i] = []string{c.ID, strings.Join(what, ", ")}
		}
		if err := cli.Table(out, "ID|CHANGES", rows); err != nil {
			return err
		}
		if more := t.Created + t.Changed - len(t.Changes); more > 0 {
			fmt.Fprintf(out, "and %d more\n", more)
		}
	}
	if t.Created+t.Changed == 0 {
		fmt.Fprintf(out, "%s: all is as in the file; nothing is changed\n", cli.Cell(key))
		return nil
	}
	state := "saved"
	if dryRun {
		state = "not saved"
	}
	fmt.Fprintf(out, "%s: %s: %s, %d changed, %d unchanged; %s\n", cli.Cell(key), state,
		cli.Plural(t.Created, "new consumer"), t.Changed, t.Unchanged, cli.Plural(t.Keys, "new key"))
	return nil
}

// exportPage is the page size for exporting consumers.
const exportPage = 10_000

func (a *app) exportConsumersCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "export KEY",
		Short: "Print the consumers as a CSV file, without keys",
		Long: "Print the consumers of a domain or product as a CSV file that `consumers import` reads. The file has no keys.\n" +
			"Spreadsheets show all cells as text: cells that would become numbers, dates or formulas begin with an apostrophe.",
		Example: "  tollgate consumers export partners > customers.csv",
		Args:    cli.Takes("KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if f.json {
				return cli.Usagef("--json: the export is a CSV file; `tollgate consumers %s --json` prints JSON", args[0])
			}
			c, err := a.client(&f)
			if err != nil {
				return err
			}
			var rows []api.ConsumerRow
			labels := map[string]bool{}
			query := url.Values{"limit": {strconv.Itoa(exportPage)}}
			for {
				response, err := c.do(cmd.Context(), api.Request{Method: http.MethodGet, Path: api.ConsumersPath(args[0]), Query: query})
				if err != nil {
					return err
				}
				var page []api.Consumer
				if err := read(response.Body, &page); err != nil {
					return err
				}
				for _, c := range page {
					rows = append(rows, api.ConsumerRow{ID: c.ID, Name: &c.Name, Plan: &c.Plan, Labels: c.Labels, Suspended: &c.Suspended})
					for name := range c.Labels {
						labels[name] = true
					}
				}
				if len(page) < exportPage {
					break
				}
				query.Set("after", page[len(page)-1].ID)
			}
			var out bytes.Buffer
			if err := consumercsv.Write(&out, rows, false); err != nil {
				return err
			}
			if len(rows) > api.MaxImportConsumers || len(labels) > api.MaxImportLabels || out.Len() > maxCustomersBytes {
				fmt.Fprintf(a.Stderr, "warning: split this file before you import it: an import can have at most %d rows, %d label columns and %d MiB\n",
					api.MaxImportConsumers, api.MaxImportLabels, maxCustomersBytes>>20)
			}
			return a.Print(out.Bytes())
		},
	}
	f.add(cmd)
	return cmd
}

func (a *app) moveConsumersCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "move KEY PRODUCT",
		Short: "Move all consumers of a domain to a product",
		Long: "Move all consumers of a domain to a live product that includes the domain. Their keys work all the time. What\n" +
			"they have used of a quota by consumer also counts on the quota of the product that has the same window.",
		Example: "  tollgate consumers move shop partners",
		Args:    cli.Takes("KEY", "PRODUCT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			body, err := json.Marshal(map[string]string{"to": args[1]})
			if err != nil {
				return err
			}
			return a.everywhere(cmd, &f, api.Request{Method: http.MethodPost, Path: api.MoveConsumersPath(args[0]), Body: body}, func(response []byte, out *bytes.Buffer) error {
				var m api.MovedConsumers
				if err := read(response, &m); err != nil {
					return err
				}
				fmt.Fprintf(out, "%s: %s moved to %s\n", cli.Cell(args[0]), cli.Plural(m.Moved, "consumer"), cli.Cell(args[1]))
				if len(m.Pending) > 0 {
					fmt.Fprintf(a.Stderr, "warning: %s does not know that yet, so that what the consumers have used does not count on the quotas of the product: repeat the command\n", cli.Cell(strings.Join(m.Pending, ", ")))
				}
				return nil
			})
		},
	}
	f.add(cmd)
	return cmd
}

func (a *app) productsCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "products",
		Short: "List the products (APIs with common consumers and quotas)",
		Long: "List the products: sets of APIs with consumers, keys and quotas of their own. The commands for domains take the\n" +
			"key of a product, too, such as import, deploy, revisions, consumers, quota and delete.",
		Args: cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.call(cmd, &f, api.Request{Method: http.MethodGet, Path: api.ProductsPath}, showProducts)
		},
	}
	f.add(cmd)
	return cmd
}

func showProducts(response []byte, out *bytes.Buffer) error {
	var list []api.Product
	if err := read(response, &list); err != nil {
		return err
	}
	if len(list) == 0 {
		out.WriteString("There are no products yet; `tollgate import FILE` makes one of a document with `product: KEY`.\n")
		return nil
	}
	rows := make([][]string, len(list))
	for i, p := range list {
		deployed := ""
		if p.DeployedRevision != nil {
			deployed = strconv.FormatUint(*p.DeployedRevision, 10)
		}
		rows[i] = []string{p.Key, p.Name, strconv.FormatUint(p.DraftRevision, 10), deployed, strings.Join(p.APIs, " ")}
	}
	if err := cli.Table(out, "KEY|NAME|DRAFT|DEPLOYED|APIS", rows); err != nil {
		return err
	}
	between := "\n"
	for _, p := range list {
		missing := slices.DeleteFunc(slices.Clone(p.APIs), func(key string) bool { return strings.Contains(key, "*") || slices.Contains(p.Domains, key) })
		if len(missing) > 0 {
			fmt.Fprintf(out, "%s%s names APIs that do not exist: %s\n", between, cli.Cell(p.Key), strings.Join(missing, ", "))
			between = ""
		}
	}
	return nil
}
