package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/node/admin/api"
)

// listBalances prints the balances of a product's consumers, or only those with lost units.
func (a *app) listBalances(ctx context.Context, f *clientFlags, product string, lost, csv bool) error {
	c, err := a.client(f)
	if err != nil {
		return err
	}

	query := url.Values{"limit": {strconv.Itoa(exportPage)}}
	if lost {
		query.Set("lost", "true")
	}

	all := api.Balances{Balances: []api.Balance{}}
	for {
		response, err := c.Do(ctx, api.Request{Method: http.MethodGet, Path: api.BalancesPath(product), Query: query})
		if err != nil {
			return a.printResponse(client.Region{Client: c}, f, nil, err, nil)
		}
		var page api.Balances
		if err := client.Decode(response.Body, &page); err != nil {
			return err
		}
		all.Balances = append(all.Balances, page.Balances...)
		if page.Next == "" {
			break
		}
		query.Set("after", page.Next)
	}

	var out bytes.Buffer
	switch {
	case f.json:
		return a.PrintJSON(all)
	case csv:
		err = consumercsv.WriteBalances(&out, all.Balances)
	case len(all.Balances) > 0:
		err = showBalances(all.Balances, &out)
	case lost:
		out.WriteString("No consumer has lost units.\n")
	default:
		out.WriteString("There are no consumers yet. To create one, run `tollgate consumers put PRODUCT ID`.\n")
	}
	if err != nil {
		return err
	}
	return a.Print(out.Bytes())
}

func showBalances(list []api.Balance, out *bytes.Buffer) error {
	rows := make([][]string, len(list))
	owed := 0
	for i, b := range list {
		amounts := formatAmounts(b.Unit, b.Added, b.Paid, b.Reserved, b.Lost, b.Balance, b.Unpaid, b.LostAllowance)
		rows[i] = append([]string{b.Consumer}, amounts...)
		if b.Lost+b.LostAllowance > 0 {
			owed++
		}
	}

	if err := cli.Table(out, "CONSUMER|TOP-UPS|PAID|RESERVED|LOST|BALANCE|UNPAID|LOST ALLOWANCE", rows); err != nil {
		return err
	}
	if owed > 0 {
		fmt.Fprintf(out, "\nTo refund the lost units of %s, run `tollgate balance refund %s`.\n",
			cli.Plural(owed, "consumer"), cli.Cell(list[0].Product))
	}
	return nil
}

func (a *app) refundCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "refund PRODUCT [CONSUMER]",
		Short: "Refund the units that were lost with failed nodes",
		Long: "Refund the lost units of one consumer, or of all the product's consumers. Lost reservations become free again,\n" +
			"and a lost allowance becomes a top-up. It is safe to retry, because refunded units are no longer lost. To see\n" +
			"them first, run `tollgate balance PRODUCT --lost`.",
		Example: "  tollgate balance refund llm\n" +
			"  tollgate balance refund llm acme",
		Args: cli.Takes("PRODUCT", "[CONSUMER]"),
		RunE: func(cmd *cobra.Command, args []string) error {
			consumer := ""
			if len(args) > 1 {
				consumer = args[1]
			}
			r, err := a.balanceRegion(cmd.Context(), &f, "rerun the command")
			if err != nil {
				return err
			}

			response, err := r.Do(cmd.Context(), api.Request{Method: http.MethodPost, Path: api.RefundPath(args[0], consumer)})
			var done api.Refunds
			if err == nil {
				err = client.Decode(response.Body, &done)
			}

			err = a.printResponse(r, &f, response, err, func(_ *api.Answer, out *bytes.Buffer) error {
				return showRefunds(args[0], &done, out)
			})
			return errors.Join(err, failedRefunds(done.Failed))
		},
	}

	f.add(cmd)
	return cmd
}

// failedRefunds returns an error for each balance that could not take its refund, or nil.
func failedRefunds(list []api.FailedRefund) (err error) {
	for _, failed := range list {
		err = errors.Join(err, fmt.Errorf("%s was not refunded: %s", cli.Cell(failed.Consumer), cli.Cell(failed.Message)))
	}
	return err
}

func showRefunds(product string, done *api.Refunds, out *bytes.Buffer) error {
	if len(done.Refunds) == 0 {
		if len(done.Failed) == 0 {
			fmt.Fprintf(out, "%s: nothing to refund\n", cli.Cell(product))
		}
		return nil
	}

	rows := make([][]string, len(done.Refunds))
	var total uint64
	for i, r := range done.Refunds {
		rows[i] = append([]string{r.Consumer}, formatAmounts(done.Unit, r.Reserved, r.Allowance)...)
		total += r.Reserved + r.Allowance
	}
	if err := cli.Table(out, "CONSUMER|RESERVED|ALLOWANCE", rows); err != nil {
		return err
	}

	fmt.Fprintf(out, "\n%s: refunded %s to %s%s\n",
		cli.Cell(product), done.Unit.Format(total), cli.Plural(len(rows), "consumer"), display.NotYetOn(done.Pending))
	return nil
}

// warnOfLostUnits warns if a consumer that is about to be deleted is still owed lost units, and reports whether it did. It
// ignores errors, because most consumers have no balance, and the deletion reports any real problem.
func (a *app) warnOfLostUnits(ctx context.Context, regions []client.Region, product, consumer string) (warned bool) {
	for _, r := range regions {
		var b api.Balance
		err := r.Get(ctx, api.BalancePath(product, consumer), nil, &b)
		if err != nil || b.Lost+b.LostAllowance == 0 {
			continue
		}

		fmt.Fprintf(a.Stderr, "warning: %s is still owed lost units (%s), which are forgotten when it is deleted; "+
			"to refund them, run `tollgate balance refund %s %[1]s`\n",
			cli.Cell(consumer), b.Unit.Format(b.Lost+b.LostAllowance), cli.Cell(product))
		warned = true
	}
	return warned
}
