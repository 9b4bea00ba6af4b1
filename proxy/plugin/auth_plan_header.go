package plugin

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/store/config"
)

// X-Consumer-Plan tells the backend of a native API which plan the consumer is on. Unlike the other consumer headers, it
// has no trait in package header, because TOAST APIs forward it like any other header.

const planHeader = "X-Consumer-Plan"

var (
	consumerPlan = []byte(planHeader)
	planLine     = []byte("\n" + planHeader + ": ")
)

func isPlanHeader(name string) bool { return strings.EqualFold(name, planHeader) }

// sendsPlan reports whether the gateway sets the header at an API, which may fill it from a claim instead.
func sendsPlan(api *config.API) bool {
	jwt := api.Plugins.JWT
	return api.IsNative && (jwt == nil || !slices.ContainsFunc(slices.Collect(maps.Keys(jwt.ClaimHeaders)), isPlanHeader))
}

// setsPlan reports whether requestHeaders has its own value for the header.
func setsPlan(h *config.Header) bool {
	for name, e := range h.RequestEdits {
		if isPlanHeader(name) && (e.IfAbsent != nil || e.IfPresent != nil) {
			return true
		}
	}
	return slices.ContainsFunc(slices.Collect(maps.Keys(h.RequestHeaders)), isPlanHeader)
}

// appendPlan appends the header, which must be the last of the consumer's. A plan's name can be any text, so one that
// doesn't fit in a header is omitted.
func appendPlan(dst []byte, plan string) []byte {
	if plan == "" || strings.ContainsFunc(plan, func(r rune) bool { return r < ' ' || r == 0x7f }) {
		return dst
	}
	return header.AppendLine(dst, consumerPlan, []byte(plan))
}

// dropPlan removes the gateway's header, because the configuration supplies another value.
func (e *Exchange) dropPlan() {
	if i := bytes.Index(e.Upstream.Consumer, planLine); i >= 0 {
		e.Upstream.Consumer = e.Upstream.Consumer[:i+1]
	}
}

// hidePlan strips the client's header from outgoing requests.
func (a *API) hidePlan(e *Exchange) {
	if a.from.IsNative {
		e.Request.Hide(consumerPlan, header.Replaced)
	}
}
