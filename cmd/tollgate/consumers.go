package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/node/admin/api"
)

func (a *app) consumersCommand() *cobra.Command {
	var f clientFlags
	filters := map[string]*string{}
	var suspended bool
	cmd := &cobra.Command{
		Use:   "consumers API",
		Short: "List and manage the consumers of an API or product",
		Example: "  tollgate consumers shop\n" +
			"  tollgate consumers partners --search acme --plan team",
		Args: cli.Takes("API"),
		RunE: func(cmd *cobra.Command, args []string) error {
			query := url.Values{}
			for name, value := range filters {
				if *value != "" {
					query.Set(name, *value)
				}
			}
			if suspended {
				query.Set("suspended", "true")
			}

			rq := api.Request{Method: http.MethodGet, Path: api.ConsumersPath(args[0]), Query: query}
			return a.call(cmd, &f, rq, func(response []byte, out *bytes.Buffer) error {
				query.Del("after")
				return showConsumers(response, out, len(query) > 0)
			})
		},
	}

	f.add(cmd)
	for name, help := range map[string]string{
		"after":  "start after this `ID`, to fetch the next page of up to 1,000 consumers",
		"search": "only list consumers whose ID, name, labels or key prefixes contain `TEXT`",
		"plan":   "only list consumers on this `PLAN`",
		"label":  "only list consumers with this label, given as `NAME[=VALUE]`",
	} {
		filters[name] = cmd.Flags().String(name, "", help)
	}
	cmd.Flags().BoolVar(&suspended, "suspended", false, "only list suspended consumers")
	cmd.AddCommand(a.putConsumerCommand(), a.deleteConsumerCommand(), a.moveConsumersCommand(),
		a.importConsumersCommand(), a.exportConsumersCommand())
	return cmd
}

// showConsumers prints a table of consumers, omitting optional columns that are empty. The selected argument is
// true if the list is filtered.
func showConsumers(response []byte, out *bytes.Buffer, selected bool) error {
	var list []api.Consumer
	if err := client.Decode(response, &list); err != nil {
		return err
	}
	if len(list) == 0 && selected {
		out.WriteString("No consumers match.\n")
		return nil
	}
	if len(list) == 0 {
		out.WriteString("There are no consumers yet. To create one, run `tollgate consumers put API ID`.\n")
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
			suspended := ""
			if c.Suspended {
				suspended = "yes"
			}
			rows[i] = append(rows[i], suspended)
		}
		rows[i] = append(rows[i], keyPrefixes(c.Keys))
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

func keyPrefixes(keys []api.Key) string {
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
	var suspended, createOnly bool
	cmd := &cobra.Command{
		Use:   "put API ID",
		Short: "Create or update a consumer",
		Long: "Create or update a consumer of an API or product. Only the fields that you set with flags are changed. The ID\n" +
			"can be an email address. The output names any node that has not confirmed the change, because that node may\n" +
			"keep admitting a suspended consumer until it catches up.",
		Example: "  tollgate consumers put shop kim --plan pro && tollgate keys add shop kim\n" +
			"  tollgate consumers put partners acme --label organisation=acme-inc --suspended=false",
		Args: cli.Takes("API", "ID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			fields := map[string]any{}
			setIfGiven := func(flag, field string, value any) {
				if cmd.Flags().Changed(flag) {
					fields[field] = value
				}
			}
			setIfGiven("name", "name", name)
			setIfGiven("plan", "plan", plan)
			setIfGiven("claim-value", "claimValue", claim)
			setIfGiven("suspended", "suspended", suspended)

			if len(labels) > 0 {
				byName := map[string]string{}
				for _, l := range labels {
					name, value, ok := strings.Cut(l, "=")
					if !ok {
						return cli.Usagef("--label %s: must be NAME=VALUE, or NAME= to remove the label", cli.Cell(l))
					}
					byName[name] = value
				}
				fields["labels"] = byName
			}

			body, err := json.Marshal(fields)
			if err != nil {
				return err
			}

			rq := api.Request{
				Method:     http.MethodPut,
				Path:       api.ConsumerPath(args[0], args[1]),
				Body:       body,
				CreateOnly: createOnly,
			}
			err = a.callAllRegions(cmd, &f, rq, func(response []byte, out *bytes.Buffer) error {
				var c api.Consumer
				if err := client.Decode(response, &c); err != nil {
					return err
				}

				display.ConsumerWarnings(a.Stderr, c.Warnings)
				state := display.NotYetOn(c.Pending)
				if c.Suspended {
					state = "; suspended" + cmp.Or(stillAccepted(c.Pending, "its requests"), ", so all its requests are rejected")
				}
				fmt.Fprintf(out, "%s: saved, with %s%s\n", cli.Cell(c.ID), cli.Plural(len(c.Keys), "key"), state)
				return nil
			})

			if rejected, ok := errors.AsType[*client.RejectedError](err); ok {
				for i := range rejected.Response.Problems {
					p := &rejected.Response.Problems[i]
					p.Path = cmp.Or(display.ConsumerFlag(p.Path), p.Path)
				}
			}
			return err
		},
	}
	f.add(cmd)
	cmd.Flags().StringVar(&name, "name", "", "the consumer's display `NAME`")
	cmd.Flags().StringVar(&plan, "plan", "", "the consumer's `PLAN`, which determines its limits")
	cmd.Flags().StringArrayVar(&labels, "label", nil,
		"set a label as `NAME=VALUE`, for limits keyed by label, or remove it with NAME=; can be repeated")
	cmd.Flags().StringVar(&claim, "claim-value", "",
		"the `VALUE` of the JWT claim that identifies this consumer (the product's consumerClaim)")
	cmd.Flags().BoolVar(&suspended, "suspended", false,
		"reject the consumer's requests but keep its keys and usage; undo with --suspended=false")
	cmd.Flags().BoolVar(&createOnly, "create-only", false,
		"fail without changing anything if the consumer already exists")
	return cmd
}

func (a *app) deleteConsumerCommand() *cobra.Command {
	var f clientFlags
	var yes bool
	cmd := &cobra.Command{
		Use:   "delete API ID",
		Short: "Delete a consumer and its API keys",
		Long: "Delete a consumer and its API keys. The output names any node that has not confirmed the change, such as a\n" +
			"partitioned one. That node may keep accepting the keys until it catches up. If the consumer is still owed lost\n" +
			"prepaid units, the command warns you, because they can no longer be refunded afterwards.",
		Args: cli.Takes("API", "ID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			regions, err := a.regionsOf(cmd.Context(), &f)
			if err != nil {
				return err
			}

			warned := false
			if !yes && a.Terminal {
				warned = a.warnOfLostUnits(cmd.Context(), regions, args[0], args[1])
				question := fmt.Sprintf("Delete the consumer %s of %s? Its API keys will stop working.",
					cli.Cell(args[1]), cli.Cell(args[0]))
				if err := a.Confirm(question); err != nil {
					return err
				}
			}

			rq := api.Request{Method: http.MethodDelete, Path: api.ConsumerPath(args[0], args[1])}
			return a.callRegions(cmd, &f, regions, rq, func(response []byte, out *bytes.Buffer) error {
				var d api.ConsumerDeletion
				if err := client.Decode(response, &d); err != nil {
					return err
				}
				if !warned {
					display.ConsumerWarnings(a.Stderr, d.Warnings)
				}
				effect := cmp.Or(stillAccepted(d.Pending, "its API keys"), "; its API keys no longer work")
				fmt.Fprintf(out, "%s: deleted%s\n", cli.Cell(args[1]), effect)
				return nil
			})
		},
	}

	f.add(cmd)
	cmd.Flags().BoolVar(&yes, "yes", false, "don't ask for confirmation")
	return cmd
}

// exportPage is the page size for exporting consumers.
const exportPage = 10_000

// eachConsumer visits the consumers that match a query, which it modifies to fetch one page after another.
func eachConsumer(ctx context.Context, c *client.Client, owner string, query url.Values, visit func(api.Consumer)) error {
	query.Set("limit", strconv.Itoa(exportPage))
	for {
		var page []api.Consumer
		if err := c.Get(ctx, api.ConsumersPath(owner), query, &page); err != nil {
			return err
		}

		for _, consumer := range page {
			visit(consumer)
		}
		if len(page) < exportPage {
			return nil
		}
		query.Set("after", page[len(page)-1].ID)
	}
}

func (a *app) exportConsumersCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "export API",
		Short: "Export consumers as CSV, without their keys",
		Long: "Print the consumers of an API or product as a CSV file that `tollgate consumers import` can read. API keys are\n" +
			"not included. Cells that a spreadsheet would interpret as numbers, dates or formulas are prefixed with an\n" +
			"apostrophe, so that they remain text. The column \"last key expires\" is for information, and is not imported.",
		Example: "  tollgate consumers export partners > customers.csv",
		Args:    cli.Takes("API"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if f.json {
				return cli.Usagef("this command prints only CSV; for JSON, run `tollgate consumers %s --json`", args[0])
			}
			c, err := a.client(&f)
			if err != nil {
				return err
			}

			var rows []api.ConsumerRow
			labels := map[string]bool{}
			err = eachConsumer(cmd.Context(), c, args[0], url.Values{}, func(c api.Consumer) {
				rows = append(rows, api.ConsumerRow{
					ID:        c.ID,
					Name:      &c.Name,
					Plan:      &c.Plan,
					Labels:    c.Labels,
					Suspended: &c.Suspended,
					Expires:   lastExpiry(c.Keys),
				})
				for name := range c.Labels {
					labels[name] = true
				}
			})
			if err != nil {
				return err
			}

			var out bytes.Buffer
			if err := consumercsv.Write(&out, rows, false); err != nil {
				return err
			}
			if len(rows) > api.MaxImportConsumers || len(labels) > api.MaxImportLabels || out.Len() > maxCSVBytes {
				fmt.Fprintf(a.Stderr, "warning: split this file before you import it: "+
					"an import can have at most %d rows, %d label columns and %d MiB\n",
					api.MaxImportConsumers, api.MaxImportLabels, maxCSVBytes>>20)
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
		Use:   "move API PRODUCT",
		Short: "Move all of an API's consumers to a product",
		Long: "Move all of an API's consumers to a deployed product that includes the API. Their keys keep working\n" +
			"throughout. Usage that was counted against a per-consumer quota carries over to the product's quota with the\n" +
			"same window.",
		Example: "  tollgate consumers move shop partners",
		Args:    cli.Takes("API", "PRODUCT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			body, err := json.Marshal(map[string]string{"to": args[1]})
			if err != nil {
				return err
			}

			rq := api.Request{Method: http.MethodPost, Path: api.MoveConsumersPath(args[0]), Body: body}
			return a.callAllRegions(cmd, &f, rq, func(response []byte, out *bytes.Buffer) error {
				var m api.MovedConsumers
				if err := client.Decode(response, &m); err != nil {
					return err
				}

				display.ConsumerWarnings(a.Stderr, m.Warnings)
				fmt.Fprintf(out, "%s: %s moved to %s\n",
					cli.Cell(args[0]), cli.Plural(m.Moved, "consumer"), cli.Cell(args[1]))
				if len(m.Pending) > 0 {
					fmt.Fprintf(a.Stderr, "warning: the move has not reached %s yet, "+
						"so the consumers' earlier usage does not count against the product's quotas; run the command again\n",
						cli.Cell(strings.Join(m.Pending, ", ")))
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
		Short: "List the products",
		Long: "List the products. A product is a group of APIs that share consumers, API keys and quotas. Commands that take\n" +
			"an API name, such as deploy, revisions, consumers, quota and delete, also accept a product name.",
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
	if err := client.Decode(response, &list); err != nil {
		return err
	}
	if len(list) == 0 {
		out.WriteString("There are no products yet. " +
			"To create one, add it under `products` in tollgate.yaml and run `tollgate apply`.\n")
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
	if err := cli.Table(out, "PRODUCT|TITLE|DRAFT|DEPLOYED|APIS", rows); err != nil {
		return err
	}

	separator := "\n"
	for _, p := range list {
		missing := slices.DeleteFunc(slices.Clone(p.APIs), func(key string) bool {
			_, exists := slices.BinarySearch(p.Domains, key)
			return exists || strings.Contains(key, "*")
		})
		if len(missing) > 0 {
			fmt.Fprintf(out, "%s%s refers to APIs that do not exist: %s\n",
				separator, cli.Cell(p.Key), strings.Join(missing, ", "))
			separator = ""
		}
	}
	return nil
}
