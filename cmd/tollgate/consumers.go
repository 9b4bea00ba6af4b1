package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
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

// showConsumers lists consumers. Some columns stand there only if a consumer needs them. selected:
// there may be others.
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
