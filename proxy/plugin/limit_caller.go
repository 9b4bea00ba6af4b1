package plugin

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// CallerBy implements quota.Caller.
func (e *Exchange) CallerBy(by quota.By) []byte {
	switch by {
	case quota.ByIP:
		return e.address()
	case quota.ByConsumer:
		return e.consumerName()
	case quota.ByKey:
		return e.keyName()
	}

	if claim, ok := by.Claim(); ok {
		return e.claim(claim)
	}
	if label, ok := by.Label(); ok {
		return e.label(label)
	}
	name, _ := by.Header()
	return e.headerLines(name)
}

// CallerPlan implements quota.Caller. A consumer's plan only applies to the API or product that the consumer
// belongs to.
func (e *Exchange) CallerPlan(claim string) string {
	switch {
	case claim != "":
		return string(e.claim(claim))
	case e.Consumer == nil || (e.product != nil && !e.moved):
		return ""
	}
	return e.Consumer.Plan
}

// consumerName returns the key under which the API's quotas count the consumer. This is the consumer's ID,
// prefixed by its product if it has one. A consumer that moved from the API to a product keeps its old key, and
// therefore its usage. The result is empty if there is no consumer.
func (e *Exchange) consumerName() []byte {
	buf := e.buffers()
	buf.caller = buf.caller[:0]
	switch {
	case e.product != nil && !e.moved:
		buf.caller = append(buf.caller, e.product.Key...)
		buf.caller = append(buf.caller, '/')
		buf.caller = append(buf.caller, e.Consumer.ID...)
	case e.Consumer != nil:
		buf.caller = e.Consumer.AppendLocalName(buf.caller)
	}
	return buf.caller
}

// keyName returns the value under which limits count the request's key.
func (e *Exchange) keyName() []byte {
	key := e.Key()
	if key == nil {
		return e.keylessCaller()
	}

	buf := e.buffers()
	buf.caller = key.AppendCounterID(buf.caller[:0])
	return buf.caller
}

// label returns the value of a consumer label, if any.
func (e *Exchange) label(name string) []byte {
	if e.Consumer == nil {
		return nil
	}
	return e.callerBuffer(e.Consumer.Label(name))
}

// claim returns the value of a claim in the token, or nil.
func (e *Exchange) claim(name string) []byte {
	if e.Token == nil {
		return nil
	}
	return e.Token.Claims[name]
}

// callerPrefix returns the range that counts as one client, which is an IPv4 address or an IPv6 /64.
func (e *Exchange) callerPrefix() netip.Prefix {
	bits := e.Client.BitLen()
	if e.Client.Is6() {
		bits = 64
	}
	p, _ := e.Client.Prefix(bits)
	return p
}

// address returns the quota key for the client's address, or nil if it is unknown.
func (e *Exchange) address() []byte {
	if !e.Client.IsValid() {
		return nil
	}
	buf := e.buffers()
	buf.caller = append(buf.caller[:0], quota.AddressValue(e.Client)...)
	return buf.caller
}

func (e *Exchange) callerAddress() string {
	if p := e.callerPrefix(); e.Client.Is6() {
		return p.String()
	}
	return e.Client.String()
}

func (e *Exchange) callerBuffer(s string) []byte {
	buf := e.buffers()
	buf.caller = append(buf.caller[:0], s...)
	return buf.caller
}

// headerLines returns a header's value, joining repeated lines with commas (RFC 9110 5.3).
func (e *Exchange) headerLines(name string) []byte {
	found := false
	buf := e.buffers()
	buf.caller = buf.caller[:0]
	for i := range e.Request.Fields {
		f := &e.Request.Fields[i]
		if len(f.Name) != len(name) || !header.EqualLower(f.Name, name) {
			continue
		}

		if found {
			buf.caller = append(buf.caller, ", "...)
		}
		found = true
		buf.caller = append(buf.caller, f.Value...)
	}
	return buf.caller
}

// countsKeys reports whether any of an API's own limits counts by API key.
func countsKeys(api *config.API) bool {
	return slices.ContainsFunc(api.AllLimits(), func(l quota.Limit) bool { return l.By == quota.ByKey })
}

// keylessCaller returns what a limit by key counts a request under if no API key identified it, so that tokens neither
// escape the limit nor share one counter. A consumer's tokens count as one more of its keys, and any other token counts
// under its subject, or under the client's address if it has none. The result is empty for an anonymous request.
//
// Each value contains a space, which keeps it apart from a key's CounterID.
func (e *Exchange) keylessCaller() []byte {
	buf := e.buffers()
	switch subject := e.claim(subjectClaim); {
	case e.Token == nil:
		return nil
	case e.Consumer != nil:
		buf.caller = append(append(buf.caller[:0], "consumer "...), e.Consumer.Owner...)
		buf.caller = append(append(buf.caller, '/'), e.Consumer.ID...)
	case len(subject) > 0:
		buf.caller = append(append(buf.caller[:0], "subject "...), e.claim(issuerClaim)...)
		buf.caller = append(append(buf.caller, ' '), subject...)
	default:
		buf.caller = append(append(buf.caller[:0], "address "...), e.callerAddress()...)
	}
	return buf.caller
}

// customer identifies whoever has composed the request, as far as the gateway can tell.
func (e *Exchange) customer() string {
	if e.Consumer != nil {
		return e.Consumer.Owner + "/" + e.Consumer.ID
	}
	return cmp.Or(string(e.keylessCaller()), e.callerAddress())
}

// productCaller adapts an Exchange for a product's quotas. For those quotas, the consumer's plan applies, and
// the consumer's ID has no product prefix.
type productCaller Exchange

// CallerBy implements quota.Caller.
func (p *productCaller) CallerBy(by quota.By) []byte {
	e := (*Exchange)(p)
	if by == quota.ByConsumer {
		return e.callerBuffer(e.Consumer.ID)
	}
	return e.CallerBy(by)
}

// CallerPlan implements quota.Caller.
func (p *productCaller) CallerPlan(claim string) string {
	e := (*Exchange)(p)
	if claim == "" {
		return e.Consumer.Plan
	}
	return e.CallerPlan(claim)
}
