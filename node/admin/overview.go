package admin

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/stats"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/quota"
)

// Overviews is the part of Control that summarizes the health of all APIs.
type Overviews interface {
	// Overview queries every member. It needs no quorum.
	Overview(ctx context.Context) (Overview, error)
	// Backends returns each member's view of an API's backends, and the members that did not respond.
	Backends(ctx context.Context, key string) (traffic []cluster.TargetTraffic, down []DownTarget, missing []string)
}

// Overview is the raw data for the overview page.
type Overview struct {
	APIs []catalog.Summary
	// Hours contains the last hour's request counts, sorted by API.
	Hours []stats.Hour
	// Down lists the backends that a member cannot reach.
	Down []DownTarget
	// Quotas maps each API to the current windows of the enforced quotas that all callers share, and Callers to the
	// callers that have the smallest fraction left under each of the others.
	Quotas  map[string][]quota.Reading
	Callers map[string][]NearCaller
	// Certificates lists the certificates that members present.
	Certificates []NodeCertificate
	// Orders lists the hosts that have no certificate yet or whose latest order failed.
	Orders []CertificateOrder
	// Missing lists the IDs of members that did not respond.
	Missing []string
}

// NearCaller is a caller's counter, with the consumer that it belongs to if there is one.
type NearCaller struct {
	quota.CallerReading
	Consumer *catalog.Consumer
}

// DownTarget is a backend that Node cannot reach.
type DownTarget struct {
	API, Target, Node string
	Since             time.Time
}

// NodeCertificate is a certificate that Node presents.
type NodeCertificate struct {
	Node string
	cluster.Certificate
}

// CertificateOrder is a pending ACME order.
type CertificateOrder struct {
	Host string
	// Failures counts the failures since the last success. If it is zero, so are the fields below.
	Failures     int
	Failed, Next time.Time
	Error        string
}

// The error rates and quota usage at which the overview reports a problem.
const (
	badServerErrors = 0.01
	badClientErrors = 0.2
	badQuota        = 0.8
)

func (s *server) getOverview(r *request) (any, error) {
	overview, err := s.Control.Overview(r.Context())
	if err != nil {
		return nil, err
	}

	now := s.Clock().Unix()
	to := now - now%60 + 60 // the end of the current minute
	out := api.Overview{
		From:         to - 60*stats.HourMinutes,
		To:           to,
		Now:          now,
		Cluster:      s.status(r),
		Missing:      append([]string{}, overview.Missing...),
		Domains:      make([]api.DomainOverview, 0, len(overview.APIs)),
		Certificates: []api.Certificate{},
	}

	hours := map[string]*stats.Hour{}
	for i := range overview.Hours {
		hours[overview.Hours[i].API] = &overview.Hours[i]
	}
	down := map[string][]api.DownBackend{}
	for _, t := range overview.Down {
		down[t.API] = addDown(down[t.API], t)
	}

	units := s.Control.Units(r.Context())
	recentSeconds := float64(now - to + 60*stats.RecentMinutes + 1)
	for _, summary := range overview.APIs {
		if config.IsLimitsKey(summary.Key) { // serves no requests
			continue
		}

		row := api.DomainOverview{
			Key:          summary.Key,
			Name:         summary.Name,
			Product:      summary.Offer != nil,
			PublicURLs:   summary.PublicURLs,
			Live:         summary.DeployedRevision != nil,
			Requests:     []uint64{},
			ClientErrors: []uint64{},
			ServerErrors: []uint64{},
			Down:         append([]api.DownBackend{}, down[summary.Key]...),
			Quota:        nearestQuota(summary.Key, overview.Quotas[summary.Key], units),
		}

		hour := hours[summary.Key]
		if hour == nil {
			hour = &stats.Hour{}
		}
		addHour(&row, hour, out.From, recentSeconds)
		row.Problems = apiProblems(&row, hour.Minutes, enforcedShare(&hour.Recent, units.API(summary.Key)))
		addCallers(&row, overview.Callers[summary.Key], units)
		out.Domains = append(out.Domains, row)
	}
	slices.SortStableFunc(out.Domains, bySeverity)

	for _, c := range newCertificates(overview.Certificates) {
		if c.EndsAt < now+int64(certificateSoon.Seconds()) && c.RenewsAt <= now {
			out.Certificates = append(out.Certificates, c)
		}
	}
	out.CertificateOrders = newOrders(overview.Orders)
	return out, nil
}

// addDown merges one member's report of a down backend with the other members' reports.
func addDown(list []api.DownBackend, t DownTarget) []api.DownBackend {
	i := slices.IndexFunc(list, func(b api.DownBackend) bool { return b.Target == t.Target })
	if i < 0 {
		return append(list, api.DownBackend{Target: t.Target, Since: t.Since.Unix(), Nodes: []string{t.Node}})
	}
	list[i].Since = min(list[i].Since, t.Since.Unix())
	list[i].Nodes = append(list[i].Nodes, t.Node)
	return list
}

// addHour adds an API's request statistics. The seconds argument is the time span that h.Recent covers.
func addHour(row *api.DomainOverview, h *stats.Hour, from int64, seconds float64) {
	for _, m := range h.Minutes {
		i := (m.At - from) / 60
		if i < 0 || i >= stats.HourMinutes { // another member's clock is skewed
			continue
		}
		setMinute(&row.Requests, i, m.Requests)
		setMinute(&row.ClientErrors, i, m.ClientErrors)
		setMinute(&row.ServerErrors, i, m.ServerErrors)
	}

	total := float64(h.Recent.Total())
	if total == 0 {
		return
	}
	row.RequestsPerSecond = total / seconds
	row.ServerErrorShare = float64(h.Recent.ServerErrors) / total
	row.ClientErrorShare = float64(h.Recent.Failures-h.Recent.ServerErrors) / total
	p99 := millis(h.Recent.Quantile(0.99))
	row.P99Millis = &p99
}

// setMinute sets one minute's count. The list stays empty until it has a non-zero count.
func setMinute(list *[]uint64, i int64, n uint64) {
	if n == 0 {
		return
	}
	if len(*list) == 0 {
		*list = make([]uint64, stats.HourMinutes)
	}
	(*list)[i] = n
}

// nearestQuota returns the quota with the smallest fraction left. It skips spending caps, because a full one only sends
// requests to the next target.
func nearestQuota(key string, list []quota.Reading, units *currency.Index) (found *api.NearestQuota) {
	for _, q := range list {
		if q.Here > 0 { // the rest belongs to other regions
			q.WindowMax = q.Here
		}
		if q.WindowMax > 0 && !q.IsCap() && share(q.Used, q.WindowMax) > fullness(found) {
			found = newNearestQuota(key, &q, units)
		}
	}
	return found
}

// fullness returns the fraction of a quota that is used, or -1 for nil.
func fullness(q *api.NearestQuota) float64 {
	if q == nil {
		return -1
	}
	return share(q.Used, q.WindowMax)
}

func newNearestQuota(key string, q *quota.Reading, units *currency.Index) *api.NearestQuota {
	out := &api.NearestQuota{
		Endpoint:     q.Endpoint,
		By:           string(q.By),
		Allowance:    q.ThenPrepaid,
		Window:       q.ResetSeconds,
		Used:         q.Used,
		WindowMax:    q.WindowMax,
		WindowEndsAt: time.UnixMilli(q.WindowEnds).UTC().Format(timeForm),
		Unit:         units.OfLimit(key, &q.Limit),
	}
	if q.Period.Unit != quota.NoUnit {
		out.Window = q.Period.Unit.String()
	}
	return out
}

// addCallers adds the callers that are closest to their limits. It must be called after the problems are known.
func addCallers(row *api.DomainOverview, callers []NearCaller, units *currency.Index) {
	isProblem := fullness(row.Quota) >= badQuota
	for _, c := range callers {
		if c.WindowMax == 0 {
			continue
		}

		q := newNearestQuota(row.Key, &c.Reading, units)
		q.Caller = c.Value
		if consumer := c.Consumer; consumer != nil {
			q.Consumer = &api.ConsumerRef{Domain: consumer.Owner, ID: consumer.ID, Name: consumer.Name}
		}
		if !isProblem && fullness(q) > fullness(row.Quota) {
			row.Quota = q
		}
		if fullness(q) >= badQuota {
			row.Callers = append(row.Callers, *q)
		}
	}

	slices.SortStableFunc(row.Callers, func(a, b api.NearestQuota) int { return cmp.Compare(fullness(&b), fullness(&a)) })
}

// enforcedShare returns the fraction of requests that were rejected for a caller's limits, balance or suspension, which is
// the gateway working as intended. A full quota that all callers share is reported as a problem by itself, but a full
// concurrency limit is not, so its rejections are left out only if the live API, which may be nil, has no shared one.
func enforcedShare(counts *reqstats.Counts, live *config.API) float64 {
	isSharedConcurrency := func(l quota.Limit) bool { return l.InFlight && l.By == quota.ByAll }

	var enforced uint64
	for _, r := range counts.Rejections {
		switch int(r.Of) {
		case apierror.QuotaExceeded.Code, apierror.InsufficientBalance.Code,
			apierror.BudgetExhausted.Code, apierror.Suspended.Code:
			enforced += r.N
		case apierror.CodeNoSlot:
			if live != nil && !slices.ContainsFunc(live.AllLimits(), isSharedConcurrency) {
				enforced += r.N
			}
		}
	}
	return share(enforced, max(counts.Total(), 1))
}

func share(part, whole uint64) float64 { return float64(part) / float64(whole) }

// apiProblems lists an API's problems, worst first. The enforced argument is the result of enforcedShare.
func apiProblems(row *api.DomainOverview, minutes []stats.Minute, enforced float64) []api.DomainProblem {
	list := []api.DomainProblem{}
	add := func(kind string, since *int64) { list = append(list, api.DomainProblem{Kind: kind, Since: since}) }

	if len(row.Down) > 0 {
		first := slices.MinFunc(row.Down, func(a, b api.DownBackend) int { return cmp.Compare(a.Since, b.Since) })
		add(api.ProblemBackendDown, &first.Since)
	}
	if row.ServerErrorShare >= badServerErrors {
		since := errorsSince(minutes, badServerErrors, func(m stats.Minute) uint64 { return m.ServerErrors })
		add(api.ProblemServerErrors, since)
	}
	if row.Quota != nil && row.Quota.Used >= row.Quota.WindowMax {
		add(api.ProblemQuotaExhausted, nil)
	}
	if row.ClientErrorShare-enforced >= badClientErrors {
		since := errorsSince(minutes, badClientErrors, func(m stats.Minute) uint64 { return m.ClientErrors })
		add(api.ProblemClientErrors, since)
	}
	if row.Quota != nil && row.Quota.Used < row.Quota.WindowMax && share(row.Quota.Used, row.Quota.WindowMax) >= badQuota {
		add(api.ProblemQuotaNearEnd, nil)
	}
	return list
}

// errorsSince returns the start of the latest run of minutes whose error rate is at or above the given threshold.
// Minutes without requests don't end a run. Trailing minutes below the threshold are skipped, because the
// latest minute may be too short to contain an error.
func errorsSince(minutes []stats.Minute, threshold float64, errors func(stats.Minute) uint64) (since *int64) {
	for i, m := range slices.Backward(minutes) {
		if share(errors(m), m.Requests) >= threshold {
			since = &minutes[i].At
		} else if since != nil {
			break
		}
	}
	return since
}

// bySeverity orders APIs by their worst problem, then by their rate of failed requests. A backend that is down
// ranks the same as server errors, because that backend may not be getting any traffic.
func bySeverity(a, b api.DomainOverview) int {
	rank := func(d api.DomainOverview) int {
		if len(d.Problems) > 0 {
			worst := slices.Index(api.ProblemKinds, d.Problems[0].Kind)
			return max(worst, slices.Index(api.ProblemKinds, api.ProblemServerErrors))
		}
		if d.Live {
			return len(api.ProblemKinds)
		}
		return len(api.ProblemKinds) + 1
	}

	return cmp.Or(
		cmp.Compare(rank(a), rank(b)),
		cmp.Compare(b.RequestsPerSecond*b.ServerErrorShare, a.RequestsPerSecond*a.ServerErrorShare),
		cmp.Compare(b.RequestsPerSecond, a.RequestsPerSecond),
		cmp.Compare(a.Key, b.Key),
	)
}

// certificateSoon is how long before expiry a certificate appears in the overview. Certificates from Let's
// Encrypt and similar CAs are renewed earlier than this.
const certificateSoon = 14 * 24 * time.Hour

func (s *server) getCertificates(r *request) (any, error) {
	known, err := s.Control.Overview(r.Context())
	if err != nil {
		return nil, err
	}
	return api.Certificates{
		Missing:      append([]string{}, known.Missing...),
		Certificates: newCertificates(known.Certificates),
		Orders:       newOrders(known.Orders),
	}, nil
}

func newOrders(orders []CertificateOrder) []api.CertificateOrder {
	list := []api.CertificateOrder{}
	for _, o := range orders {
		order := api.CertificateOrder{Host: o.Host, Failures: o.Failures, Error: o.Error}
		if o.Failures > 0 {
			order.FailedAt = o.Failed.Unix()
			order.NextAt = o.Next.Unix()
		}
		list = append(list, order)
	}
	return list
}

// newCertificates lists certificates by expiry, earliest first, merging those that several members present.
func newCertificates(presented []NodeCertificate) []api.Certificate {
	list := []api.Certificate{}
	for _, c := range presented {
		cert := api.Certificate{
			Use:    c.Use,
			Domain: c.API,
			Names:  c.Names,
			File:   c.File,
			EndsAt: c.Ends.Unix(),
			Issuer: c.Issuer,
			Nodes:  []string{c.Node},
		}
		if !c.Renews.IsZero() {
			cert.RenewsAt = c.Renews.Unix()
		}

		i := slices.IndexFunc(list, func(other api.Certificate) bool {
			sameSource := other.Use == cert.Use && other.Domain == cert.Domain && other.File == cert.File
			return sameSource && other.EndsAt == cert.EndsAt && slices.Equal(other.Names, cert.Names)
		})
		if i >= 0 {
			list[i].Nodes = append(list[i].Nodes, c.Node)
			continue
		}
		list = append(list, cert)
	}

	slices.SortStableFunc(list, func(a, b api.Certificate) int { return cmp.Compare(a.EndsAt, b.EndsAt) })
	return list
}
