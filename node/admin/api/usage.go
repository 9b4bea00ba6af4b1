package api

import "time"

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
