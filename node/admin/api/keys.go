package api

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"

	"github.com/tollgate/tollgate/store/config"
)

// Key is an API key without its secret.
type Key struct {
	Prefix    string `json:"prefix"`
	CreatedAt string `json:"createdAt"`
	// ExpiresAt is empty if the key never expires.
	ExpiresAt string `json:"expiresAt,omitempty"`
	// LastUsedAt is accurate to an hour, and empty if no use has been recorded.
	LastUsedAt string `json:"lastUsedAt,omitempty"`
	Name       string `json:"name,omitempty"`
	// Scopes is empty unless the key is narrowed to some of its consumer's scopes.
	Scopes Scopes    `json:"scopes,omitempty"`
	Budget KeyBudget `json:"budget,omitzero"`
}

// KeyBudget is a total that never renews, which a key shares with its replacements.
type KeyBudget struct {
	Units uint64 `json:"units"`
	// Used includes Reserved, which running requests hold, and Lost, which requests held when their node failed.
	Used     uint64 `json:"used"`
	Reserved uint64 `json:"reserved"`
	Lost     uint64 `json:"lost"`
	// Unit is set if the amounts are millionths of a dollar.
	Unit config.Unit `json:"unit,omitempty"`
}

// Scopes is a space-separated list of scopes, which is an array in JSON. It is a string so that Key and KeyRequest are
// comparable.
type Scopes string

// NewScopes joins a list of scopes.
func NewScopes(list ...string) Scopes { return Scopes(strings.Join(list, " ")) }

// List splits the scopes.
func (s Scopes) List() []string { return strings.Fields(string(s)) }

// MarshalJSON implements json.Marshaler.
func (s Scopes) MarshalJSON() ([]byte, error) { return json.Marshal(s.List()) }

// UnmarshalJSON implements json.Unmarshaler.
func (s *Scopes) UnmarshalJSON(b []byte) error {
	var list []string
	err := json.Unmarshal(b, &list)
	*s = NewScopes(list...)
	return err
}

// NewKey is the response to creating an API key, and the only time that the key is shown. Key is omitted if the
// client supplied its own.
type NewKey struct {
	Key       string `json:"key,omitempty"`
	Prefix    string `json:"prefix"`
	CreatedAt string `json:"createdAt"`
	ExpiresAt string `json:"expiresAt,omitempty"`
}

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
	// Key is the prefix of the one key that a rotation replaces.
	Key  string `json:"key,omitempty"`
	Name string `json:"name,omitempty"`
	// Budget and Scopes are not valid in a rotation, where the new key takes them from the old one.
	Budget uint64 `json:"budget,omitempty"`
	Scopes Scopes `json:"scopes,omitempty"`
	// Unit optionally states the unit of Budget. See StatedUnit.
	Unit config.Unit `json:"unit,omitempty"`
}

// KeyChange is the body for changing an API key. Zero fields are left unchanged.
type KeyChange struct {
	// Expires has the format of KeyRequest.Expires, and may also be Never.
	Expires string `json:"expires,omitempty"`
	// Budget is the new total, which includes the units already used.
	Budget uint64  `json:"budget,omitempty"`
	Name   *string `json:"name,omitempty"`
	// Unit optionally states the unit of Budget. See StatedUnit.
	Unit config.Unit `json:"unit,omitempty"`
}

// ChangedKey is the response to changing an API key.
type ChangedKey struct {
	Key
	Warnings []config.Problem `json:"warnings,omitempty"`
	// Pending lists the members that have not confirmed the change.
	Pending []string `json:"pending,omitempty"`
}

// DefaultOverlap is the default for KeyRequest.Overlap.
const DefaultOverlap = "7d"

// KeyRotation is the response to a rotation.
type KeyRotation struct {
	KeyAddition
	// OldKeys lists the keys that the rotation has replaced, which now all have an expiry.
	OldKeys []Key `json:"oldKeys"`
}

// EventKeyExpiring is the Type of the Event that is sent 14 days before an API key expires.
const EventKeyExpiring = "keyExpiring"

// RotateKeysPath returns the path for rotating a consumer's API keys.
func RotateKeysPath(domain, consumer string) string { return KeysPath(domain, consumer) + "/rotate" }

// KeyPath returns the path of one API key.
func KeyPath(domain, consumer, prefix string) string {
	return KeysPath(domain, consumer) + "/" + url.PathEscape(prefix)
}

// Keys lists a consumer's API keys.
func (c *Client) Keys(ctx context.Context, domain, consumer string) ([]Key, error) {
	var owner Consumer
	err := c.Call(ctx, http.MethodGet, ConsumerPath(domain, consumer), nil, &owner)
	return owner.Keys, err
}

// PutKey changes an API key's expiry, budget or name.
func (c *Client) PutKey(
	ctx context.Context, domain, consumer, prefix string, change KeyChange,
) (changed ChangedKey, err error) {
	err = c.Call(ctx, http.MethodPut, KeyPath(domain, consumer, prefix), change, &changed)
	return changed, err
}

// AddKey gives a consumer another API key.
func (c *Client) AddKey(ctx context.Context, domain, consumer string, rq KeyRequest) (added KeyAddition, err error) {
	err = c.Call(ctx, http.MethodPost, KeysPath(domain, consumer), rq, &added)
	return added, err
}

// RotateKeys gives a consumer a new API key, and makes rq.Key expire, or else all keys without a budget or scopes.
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
