package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/node/admin/api"
)

func (a *app) refundQuotaCommand() *cobra.Command {
	var f clientFlags
	var refund api.QuotaRefund
	cmd := &cobra.Command{
		Use:   "refund API",
		Short: "Refund what an API or product has lost with failed nodes",
		Long: "Refund the units that an API or product has lost with failed nodes. This covers the current windows of its\n" +
			"limits, and its consumers' key budgets and prepaid balances. A provider may have billed those units, so real\n" +
			"spending can then exceed a limit. It is safe to retry, because each unit is refunded once. To see the\n" +
			"limits' losses first, run `tollgate quota API`.",
		Example: "  tollgate quota refund ai\n" +
			"  tollgate quota refund ai --caps",
		Args: cli.Takes("API"),
		RunE: func(cmd *cobra.Command, args []string) error {
			body, err := json.Marshal(refund)
			if err != nil {
				return err
			}

			c, err := a.client(&f)
			if err != nil {
				return err
			}
			if err := checkOneRegion(cmd.Context(), c); err != nil {
				return err
			}

			var done api.QuotaRefunded
			request := api.Request{Method: http.MethodPost, Path: api.QuotaRefundPath(args[0]), Body: body}
			response, err := c.Do(cmd.Context(), request)
			if err == nil {
				err = client.Decode(response.Body, &done)
			}

			err = a.printResponse(client.Region{Client: c}, &f, response, err, func(_ *api.Answer, out *bytes.Buffer) error {
				return showQuotaRefund(args[0], &done, out)
			})
			return errors.Join(err, failedRefunds(done.Failed))
		},
	}

	f.add(cmd)
	cmd.Flags().BoolVar(&refund.Caps, "caps", false, "also refund the spending caps of the API's providers or targets")
	return cmd
}

func showQuotaRefund(key string, done *api.QuotaRefunded, out *bytes.Buffer) error {
	name := cli.Cell(key)
	pending := display.NotYetOn(done.Pending)
	for _, loss := range done.Limits {
		fmt.Fprintf(out, "%s: refunded %s to %s%s\n", name, loss.Unit.Format(loss.Lost), limitOfLoss(loss), pending)
	}
	if done.Budgets > 0 {
		fmt.Fprintf(out, "%s: refunded %s to key budgets%s\n", name, done.Unit.Format(done.Budgets), pending)
	}

	onlyBalances := len(done.Limits) == 0 && done.Budgets == 0 && len(done.SkippedCaps) == 0
	if onlyBalances || len(done.Refunds.Refunds) > 0 {
		if err := showRefunds(key, &done.Refunds, out); err != nil {
			return err
		}
	}

	for _, loss := range done.SkippedCaps {
		fmt.Fprintf(out, "%s: %s has lost %s, which the provider may have billed; to refund it anyway, add --caps\n",
			name, limitOfLoss(loss), loss.Unit.Format(loss.Lost))
	}
	return nil
}

// limitOfLoss describes the limit that has lost units.
func limitOfLoss(loss api.Loss) string {
	window := windowText(loss.Window)
	if _, isCalendar := loss.Window.(string); !isCalendar {
		window += "s"
	}
	if loss.Target != "" {
		return cli.Cell("the cap per " + window + " on " + loss.Target)
	}

	text := "the limit per " + window
	if loss.By != "" {
		text += " by " + loss.By
	}
	if loss.Endpoint != nil {
		text += " on " + *loss.Endpoint
	}
	return cli.Cell(text)
}

// shownLossCallers is how many callers showLosses lists per limit.
const shownLossCallers = 10

// showLosses lists the refundable losses, if there are any.
func showLosses(key string, losses []api.Loss, out *bytes.Buffer) {
	if len(losses) == 0 {
		return
	}

	out.WriteString("\nLost with failed nodes:\n")
	capsHint := ""
	for _, loss := range losses {
		fmt.Fprintf(out, "  %s of %s\n", loss.Unit.Format(loss.Lost), limitOfLoss(loss))
		if loss.Target != "" {
			capsHint = ", and add --caps to include the caps"
		}

		rest := loss.Lost
		for _, c := range loss.Callers[:min(len(loss.Callers), shownLossCallers)] {
			fmt.Fprintf(out, "    %s: %s\n", cli.Cell(cmp.Or(c.Caller, c.Digest)), loss.Unit.Format(c.Lost))
			rest -= c.Lost
		}
		if loss.By != "" && rest > 0 {
			fmt.Fprintf(out, "    other callers: %s\n", loss.Unit.Format(rest))
		}
	}
	fmt.Fprintf(out, "To refund these losses, run `tollgate quota refund %s`%s.\n", cli.Cell(key), capsHint)
}

// showPrepaidLossHint points to the losses of a product's balances and allowances, if there are any.
func showPrepaidLossHint(key string, quota *api.Quota, out *bytes.Buffer) {
	if quota.HasPrepaidLosses {
		fmt.Fprintf(out, "\nBalances or allowances have lost units. To list them, run `tollgate balance %s --lost`.\n"+
			"To refund them, run `tollgate quota refund %[1]s`.\n", cli.Cell(key))
	}
}
