package api

import (
	"context"
	"net/http"
)

// KeyRequest is the body for adding or rotating an API key. The zero value asks the cluster to generate a key.
type KeyRequest struct {
	// SHA256 is the hex-encoded digest of an existing key. Prefix is only set for a key that another region generated.
	SHA256 string `json:"sha256,omitempty"`
	Prefix string `json:"prefix,omitempty"`
	// Expires is a duration such as 90d, a date (which means 00:00 UTC) or an RFC 3339 time. It defaults to the
	// keyLifetime that applies to the consumer.
	Expires string `json:"expires,omitempty"`
	// Overlap is how long the consumer's other keys keep working at most. It is only valid in a rotation, and defaults to
	// DefaultOverlap.
	Overlap string `json:"overlap,omitempty"`
}

// DefaultOverlap is the default for KeyRequest.Overlap.
const DefaultOverlap = "7d"

// KeyRotation is the response to a rotation.
type KeyRotation struct {
	KeyAddition
	// OldKeys lists the consumer's other keys, which now all have an expiry.
	OldKeys []Key `json:"oldKeys"`
}

// EventKeyExpiring is the Type of the Event that is sent 14 days before an API key expires.
const EventKeyExpiring = "keyExpiring"

// RotateKeysPath returns the path for rotating a consumer's API keys.
func RotateKeysPath(domain, consumer string) string { return KeysPath(domain, consumer) + "/rotate" }

// AddKey gives a consumer another API key.
func (c *Client) AddKey(ctx context.Context, domain, consumer string, rq KeyRequest) (added KeyAddition, err error) {
	err = c.Call(ctx, http.MethodPost, KeysPath(domain, consumer), rq, &added)
	return added, err
}

// RotateKeys gives a consumer a new API key, and makes the others expire.
func (c *Client) RotateKeys(ctx context.Context, domain, consumer string, rq KeyRequest) (rotated KeyRotation, err error) {
	err = c.Call(ctx, http.MethodPost, RotateKeysPath(domain, consumer), rq, &rotated)
	return rotated, err
}

// ExpiryChange describes the key's new expiry, or returns "" if the restore reinstates or revokes the key.
func (k RestoredKey) ExpiryChange() string {
	switch {
	case k.Expires == "":
		return ""
	case k.Expires == "never":
		return "no longer expires"
	case k.Valid:
		return "expires later, at " + k.Expires
	}
	return "expires earlier, at " + k.Expires
}
