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
func (e *Exchange) Assume(consumer *catalog.Consumer) { e.identity().assumed = consumer }

// RecordOwners makes Explain append to list the API or product of each consumer that the request's credentials
// identify, even if it rejects that consumer. It must never be called for a real request.
func (e *Exchange) RecordOwners(list *[]string) { e.identity().owners = list }

// byAssumption is like byKey, for an assumed consumer.
func (c *consumers) byAssumption(e *Exchange) error {
	id := e.identity()
	key := c.keyToAssume(id.assumed)
	if key != nil {
		id.keyDigest = key.Digest
		if consumer, access := c.keys.Caller(c.api, key.Digest); access != catalog.KeyUnknown {
			return c.admit(e, consumer, access)
		}
	}

	e.Cause = errors.New(c.describe(id.assumed) + " has no API key")
	return apierror.KeyUnknown
}

// keyToAssume returns the consumer's longest-lived API key, or nil. It prefers a valid one that has neither a budget nor fewer
// scopes, because those say little about the consumer.
func (c *consumers) keyToAssume(consumer *catalog.Consumer) *catalog.Key {
	ordinary := consumer.LastKey((*catalog.Key).IsOrdinary)
	if ordinary != nil {
		_, access := c.keys.Caller(c.api, ordinary.Digest)
		if access == catalog.KeyAllowed {
			return ordinary
		}
	}
	return consumer.LastKey(func(*catalog.Key) bool { return true })
}

// explainKey describes the valid key that has identified the request's consumer.
func (c *consumers) explainKey(e *Exchange) string {
	id := e.identity()
	text := "the key belongs to " + c.describe(e.Consumer)
	if id.assumed != nil {
		text = "assuming the key " + c.keyToAssume(id.assumed).Prefix + "… of " + c.describe(e.Consumer)
	}
	if expiry := e.Consumer.KeyExpiry(id.keyDigest); expiry != catalog.Never {
		text += "; it expires at " + expiry.String()
	}
	return text
}
