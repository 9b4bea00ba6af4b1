package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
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
			return a.call(cmd, &f, api.Request{Method: http.MethodGet, Path: api.BalancePath(args[0], args[1])}, showBalance)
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
func (a *app) balanceRegion(ctx context.Context, f *clientFlags, retry string) (region, error) {
	regions, err := a.regionsOf(ctx, f)
	if err != nil {
		return region{}, err
	}
	if len(regions) > 1 {
		return region{}, oneRegionError(regions)
	}
	if missed := regions[0].missed; missed != nil {
		missed.cure = "Each region has its own balances, so list only the nodes of the right region in --admin-url, and " + retry + "."
		return region{}, fmt.Errorf("nothing was changed: %w", missed)
	}
	return regions[0], nil
}

// withoutTopUps is the parameter that omits a consumer's history from the response to a top-up.
const withoutTopUps = "withoutTopUps"

// sendTopUp sends a top-up. Unless the response will be printed as JSON, it asks the node to omit the history, and tries
// again without that if the node is too old.
func sendTopUp(ctx context.Context, r region, f *clientFlags, rq api.Request) (*api.Answer, error) {
	if f.json {
		return r.do(ctx, rq)
	}
	brief := rq
	brief.Query = url.Values{withoutTopUps: {"true"}}
	response, err := r.do(ctx, brief)
	if rejected, ok := errors.AsType[*rejectedError](err); ok && rejected.missing != nil && rejected.missing.field != "" {
		return r.do(ctx, rq)
	}
	return response, err
}

func showBalance(response []byte, out *bytes.Buffer) error {
	var b api.Balance
	if err := read(response, &b); err != nil {
		return err
	}
	terms := decimals(b.Added, b.Paid, b.Reserved, b.Lost, b.Balance, b.Unpaid)
	if err := cli.Table(out, "TOP-UPS|PAID|RESERVED|LOST|BALANCE|UNPAID", [][]string{terms}); err != nil {
		return err
	}
	if b.LostAllowance > 0 {
		fmt.Fprintf(out, "\nAllowance lost with failed nodes: %d\n", b.LostAllowance)
	}
	if !b.Prepaid {
		out.WriteString("\nThe product is no longer prepaid, so requests don't pay from this balance.\n")
	}
	if len(b.TopUps) == 0 {
		return nil
	}
	rows := make([][]string, len(b.TopUps))
	for i, t := range b.TopUps {
		rows[i] = []string{t.ID, strconv.FormatInt(t.Amount, 10), t.At.Format(time.RFC3339)}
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
			"to the free balance.",
		Example: "  tollgate balance add llm acme 500000 --id invoice-1042\n" +
			"  tollgate balance add llm acme -1000 --id correction-7",
		Args: cli.Takes("PRODUCT", "CONSUMER", "AMOUNT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			text := strings.Replace(args[2], minusSign, "-", 1)
			amount, err := strconv.ParseInt(strings.ReplaceAll(text, "_", ""), 10, 64)
			if err != nil || amount == 0 {
				return cli.Usagef("invalid amount %s: must be a non-zero integer, such as 500000 or -1000", cli.Cell(text))
			}
			if id == "" {
				return cli.Usagef("--id is required, so that a retry cannot add the amount twice; use the payment's ID, such as invoice-1042")
			}
			body, err := json.Marshal(api.TopUp{ID: id, Amount: amount})
			if err != nil {
				return err
			}
			r, err := a.balanceRegion(cmd.Context(), &f, "rerun the command with the same --id, which counts only once there")
			if err != nil {
				return err
			}
			response, err := sendTopUp(cmd.Context(), r, &f, api.Request{Method: http.MethodPost, Path: api.BalancePath(args[0], args[1]), Body: body})
			return a.present(r, &f, response, err, func(response *api.Answer, out *bytes.Buffer) error {
				var done api.ToppedUp
				if err := read(response.Body, &done); err != nil {
					return err
				}
				what := fmt.Sprintf("added %d", amount)
				if done.Repeated {
					what = cli.Cell(id) + " was already applied"
				} else if amount < 0 {
					what = fmt.Sprintf("removed %d", -amount)
				}
				fmt.Fprintf(out, "%s/%s: %s%s; the balance is %d\n", cli.Cell(args[0]), cli.Cell(args[1]), what, except(done.Pending), done.Balance.Balance)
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

var negativeAmount = regexp.MustCompile(`^-[0-9][0-9_.]*$`)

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
