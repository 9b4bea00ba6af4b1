package api

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/tollgate/tollgate/store/config"
)

// Consumer is a client of an API or product, identified by its API keys.
type Consumer struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	Plan string `json:"plan"`
	Keys []Key  `json:"keys"`
	// Labels are arbitrary name-value pairs, such as "organisation": "acme-inc".
	Labels map[string]string `json:"labels,omitempty"`
	// ClaimValue is the value that this consumer's tokens carry in the claim named by the product's
	// consumerClaim.
	ClaimValue string `json:"claimValue,omitempty"`
	// Suspended is true if the consumer's requests are rejected.
	Suspended bool `json:"suspended,omitempty"`
	// Warnings is set in the response to a change.
	Warnings []config.Problem `json:"warnings,omitempty"`
	// Pending is set in the response to a change. It lists the members that have not confirmed the change, and
	// may still treat the consumer as before.
	Pending []string `json:"pending,omitzero"`
}

// NewConsumer is the body of a request that creates a consumer.
type NewConsumer struct {
	ID         string            `json:"id"`
	Name       string            `json:"name,omitempty"`
	Plan       string            `json:"plan,omitempty"`
	Labels     map[string]string `json:"labels,omitempty"`
	ClaimValue string            `json:"claimValue,omitempty"`
	Suspended  bool              `json:"suspended,omitempty"`
}

// CreateConsumer creates a consumer of an API or product. If the ID is taken, it changes nothing and returns an *Error with
// the status 412.
func (c *Client) CreateConsumer(ctx context.Context, key string, consumer NewConsumer) (created Consumer, err error) {
	body, err := json.Marshal(consumer)
	if err != nil {
		return created, err
	}

	response, err := c.Do(ctx, Request{
		Method:     http.MethodPut,
		Path:       ConsumerPath(key, consumer.ID),
		Body:       body,
		CreateOnly: true,
	})
	if err != nil {
		return created, err
	}
	err = json.Unmarshal(response.Body, &created)
	return created, err
}

// ConsumerRow is one consumer in a bulk import. Nil fields are left unchanged.
type ConsumerRow struct {
	ID   string  `json:"id"`
	Name *string `json:"name,omitempty"`
	Plan *string `json:"plan,omitempty"`
	// Labels is as in Consumer, except that an empty value removes the label.
	Labels map[string]string `json:"labels,omitempty"`
	// Suspended suspends the consumer or lifts a suspension. If it is nil, the consumer stays as it is.
	Suspended *bool `json:"suspended,omitempty"`
	// SHA256 lists the hex-encoded digests of the consumer's existing API keys.
	SHA256 []string `json:"sha256,omitempty"`
	// Expires is the expiry of the keys in SHA256 or, if there are none, of all the consumer's keys.
	// It has the format of KeyRequest.Expires, may also be Never or in the past, and never extends an expiry.
	Expires string `json:"expires,omitempty"`
	// ExpiresByKey replaces Expires if the keys in SHA256 expire at different times.
	ExpiresByKey map[string]string `json:"expiresByKey,omitempty"`
}

// ConsumerRows is the body of a bulk import.
type ConsumerRows struct {
	Consumers []ConsumerRow `json:"consumers"`
	// ClearLabels names labels to remove from each listed consumer, unless that consumer's row sets them.
	ClearLabels []string `json:"clearLabels,omitempty"`
	// KeepExpiries applies the rows' expiries only to new keys.
	KeepExpiries bool `json:"keepExpiries,omitempty"`
}

// Never is the ConsumerRow.Expires of keys that shouldn't expire. Unlike an empty value, it causes a warning if
// they already do.
const Never = "never"

// KeptExpiryHint ends the warning about an expiry that was ignored because of KeepExpiries.
const KeptExpiryHint = "only a column that is named expires, or chosen with --column expires=NAME, " +
	"shortens the life of an existing key"

// Limits for one bulk import.
const (
	MaxImportConsumers = 1_000_000
	// MaxImportBytes is the maximum body size. 100,000 consumers take about 25 MB.
	MaxImportBytes = 96 << 20
	// MaxImportLabels bounds ConsumerRows.ClearLabels, and the label columns of a CSV file.
	MaxImportLabels = 1000
)

// TakenIn is the response to a bulk import.
type TakenIn struct {
	Created   int `json:"created"`
	Changed   int `json:"changed"`
	Unchanged int `json:"unchanged"`
	// Keys counts the new keys.
	Keys int `json:"keys"`
	// IgnoredExpiries counts the existing keys that keep an expiry other than the one in their row.
	IgnoredExpiries int `json:"ignoredExpiries,omitempty"`
	// Changes lists the first 1,000 consumers that changed.
	Changes  []ConsumerChange `json:"changes"`
	Warnings []config.Problem `json:"warnings"`
	// Pending lists the members that have not confirmed the changes.
	Pending []string `json:"pending"`
}

// ConsumerChange describes how an import changes one consumer.
type ConsumerChange struct {
	ID      string `json:"id"`
	Created bool   `json:"created"`
	// Fields lists the changed fields, such as name, plan or label:NAME. Keys counts the new keys.
	Fields []string `json:"fields"`
	Keys   int      `json:"keys"`
}

// MovedConsumers is the response to moving consumers to a product.
type MovedConsumers struct {
	Moved int `json:"moved"`
	// Pending lists the members that have not applied the move. If there are any, the consumers' existing usage
	// does not yet count toward the product's quotas, and the request should be retried.
	Pending []string `json:"pending"`
	// Warnings says what the consumers have lost by moving.
	Warnings []config.Problem `json:"warnings,omitempty"`
}

// DeletedConsumer and DeletedKey are the responses to deletions.
type (
	DeletedConsumer struct {
		ID      string `json:"id"`
		Deleted bool   `json:"deleted"`
	}
	DeletedKey struct {
		Prefix  string `json:"prefix"`
		Deleted bool   `json:"deleted"`
	}
)

// These types add Pending to a response. It lists the members that have not confirmed the change, which may
// still reject a new key or accept a deleted one. It is omitted if empty, for clients that decode a new key into
// a map of strings. The embedded types lack it so that they remain comparable.
type (
	KeyAddition struct {
		NewKey
		Pending  []string         `json:"pending,omitempty"`
		Warnings []config.Problem `json:"warnings,omitempty"`
	}
	KeyDeletion struct {
		DeletedKey
		Pending []string `json:"pending,omitempty"`
	}
	ConsumerDeletion struct {
		DeletedConsumer
		Pending []string `json:"pending,omitempty"`
		// Warnings says if the consumer was still owed lost units.
		Warnings []config.Problem `json:"warnings,omitempty"`
	}
)
