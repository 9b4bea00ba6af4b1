package console

import (
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"
)

// TestKeyExpiry creates a key that expires, rotates it, and explains a request without knowing the key.
func TestKeyExpiry(t *testing.T) {
	b := open(t)
	c := nodetest.Start(t, 1, steady)
	c.Raised()
	c.Deploy(`{"apis":{"shop":{"backend":"http://127.0.0.1:1","auth":"apiKey"}}}`)
	admin(t, c, "PUT", "/v1/domains/shop/consumers/kim", "{}", new(struct{}))
	base := c.Nodes[0].AdminURL()
	b.goes(base + "/console/#/domains/shop/consumers/kim")
	b.sees("This customer has no API keys yet.")
	b.enter("New key expires", "10d")
	b.press("Create a key")
	b.sees("Copy it now.")
	b.press("Close")
	b.sees("expires soon")
	b.visit("events", "one key")
	b.sees("of kim expires on")
	b.visit("domains/shop/consumers", "expires soon")
	b.press("kim")
	b.sees("Usage and rejections")
	b.press("Rotate the keys")
	b.sees("Rotate the keys of kim?")
	b.enter("Overlap", "0s")
	b.press("Rotate them")
	b.sees("Copy it now.")
	b.press("Close")
	b.sees("expired")
	b.sees("never")
	b.press("Explain a request of this customer")
	b.sees("See how this node would handle a request")
	b.enter("URL, or path and query", "/shop/items")
	b.press("Explain")
	b.sees("The request is forwarded to the backend")
	b.sees("of the consumer kim")
	b.sound(host(base))
}
