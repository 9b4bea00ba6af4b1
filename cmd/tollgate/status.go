package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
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
	"github.com/tollgate/tollgate/store/catalog"
)

const (
	// The status lists quotas whose usage is at least nearPercent percent, and shows no more than maxNearShown of them.
	nearPercent  = 80
	maxNearShown = 10
	// topCallers is the number of callers checked per limit.
	topCallers = 20
	// maxChecked is the maximum number of APIs whose quotas are checked.
	maxChecked = 200
)

// overview is the output of `tollgate status --json`.
type overview struct {
	// Scope is set for a scoped token, which cannot see the cluster.
	Scope   string            `json:"scope,omitempty"`
	Cluster api.ClusterStatus `json:"cluster"`
	APIs    []catalog.Summary `json:"domains"`
	// NearEnd lists the limits that are at least nearPercent percent used, fullest first.
	NearEnd []nearQuota `json:"nearEnd"`
	// Overflows lists the limits whose callers beyond maxCallers share a counter.
	Overflows []nearQuota `json:"overflows,omitempty"`
	// NotAsked is the number of deployed APIs whose quotas were not checked.
	NotAsked int `json:"notAsked"`
	// Down lists the unreachable backends by API. It is null if the node is too old to report them.
	Down []downBackend `json:"down"`
	// Certificates lists the certificates that have expired, or that expire within 14 days and are not about to
	// be renewed.
	Certificates []expiringCertificate `json:"certificates"`
}

type expiringCertificate struct {
	api.Certificate
	// Expired is determined by the node's clock.
	Expired bool `json:"expired"`
}

type downBackend struct {
	API string `json:"domain"`
	api.DownBackend
}

type nearQuota struct {
	Owner string `json:"domain"`
	api.Condition
}

func (a *app) statusCommand() *cobra.Command {
	var f clientFlags
	var watch time.Duration
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the cluster's health at a glance",
		Long: "Show the cluster's health at a glance: its members with their versions and replication lag, the number of\n" +
			"APIs, unreachable backends, certificates that have expired or will soon, and quotas that are at least 80%\n" +
			"used or have more callers than maxCallers. If the cluster has no quorum, the command shows only the members,\n" +
			"says how to recover, and exits with 1.",
		Example: "  tollgate status --watch 2s",
		Args:    cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := a.client(&f)
			if err != nil {
				return err
			}

			show := func() error {
				o, err := fetchOverview(cmd.Context(), c)
				if isUnavailable(err) {
					return a.showUnavailable(&o, err, f.json)
				}
				if err != nil {
					return err
				}
				if f.json {
					return a.PrintJSON(o)
				}

				var out bytes.Buffer
				if watch > 0 {
					out.WriteString("\x1b[H\x1b[2J") // clear the screen
				}
				if err := o.show(&out); err != nil {
					return err
				}
				return a.Print(out.Bytes())
			}

			if watch <= 0 {
				return show()
			}
			return repeatEvery(cmd.Context(), watch, show)
		},
	}

	f.add(cmd)
	cmd.Flags().DurationVar(&watch, "watch", 0, "refresh at this `INTERVAL`, such as 2s, until you press Ctrl-C")
	return cmd
}

// isUnavailable reports whether a node responded, but could not read the cluster's state.
func isUnavailable(err error) bool {
	return client.HasStatus(err, http.StatusServiceUnavailable)
}

// showUnavailable prints the members, which a node knows even without a leader, and adds advice to the error.
func (a *app) showUnavailable(o *overview, cause error, asJSON bool) error {
	if o.Scope != "" {
		return fmt.Errorf("%w\nIf this lasts, have an operator run tollgate status with an unscoped token, which shows the members",
			cause)
	}
	if len(o.Cluster.Members) == 0 {
		return cause
	}

	var out bytes.Buffer
	var err error
	if asJSON {
		err = json.NewEncoder(&out).Encode(map[string]api.ClusterStatus{"cluster": o.Cluster})
	} else {
		err = o.showCluster(&out)
	}
	if err != nil {
		return err
	}
	return errors.Join(fmt.Errorf("%w\n%s", cause, quorumAdvice(o.Cluster.Members)), a.Print(out.Bytes()))
}

// quorumAdvice says what to do about a cluster that has no leader.
func quorumAdvice(members []api.MemberStatus) string {
	voters, reachable := 0, 0
	for _, m := range members {
		if m.Voter {
			voters++
		}
		if m.Voter && m.Reachable {
			reachable++
		}
	}

	quorum := voters/2 + 1
	hasProblem := slices.ContainsFunc(members, func(m api.MemberStatus) bool { return m.Problem != "" })
	if reachable >= quorum && hasProblem {
		return "This node reaches a quorum. Repair the unhealthy members, and ask a healthy one if there is any"
	}
	if reachable >= quorum {
		return "This node reaches a quorum, so try again in a few seconds. " +
			"If that doesn't help, check tollgate ready and the nodes' logs"
	}
	return fmt.Sprintf("This node reaches %d of %s, but a quorum needs %d. "+
		"Restart the unreachable members, or repair the network between them.\n"+
		"If they are permanently lost, use tollgate recover: "+
		"see \"Recover from a loss of quorum\" in docs/operations/backup.md",
		reachable, cli.Plural(voters, "voter"), quorum)
}

// fetchOverview fetches the data for the status command. After an error, it returns the data that it has so far.
func fetchOverview(ctx context.Context, c *client.Client) (overview, error) {
	o := overview{NearEnd: []nearQuota{}}
	if err := o.fetchCluster(ctx, c); err != nil {
		return o, err
	}
	if err := c.Get(ctx, api.DomainsPath, nil, &o.APIs); err != nil {
		return o, err
	}
	if err := o.fetchProblems(ctx, c); err != nil {
		return o, err
	}
	err := o.fetchQuotas(ctx, c)
	return o, err
}

// fetchCluster fetches the members, or the token's scope if that hides them.
func (o *overview) fetchCluster(ctx context.Context, c *client.Client) error {
	clusterErr := c.Get(ctx, api.ClusterPath, nil, &o.Cluster)
	if !client.HasStatus(clusterErr, http.StatusForbidden) {
		return clusterErr
	}

	var token api.Whoami
	if err := c.Get(ctx, api.WhoamiPath, nil, &token); err != nil || token.Scope == "" {
		return clusterErr
	}
	o.Scope = token.Scope
	o.Cluster.Members = []api.MemberStatus{}
	return nil
}

// fetchQuotas finds the limits of live APIs and products that are nearly exhausted or have too many callers.
func (o *overview) fetchQuotas(ctx context.Context, c *client.Client) error {
	products, err := c.Products(ctx)
	if err != nil {
		return err
	}

	var owners []string
	for _, summary := range o.APIs {
		if summary.DeployedRevision != nil {
			owners = append(owners, summary.Key)
		}
	}
	for _, product := range products {
		if product.DeployedRevision != nil {
			owners = append(owners, product.Key)
		}
	}
	if len(owners) > maxChecked {
		o.NotAsked = len(owners) - maxChecked
		owners = owners[:maxChecked]
	}

	query := url.Values{"top": {strconv.Itoa(topCallers)}}
	if len(products) > 0 { // a node that has products also supports this parameter
		query.Set("nearest", "true")
	}
	for _, owner := range owners {
		var quota api.Quota
		if err := c.Get(ctx, api.QuotaPath(owner), query, &quota); err != nil {
			return err
		}
		for _, limit := range quota.Conditions {
			o.addNear(nearQuota{owner, limit})
			if limit.Shared {
				o.Overflows = append(o.Overflows, nearQuota{owner, limit})
			}
		}
		for _, caller := range quota.Top {
			o.addNear(nearQuota{owner, limitOf(&caller)})
		}
	}

	fullness := func(q nearQuota) float64 { return float64(q.Used) / float64(q.currentMax()) }
	slices.SortStableFunc(o.NearEnd, func(a, b nearQuota) int { return cmp.Compare(fullness(b), fullness(a)) })
	return nil
}

// fetchProblems fetches the unreachable backends and the certificates that need attention.
func (o *overview) fetchProblems(ctx context.Context, c *client.Client) error {
	var all api.Overview
	err := c.Get(ctx, api.OverviewPath, nil, &all)
	if client.HasStatus(err, http.StatusNotFound) {
		return nil // older releases have no overview
	}
	if err != nil {
		return err
	}

	o.Down = []downBackend{}
	o.Certificates = []expiringCertificate{}
	for _, summary := range all.Domains {
		for _, b := range summary.Down {
			o.Down = append(o.Down, downBackend{summary.Key, b})
		}
	}
	for _, cert := range all.Certificates {
		o.Certificates = append(o.Certificates, expiringCertificate{cert, cert.EndsAt <= all.Now})
	}
	return nil
}

func (o *overview) showCertificates(out *bytes.Buffer) error {
	if len(o.Certificates) == 0 {
		return nil
	}

	var rows [][]string
	for _, c := range o.Certificates {
		state := "expires soon"
		if c.Expired {
			state = "expired"
		}
		use := strings.TrimSpace(c.Use + " " + c.Domain)
		rows = append(rows, []string{strings.Join(c.Names, ","), state, formatUnix(c.EndsAt), use, strings.Join(c.Nodes, ", ")})
	}

	out.WriteString("\n")
	if err := cli.Table(out, "CERTIFICATE|STATE|VALID UNTIL|USE|NODES", rows); err != nil {
		return err
	}
	if len(o.Down) == 0 && len(o.NearEnd) == 0 { // the tables below start with an empty line
		out.WriteString("\n")
	}
	return nil
}

func (o *overview) showOverflows(out *bytes.Buffer) {
	for _, q := range o.Overflows {
		window := fmt.Sprintf("%d s", q.ResetTimeSeconds)
		if q.Period != nil {
			window = q.Period.Unit
		}
		fmt.Fprintf(out, "%s %s: the limit per %s by %s has more callers than maxCallers, so new ones share an overflow "+
			"counter. Raise maxCallers.\n", cli.Cell(q.Owner), cli.Cell(routeOf(q.Endpoint)), cli.Cell(window), cli.Cell(q.By))
	}
}

// addNear records a limit if it is nearly exhausted.
func (o *overview) addNear(q nearQuota) {
	if limit := q.currentMax(); limit > 0 && q.Used*100 >= limit*nearPercent {
		o.NearEnd = append(o.NearEnd, q)
	}
}

// currentMax returns the current window's limit.
func (q *nearQuota) currentMax() uint64 {
	if q.RegionMax != nil {
		return *q.RegionMax
	}
	if q.WindowMax != nil {
		return *q.WindowMax
	}
	return q.MaxUsageQuota
}

// limitOf converts a caller's counter to an api.Condition.
func limitOf(c *api.Caller) api.Condition {
	return api.Condition{
		Endpoint:      c.Endpoint,
		By:            c.By,
		Caller:        cmp.Or(c.Caller, c.Digest),
		MaxUsageQuota: c.WindowMax,
		Used:          c.Used,
		Unit:          c.Unit,
		WindowEndsAt:  &c.WindowEndsAt,
		WindowID:      &c.WindowID,
	}
}

// orEmpty returns an optional string, or "" if it is absent.
func orEmpty(text *string) string {
	if text == nil {
		return ""
	}
	return *text
}

func (o *overview) showCluster(out *bytes.Buffer) error {
	if o.Scope != "" {
		fmt.Fprintf(out, "This token is limited to %s, so the cluster and other APIs are not shown.\n", cli.Cell(o.Scope))
		return nil
	}

	leader := "NO KNOWN LEADER"
	if o.Cluster.Leader != "" {
		leader = "leader " + cli.Cell(o.Cluster.Leader)
	}
	reachable := 0
	latest := uint64(0)
	for _, m := range o.Cluster.Members {
		latest = max(latest, m.AppliedIndex)
		if m.Reachable {
			reachable++
		}
	}
	fmt.Fprintf(out, "Cluster %s, %s, term %d, %d of %d members reachable\n",
		cli.Cell(o.Cluster.ClusterID), leader, o.Cluster.Term, reachable, len(o.Cluster.Members))

	rows := make([][]string, len(o.Cluster.Members))
	for i, m := range o.Cluster.Members {
		lag := strconv.FormatUint(latest-m.AppliedIndex, 10)
		role := m.Role
		if !m.Reachable {
			lag = "?"
			role = "UNREACHABLE"
		}
		rows[i] = []string{m.ID, role, lag, m.Version, strconv.FormatUint(uint64(m.Rules), 10), m.ProxyAddress}
	}
	if err := cli.Table(out, "MEMBER|ROLE|LAG|VERSION|RULES|PROXY", rows); err != nil {
		return err
	}
	showMemberProblems(o.Cluster.Members, out)
	return nil
}

func (o *overview) show(out *bytes.Buffer) error {
	if err := o.showCluster(out); err != nil {
		return err
	}

	var live, undeployed int
	for _, summary := range o.APIs {
		if summary.DeployedRevision != nil {
			live++
			if *summary.DeployedRevision != summary.DraftRevision {
				undeployed++
			}
		}
	}
	fmt.Fprintf(out, "\n%s, %d live, %d with undeployed changes\n", cli.Plural(len(o.APIs), "API"), live, undeployed)
	if o.NotAsked > 0 {
		fmt.Fprintf(out, "The quotas of %d more live APIs were not checked.\n", o.NotAsked)
	}

	o.showOverflows(out)
	if err := o.showCertificates(out); err != nil {
		return err
	}
	if err := o.showDownBackends(out); err != nil {
		return err
	}
	return o.showNearLimits(out)
}

func (o *overview) showDownBackends(out *bytes.Buffer) error {
	if len(o.Down) == 0 {
		return nil
	}

	var rows [][]string
	for _, b := range o.Down {
		rows = append(rows, []string{b.API, b.Target, formatUnix(b.Since), strings.Join(b.Nodes, ", ")})
	}
	out.WriteString("\n")
	if err := cli.Table(out, "BACKEND DOWN|TARGET|SINCE|FOR NODES", rows); err != nil {
		return err
	}
	out.WriteString("\n")
	return nil
}

func (o *overview) showNearLimits(out *bytes.Buffer) error {
	if len(o.NearEnd) == 0 {
		fmt.Fprintf(out, "No quota has reached %d%% of its limit.\n", nearPercent)
		return nil
	}

	if len(o.Down) == 0 {
		out.WriteString("\n")
	}
	var rows [][]string
	for _, q := range o.NearEnd[:min(len(o.NearEnd), maxNearShown)] {
		percent := strconv.FormatUint(q.Used*100/q.currentMax(), 10) + " %"
		units := q.Unit.Format(q.Used) + " of " + q.Unit.Format(q.currentMax())
		rows = append(rows, []string{
			q.Owner, routeOf(q.Endpoint), percent, units, orEmpty(q.Phase), formatCallers(&q.Condition),
		})
	}
	if err := cli.Table(out, "QUOTA NEAR ITS LIMIT|ROUTE|USED|UNITS|PHASE|BY", rows); err != nil {
		return err
	}
	if more := len(o.NearEnd) - maxNearShown; more > 0 {
		fmt.Fprintf(out, "and %d more\n", more)
	}
	return nil
}

func (a *app) certificatesCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "certificates",
		Short: "List TLS certificates and failed ACME orders",
		Long: "List the TLS certificates that the nodes serve, sorted by expiry, with the next renewal time for those\n" +
			"obtained through ACME. Hosts that have no certificate yet are listed first, and a failed order is shown with\n" +
			"its error.",
		Args: cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			rq := api.Request{Method: http.MethodGet, Path: api.CertificatesPath}
			return a.call(cmd, &f, rq, func(response []byte, out *bytes.Buffer) error {
				var all api.Certificates
				if err := client.Decode(response, &all); err != nil {
					return err
				}
				return showCertificates(all, out)
			})
		},
	}

	f.add(cmd)
	return cmd
}

func showCertificates(all api.Certificates, out *bytes.Buffer) error {
	if len(all.Missing) > 0 {
		fmt.Fprintf(out, "Certificates on %s are not included, because there was no response.\n",
			strings.Join(all.Missing, ", "))
	}

	formatTime := func(at int64) string {
		if at == 0 {
			return "-"
		}
		return formatUnix(at)
	}

	var rows [][]string
	failed := map[string]api.CertificateOrder{}
	for _, order := range all.Orders {
		failed[order.Host] = order
	}
	for _, c := range all.Certificates {
		problem := ""
		renews := c.RenewsAt
		if c.RenewsAt != 0 && len(c.Names) > 0 { // an ACME certificate, which has a single host
			order := failed[c.Names[0]]
			problem = order.Error
			renews = max(renews, order.NextAt)
			delete(failed, c.Names[0])
		}
		rows = append(rows, []string{
			strings.Join(c.Names, ","), c.Issuer, formatTime(c.EndsAt), formatTime(renews),
			c.Use, strings.Join(c.Nodes, ","), problem,
		})
	}

	var unissued [][]string
	for _, order := range all.Orders {
		if _, ok := failed[order.Host]; ok {
			problem := cmp.Or(order.Error, "none: the order is in progress")
			unissued = append(unissued, []string{order.Host, "-", "-", formatTime(order.NextAt), "clients", "-", problem})
		}
	}
	return cli.Table(out, "NAMES|ISSUER|EXPIRES|RENEWS|USE|NODES|ERROR", append(unissued, rows...))
}

// defaultReadyTimeout is short enough for a health check.
const defaultReadyTimeout = 3 * time.Second

func (a *app) readyCommand() *cobra.Command {
	var f nodeFlags
	cmd := &cobra.Command{
		Use:   "ready",
		Short: "Check whether a node is ready to serve requests",
		Long: "Check whether a node is ready, and print one line per check. The command exits with status 0 if the node is\n" +
			"ready, and 1 if it is not ready or does not respond, so you can use it as a health check. It needs no token,\n" +
			"and because it sends no secrets, it accepts any certificate from a node on this machine.",
		Args: cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := a.connection(&f, true)
			if err != nil {
				return err
			}
			checks, ready, err := c.Ready(cmd.Context())
			if err != nil {
				return err
			}

			if err := a.Print(checks); err != nil {
				return err
			}
			if !ready {
				return errors.New("the node is not ready")
			}
			return nil
		},
	}

	f.add(cmd, defaultReadyTimeout)
	return cmd
}
