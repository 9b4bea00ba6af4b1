package api

import (
	"net/url"
	"time"
)

// OverviewPath is how all domains do.
const OverviewPath = "/v1/overview"

// Overview is the answer of GET /v1/overview. It needs no quorum: the domains and quotas are
// those that the answering node knows. Times are Unix seconds.
type Overview struct {
	// From begins the first of the 60 minutes, To ends the last, which is running.
	From int64 `json:"from"`
	To   int64 `json:"to"`
	// Now is the time of the answer.
	Now int64 `json:"now"`
	// Cluster is the answer of GET /v1/cluster.
	Cluster ClusterStatus `json:"cluster"`
	// Missing are the IDs of the members that have not answered: the figures are without them.
	Missing []string `json:"missing"`
	// Domains are in order of their problems, those without any behind the others.
	Domains []DomainOverview `json:"domains"`
	// Certificates are those that end within 14 days, or have ended, without those that the
	// cluster renews later.
	Certificates []Certificate `json:"certificates"`
	// CertificateOrders are as in Certificates.Orders.
	CertificateOrders []CertificateOrder `json:"certificateOrders"`
}

// DomainOverview is how a domain does.
type DomainOverview struct {
	Key        string   `json:"key"`
	Name       string   `json:"name"`
	PublicURLs []string `json:"publicUrls,omitempty"`
	// Product is true for a product. Its requests are those of its consumers, which also count
	// for their domains.
	Product bool `json:"product,omitempty"`
	// Live tells whether a revision is live.
	Live bool `json:"live"`
	// Problems are what people should look at, the worst first.
	Problems []DomainProblem `json:"problems"`
	// The figures are those of the last five minutes, the running one included. The shares
	// are from 0 to 1, and the time is null without requests.
	RequestsPerSecond float64  `json:"requestsPerSecond"`
	ClientErrorShare  float64  `json:"clientErrorShare"`
	ServerErrorShare  float64  `json:"serverErrorShare"`
	P99Millis         *float64 `json:"p99Millis"`
	// Requests, and the part of them that failed, are by minute from Overview.From on. A list
	// is empty if all its numbers are 0.
	Requests     []uint64 `json:"requests"`
	ClientErrors []uint64 `json:"clientErrors"`
	ServerErrors []uint64 `json:"serverErrors"`
	// Quota is the quota with the smallest part left; null without any that a client could
	// exhaust.
	Quota *NearestQuota `json:"quota"`
	// Down are the backends that do not answer.
	Down []DownBackend `json:"down"`
}

// DomainProblem is a problem of a domain. Its Kind is one of ProblemKinds.
type DomainProblem struct {
	Kind string `json:"kind"`
	// Since is when it began, as far as that is known. A time at or before From means an hour
	// or more.
	Since *int64 `json:"since"`
}

// Kinds of problems, the worst first.
const (
	// ProblemBackendDown: a backend does not answer.
	ProblemBackendDown = "backendDown"
	// ProblemServerErrors: 1 % of the responses or more have a status from 500 on.
	ProblemServerErrors = "serverErrors"
	// ProblemQuotaExhausted: a quota refuses requests.
	ProblemQuotaExhausted = "quotaExhausted"
	// ProblemClientErrors: 20 % of the responses or more have a status from 400 to 499.
	ProblemClientErrors = "clientErrors"
	// ProblemQuotaNearEnd: 80 % of a quota or more are used.
	ProblemQuotaNearEnd = "quotaNearEnd"
)

// ProblemKinds are all kinds, the worst first.
var ProblemKinds = []string{ProblemBackendDown, ProblemServerErrors, ProblemQuotaExhausted, ProblemClientErrors, ProblemQuotaNearEnd}

// NearestQuota is a quota, or the counter of the caller with the smallest part left.
type NearestQuota struct {
	// Endpoint is empty for a quota of the whole domain, By for one of all callers together.
	Endpoint string `json:"endpoint,omitempty"`
	By       string `json:"by,omitempty"`
	// Window is resetTimeSeconds, or the period's unit.
	Window       any    `json:"window"`
	Used         uint64 `json:"used"`
	WindowMax    uint64 `json:"windowMax"`
	WindowEndsAt string `json:"windowEndsAt"`
}

// DownBackend is a backend that does not answer some members.
type DownBackend struct {
	// Target is the host and port, as in metrics.
	Target string `json:"target"`
	Since  int64  `json:"since"`
	// Nodes are the IDs of these members.
	Nodes []string `json:"nodes"`
}

// CertificatesPath is which certificates the members show.
const CertificatesPath = "/v1/certificates"

// Certificates is the answer of GET /v1/certificates.
type Certificates struct {
	// Missing are the IDs of the members that have not answered.
	Missing []string `json:"missing"`
	// Certificates are in order of their ends.
	Certificates []Certificate `json:"certificates"`
	// Orders are those of hosts whose newest order has failed, or that have no certificate yet.
	// They are those that the answering node knows.
	Orders []CertificateOrder `json:"orders"`
}

// CertificateOrder is the order of a certificate that the cluster does not have yet, or not
// anew. Times are Unix seconds.
type CertificateOrder struct {
	Host string `json:"host"`
	// Failures counts those since the last success. Without any, the rest is missing: the
	// order is under way.
	Failures int `json:"failures"`
	// Error is why the newest has failed, at FailedAt; the next attempt is at NextAt.
	Error    string `json:"error,omitempty"`
	FailedAt int64  `json:"failedAt,omitempty"`
	NextAt   int64  `json:"nextAt,omitempty"`
}

// Certificate is a certificate that members show to others.
type Certificate struct {
	// Use is "clients" for the client port, "admin" for the admin port, and "backend" for
	// backends of Domain that ask for a certificate.
	Use    string `json:"use"`
	Domain string `json:"domain,omitempty"`
	// Names are the host names and addresses, or the subject without any.
	Names []string `json:"names"`
	// File is the file that it comes from; empty if it comes from a document, was made from
	// the cluster key, or was ordered by the cluster.
	File string `json:"file,omitempty"`
	// EndsAt is in Unix seconds.
	EndsAt int64 `json:"endsAt"`
	// Issuer is who has signed it.
	Issuer string `json:"issuer"`
	// RenewsAt is when the cluster orders the next one, in Unix seconds; missing if it does not.
	RenewsAt int64 `json:"renewsAt,omitempty"`
	// Nodes are the IDs of the members that show it.
	Nodes []string `json:"nodes"`
}

// Stats is the answer of GET …/stats. Times are Unix seconds.
type Stats struct {
	Domain string `json:"domain"`
	// From and To are whole steps of Step seconds; To is not told of.
	From int64 `json:"from"`
	To   int64 `json:"to"`
	Step int64 `json:"step"`
	// Missing are the IDs of the members that have not answered: their calls are not in
	// the figures.
	Missing []string `json:"missing"`
	// Sum is of all points together.
	Sum CallStats `json:"sum"`
	// Points are in order of time, and then of endpoint; none is without a call.
	Points []StatsPoint `json:"points"`
}

// StatsPoint is what happened to the calls of an endpoint in the step that begins At.
type StatsPoint struct {
	At int64 `json:"at"`
	// Endpoint is METHOD /pattern; empty for the calls of the domain without one, "other"
	// for those beyond --metrics-endpoints.
	Endpoint string `json:"endpoint"`
	CallStats
}

// CallStats is what happened to calls.
type CallStats struct {
	// Successes are answers with a status below 400, Failures the others; ByGateway are
	// those of both that no backend has given.
	Successes uint64 `json:"successes"`
	Failures  uint64 `json:"failures"`
	// ServerErrors are the Failures with a status from 500 on.
	ServerErrors uint64 `json:"serverErrors"`
	ByGateway    uint64 `json:"byGateway"`
	Total        uint64 `json:"total"`
	// The times are those of whole calls, in ms with three decimals. Half of the calls
	// took P50Millis at most, 99 % of them P99Millis, give or take a 32nd.
	MeanMillis float64 `json:"meanMillis"`
	P50Millis  float64 `json:"p50Millis"`
	P99Millis  float64 `json:"p99Millis"`
	// BytesOut is bytes of the bodies of answers.
	BytesOut uint64 `json:"bytesOut"`
	// Refusals are how many calls the gateway refused, by result code.
	Refusals map[string]uint64 `json:"refusals"`
}

// UsagePath is where usage records are added up.
const UsagePath = "/v1/usage"

// Usage is the answer of GET /v1/usage.
type Usage struct {
	// Domain is the key of the domain or product. From and To choose the windows that begin in between.
	Domain string    `json:"domain"`
	From   time.Time `json:"from"`
	To     time.Time `json:"to"`
	// By is what the groups are, such as "consumer".
	By string `json:"by"`
	// Units and Lost are the sums of all groups.
	Units int64 `json:"units"`
	Lost  int64 `json:"lost"`
	// Groups are sorted by key.
	Groups []UsageGroup `json:"groups"`
	// Conditions are those that were added up. Together they count each call once.
	Conditions []UsageCondition `json:"conditions"`
	// Others are conditions of the same callers that were not added up, if the document has changed since one of all
	// these was live: each may have counted calls that the others have not.
	Others []UsageCondition `json:"others,omitempty"`
	// Incomplete is true while the node still copies records from other nodes.
	Incomplete bool `json:"incomplete,omitempty"`
	// Warnings say why the numbers may be misleading.
	Warnings []UsageWarning `json:"warnings,omitempty"`
}

// UsageWarning is a reason not to bill from a Usage as it is.
type UsageWarning struct {
	// Code is one of the constants below, for programs. Message is human-readable.
	Code    string `json:"code"`
	Message string `json:"message"`
}

// The codes of a UsageWarning.
const (
	// UsageMisaligned: windows cross the boundaries of the days, months or time range of the query.
	UsageMisaligned = "misaligned"
	// UsageConsumerChanged: the plan or label that the query groups by changed within a window.
	UsageConsumerChanged = "consumerChanged"
	// UsagePending: windows have ended but are not recorded yet.
	UsagePending = "pending"
)

// UsageGroup is what one consumer, endpoint, plan, day, month or value of a label has used.
type UsageGroup struct {
	Key string `json:"key"`
	// Name is the name of the consumer.
	Name string `json:"name,omitempty"`
	// Units were served. Lost is how many more a lost node may have served.
	Units int64 `json:"units"`
	Lost  int64 `json:"lost"`
}

// UsageCondition names a condition of a quota, or a meter.
type UsageCondition struct {
	Endpoint         string  `json:"endpoint,omitempty"`
	ResetTimeSeconds uint32  `json:"resetTimeSeconds,omitempty"`
	Period           *Period `json:"period,omitempty"`
	By               string  `json:"by,omitempty"`
	Shadow           bool    `json:"shadow,omitempty"`
}

// UsageEvent is a usage record as a CloudEvent (cloudevents.io, version 1.0), as --usage-webhook gets them.
type UsageEvent struct {
	SpecVersion string `json:"specversion"`
	// ID is the same at each attempt. Source names the cluster. Time is the window's last second.
	ID          string      `json:"id"`
	Source      string      `json:"source"`
	Type        string      `json:"type"`
	Subject     string      `json:"subject"`
	Time        time.Time   `json:"time"`
	ContentType string      `json:"datacontenttype"`
	Data        UsageRecord `json:"data"`
}

// UsageRecord is what one caller has used in one window.
type UsageRecord struct {
	Domain string `json:"domain"`
	// Series names Domain and Condition in one string. Sum one series only, because several can count the same requests.
	Series    string         `json:"series"`
	Condition UsageCondition `json:"condition"`
	// Meter: the condition never refuses a call.
	Meter bool `json:"meter,omitempty"`
	// Caller is the ID of the consumer or the value of the label, else a digest. It is "all" for all calls
	// together, and "others" for callers beyond maxCallers.
	Caller string `json:"caller"`
	// Consumer is the consumer as it was when the window ended.
	Consumer *UsageConsumer `json:"consumer,omitempty"`
	Begin    time.Time      `json:"begin"`
	End      time.Time      `json:"end"`
	// Units were served. Lost is how many more a lost node may have served.
	Units int64 `json:"units"`
	Lost  int64 `json:"lost"`
	// Late: the record corrects an earlier one of the same window.
	Late bool `json:"late,omitempty"`
}

// UsageConsumer describes the consumer of a UsageRecord.
type UsageConsumer struct {
	Name   string            `json:"name,omitempty"`
	Plan   string            `json:"plan,omitempty"`
	Labels map[string]string `json:"labels,omitempty"`
}

// InFlight is a limit of CONCURRENCY, with the calls that run at all nodes.
type InFlight struct {
	Endpoint *string `json:"endpoint"`
	// By is empty if the limit counts all calls together.
	By     string `json:"by,omitempty"`
	Shadow bool   `json:"shadow,omitempty"`
	Max    uint64 `json:"max"`
	// WaitMillis is how long a call may wait for a place.
	WaitMillis uint32 `json:"waitMillis"`
	InUse
	// Callers are those with running or waiting calls, the busiest first, up to 1,000. They are missing
	// without By.
	Callers []PlaceCaller `json:"callers,omitempty"`
}

// InUse is what the places of a limit, or of one caller, are used for.
type InUse struct {
	Running int `json:"running"`
	Waiting int `json:"waiting"`
	// WaitedSeconds is how long the first of the waiting calls has waited.
	WaitedSeconds float64 `json:"waitedSeconds"`
}

// PlaceCaller is one caller of a limit.
type PlaceCaller struct {
	// Caller is the name of the consumer or label, else a digest.
	Caller string `json:"caller"`
	Max    uint64 `json:"max"`
	InUse
}

// RegionsPath is what a region knows of the others.
const RegionsPath = "/v1/regions"

// RegionPath is one other region.
func RegionPath(name string) string { return RegionsPath + "/" + url.PathEscape(name) }

// Regions is the answer of GET /v1/regions.
type Regions struct {
	// Region is the name of the region that answers; empty if the cluster shares no quotas.
	Region string `json:"region"`
	// Others are sorted by name, Conditions by domain.
	Others     []Region          `json:"others"`
	Conditions []SharedCondition `json:"conditions"`
}

// Region is another region. Contacts are those of the node that answers.
type Region struct {
	Name string `json:"name"`
	// Removed: the others go on without this region until it comes back.
	Removed bool `json:"removed,omitempty"`
	// OnTheWay is the number of units that this region has given, and the other has not confirmed.
	OnTheWay uint64 `json:"onTheWay,omitempty"`
	// Addresses are those of --link; null if no --link names the region.
	Addresses []string `json:"addresses"`
	// LastContactAt is null if there was none.
	LastContactAt *string `json:"lastContactAt"`
	// RoundTripMillis is 0 if it is unknown.
	RoundTripMillis float64 `json:"roundTripMillis,omitempty"`
	// Error is why the region gives no answers now.
	Error string `json:"error,omitempty"`
}

// SharedCondition is a quota whose units belong to several regions.
type SharedCondition struct {
	Domain string `json:"domain"`
	// Share is what this region has of MaxUsageQuota at the beginning of the running window, NextShare the same of
	// the next window.
	Share     uint64 `json:"share"`
	NextShare uint64 `json:"nextShare"`
	// WaitsFor are the regions that have not confirmed MaxUsageQuota and Regions.
	WaitsFor []string `json:"waitsFor"`
	// Hint says why the shares are not as deployed, and what helps; empty if they are.
	Hint string `json:"hint,omitempty"`
	Condition
}

// SharedUnits is what regions have of a quota that they share.
type SharedUnits struct {
	// Regions are the weights, by region. AtEnd is "refuse" or empty.
	Regions map[string]uint32 `json:"regions,omitempty"`
	AtEnd   string            `json:"atEnd,omitempty"`
	// RegionMax is the part of the maximum that belongs to this region now; null while no window runs. CameFrom
	// and WentTo are the units that others have given and got since the window began, less those that came back.
	RegionMax *uint64           `json:"regionMax,omitempty"`
	CameFrom  map[string]uint64 `json:"cameFrom,omitempty"`
	WentTo    map[string]uint64 `json:"wentTo,omitempty"`
}

// RemovedRegion is the answer to the removal of a region.
type RemovedRegion struct {
	Name    string `json:"name"`
	Removed bool   `json:"removed"`
}
