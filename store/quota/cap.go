package quota

import "strings"

// A spending cap is a limit on the units that an API sends to one of its backend targets. It differs from a
// customer's quota in three ways:
//   - It is never leased, so a node that fails takes only its open reservations with it.
//   - It remembers no rejection, so units that come back or are added are available to the very next request.
//   - It produces no usage records, because the customer's own limits have already recorded the request.
//
// Caps need Fifth.

// targetPrefix begins the Endpoint of every cap. No route's ID can begin with it.
const targetPrefix = "target:"

// TargetEndpoint returns the Endpoint of the named target's caps, and of the requests that count against them.
func TargetEndpoint(name string) string { return targetPrefix + name }

// TargetOf is the inverse of TargetEndpoint. It returns "" for any other endpoint.
func TargetOf(endpoint string) string {
	if name, ok := strings.CutPrefix(endpoint, targetPrefix); ok {
		return name
	}
	return ""
}

// IsCap reports whether the limit is a target's spending cap. Such a limit counts the cost of all admitted requests
// together: it must be AdmittedOnly, and may have only a window, a Max and Alerts besides.
func (c *Limit) IsCap() bool {
	return !c.Fixed && strings.HasPrefix(c.Endpoint, targetPrefix) // other gateways name their limits freely
}

// TargetName returns the name of the target that the limit caps, or "" if it is not a cap.
func (c *Limit) TargetName() string {
	if !c.IsCap() {
		return ""
	}
	return TargetOf(c.Endpoint)
}
