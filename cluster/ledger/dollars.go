package ledger

import (
	"cmp"

	"github.com/tollgate/tollgate/store/quota"
)

// A crash loses the node's leases, so those on a limit in dollars must be small. The state machine doesn't know a limit's
// unit, which can depend on several documents. Instead, requests say that their cost is in dollars, and the node passes
// that on in its reports.

// leasedRequests is how many requests must fit into the leasable part of a limit in dollars. A smaller lease would save
// no log entries, and could only be lost.
const leasedRequests = 4

// paysDollars reports whether the class's ith counter is charged in dollars.
func (p price) paysDollars(i int) bool { return p.dollars && p.singles&(1<<i) == 0 }

// leasesDollars reports whether to lease a counter in dollars, for requests that reserve this many units each.
func (c *collector) leasesDollars(r *rule, tgt target, units uint32) bool {
	if c.version < quota.VersionRefunds { // the log would not bound the lease
		return false
	}

	leasable := cmp.Or(tgt.limitValue, r.Limit.Max) / quota.DollarLeaseParts
	return leasable >= leasedRequests*uint64(units)
}
