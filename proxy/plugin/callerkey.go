package plugin

import (
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// countsKeys reports whether any of an API's own limits counts by API key.
func countsKeys(d *config.API) bool {
	return slices.ContainsFunc(d.AllLimits(), func(l quota.Limit) bool { return l.By == quota.ByKey })
}

// keylessCaller returns what a limit by key counts a request under if no API key identified it, so that tokens neither
// escape the limit nor share one counter. A consumer's tokens count as one more of its keys, and any other token counts
// under its subject, or under the client's address if it has none. The result is empty for an anonymous request.
//
// Each value contains a space, which keeps it apart from a key's CounterID.
func (c *Exchange) keylessCaller() []byte {
	n := c.accounting()
	switch subject := c.claim(subjectClaim); {
	case c.Token == nil:
		return nil
	case c.Consumer != nil:
		n.caller = append(append(n.caller[:0], "consumer "...), c.Consumer.Owner...)
		n.caller = append(append(n.caller, '/'), c.Consumer.ID...)
	case len(subject) > 0:
		n.caller = append(append(n.caller[:0], "subject "...), c.claim(issuerClaim)...)
		n.caller = append(append(n.caller, ' '), subject...)
	default:
		n.caller = append(append(n.caller[:0], "address "...), c.callerAddress()...)
	}
	return n.caller
}
