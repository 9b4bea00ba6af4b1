package plugin

import (
	"net/http"

	"github.com/tollgate/tollgate/store/charge"
	"github.com/tollgate/tollgate/store/config"
)

// One MCP call can take several requests, because the server may ask for input, redirect the client or tell it to start
// a new session. Only the request that the server carries out is charged. The response alone decides which one that is,
// since a client could put requestState or inputResponses into every request.

const (
	resultTypePointer = "/result/resultType"
	inputRequired     = "input_required"
)

// refundUnfinished makes the chain of a priced MCP message reserve its cost until the response shows whether the client
// must send the message again. The cost may be nil.
func (ch *Chain) refundUnfinished(env *Env, cost *config.UsageCost) {
	if ch.firstQuota < 0 {
		return
	}

	q := ch.steps[ch.firstQuota].(*usageQuota)
	q.needs = q.needs.WithPricing(charge.Refundable)

	if cost == nil {
		cost = new(config.UsageCost)
	}
	ch.cost = newMeteredCost(env, cost, resultTypePointer)
}

// countEveryMessage exempts the limits before authentication from refunds, because they count free messages too.
func (ch *Chain) countEveryMessage() {
	if ch.firstQuota >= 0 {
		q := ch.steps[ch.firstQuota].(*usageQuota)
		q.needs = q.needs.WithPricing(charge.PerMessage)
	}
}

// isUnfinished reports whether the response so far asks an MCP client to send its request again. HTTP 404 is how a server
// reports an expired session.
func (m *meter) isUnfinished() bool {
	if !m.cost.isMCP {
		return false
	}

	switch m.status {
	case http.StatusTemporaryRedirect, http.StatusPermanentRedirect, http.StatusNotFound:
		return true
	}
	return string(m.reader.Text()) == inputRequired && !m.reader.Ambiguous()
}

// knowsCost reports whether the rest of an MCP response can't change the cost.
func (m *meter) knowsCost() bool {
	return m.cost.isMCP && len(m.cost.weights) == 0 && (m.isUnfinished() || len(m.reader.Text()) > 0)
}
