package plugin

import (
	"errors"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/catalog"
)

// assumedKey stands in for the key of an assumed consumer, of which the cluster only knows the digest.
var assumedKey = []byte("assumed")

// Assume makes Explain treat the request as if it carried one of the consumer's API keys. It must never be called for a
// real request.
func (c *Exchange) Assume(who *catalog.Consumer) { c.accounting().assumed = who }

// RecordOwners makes Explain append to list the API or product of each consumer that the request's credentials
// identify, even if it rejects that consumer. It must never be called for a real request.
func (c *Exchange) RecordOwners(list *[]string) { c.accounting().owners = list }

// byAssumption is like byKey, for an assumed consumer.
func (s *consumers) byAssumption(c *Exchange) error {
	n := c.accounting()
	key := s.keyToAssume(n.assumed)
	if key != nil {
		n.keyDigest = key.Digest
		if who, access := s.keys.Caller(s.api, key.Digest); access != catalog.KeyUnknown {
			return s.admit(c, who, access)
		}
	}
	c.Cause = errors.New(s.describe(n.assumed) + " has no API key")
	return apierror.KeyUnknown
}

// keyToAssume returns the consumer's longest-lived API key, or nil. It prefers a valid one that has neither a budget nor fewer
// scopes, because those say little about the consumer.
func (s *consumers) keyToAssume(who *catalog.Consumer) *catalog.Key {
	ordinary := who.LastKey((*catalog.Key).IsOrdinary)
	if ordinary != nil {
		_, access := s.keys.Caller(s.api, ordinary.Digest)
		if access == catalog.KeyAllowed {
			return ordinary
		}
	}
	return who.LastKey(func(*catalog.Key) bool { return true })
}

// explainKey describes the valid key that has identified the request's consumer.
func (s *consumers) explainKey(c *Exchange) string {
	n := c.accounting()
	said := "the key belongs to " + s.describe(c.Consumer)
	if n.assumed != nil {
		said = "assuming the key " + s.keyToAssume(n.assumed).Prefix + "… of " + s.describe(c.Consumer)
	}
	if e := c.Consumer.KeyExpiry(n.keyDigest); e != catalog.Never {
		said += "; it expires at " + e.String()
	}
	return said
}
