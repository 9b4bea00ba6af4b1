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
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
)

const (
	// The status lists quotas whose usage is at least nearEnd percent, and shows no more than mostNear of them.
	nearEnd  = 80
	mostNear = 10
	// topCallers is the number of callers checked per limit.
	topCallers = 20
	// mostAsked is the maximum number of APIs whose quotas are checked.
	mostAsked = 200
)

// overview is the output of `tollgate status --json`.
type overview struct {
	// Scope is set for a scoped token, which cannot see the cluster.
	Scope   string            `json:"scope,omitempty"`
	Cluster api.ClusterStatus `json:"cluster"`
	APIs    []catalog.Summary `json:"domains"`
	// NearEnd lists the limits that are at least nearEnd percent used, fullest first.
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
				o, err := c.overview(cmd.Context())
				if isUnavailable(err) {
					return a.showUnavailable(&o, err, f.json)
				}
				if err != nil {
					return err
				}
				if f.json {
					b, err := json.Marshal(o)
					if err != nil {
						return err
					}
					return a.Print(cli.Line(b))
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
			return again(cmd.Context(), watch, show)
		},
	}
	f.add(cmd)
	cmd.Flags().DurationVar(&watch, "watch", 0, "refresh at this `INTERVAL`, such as 2s, until you press Ctrl-C")
	return cmd
}

// isUnavailable reports whether a node responded, but could not read the cluster's state.
func isUnavailable(err error) bool {
	rejected, ok := errors.AsType[*rejectedError](err)
	return ok && rejected.response.Status == http.StatusServiceUnavailable
}

// showUnavailable prints the members, which a node knows even without a leader, and adds advice to the error.
func (a *app) showUnavailable(o *overview, cause error, asJSON bool) error {
	if o.Scope != "" {
		return fmt.Errorf("%w\nIf this lasts, have an operator run tollgate status with an unscoped token, which shows the members", cause)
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
	if reachable >= quorum {
		return "This node reaches a quorum, so try again in a few seconds. If that doesn't help, check tollgate ready and the nodes' logs"
	}
	return fmt.Sprintf("This node reaches %d of %s, but a quorum needs %d. Restart the unreachable members, or repair the network between them.\n"+
		"If they are permanently lost, use tollgate recover: see \"Recover from a loss of quorum\" in docs/operations/backup.md", reachable, cli.Plural(voters, "voter"), quorum)
}

// overview fetches the data for the status command.
func (c *client) overview(ctx context.Context) (o overview, err error) {
	o.NearEnd = []nearQuota{}
	ask := func(path string, into any, query url.Values) error {
		response, err := c.do(ctx, api.Request{Method: http.MethodGet, Path: path, Query: query})
		if err != nil {
			return err
		}
		return read(response.Body, into)
	}
	if err := ask(api.ClusterPath, &o.Cluster, nil); err != nil {
		var rejected *rejectedError
		var who api.Whoami
		if !errors.As(err, &rejected) || rejected.response.Status != http.StatusForbidden || ask(api.WhoamiPath, &who, nil) != nil || who.Scope == "" {
			return o, err
		}
		o.Scope, o.Cluster.Members = who.Scope, []api.MemberStatus{}
	}
	if err := ask(api.DomainsPath, &o.APIs, nil); err != nil {
		return o, err
	}
	if err := c.addProblems(ctx, &o); err != nil {
		return o, err
	}
	products, err := c.products(ctx)
	if err != nil {
		return o, err
	}
	all := slices.Clone(o.APIs)
	for _, p := range products {
		all = append(all, catalog.Summary{Key: p.Key, DeployedRevision: p.DeployedRevision})
	}
	asked := 0
	for _, d := range all {
		if d.DeployedRevision == nil {
			continue
		}
		asked++
		if asked > mostAsked {
			o.NotAsked++
			continue
		}
		query := url.Values{"top": {strconv.Itoa(topCallers)}}
		if len(products) > 0 { // a node that has products also supports this parameter
			query.Set("nearest", "true")
		}
		var q api.Quota
		if err := ask(api.QuotaPath(d.Key), &q, query); err != nil {
			return o, err
		}
		for _, one := range q.Conditions {
			o.addNear(nearQuota{d.Key, one})
			if one.Shared {
				o.Overflows = append(o.Overflows, nearQuota{d.Key, one})
			}
		}
		for _, caller := range q.Top {
			o.addNear(nearQuota{d.Key, limitOf(&caller)})
		}
	}
	fullness := func(q nearQuota) float64 { return float64(q.Used) / float64(q.most()) }
	slices.SortStableFunc(o.NearEnd, func(a, b nearQuota) int { return cmp.Compare(fullness(b), fullness(a)) })
	return o, nil
}

// addProblems fetches the unreachable backends and the certificates that need attention.
func (c *client) addProblems(ctx context.Context, o *overview) error {
	response, err := c.do(ctx, api.Request{Method: http.MethodGet, Path: api.OverviewPath})
	var rejected *rejectedError
	if errors.As(err, &rejected) && rejected.response.Status == http.StatusNotFound {
		return nil // older releases have no overview
	}
	if err != nil {
		return err
	}
	var all api.Overview
	if err := read(response.Body, &all); err != nil {
		return err
	}
	o.Down, o.Certificates = []downBackend{}, []expiringCertificate{}
	for _, d := range all.Domains {
		for _, b := range d.Down {
			o.Down = append(o.Down, downBackend{d.Key, b})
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
		rows = append(rows, []string{strings.Join(c.Names, ","), state, time.Unix(c.EndsAt, 0).UTC().Format(time.RFC3339), strings.TrimSpace(c.Use + " " + c.Domain), strings.Join(c.Nodes, ", ")})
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
	if most := q.most(); most > 0 && q.Used*100 >= most*nearEnd {
		o.NearEnd = append(o.NearEnd, q)
	}
}

// most returns the current window's limit.
func (q *nearQuota) most() uint64 {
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
	return api.Condition{Endpoint: c.Endpoint, By: c.By, Caller: cmp.Or(c.Caller, c.Digest), MaxUsageQuota: c.WindowMax, Used: c.Used, Unit: c.Unit, WindowEndsAt: &c.WindowEndsAt, WindowID: &c.WindowID}
}

// phaseText returns a quota's phase, or "" if it has none.
func phaseText(phase *string) string {
	if phase == nil {
		return ""
	}
	return *phase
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
	reachable, latest := 0, uint64(0)
	for _, m := range o.Cluster.Members {
		latest = max(latest, m.AppliedIndex)
		if m.Reachable {
			reachable++
		}
	}
	fmt.Fprintf(out, "Cluster %s, %s, term %d, %d of %d members reachable\n", cli.Cell(o.Cluster.ClusterID), leader, o.Cluster.Term, reachable, len(o.Cluster.Members))
	rows := make([][]string, len(o.Cluster.Members))
	for i, m := range o.Cluster.Members {
		lag, role := strconv.FormatUint(latest-m.AppliedIndex, 10), m.Role
		if !m.Reachable {
			lag, role = "?", "UNREACHABLE"
		}
		rows[i] = []string{m.ID, role, lag, m.Version, strconv.FormatUint(uint64(m.Rules), 10), m.ProxyAddress}
	}
	return cli.Table(out, "MEMBER|ROLE|LAG|VERSION|RULES|PROXY", rows)
}

func (o *overview) show(out *bytes.Buffer) error {
	if err := o.showCluster(out); err != nil {
		return err
	}
	var rows [][]string
	live, waiting := 0, 0
	for _, d := range o.APIs {
		if d.DeployedRevision != nil {
			live++
			if *d.DeployedRevision != d.DraftRevision {
				waiting++
			}
		}
	}
	fmt.Fprintf(out, "\n%s, %d live, %d with undeployed changes\n", cli.Plural(len(o.APIs), "API"), live, waiting)
	if o.NotAsked > 0 {
		fmt.Fprintf(out, "The quotas of %d more live APIs were not checked.\n", o.NotAsked)
	}
	o.showOverflows(out)
	if err := o.showCertificates(out); err != nil {
		return err
	}
	if len(o.Down) > 0 {
		rows = nil
		for _, b := range o.Down {
			rows = append(rows, []string{b.API, b.Target, time.Unix(b.Since, 0).UTC().Format(time.RFC3339), strings.Join(b.Nodes, ", ")})
		}
		out.WriteString("\n")
		if err := cli.Table(out, "BACKEND DOWN|TARGET|SINCE|FOR NODES", rows); err != nil {
			return err
		}
		out.WriteString("\n")
	}
	if len(o.NearEnd) == 0 {
		fmt.Fprintf(out, "No quota has reached %d%% of its limit.\n", nearEnd)
		return nil
	}
	if len(o.Down) == 0 {
		out.WriteString("\n")
	}
	rows = nil
	for _, q := range o.NearEnd[:min(len(o.NearEnd), mostNear)] {
		rows = append(rows, []string{q.Owner, routeOf(q.Endpoint), strconv.FormatUint(q.Used*100/q.most(), 10) + " %", q.Unit.Format(q.Used) + " of " + q.Unit.Format(q.most()), phaseText(q.Phase), whose(&q.Condition)})
	}
	if err := cli.Table(out, "QUOTA NEAR ITS LIMIT|ROUTE|USED|UNITS|PHASE|BY", rows); err != nil {
		return err
	}
	if more := len(o.NearEnd) - mostNear; more > 0 {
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
			return a.call(cmd, &f, api.Request{Method: http.MethodGet, Path: api.CertificatesPath}, func(response []byte, out *bytes.Buffer) error {
				var all api.Certificates
				if err := read(response, &all); err != nil {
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
		fmt.Fprintf(out, "Certificates on %s are not included, because there was no response.\n", strings.Join(all.Missing, ", "))
	}
	moment := func(at int64) string {
		if at == 0 {
			return "-"
		}
		return time.Unix(at, 0).UTC().Format(time.RFC3339)
	}
	var rows [][]string
	failed := map[string]api.CertificateOrder{}
	for _, o := range all.Orders {
		failed[o.Host] = o
	}
	for _, c := range all.Certificates {
		problem, renews := "", c.RenewsAt
		if c.RenewsAt != 0 && len(c.Names) > 0 { // an ACME certificate, which has a single host
			o := failed[c.Names[0]]
			problem, renews = o.Error, max(renews, o.NextAt)
			delete(failed, c.Names[0])
		}
		rows = append(rows, []string{strings.Join(c.Names, ","), c.Issuer, moment(c.EndsAt), moment(renews), c.Use, strings.Join(c.Nodes, ","), problem})
	}
	var none [][]string
	for _, o := range all.Orders {
		if _, without := failed[o.Host]; without {
			none = append(none, []string{o.Host, "-", "-", moment(o.NextAt), "clients", "-", cmp.Or(o.Error, "none: the order is in progress")})
		}
	}
	return cli.Table(out, "NAMES|ISSUER|EXPIRES|RENEWS|USE|NODES|ERROR", append(none, rows...))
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
			checks, ready, err := c.ready(cmd.Context())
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

// ready checks the readiness of the first reachable node.
func (c *client) ready(ctx context.Context) (checks []byte, ready bool, err error) {
	var text string
	err = c.each(ctx, c.urls, true, func(node *api.Client) error {
		text, ready, err = node.Ready(ctx)
		// Without the node's secrets, we cannot know in advance whether a local node uses TLS.
		if speaksTLS(err) && loopbackURL(node.URL) {
			node.URL = "https" + strings.TrimPrefix(node.URL, "http")
			text, ready, err = node.Ready(ctx)
		}
		return err
	})
	if err != nil {
		return nil, false, err
	}
	var lines strings.Builder
	for l := range strings.Lines(text) {
		lines.WriteString(cli.Cell(strings.TrimRight(l, "\n")) + "\n")
	}
	return []byte(lines.String()), ready, nil
}
