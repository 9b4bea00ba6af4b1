package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
)

const (
	// maxCSVBytes is the maximum size of a consumer CSV file.
	maxCSVBytes = 64 << 20
	// importTimeout allows for a large file on a slow link.
	importTimeout = 10 * time.Minute
	// codeTooLarge is the admin API's error code for a request body that exceeds its limit.
	codeTooLarge = 41300
)

func (a *app) importConsumersCommand() *cobra.Command {
	var f clientFlags
	var dryRun, weak bool
	var columnFlags []string
	cmd := &cobra.Command{
		Use:   "import API FILE",
		Short: "Create or update consumers from a CSV file",
		Long: "Create or update the consumers of an API or product from a CSV file, including the API keys that they already\n" +
			"use. Use - to read from standard input. The import is atomic: either all rows are saved or none.\n\n" +
			"The columns are id, name, plan, key or sha256, expires, suspended, and label:NAME for each label. Common headers\n" +
			"such as Customer ID or Status are recognized, and you can map any other with --column. A cell can contain a list\n" +
			"of keys. An empty cell clears its field, while consumers, keys and fields that are not in the file are left\n" +
			"unchanged. An expiry applies to the row's keys, or without any to the consumer's, and is never extended. Only a\n" +
			"column that is named expires or chosen with --column shortens the life of an existing key. An unknown status\n" +
			"leaves the suspension unchanged with a warning, but is an error in a column that was chosen with --column.",
		Example: "  tollgate consumers import partners customers.csv --dry-run\n" +
			"  tollgate consumers import partners crm.csv --column id=Email --column plan=Tier",
		Args: cli.Takes("API", "FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			list, err := a.parseConsumers(args[1], columnFlags, weak)
			if err != nil {
				return err
			}

			if !cmd.Flags().Changed("timeout") {
				f.timeout = importTimeout
			}
			regions, err := a.regionsOf(cmd.Context(), &f)
			if err != nil {
				return err
			}

			err = client.EachRegion(regions, func(r client.Region) error {
				im := consumerImport{
					Client: r.Client,
					owner:  args[0],
					rows:   api.ConsumerRows{Consumers: list.Rows, ClearLabels: list.ClearLabels, KeepExpiries: list.KeepExpiries},
				}
				if err := a.checkUnreadExpiries(cmd.Context(), &im, list.UnreadExpiries); err != nil {
					return err
				}

				response, err := im.send(cmd.Context(), dryRun)
				if err == nil && im.ignoredExpiries > 0 {
					fmt.Fprintf(a.Stderr, "warning: ignored the expiry dates of %s without new keys; %s\n",
						cli.Plural(im.ignoredExpiries, "consumer"), api.KeptExpiryHint)
				}
				return a.printResponse(r, &f, response, err, func(response *api.Answer, out *bytes.Buffer) error {
					return a.showImported(response.Body, out, args[0], dryRun, im.ignoredExpiries)
				})
			})

			var rejected *client.RejectedError
			if errors.As(err, &rejected) {
				if rejected.Response.Code == codeTooLarge {
					return fmt.Errorf("%s has %s, which is too many for one import; split the file",
						args[1], cli.Plural(len(list.Rows), "customer"))
				}
				for i := range rejected.Response.Problems {
					p := &rejected.Response.Problems[i]
					p.Path = list.Cell(p.Path)
				}
			}
			return err
		},
	}

	f.add(cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the changes without saving them")
	cmd.Flags().StringArrayVar(&columnFlags, "column", nil,
		"read a field from the column with this header, as `FIELD=NAME` such as id=Email; ignore=NAME skips a column; can be repeated")
	cmd.Flags().BoolVar(&weak, "weak", false,
		fmt.Sprintf("accept keys shorter than %d characters, even though they may be guessable", consumercsv.MinKeyChars))
	return cmd
}

// parseConsumers reads and parses a CSV file, and prints its notes and warnings.
func (a *app) parseConsumers(file string, columnFlags []string, weak bool) (*consumercsv.List, error) {
	columns := make([]consumercsv.Column, len(columnFlags))
	for i, value := range columnFlags {
		column, err := consumercsv.ParseColumn(value)
		if err != nil {
			return nil, cli.Usagef("--column %s: %v", cli.Cell(value), err)
		}
		columns[i] = column
	}

	text, err := a.readCSV(file)
	if err != nil {
		return nil, err
	}
	list, err := consumercsv.Read(text, weak, columns...)
	var faults *consumercsv.Faults
	switch {
	case errors.As(err, &faults):
		return nil, fmt.Errorf("%s: nothing was saved; correct these cells\n%w", file, faults)
	case errors.Is(err, consumercsv.ErrNoHeader):
		return nil, fmt.Errorf("%s %w\nIf the IDs are in a column with a different header, select it with --column id=NAME",
			file, err)
	case err != nil:
		return nil, fmt.Errorf("%s %w", file, err)
	}

	for _, note := range list.Notes {
		fmt.Fprintf(a.Stderr, "note: %s\n", cli.Cell(note))
	}
	for _, warning := range list.Warnings {
		fmt.Fprintf(a.Stderr, "warning: %s\n", cli.Cell(warning))
	}
	return list, nil
}

// checkUnreadExpiries fails if an expiry that is not a date belongs to a new key, which would otherwise never expire.
// For existing keys the date would be ignored anyway, so it only warns.
func (a *app) checkUnreadExpiries(ctx context.Context, im *consumerImport, unread []consumercsv.UnreadExpiry) error {
	for part := range slices.Chunk(unread, listedChanges) {
		rows := make([]api.ConsumerRow, len(part))
		for i, u := range part {
			rows[i] = api.ConsumerRow{ID: u.ID, SHA256: u.SHA256}
		}

		newKeys, err := im.countNewKeys(ctx, rows)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(part, func(u consumercsv.UnreadExpiry) bool { return newKeys[u.ID] > 0 }); i >= 0 {
			return fmt.Errorf("nothing was saved, because the expiry of a new key is unreadable; "+
				"correct it, or skip the column with --column ignore=NAME\n%s", cli.Cell(part[i].Fault))
		}
	}

	if unread != nil {
		fmt.Fprintf(a.Stderr, "warning: %s. It is ignored, because the row has no new key (%s like this)\n",
			cli.Cell(unread[0].Fault), cli.Plural(len(unread), "consumer"))
	}
	return nil
}

// readCSV reads a CSV file, or standard input for "-", as UTF-8.
func (a *app) readCSV(name string) (string, error) {
	if name != "-" {
		raw, err := node.ReadTextFile(name, maxCSVBytes)
		return string(raw), err
	}
	raw, err := node.ReadText("standard input", a.Stdin, maxCSVBytes)
	return string(raw), err
}

// showImported prints the result of an import or a dry run. The last argument counts the expiries that weren't sent.
func (a *app) showImported(response []byte, out *bytes.Buffer, key string, dryRun bool, ignoredExpiries int) error {
	var result api.TakenIn
	if err := client.Decode(response, &result); err != nil {
		return err
	}

	display.ConsumerWarnings(a.Stderr, result.Warnings)
	if dryRun && len(result.Changes) > 0 {
		rows := make([][]string, len(result.Changes))
		for i, c := range result.Changes {
			changes := c.Fields
			if c.Created {
				changes = append([]string{"new"}, changes...)
			}
			if c.Keys > 0 {
				changes = append(changes, cli.Plural(c.Keys, "key"))
			}
			rows[i] = []string{c.ID, strings.Join(changes, ", ")}
		}
		if err := cli.Table(out, "ID|CHANGES", rows); err != nil {
			return err
		}
		if more := result.Created + result.Changed - len(result.Changes); more > 0 {
			fmt.Fprintf(out, "and %d more\n", more)
		}
	}

	if ignored := ignoredExpiries + result.IgnoredExpiries; result.Created+result.Changed == 0 && ignored > 0 {
		fmt.Fprintf(out, "%s: nothing was changed; ignored %s\n", cli.Cell(key), cli.Plural(ignored, "expiry date"))
		return nil
	}
	if result.Created+result.Changed == 0 {
		fmt.Fprintf(out, "%s: already up to date; nothing was changed\n", cli.Cell(key))
		return nil
	}

	state := "saved"
	if dryRun {
		state = "not saved"
	}
	fmt.Fprintf(out, "%s: %s: %s, %d changed, %d unchanged; %s%s\n", cli.Cell(key), state,
		cli.Plural(result.Created, "new consumer"), result.Changed, result.Unchanged,
		cli.Plural(result.Keys, "new key"), display.NotYetOn(result.Pending))
	return nil
}
