package api

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// SecretsPath is the path of the list of secrets.
const SecretsPath = "/v1/secrets"

// SecretPath returns the path of one secret.
func SecretPath(name string) string { return SecretsPath + "/" + url.PathEscape(name) }

// BackupKeyHeader carries Request.BackupKey. If there are two keys, a space separates them.
const BackupKeyHeader = "Tollgate-Backup-Key"

// Secret describes a secret. No route returns its value.
type Secret struct {
	Name      string    `json:"name"`
	ChangedAt time.Time `json:"changedAt"`
	// APIs lists the names and patterns of the APIs that may use the secret. If it is empty, all may.
	APIs []string `json:"apis"`
	// UsedBy lists the APIs whose live revision or draft refers to the secret.
	UsedBy []string `json:"usedBy"`
	// Unreadable is true if the responding node cannot decrypt the value.
	Unreadable bool `json:"unreadable,omitempty"`
}

// SecretChange is the request to create or replace a secret.
type SecretChange struct {
	Value string `json:"value"`
	// APIs replaces Secret.APIs unless it is nil, so an empty list lifts the restriction.
	APIs []string `json:"apis,omitzero"`
}

// SecretSaved is the response to a SecretChange.
type SecretSaved struct {
	Name string `json:"name"`
	// Pending lists the members that have not confirmed that they use the new value.
	Pending []string `json:"pending"`
}

// SecretDeleted is the response to deleting a secret.
type SecretDeleted struct {
	Name    string `json:"name"`
	Deleted bool   `json:"deleted"`
}

// Secrets lists the secrets, sorted by name.
func (c *Client) Secrets(ctx context.Context) (list []Secret, err error) {
	err = c.Call(ctx, http.MethodGet, SecretsPath, nil, &list)
	return list, err
}

// PutSecret creates or replaces a secret, and waits until the reachable members use the new value.
func (c *Client) PutSecret(ctx context.Context, name string, to SecretChange) (saved SecretSaved, err error) {
	err = c.Call(ctx, http.MethodPut, SecretPath(name), to, &saved)
	return saved, err
}

// DeleteSecret deletes a secret that no live API or draft uses.
func (c *Client) DeleteSecret(ctx context.Context, name string) error {
	return c.Call(ctx, http.MethodDelete, SecretPath(name), nil, nil)
}
