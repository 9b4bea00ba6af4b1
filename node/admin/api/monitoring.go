package api

import (
	"net/url"
	"strings"
	"time"

	"github.com/tollgate/tollgate/store/config"
)

// OverviewPath is the path of the health summary for all APIs.
const OverviewPath = "/v1/overview"

// Overview is the response to GET /v1/overview. It needs no quorum, because APIs and quotas come from the
// responding node's replica. Times are in Unix seconds.
type Overview struct {
	// From and To span 60 minutes, the last of which is the current one.
	From int64 `json:"from"`
	To   int64 `json:"to"`
	// Now is the time of the response.
	Now int64 `json:"now"`
	// Cluster is the same as the response to GET /v1/cluster.
	Cluster ClusterStatus `json:"cluster"`
	// Missing lists the members that did not respond and are therefore not counted.
	Missing []string `json:"missing"`
	// Domains is sorted by severity, with healthy APIs last.
	Domains []DomainOverview `json:"domains"`
	// Certificates lists the certificates that have expired or will expire within 14 days, except for those
	// that are still scheduled for automatic renewal.
	Certificates []Certificate `json:"certificates"`
	// CertificateOrders is the same as Certificates.Orders.
	CertificateOrders []CertificateOrder `json:"certificateOrders"`
}

// DomainOverview summarizes an API's health.
type DomainOverview struct {
	Key        string   `json:"key"`
	Name       string   `json:"name"`
	PublicURLs []string `json:"publicUrls,omitempty"`
	// Product is true for a product. A product's requests are the ones that its consumers send, and they are
	// also counted under the APIs that they go to.
	Product bool `json:"product,omitempty"`
	// Live is true if a revision is deployed.
	Live bool `json:"live"`
	// Problems lists what needs attention, worst first.
	Problems []DomainProblem `json:"problems"`
	// These figures cover the last five minutes, including the current one. Shares range from 0 to 1, and
	// P99Millis is null if there were no requests.
	RequestsPerSecond float64  `json:"requestsPerSecond"`
	ClientErrorShare  float64  `json:"clientErrorShare"`
	ServerErrorShare  float64  `json:"serverErrorShare"`
	P99Millis         *float64 `json:"p99Millis"`
	// These are per-minute counts, starting at Overview.From. A list is empty if all its counts are 0.
	Requests     []uint64 `json:"requests"`
	ClientErrors []uint64 `json:"clientErrors"`
	ServerErrors []uint64 `json:"serverErrors"`
	// Quota is the quota with the smallest fraction left, or null if none is being enforced. A quota that is one of
	// the Problems takes precedence over the callers' counters.
	Quota *NearestQuota `json:"quota"`
	// Callers lists the per-caller counters that are at least 80% used, fullest first, with up to three for each limit.
	// They are not problems of the API.
	Callers []NearestQuota `json:"callers,omitempty"`
	// Down lists the unreachable backends.
	Down []DownBackend `json:"down"`
}

// DomainProblem is a problem with an API. Kind is one of ProblemKinds.
type DomainProblem struct {
	Kind string `json:"kind"`
	// Since is when the problem began, if known. A time at or before From means at least an hour ago.
	Since *int64 `json:"since"`
}

// Problem kinds, worst first.
const (
	// ProblemBackendDown means that a backend is unreachable.
	ProblemBackendDown = "backendDown"
	// ProblemServerErrors means that at least 1% of responses are 5xx.
	ProblemServerErrors = "serverErrors"
	// ProblemQuotaExhausted means that a quota which all callers share is rejecting requests.
	ProblemQuotaExhausted = "quotaExhausted"
	// ProblemClientErrors means that at least 20% of responses are 4xx, apart from those that enforce a caller's
	// limits, balance or suspension.
	ProblemClientErrors = "clientErrors"
	// ProblemQuotaNearEnd means that at least 80% of a quota which all callers share is used.
	ProblemQuotaNearEnd = "quotaNearEnd"
)

// ProblemKinds lists all kinds, worst first.
var ProblemKinds = []string{
	ProblemBackendDown,
	ProblemServerErrors,
	ProblemQuotaExhausted,
	ProblemClientErrors,
	ProblemQuotaNearEnd,
}

// NearestQuota is the quota, or per-caller counter, with the smallest fraction left.
type NearestQuota struct {
	// Endpoint is empty for an API-level quota, and By is empty unless the quota is per caller.
	Endpoint string `json:"endpoint,omitempty"`
	By       string `json:"by,omitempty"`
	// Caller is the consumer, key prefix or label value, if known. Consumer is the consumer or the key's owner.
	Caller   string       `json:"caller,omitempty"`
	Consumer *ConsumerRef `json:"consumer,omitempty"`
	// Allowance is true if the balance pays for the requests beyond the limit.
	Allowance bool `json:"allowance,omitempty"`
	// Window is resetTimeSeconds, or the period's unit.
	Window       any    `json:"window"`
	Used         uint64 `json:"used"`
	WindowMax    uint64 `json:"windowMax"`
	WindowEndsAt string `json:"windowEndsAt"`
	// Unit is set if the amounts are millionths of a dollar.
	Unit config.Unit `json:"unit,omitempty"`
}

// ConsumerRef identifies a consumer.
type ConsumerRef struct {
	Domain string `json:"domain"`
	ID     string `json:"id"`
	Name   string `json:"name,omitempty"`
}

// DownBackend is a backend that some members cannot reach.
type DownBackend struct {
	// Target is the host and port, as in metrics.
	Target string `json:"target"`
	Since  int64  `json:"since"`
	// Nodes lists those members' IDs.
	Nodes []string `json:"nodes"`
}

// CertificatesPath lists the certificates that members present.
const CertificatesPath = "/v1/certificates"

// Certificates is the response to GET /v1/certificates.
type Certificates struct {
	// Missing lists the members that did not respond.
	Missing []string `json:"missing"`
	// Certificates is sorted by expiry.
	Certificates []Certificate `json:"certificates"`
	// Orders lists the hosts that have no certificate yet or whose latest order failed, according to the
	// responding node.
	Orders []CertificateOrder `json:"orders"`
}

// CertificateOrder is a pending order for a new or renewed certificate. Times are in Unix seconds.
type CertificateOrder struct {
	Host string `json:"host"`
	// Failures counts the failures since the last success. If it is 0, the order is in progress and the fields
	// below are omitted.
	Failures int `json:"failures"`
	// Error and FailedAt describe the latest failure, and NextAt is the time of the next attempt.
	Error    string `json:"error,omitempty"`
	FailedAt int64  `json:"failedAt,omitempty"`
	NextAt   int64  `json:"nextAt,omitempty"`
}

// Certificate is a certificate that members present.
type Certificate struct {
	// Use is "clients" for the client port, "admin" for the admin port, or "backend" for a client certificate
	// that is presented to the backends of the API named in Domain.
	Use    string `json:"use"`
	Domain string `json:"domain,omitempty"`
	// Names lists the host names and IP addresses, or the subject if there are none.
	Names []string `json:"names"`
	// File is the source file. It is empty for a certificate that comes from a spec, the cluster key or ACME.
	File string `json:"file,omitempty"`
	// EndsAt is the expiry time in Unix seconds.
	EndsAt int64 `json:"endsAt"`
	// Issuer names the signing CA.
	Issuer string `json:"issuer"`
	// RenewsAt is the time of the automatic renewal, if any, in Unix seconds.
	RenewsAt int64 `json:"renewsAt,omitempty"`
	// Nodes lists the members that present it.
	Nodes []string `json:"nodes"`
}

// Stats is the response to GET …/stats. Times are in Unix seconds.
type Stats struct {
	Domain string `json:"domain"`
	// From and To are multiples of Step seconds. To is exclusive.
	From int64 `json:"from"`
	To   int64 `json:"to"`
	Step int64 `json:"step"`
	// Missing lists the members that did not respond and are therefore not counted.
	Missing []string `json:"missing"`
	// Sum is the total over all points.
	Sum CallStats `json:"sum"`
	// Points is sorted by time and then by endpoint, and omits points with no requests.
	Points []StatsPoint `json:"points"`
}

// StatsPoint summarizes an endpoint's requests during the step that starts at At.
type StatsPoint struct {
	At int64 `json:"at"`
	// Endpoint is "METHOD /pattern", empty for requests that matched no endpoint, or "other" for endpoints
	// beyond --metrics-endpoints.
	Endpoint string `json:"endpoint"`
	CallStats
}

// CallStats summarizes a set of requests.
type CallStats struct {
	// Successes counts responses with a status below 400, and Failures the rest. ByGateway counts responses of
	// either kind that the gateway generated itself.
	Successes uint64 `json:"successes"`
	Failures  uint64 `json:"failures"`
	// ServerErrors counts the 5xx responses among Failures.
	ServerErrors uint64 `json:"serverErrors"`
	ByGateway    uint64 `json:"byGateway"`
	Total        uint64 `json:"total"`
	// Latencies cover the whole request and are in milliseconds, with three decimals. The percentiles are
	// accurate to 1/32.
	MeanMillis float64 `json:"meanMillis"`
	P50Millis  float64 `json:"p50Millis"`
	P99Millis  float64 `json:"p99Millis"`
	// BytesOut is the total size of the response bodies.
	BytesOut uint64 `json:"bytesOut"`
	// Refusals counts the requests that the gateway rejected, by result code.
	Refusals map[string]uint64 `json:"refusals"`
}

// UsagePath is the path for summing usage records.
const UsagePath = "/v1/usage"

// Usage is the response to GET /v1/usage.
type Usage struct {
	// Domain names the API or product. A window is included if it starts between From and To.
	Domain string    `json:"domain"`
	From   time.Time `json:"from"`
	To     time.Time `json:"to"`
	// By is the grouping, such as "consumer".
	By string `json:"by"`
	// Columns lists the requested columns as "plan" and "label:NAME". Their values are in UsageGroup.Consumer.
	Columns []string `json:"columns,omitempty"`
	// Running is true if the windows that are not recorded yet were requested. Provisional is true if any of them had
	// usage, which means that the numbers can still change.
	Running     bool `json:"running,omitempty"`
	Provisional bool `json:"provisional,omitempty"`
	// Units and Lost are totals over all groups.
	Units int64 `json:"units"`
	Lost  int64 `json:"lost"`
	// Prepaid is the total that balances paid for, which Units doesn't include.
	Prepaid int64 `json:"prepaid,omitempty"`
	// Unit is set if Units and Lost are millionths of a dollar, and PrepaidUnit if Prepaid is. Both also apply to the groups.
	Unit        config.Unit `json:"unit,omitempty"`
	PrepaidUnit config.Unit `json:"prepaidUnit,omitempty"`
	// Groups is sorted by key. A consumer has one group per API key when grouping by key, and one for each value that its
	// columns have had.
	Groups []UsageGroup `json:"groups"`
	// Conditions lists the limits that were summed. Together they count each request once.
	Conditions []UsageCondition `json:"conditions"`
	// Others lists limits that apply to the same callers but were not summed. It is only set if the deployed
	// limits have changed, because each limit may then have counted requests that the rest missed.
	Others []UsageCondition `json:"others,omitempty"`
	// Incomplete is true while the node is still copying records from other nodes.
	Incomplete bool `json:"incomplete,omitempty"`
	// Warnings say why the numbers may be misleading.
	Warnings []UsageWarning `json:"warnings,omitempty"`
}

// UsageWarning is a reason to check a Usage before billing from it.
type UsageWarning struct {
	// Code is one of the constants below, for programs. Message is human-readable.
	Code    string `json:"code"`
	Message string `json:"message"`
}

// UsageWarning codes.
const (
	// UsageMisaligned means that some windows cross a boundary of the query: a day, a month, or either end of
	// the range.
	UsageMisaligned = "misaligned"
	// UsageConsumerChanged means that the plan or label used for grouping, or as a column, changed within a window.
	UsageConsumerChanged = "consumerChanged"
	// UsagePending means that some windows have ended but are not recorded yet.
	UsagePending = "pending"
	// UsageStatuses means that the limits that were summed don't count just the successful responses, although the
	// deployed limits suggest that only those are billed.
	UsageStatuses = "statuses"
	// UsagePartial means that a limit that was summed was added after the period began.
	UsagePartial = "partial"
	// UsageMixedUnits means that only some of the limits that were summed are in dollars.
	UsageMixedUnits = "mixedUnits"
)

// UsageGroup is the usage for one consumer, endpoint, plan, day, month or label value.
type UsageGroup struct {
	Key string `json:"key"`
	// Name is the consumer's name.
	Name string `json:"name,omitempty"`
	// KeyPrefix and KeyName identify the API key when grouping by key. Key is then the key's consumer.
	KeyPrefix string `json:"keyPrefix,omitempty"`
	KeyName   string `json:"keyName,omitempty"`
	// Consumer has the plan and labels that Usage.Columns lists.
	Consumer *UsageConsumer `json:"consumer,omitempty"`
	// Provisional is true if the group includes a window that is not recorded yet.
	Provisional bool `json:"provisional,omitempty"`
	// Units is the number of units served. Lost is the number of additional units that a failed node may have
	// served.
	Units int64 `json:"units"`
	Lost  int64 `json:"lost"`
	// Prepaid is the number of additional units that a balance paid for, and that must not be invoiced again.
	Prepaid int64 `json:"prepaid,omitempty"`
}

// Column returns the group's value for one of Usage.Columns.
func (g *UsageGroup) Column(name string) string {
	if g.Consumer == nil {
		return ""
	}
	if label, ok := strings.CutPrefix(name, "label:"); ok {
		return g.Consumer.Labels[label]
	}
	return g.Consumer.Plan
}

// UsageCondition identifies a quota limit or a meter.
type UsageCondition struct {
	Endpoint         string  `json:"endpoint,omitempty"`
	ResetTimeSeconds uint32  `json:"resetTimeSeconds,omitempty"`
	Period           *Period `json:"period,omitempty"`
	By               string  `json:"by,omitempty"`
	Shadow           bool    `json:"shadow,omitempty"`
	// Prepaid marks the meter that records what balances pay.
	Prepaid bool `json:"prepaid,omitempty"`
	// Unit is set in a Usage if the limit counts millionths of a dollar.
	Unit config.Unit `json:"unit,omitempty"`
}

// UsageEvent is a usage record in CloudEvents 1.0 format, as sent to --usage-webhook.
type UsageEvent struct {
	SpecVersion string `json:"specversion"`
	// ID is stable across retries. Source identifies the cluster, and Time is the window's last second.
	ID          string      `json:"id"`
	Source      string      `json:"source"`
	Type        string      `json:"type"`
	Subject     string      `json:"subject"`
	Time        time.Time   `json:"time"`
	ContentType string      `json:"datacontenttype"`
	Data        UsageRecord `json:"data"`
}

// UsageRecord is one caller's usage in one window.
type UsageRecord struct {
	Domain string `json:"domain"`
	// Series combines Domain and Condition in one string. Don't sum records from different series, because
	// several series can count the same requests.
	Series    string         `json:"series"`
	Condition UsageCondition `json:"condition"`
	// Meter is true if the limit only counts and never rejects.
	Meter bool `json:"meter,omitempty"`
	// Caller is the consumer ID or label value, or else a digest. It is "all" if the limit is not per caller,
	// and "others" for callers beyond maxCallers.
	Caller string `json:"caller"`
	// KeyPrefix identifies the API key if the limit is per key. Caller is then the key's consumer.
	KeyPrefix string `json:"keyPrefix,omitempty"`
	// Consumer is the consumer as it was when the window ended.
	Consumer *UsageConsumer `json:"consumer,omitempty"`
	Begin    time.Time      `json:"begin"`
	End      time.Time      `json:"end"`
	// Units is the number of units served. Lost is the number of additional units that a failed node may have
	// served.
	Units int64 `json:"units"`
	Lost  int64 `json:"lost"`
	// Late is true if this record corrects an earlier one for the same window.
	Late bool `json:"late,omitempty"`
	// Prepaid is true if a balance paid for the units, so that they must not be invoiced again.
	Prepaid bool `json:"prepaid,omitempty"`
}

// UsageConsumer describes the consumer of a UsageRecord.
type UsageConsumer struct {
	Name   string            `json:"name,omitempty"`
	Plan   string            `json:"plan,omitempty"`
	Labels map[string]string `json:"labels,omitempty"`
}

// InFlight is a concurrency limit and its usage across the cluster.
type InFlight struct {
	Endpoint *string `json:"endpoint"`
	// By is empty unless the limit is per caller.
	By     string `json:"by,omitempty"`
	Shadow bool   `json:"shadow,omitempty"`
	Max    uint64 `json:"max"`
	// WaitMillis is how long a request may wait for a slot.
	WaitMillis uint32 `json:"waitMillis"`
	InUse
	// Callers lists up to 1,000 callers with running or waiting requests, busiest first. It is omitted if By is
	// empty.
	Callers []PlaceCaller `json:"callers,omitempty"`
}

// InUse counts the requests that occupy or are waiting for slots.
type InUse struct {
	Running int `json:"running"`
	Waiting int `json:"waiting"`
	// WaitedSeconds is the age of the oldest waiting request.
	WaitedSeconds float64 `json:"waitedSeconds"`
}

// PlaceCaller is one caller's usage of a concurrency limit.
type PlaceCaller struct {
	// Caller is the consumer or label value, or else a digest.
	Caller string `json:"caller"`
	Max    uint64 `json:"max"`
	InUse
}

// RegionsPath is the path of this region's view of the other regions.
const RegionsPath = "/v1/regions"

// RegionPath returns the path of another region.
func RegionPath(name string) string { return RegionsPath + "/" + url.PathEscape(name) }

// Regions is the response to GET /v1/regions.
type Regions struct {
	// Region is the responding region's name, or empty if the cluster shares no quotas.
	Region string `json:"region"`
	// Others is sorted by name, and Conditions by API.
	Others     []Region          `json:"others"`
	Conditions []SharedCondition `json:"conditions"`
}

// Region describes another region, as seen from the responding node.
type Region struct {
	Name string `json:"name"`
	// Removed is true if the other regions carry on without this one until it returns.
	Removed bool `json:"removed,omitempty"`
	// OnTheWay is the number of units sent to the other region that it has not yet acknowledged.
	OnTheWay uint64 `json:"onTheWay,omitempty"`
	// Addresses lists the region's --link URLs, or is null if it has none.
	Addresses []string `json:"addresses"`
	// LastContactAt is null if there has been no contact.
	LastContactAt *string `json:"lastContactAt"`
	// RoundTripMillis is 0 if unknown.
	RoundTripMillis float64 `json:"roundTripMillis,omitempty"`
	// Error explains why the region is currently unreachable.
	Error string `json:"error,omitempty"`
}

// SharedCondition is a quota that is split between regions.
type SharedCondition struct {
	Domain string `json:"domain"`
	// Share is this region's part of MaxUsageQuota at the start of the current window, and NextShare is its
	// part at the start of the next one.
	Share     uint64 `json:"share"`
	NextShare uint64 `json:"nextShare"`
	// WaitsFor lists the regions that have not yet confirmed the values of MaxUsageQuota and Regions.
	WaitsFor []string `json:"waitsFor"`
	// Hint, if set, explains why the shares differ from the deployed ones and how to fix that.
	Hint string `json:"hint,omitempty"`
	Condition
}

// SharedUnits describes how a quota is split between regions.
type SharedUnits struct {
	// Regions maps each region to its weight. AtEnd is "refuse" or empty.
	Regions map[string]uint32 `json:"regions,omitempty"`
	AtEnd   string            `json:"atEnd,omitempty"`
	// RegionMax is this region's current part of the limit, or null if no window is open. CameFrom is the net
	// number of units received from each other region during the window, and WentTo is the net number sent.
	RegionMax *uint64           `json:"regionMax,omitempty"`
	CameFrom  map[string]uint64 `json:"cameFrom,omitempty"`
	WentTo    map[string]uint64 `json:"wentTo,omitempty"`
}

// RemovedRegion is the response to removing a region.
type RemovedRegion struct {
	Name    string `json:"name"`
	Removed bool   `json:"removed"`
}
