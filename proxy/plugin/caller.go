package plugin

import (
	"crypto/sha256"
	"net/netip"
	"sync"

	"github.com/tollgate/tollgate/store/quota"
)

// accounting has the data of quotas and credentials for one call. It is separate from Call to
// save memory: each open connection may keep a Call.
type accounting struct {
	request quota.Request
	// reserved are the reservations of the call that are not settled. standings are the values
	// for the RateLimit headers.
	reserved  []quota.Reservation
	standings []quota.Standing
	// receipt lists the usage records that count the call, with billed units each.
	receipt quota.Receipt
	billed  int64
	// caller, consumer, policies and limits are buffers: for the value that identifies the caller
	// to a quota, for the headers about the consumer, and for the headers RateLimit-Policy and
	// RateLimit.
	caller, consumer, policies, limits []byte
	// keyDigest is the SHA-256 digest of the request's API key.
	keyDigest [sha256.Size]byte
	// forwarded has the headers that FORWARD_AUTH adds to its request. cookies are the cookies in
	// the response of its service. copied is the memory of values copied from this response.
	forwarded, copied []byte
	cookies           [][]byte
	// bill is what the call costs if the cost depends on a body.
	bill bill
}

var accountings = sync.Pool{New: func() any { return new(accounting) }}

// accounting returns the accounting of the call, and creates it if necessary.
func (c *Exchange) accounting() *accounting {
	if c.accounts == nil {
		c.accounts = accountings.Get().(*accounting)
	}
	return c.accounts
}

func (n *accounting) release() {
	if n == nil {
		return
	}
	*n = accounting{
		reserved: n.reserved[:0], standings: n.standings[:0], receipt: quota.Receipt{Items: n.receipt.Items[:0]},
		caller: n.caller[:0], consumer: n.consumer[:0], policies: n.policies[:0], limits: n.limits[:0],
		forwarded: n.forwarded[:0], copied: n.copied[:0], cookies: n.cookies[:0],
	}
	accountings.Put(n)
}

// CallerBy implements quota.Caller.
func (c *Exchange) CallerBy(by quota.By) []byte {
	switch by {
	case quota.ByIP:
		return c.address()
	case quota.ByConsumer:
		return c.consumerName()
	}
	if claim, ok := by.Claim(); ok {
		return c.claim(claim)
	}
	if label, ok := by.Label(); ok {
		return c.label(label)
	}
	name, _ := by.Header()
	return c.headerLines(name)
}

// CallerPlan implements quota.Caller. The plan of a consumer counts only where the consumer belongs.
func (c *Exchange) CallerPlan(claim string) string {
	switch {
	case claim != "":
		return string(c.claim(claim))
	case c.Consumer == nil || c.product != nil && !c.moved:
		return ""
	}
	return c.Consumer.Plan
}

// consumerName returns the name that the quotas of the domain have for the consumer: the ID, behind
// the product if there is one. It is empty without a consumer. A consumer that has moved from the domain
// to the product keeps the name, and so what it has used.
func (c *Exchange) consumerName() []byte {
	n := c.accounting()
	n.caller = n.caller[:0]
	if c.product != nil && !c.moved {
		n.caller = append(append(n.caller, c.product.Key...), '/')
	}
	if c.Consumer != nil {
		n.caller = append(n.caller, c.Consumer.ID...)
	}
	return n.caller
}

// label returns a label of the consumer, or nothing.
func (c *Exchange) label(name string) []byte {
	if c.Consumer == nil {
		return nil
	}
	return c.callerBuffer(c.Consumer.Label(name))
}

// claim returns the value of a claim in the token, or nil.
func (c *Exchange) claim(name string) []byte {
	if c.Token == nil {
		return nil
	}
	return c.Token.Claims[name]
}

// callerPrefix returns the addresses that count as one client: a single IPv4 address, or a /64 of
// IPv6.
func (c *Exchange) callerPrefix() netip.Prefix {
	bits := c.Client.BitLen()
	if c.Client.Is6() {
		bits = 64
	}
	p, _ := c.Client.Prefix(bits)
	return p
}

// address returns the value by which quotas count the client's address. It is nil if the address
// is unknown.
func (c *Exchange) address() []byte {
	if !c.Client.IsValid() {
		return nil
	}
	n := c.accounting()
	n.caller = append(n.caller[:0], quota.AddressValue(c.Client)...)
	return n.caller
}

func (c *Exchange) callerAddress() string {
	if p := c.callerPrefix(); c.Client.Is6() {
		return p.String()
	}
	return c.Client.String()
}

func (c *Exchange) callerBuffer(s string) []byte {
	n := c.accounting()
	n.caller = append(n.caller[:0], s...)
	return n.caller
}

// headerLines returns the value of a header. Several lines become one value, separated by commas
// (RFC 9110 5.3).
func (c *Exchange) headerLines(name string) []byte {
	found, n := false, c.accounting()
	n.caller = n.caller[:0]
	for i := range c.Request.Fields {
		f := &c.Request.Fields[i]
		if len(f.Name) != len(name) || !equalFold(f.Name, name) {
			continue
		}
		if found {
			n.caller = append(n.caller, ", "...)
		}
		found = true
		n.caller = append(n.caller, f.Value...)
	}
	return n.caller
}

// equalFold compares a header name with a lower-case name of the same length.
func equalFold(name []byte, lower string) bool {
	for i, b := range name {
		if 'A' <= b && b <= 'Z' {
			b += 'a' - 'A'
		}
		if b != lower[i] {
			return false
		}
	}
	return true
}
