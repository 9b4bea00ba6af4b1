package quota

import "strings"

// A spending cap is a limit on the units that an API sends to one of its backend targets. It remembers no
// rejection, so units that come back or are added are available to the very next request.
//
// Caps need VersionCaps.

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
func (l *Limit) IsCap() bool {
	return !l.Fixed && strings.HasPrefix(l.Endpoint, targetPrefix) // other gateways name their limits freely
}

// TargetName returns the name of the target that the limit caps, or "" if it is not a cap.
func (l *Limit) TargetName() string {
	if !l.IsCap() {
		return ""
	}
	return TargetOf(l.Endpoint)
}
