package main

import (
	"bytes"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/quantity"
)

func (a *app) rejectionsCommand() *cobra.Command {
	var f clientFlags
	var caller, from, to string
	cmd := &cobra.Command{
		Use:   "rejections API --caller ID",
		Short: "Show when and why a consumer's requests were rejected",
		Long: "Show how many of a consumer's requests were rejected in each minute of the last seven days, across the cluster,\n" +
			"with the error code and the limit. An API includes the consumers of its products, and a product includes all of\n" +
			"its APIs. Each node keeps its own counts, so the output names any node that didn't respond.",
		Example: "  tollgate rejections geo --caller acme --from 2h\n" +
			"  tollgate rejections geo --caller acme --from 2026-12-24T14:00:00Z --to 2026-12-24T14:05:00Z",
		Args: cli.Takes("API"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if caller == "" {
				return cli.Usagef("--caller is required: run `tollgate consumers %s --search TEXT` to find the consumer's ID",
					cli.Cell(args[0]))
			}

			query := url.Values{"caller": {caller}}
			now := time.Now()
			for _, flag := range []struct{ name, text string }{{"from", from}, {"to", to}} {
				if flag.text == "" {
					continue
				}
				at, ok := pastTime(flag.text, now)
				if !ok {
					return cli.Usagef("invalid --%s %s: must be a duration such as 2h or 3d, a date such as 2026-12-24, "+
						"or a time such as 2026-12-24T14:00:00Z", flag.name, cli.Cell(flag.text))
				}
				query.Set(flag.name, at.UTC().Format(time.RFC3339))
			}

			rq := api.Request{Method: http.MethodGet, Path: api.RejectionsPath(args[0]), Query: query}
			return a.call(cmd, &f, rq, func(response []byte, out *bytes.Buffer) error {
				return showRejections(response, out, query)
			})
		},
	}

	f.add(cmd)
	cmd.Flags().StringVar(&caller, "caller", "",
		"the consumer's `ID`, or PRODUCT/ID if several products have that ID (required)")
	cmd.Flags().StringVar(&from, "from", "",
		"start at this `TIME`: an RFC 3339 time, a date in UTC, or a duration ago such as 2h (default: seven days ago)")
	cmd.Flags().StringVar(&to, "to", "", "end at this `TIME` (default: now)")
	return cmd
}

// pastTime parses a time, a date, Unix seconds, or a duration before now. A time without a zone is in UTC, like the output.
func pastTime(text string, now time.Time) (time.Time, bool) {
	layouts := []string{time.RFC3339, "2006-01-02T15:04Z07:00", "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly}
	for _, layout := range layouts {
		if at, err := time.Parse(layout, strings.Replace(text, " ", "T", 1)); err == nil {
			return at, true
		}
	}
	if seconds, err := strconv.ParseUint(text, 10, 32); err == nil {
		return time.Unix(int64(seconds), 0), true
	}

	ago, ok := quantity.ParseDuration(strings.TrimPrefix(text, "-"))
	return now.Add(-ago), ok && ago >= 0
}

func showRejections(response []byte, out *bytes.Buffer, query url.Values) error {
	var history api.Rejections
	if err := client.Decode(response, &history); err != nil {
		return err
	}
	if len(history.Minutes) == 0 {
		period := "in the last seven days"
		if query.Has("from") || query.Has("to") {
			period = "in this period"
		}
		fmt.Fprintf(out, "No rejections of %s were found %s.\n", cli.Cell(query.Get("caller")), period)
	} else if err := writeRejections(history.Minutes, out); err != nil {
		return err
	}

	if len(history.Missing) > 0 {
		fmt.Fprintf(out, "Rejections may be missing, because these nodes didn't respond: %s.\n",
			cli.Cell(strings.Join(history.Missing, ", ")))
	}
	if !history.IncompleteBefore.IsZero() {
		fmt.Fprintf(out, "Rejections before %s may be missing, because a node's history was full.\n",
			history.IncompleteBefore.Format(time.RFC3339))
	}
	return nil
}

func writeRejections(list []api.RejectionCount, out *bytes.Buffer) error {
	titles := "MINUTE|API|REJECTED|CODE|REASON|LIMIT"
	hasProducts := slices.ContainsFunc(list, func(c api.RejectionCount) bool { return c.Product != "" })
	if hasProducts {
		titles += "|PRODUCT"
	}

	rows := make([][]string, len(list))
	for i, c := range list {
		count := strconv.FormatUint(c.Count, 10)
		rows[i] = []string{c.Time.Format(time.RFC3339), c.API, count, strconv.Itoa(c.Code), c.Reason, c.Limit}
		if hasProducts {
			rows[i] = append(rows[i], c.Product)
		}
	}
	return cli.Table(out, titles, rows)
}
