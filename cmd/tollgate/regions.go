package main

import (
	"bytes"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
)

func (a *app) regionsCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "regions",
		Short: "Show the regions that share quotas, and what belongs to each",
		Long: "Show the other regions with the last contact, and the quotas that the regions share: the share of this region,\n" +
			"the units that came from others or went there, and the regions that have not confirmed a change yet.",
		Args: cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.call(cmd, &f, api.Request{Method: http.MethodGet, Path: api.RegionsPath}, showRegions)
		},
	}
	f.add(cmd)
	cmd.AddCommand(a.removeRegionCommand())
	return cmd
}

func showRegions(response []byte, out *bytes.Buffer) error {
	var all api.Regions
	if err := read(response, &all); err != nil {
		return err
	}
	if all.Region == "" {
		out.WriteString("This cluster shares no quotas with other regions; --region and --link of its nodes change that.\n")
		return nil
	}
	fmt.Fprintf(out, "Region %s\n", cli.Cell(all.Region))
	rows := make([][]string, len(all.Others))
	for i, o := range all.Others {
		state, last, trip := "linked", "", ""
		switch {
		case o.Removed:
			state = "removed"
		case o.Error != "":
			state = "NO ANSWER: " + o.Error
		case o.Addresses == nil:
			state = "NO --link LEADS THERE"
		}
		if o.LastContactAt != nil {
			last = *o.LastContactAt
		}
		if o.RoundTripMillis > 0 {
			trip = fmt.Sprintf("%.1f ms", o.RoundTripMillis)
		}
		rows[i] = []string{o.Name, last, trip, strconv.FormatUint(o.OnTheWay, 10), state}
	}
	if err := cli.Table(out, "OTHER REGION|LAST CONTACT|ROUND TRIP|ON THE WAY|STATE", rows); err != nil {
		return err
	}
	if len(all.Conditions) == 0 {
		out.WriteString("\nNo quota that is live names regions.\n")
		return nil
	}
	out.WriteString("\n")
	rows = make([][]string, len(all.Conditions))
	for i, c := range all.Conditions {
		rows[i] = []string{c.Domain, endpointOf(c.Endpoint), whose(&c.Condition), per(&c.Condition), strconv.FormatUint(c.MaxUsageQuota, 10), weights(c.Regions),
			strconv.FormatUint(c.Share, 10), strconv.FormatUint(c.NextShare, 10), strings.Join(c.WaitsFor, ", ")}
	}
	if err := cli.Table(out, "DOMAIN|ENDPOINT|BY|PER|MAX|REGIONS|SHARE HERE|NEXT WINDOW|WAITS FOR", rows); err != nil {
		return err
	}
	var said []string
	for _, c := range all.Conditions {
		if c.Hint != "" && !slices.Contains(said, c.Hint) {
			said = append(said, c.Hint)
			fmt.Fprintf(out, "\n%s\n", cli.Cell(c.Hint))
		}
	}
	return nil
}

// weights lists regions with their weights, such as "ap 1, eu 2".
func weights[N uint32 | uint64](of map[string]N) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(of)) {
		list = append(list, fmt.Sprintf("%s %d", name, of[name]))
	}
	return strings.Join(list, ", ")
}

// showShared shows what belongs to this region of the quotas that regions share.
func showShared(q *api.Quota, out *bytes.Buffer) error {
	var rows [][]string
	for _, c := range q.Conditions {
		if c.Regions == nil {
			continue
		}
		here := ""
		if c.RegionMax != nil {
			here = strconv.FormatUint(*c.RegionMax, 10)
		}
		end := "asks the others"
		if c.AtEnd != "" {
			end = "refuses"
		}
		rows = append(rows, []string{endpointOf(c.Endpoint), whose(&c), per(&c), weights(c.Regions), here, weights(c.CameFrom), weights(c.WentTo), end})
	}
	if rows == nil {
		return nil
	}
	out.WriteString("\n")
	return cli.Table(out, "SHARED QUOTA|BY|PER|REGIONS|HERE NOW|CAME FROM|WENT TO|AT THE END", rows)
}

func (a *app) removeRegionCommand() *cobra.Command {
	var f clientFlags
	var yes bool
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Go on without a region that is lost",
		Long: "Go on without a region that is lost: changes of quotas no longer wait for it. All its nodes must be stopped, or\n" +
			"else the regions together can admit more than the maximum. Run the command in each other region, or name all of\n" +
			"them in --admin-url. Then deploy the quotas without the region, so that the others get its share. A region that\n" +
			"answers cannot be removed.",
		Example: "  tollgate regions remove ap",
		Args:    cli.Takes("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := cli.Cell(args[0])
			if !yes {
				if err := a.Confirm(fmt.Sprintf("Remove the region %s? All its nodes must be stopped.", name)); err != nil {
					return err
				}
			}
			return a.everywhere(cmd, &f, api.Request{Method: http.MethodDelete, Path: api.RegionPath(args[0])}, func(_ []byte, out *bytes.Buffer) error {
				fmt.Fprintf(out, "%s: removed; no change waits for it any more\n", name)
				return nil
			})
		},
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&yes, "yes", false, "remove the region without asking")
	return cmd
}
