package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config"
)

func (a *app) membersCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "members",
		Short: "List the cluster's nodes",
		Args:  cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			rq := api.Request{Method: http.MethodGet, Path: api.ClusterPath}
			return a.call(cmd, &f, rq, func(response []byte, out *bytes.Buffer) error {
				status, err := readStatus(response)
				if err != nil {
					return err
				}
				return showMembers(status, out)
			})
		},
	}

	f.add(cmd)
	return cmd
}

func readStatus(response []byte) (api.ClusterStatus, error) {
	var status api.ClusterStatus
	return status, client.Decode(response, &status)
}

func showMembers(status api.ClusterStatus, out *bytes.Buffer) error {
	leader := "no known leader"
	if status.Leader != "" {
		leader = "leader " + cli.Cell(status.Leader)
	}
	fmt.Fprintf(out, "Cluster %s, %s, term %d\n", cli.Cell(status.ClusterID), leader, status.Term)

	rows := make([][]string, len(status.Members))
	for i, m := range status.Members {
		rows[i] = []string{m.ID, m.Role, cli.YesNo(m.Voter), cli.YesNo(m.Reachable), strconv.FormatUint(m.AppliedIndex, 10),
			m.ProxyAddress, m.AdminAddress, m.ClusterAddress, m.Version, strconv.FormatUint(uint64(m.Rules), 10)}
	}

	// Add new columns at the end, because scripts rely on their positions.
	if err := cli.Table(out, "ID|ROLE|VOTER|REACHABLE|APPLIED|PROXY|ADMIN|CLUSTER|VERSION|RULES", rows); err != nil {
		return err
	}
	showMemberProblems(status.Members, out)
	out.WriteString(upgradeProgress(status.Members))
	return nil
}

// showMemberProblems prints a line for each member that is running but unhealthy.
func showMemberProblems(members []api.MemberStatus, out *bytes.Buffer) {
	for _, m := range members {
		if m.Problem != "" {
			fmt.Fprintf(out, "Node %s is unhealthy: %s.\n", cli.Cell(m.ID), cli.Cell(m.Problem))
		}
	}
}

// upgradeProgress describes the progress of a rolling upgrade, or returns "" if all members run the same version.
func upgradeProgress(members []api.MemberStatus) string {
	nodes := map[string][]string{} // by version
	var versions []string
	latest := uint64(0)
	oldest := uint64(math.MaxUint64)
	for _, m := range members {
		if m.Version == "" { // unreachable
			continue
		}
		if nodes[m.Version] == nil {
			versions = append(versions, m.Version)
		}
		nodes[m.Version] = append(nodes[m.Version], cli.Cell(m.ID))
		latest = max(latest, uint64(m.Rules))
		oldest = min(oldest, uint64(m.Rules))
	}
	if len(versions) < 2 {
		return ""
	}

	slices.Sort(versions)
	parts := make([]string, len(versions))
	for i, v := range versions {
		parts[i] = fmt.Sprintf("%s on %s", cli.Cell(v), strings.Join(nodes[v], ", "))
	}
	text := "An upgrade is in progress: " + strings.Join(parts, "; ") + ".\n"
	if oldest < latest {
		text += "Until every node runs the latest of these versions, changes that need its new features fail with HTTP 409.\n"
	}
	return text
}

func (a *app) joinCommand() *cobra.Command {
	var f clientFlags
	var m store.Member
	var nonvoter bool
	cmd := &cobra.Command{
		Use:   "join ID --cluster-address HOST:PORT --admin-address HOST:PORT --proxy-address HOST:PORT",
		Short: "Add a running node to the cluster",
		Long: "Add a running node to the cluster. You only need this command for a node that was started without --join,\n" +
			"because a node with that flag adds itself.",
		Args: cli.Takes("ID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			m.ID = args[0]
			m.Voter = !nonvoter

			var missing []string
			for _, name := range []string{"cluster-address", "admin-address", "proxy-address"} {
				if cmd.Flags().Lookup(name).Value.String() == "" {
					missing = append(missing, "--"+name)
				}
			}
			if missing != nil {
				return cli.Usagef("missing %s: set the addresses at which other nodes and clients can reach %s",
					strings.Join(missing, ", "), cli.Cell(m.ID))
			}

			return a.changeMembership(cmd, &f, api.JoinPath, m, func(api.ClusterStatus) string {
				return cli.Cell(m.ID) + " is a member of the cluster"
			})
		},
	}

	f.add(cmd)
	flags := cmd.Flags()
	flags.StringVar(&m.ClusterAddress, "cluster-address", "", "the `HOST:PORT` at which other nodes reach the node")
	flags.StringVar(&m.AdminAddress, "admin-address", "", "the `HOST:PORT` of the node's admin API")
	flags.StringVar(&m.ProxyAddress, "proxy-address", "", "the `HOST:PORT` at which clients reach the node")
	flags.BoolVar(&nonvoter, "nonvoter", false, "add the node as a nonvoting member")
	return cmd
}

func (a *app) leaveCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "leave ID",
		Short: "Remove a node from the cluster",
		Args:  cli.Takes("ID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.changeMembership(cmd, &f, api.LeavePath, api.MemberID{ID: args[0]}, func(api.ClusterStatus) string {
				return cli.Cell(args[0]) + " has left the cluster"
			})
		},
	}

	f.add(cmd)
	return cmd
}

func (a *app) transferCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "transfer [ID]",
		Short: "Transfer leadership to another node",
		Args:  cli.Takes("[ID]"),
		RunE: func(cmd *cobra.Command, args []string) error {
			var body api.MemberID
			if len(args) == 1 {
				body.ID = args[0]
			}
			return a.changeMembership(cmd, &f, api.TransferPath, body, func(status api.ClusterStatus) string {
				if status.Leader == "" {
					return "leadership was transferred; the new leader is not known yet"
				}
				return "the leader is " + cli.Cell(status.Leader)
			})
		},
	}

	f.add(cmd)
	return cmd
}

// changeMembership sends a membership request and prints a one-line summary.
func (a *app) changeMembership(
	cmd *cobra.Command, f *clientFlags, path string, body any, sentence func(api.ClusterStatus) string,
) error {
	raw, err := json.Marshal(body)
	if err != nil {
		return err
	}

	rq := api.Request{Method: http.MethodPost, Path: path, Body: raw}
	return a.call(cmd, f, rq, func(response []byte, out *bytes.Buffer) error {
		status, err := readStatus(response)
		if err != nil {
			return err
		}
		out.WriteString(sentence(status) + "\n")
		return nil
	})
}

func (a *app) regionsCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "regions",
		Short: "Show the other regions and the quotas shared with them",
		Long: "Show the other regions and when each was last reached. For every shared quota, the command also shows this\n" +
			"region's share, and any regions that have yet to confirm a change.",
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
	if err := client.Decode(response, &all); err != nil {
		return err
	}

	if all.Region == "" {
		out.WriteString("This cluster shares no quotas with other regions. " +
			"To enable sharing, start its nodes with --region and --link.\n")
		return nil
	}

	fmt.Fprintf(out, "Region %s\n", cli.Cell(all.Region))
	rows := make([][]string, len(all.Others))
	for i, other := range all.Others {
		var lastContact, roundTrip string
		state := "linked"
		switch {
		case other.Removed:
			state = "removed"
		case other.Error != "":
			state = "NO RESPONSE: " + other.Error
		case other.Addresses == nil:
			state = "NO --link TO THIS REGION"
		}
		if other.LastContactAt != nil {
			lastContact = *other.LastContactAt
		}
		if other.RoundTripMillis > 0 {
			roundTrip = fmt.Sprintf("%.1f ms", other.RoundTripMillis)
		}
		rows[i] = []string{other.Name, lastContact, roundTrip, strconv.FormatUint(other.OnTheWay, 10), state}
	}
	if err := cli.Table(out, "OTHER REGION|LAST CONTACT|ROUND TRIP|ON THE WAY|STATE", rows); err != nil {
		return err
	}
	return showRegionShares(&all, out)
}

// showRegionShares prints this region's share of every shared quota, followed by any hints.
func showRegionShares(all *api.Regions, out *bytes.Buffer) error {
	if len(all.Conditions) == 0 {
		out.WriteString("\nNo live quota is shared between regions.\n")
		return nil
	}

	out.WriteString("\n")
	rows := make([][]string, len(all.Conditions))
	for i, c := range all.Conditions {
		rows[i] = []string{
			c.Domain, routeOf(c.Endpoint), formatCallers(&c.Condition), formatWindow(&c.Condition),
			c.Unit.Format(c.MaxUsageQuota), formatWeights(config.Plain, c.Regions),
			c.Unit.Format(c.Share), c.Unit.Format(c.NextShare), strings.Join(c.WaitsFor, ", "),
		}
	}
	if err := cli.Table(out, "API|ROUTE|BY|PER|MAX|REGIONS|SHARE HERE|NEXT WINDOW|WAITS FOR", rows); err != nil {
		return err
	}

	var shownHints []string
	for _, c := range all.Conditions {
		if c.Hint != "" && !slices.Contains(shownHints, c.Hint) {
			shownHints = append(shownHints, c.Hint)
			fmt.Fprintf(out, "\n%s\n", cli.Cell(c.Hint))
		}
	}
	return nil
}

// formatWeights formats regions and their weights, such as "ap 1, eu 2".
func formatWeights[N uint32 | uint64](unit config.Unit, byRegion map[string]N) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(byRegion)) {
		list = append(list, name+" "+unit.Format(uint64(byRegion[name])))
	}
	return strings.Join(list, ", ")
}

// showShared prints this region's part of each shared quota.
func showShared(q *api.Quota, out *bytes.Buffer) error {
	var rows [][]string
	for _, c := range q.Conditions {
		if c.Regions == nil {
			continue
		}
		here := ""
		if c.RegionMax != nil {
			here = c.Unit.Format(*c.RegionMax)
		}
		end := "asks the others"
		if c.AtEnd != "" {
			end = "rejects"
		}
		rows = append(rows, []string{
			routeOf(c.Endpoint), formatCallers(&c), formatWindow(&c), formatWeights(config.Plain, c.Regions),
			here, formatWeights(c.Unit, c.CameFrom), formatWeights(c.Unit, c.WentTo), end,
		})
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
		Short: "Remove a region that is permanently lost",
		Long: "Remove a region that is permanently lost, so that quota changes no longer wait for it. All of its nodes must\n" +
			"be stopped, or the regions together may admit more than the limit. A region that still responds cannot be\n" +
			"removed.\n\n" +
			"Run the command in every remaining region, or list them all in --admin-url. Then redeploy the quotas without\n" +
			"the lost region, so that its share goes to the others.",
		Example: "  tollgate regions remove ap",
		Args:    cli.Takes("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := cli.Cell(args[0])
			if !yes {
				if err := a.Confirm(fmt.Sprintf("Remove the region %s? All its nodes must be stopped.", name)); err != nil {
					return err
				}
			}

			rq := api.Request{Method: http.MethodDelete, Path: api.RegionPath(args[0])}
			return a.callAllRegions(cmd, &f, rq, func(_ []byte, out *bytes.Buffer) error {
				fmt.Fprintf(out, "%s: removed; quota changes no longer wait for it\n", name)
				return nil
			})
		},
	}

	f.add(cmd)
	cmd.Flags().BoolVar(&yes, "yes", false, "don't ask for confirmation")
	return cmd
}
