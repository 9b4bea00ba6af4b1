package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/node/admin/api"
)

func (a *app) balanceCommand() *cobra.Command {
	var f clientFlags
	var csv, lost bool
	cmd := &cobra.Command{
		Use:   "balance PRODUCT [CONSUMER]",
		Short: "Show, top up or refund prepaid balances",
		Long: "List the prepaid balances of a product's consumers, or show one consumer's balance and its top-ups. A balance\n" +
			"is always the sum of the top-ups, minus the units that are paid, reserved or lost. Lost units were held by a\n" +
			"node that failed, and `tollgate balance refund` gives them back.",
		Example: "  tollgate balance llm acme\n" +
			"  tollgate balance llm --lost --csv > lost.csv",
		Args: cli.Takes("PRODUCT", "[CONSUMER]"),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case csv && f.json:
				return cli.Usagef("--csv cannot be combined with --json")
			case len(args) == 1:
				return a.listBalances(cmd.Context(), &f, args[0], lost, csv)
			case csv || lost:
				return cli.Usagef("--csv and --lost apply to the list of all balances, so omit CONSUMER")
			}
			rq := api.Request{Method: http.MethodGet, Path: api.BalancePath(args[0], args[1])}
			return a.call(cmd, &f, rq, showBalance)
		},
	}

	f.add(cmd)
	cmd.Flags().BoolVar(&csv, "csv", false, "print the list as CSV for billing systems and spreadsheets")
	cmd.Flags().BoolVar(&lost, "lost", false, "only list consumers that have lost units")
	cmd.AddCommand(a.topUpCommand(), a.refundCommand())
	return cmd
}

// balanceRegion returns the one region in which to change balances. Each region has its own balances and top-up IDs, so
// it fails if an address that doesn't respond may belong to another region. The retry argument says how to try again.
func (a *app) balanceRegion(ctx context.Context, f *clientFlags, retry string) (client.Region, error) {
	regions, err := a.regionsOf(ctx, f)
	if err != nil {
		return client.Region{}, err
	}

	if len(regions) > 1 {
		return client.Region{}, oneRegionError(regions)
	}
	if missed := regions[0].Missed; missed != nil {
		missed.Hint = "Each region has its own balances, so list only the nodes of the right region in --admin-url, and " + retry + "."
		return client.Region{}, fmt.Errorf("nothing was changed: %w", missed)
	}
	return regions[0], nil
}

// sendTopUp sends a top-up with its unit. Unless the response will be printed as JSON, it asks the node to omit the history.
// If the node is too old for either, it tries again without both, because such a node has only plain units.
func sendTopUp(ctx context.Context, r client.Region, f *clientFlags, path string, topUp api.TopUp) (*api.Answer, error) {
	send := func(query url.Values) (*api.Answer, error) {
		body, err := json.Marshal(topUp)
		if err != nil {
			return nil, err
		}
		return r.Do(ctx, api.Request{Method: http.MethodPost, Path: path, Query: query, Body: body})
	}

	var query url.Values
	if !f.json {
		query = url.Values{client.WithoutTopUps: {"true"}}
	}
	response, err := send(query)
	if !client.LacksField(err) {
		return response, err
	}

	if topUp.Unit == api.PlainUnit {
		topUp.Unit = ""
	}
	return send(nil)
}

func showBalance(response []byte, out *bytes.Buffer) error {
	var b api.Balance
	if err := client.Decode(response, &b); err != nil {
		return err
	}

	terms := formatAmounts(b.Unit, b.Added, b.Paid, b.Reserved, b.Lost, b.Balance, b.Unpaid)
	if err := cli.Table(out, "TOP-UPS|PAID|RESERVED|LOST|BALANCE|UNPAID", [][]string{terms}); err != nil {
		return err
	}
	if b.LostAllowance > 0 {
		fmt.Fprintf(out, "\nAllowance lost with failed nodes: %s\n", b.Unit.Format(b.LostAllowance))
	}
	if !b.Prepaid {
		out.WriteString("\nThe product is no longer prepaid, so requests don't pay from this balance.\n")
	}

	if len(b.TopUps) == 0 {
		return nil
	}
	rows := make([][]string, len(b.TopUps))
	for i, t := range b.TopUps {
		rows[i] = []string{t.ID, b.Unit.FormatSigned(t.Amount), t.At.Format(time.RFC3339)}
	}
	out.WriteString("\n")
	return cli.Table(out, "ID|AMOUNT|ADDED", rows)
}

func (a *app) topUpCommand() *cobra.Command {
	var f clientFlags
	var id string
	cmd := &cobra.Command{
		Use:   "add PRODUCT CONSUMER AMOUNT",
		Short: "Add units to a prepaid balance, or correct it",
		Long: "Add units to a consumer's prepaid balance, with immediate effect on all nodes. It is safe to retry: repeating\n" +
			"an --id adds nothing, and the same ID with another amount is a conflict. A negative amount removes units, up\n" +
			"to the free balance. If the product sells APIs with llm, AMOUNT is in dollars, such as 50usd or 0.5usd.",
		Example: "  tollgate balance add llm acme 500000 --id invoice-1042\n" +
			"  tollgate balance add team kim 50usd --id invoice-1043\n" +
			"  tollgate balance add llm acme -1000 --id correction-7",
		Args: cli.Takes("PRODUCT", "CONSUMER", "AMOUNT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			text := strings.Replace(args[2], minusSign, "-", 1)
			amount, err := parseAmount(text)
			if err != nil || amount.units == 0 {
				return cli.Usagef("invalid amount %s: must be a non-zero integer, such as 500000 or -1000; %s",
					cli.Cell(text), shellHint)
			}
			if id == "" {
				return cli.Usagef("--id is required, so that a retry cannot add the amount twice; " +
					"use the payment's ID, such as invoice-1042")
			}

			r, err := a.balanceRegion(cmd.Context(), &f, "rerun the command with the same --id, which counts only once there")
			if err != nil {
				return err
			}
			topUp := api.TopUp{ID: id, Amount: amount.units, Unit: amount.unit}
			response, err := sendTopUp(cmd.Context(), r, &f, api.BalancePath(args[0], args[1]), topUp)
			err = withNames(err, map[string]string{"$.amount": "AMOUNT"})

			return a.printResponse(r, &f, response, err, func(response *api.Answer, out *bytes.Buffer) error {
				var done api.ToppedUp
				if err := client.Decode(response.Body, &done); err != nil {
					return err
				}

				outcome := "added " + done.Unit.FormatSigned(amount.units)
				if done.Repeated {
					outcome = cli.Cell(id) + " was already applied"
				} else if amount.units < 0 {
					outcome = "removed " + done.Unit.FormatSigned(-amount.units)
				}
				balance := done.Unit.Format(done.Balance.Balance)
				fmt.Fprintf(out, "%s/%s: %s%s; the balance is %s\n",
					cli.Cell(args[0]), cli.Cell(args[1]), outcome, display.NotYetOn(done.Pending), balance)
				return nil
			})
		},
	}

	f.add(cmd)
	cmd.Flags().StringVar(&id, "id", "", "unique `ID` of this top-up, such as an invoice number (required)")
	return cmd
}

// minusSign replaces the hyphen of a negative amount, which the flag parser would mistake for a flag.
const minusSign = "\u2212"

var negativeAmount = regexp.MustCompile(`^-\$?[0-9][0-9_.]*(?i:usd)?$`)

// protectAmount returns the arguments with the negative amount of `tollgate balance add` hidden from the flag parser.
func protectAmount(args []string) []string {
	if len(args) == 0 || args[0] != "balance" {
		return args
	}

	args = slices.Clone(args)
	for i := 1; i < len(args); i++ {
		if negativeAmount.MatchString(args[i]) && args[i-1] != "--id" {
			args[i] = minusSign + args[i][1:]
		}
	}
	return args
}
