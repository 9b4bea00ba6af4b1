package api

import "github.com/tollgate/tollgate/store/config"

// Quota is the response to GET …/quota.
type Quota struct {
	// Region names the region whose usage is shown. It is empty if the cluster has no --region.
	Region     string      `json:"region,omitempty"`
	Conditions []Condition `json:"conditions"`
	// Top lists the heaviest callers of each per-caller limit, if requested.
	Top []Caller `json:"top,omitempty"`
	// Overrides lists the individual limits, or only those of the caller that the request asked for.
	Overrides []Override `json:"overrides,omitempty"`
	// Losses lists what a refund would give back to each limit. It is omitted if the request asked for one caller.
	Losses []Loss `json:"losses,omitempty"`
	// HasPrepaidLosses is set if balances or allowances have refundable losses, which Losses leaves out. It is omitted
	// for one caller too.
	HasPrepaidLosses bool `json:"hasPrepaidLosses,omitempty"`
	// InFlight lists the concurrency limits. Missing lists the members that did not report their usage.
	InFlight []InFlight `json:"inFlight,omitempty"`
	Missing  []string   `json:"missing,omitempty"`
	// Native is set if the live revision is in the native format.
	Native bool `json:"native,omitempty"`
}

// Caller is one caller's usage of a limit.
type Caller struct {
	Endpoint *string `json:"endpoint"`
	By       string  `json:"by"`
	// Window is resetTimeSeconds, or the period's unit.
	Window any `json:"window"`
	// Caller is the caller's name, if known. The log only stores digests.
	Caller string `json:"caller,omitempty"`
	Digest string `json:"digest"`
	Used   uint64 `json:"used"`
	// WindowMax is the limit for the caller's window, or 0 for a meter. WindowID identifies the window.
	Meter        bool   `json:"meter,omitempty"`
	WindowMax    uint64 `json:"windowMax"`
	WindowID     int64  `json:"windowId"`
	WindowEndsAt string `json:"windowEndsAt"`
	// Unlimited is set if the caller's plan or override lifts the limit. WindowMax is then 0.
	Unlimited bool `json:"unlimited,omitempty"`
	// Unit is set if the amounts are millionths of a dollar.
	Unit config.Unit `json:"unit,omitempty"`
}

// QuotaChanged is the response to a reset or an adjustment.
type QuotaChanged struct {
	Key   string `json:"key"`
	Reset bool   `json:"reset,omitempty"`
	Added int64  `json:"added,omitempty"`
}

// Condition is one of an API's quota limits.
type Condition struct {
	// Endpoint is the method and pattern, such as "GET /items/{id}", or null for an API-level limit. For a spending
	// cap it is "target:NAME", and Target is the name.
	Endpoint         *string `json:"endpoint"`
	Target           string  `json:"target,omitempty"`
	MaxUsageQuota    uint64  `json:"maxUsageQuota"`
	ResetTimeSeconds uint32  `json:"resetTimeSeconds"`
	// Used is the count in the current window, at most MaxUsageQuota. It is 0 if no window is open.
	Used uint64 `json:"used"`
	// WindowEndsAt and Phase are null if no window is open.
	WindowEndsAt *string `json:"windowEndsAt"`
	// Leased is the number of units leased to nodes, and Pool the number still unallocated. Lost is the part of
	// Used that failed nodes had leased or reserved. For a per-caller limit without Caller, it is the callers' total.
	Leased uint64  `json:"leased"`
	Pool   uint64  `json:"pool"`
	Phase  *string `json:"phase"`
	Lost   uint64  `json:"lost"`
	// Holders lists the open leases by node, even those of failed nodes. It is only set with holders=true.
	Holders map[string]uint64 `json:"holders,omitempty"`
	// Period replaces ResetTimeSeconds for a calendar window. By says what the limit is keyed by. Caller is set
	// if the request asked for one caller's window. Shadow marks a limit that counts but never rejects.
	Period *Period `json:"period,omitempty"`
	By     string  `json:"by,omitempty"`
	Caller string  `json:"caller,omitempty"`
	Shadow bool    `json:"shadow,omitempty"`
	// Meter is true if there is no limit value, in which case MaxUsageQuota is 0.
	Meter bool `json:"meter,omitempty"`
	// Override is true if Caller has an individual limit, which WindowMax or Burst reflects. Unlimited is true if that or
	// the caller's plan lifts the limit, in which case neither is set and Pool is 0.
	Override  bool `json:"override,omitempty"`
	Unlimited bool `json:"unlimited,omitempty"`
	// Burst is set for a token bucket. Pool is then what the bucket holds, Used is what it lacks, and WindowEndsAt is
	// when it is full again.
	Burst uint64 `json:"burst,omitempty"`
	// WindowID identifies the current window, or is null if no window is open. WindowMax is the window's limit
	// if that differs from MaxUsageQuota.
	WindowID  *int64  `json:"windowId"`
	WindowMax *uint64 `json:"windowMax,omitempty"`
	// Reserved is the part of Used that consists of unsettled reservations.
	Reserved uint64 `json:"reserved,omitempty"`
	// Callers is the number of callers with individual counters. Shared is true if additional callers share
	// one.
	Callers *int `json:"callers,omitempty"`
	Shared  bool `json:"shared,omitempty"`
	// Unit is set if the amounts are millionths of a dollar.
	Unit config.Unit `json:"unit,omitempty"`
	SharedUnits
}

// Period is a calendar window.
type Period struct {
	Unit     string `json:"unit"`
	TimeZone string `json:"timeZone"`
}
