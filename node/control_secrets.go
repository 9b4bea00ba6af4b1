package node

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/vault"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// secretsInUse returns the current secrets, and the revisions that refer to any.
func (c control) secretsInUse(ctx context.Context) (store.Secrets, []vault.Use, error) {
	list, err := c.APIs(ctx)
	if err != nil {
		return nil, nil, err
	}

	entries := make([]catalog.Entry, len(list))
	for i := range list {
		entries[i], _ = c.n.store.API(list[i].Key) // a deleted API has no revisions
	}
	uses, err := c.n.references.Uses(entries)
	return c.n.store.Secrets(), uses, err
}

// usersOf returns the names of the APIs that refer to each secret.
func usersOf(uses []vault.Use) map[string][]string {
	users := map[string][]string{}
	for _, use := range uses {
		for _, name := range use.Secrets {
			if apis := users[name]; len(apis) == 0 || apis[len(apis)-1] != use.Key { // a draft follows its live revision
				users[name] = append(apis, use.Key)
			}
		}
	}
	return users
}

// Secrets implements admin.Secrets.
func (c control) Secrets(ctx context.Context) ([]api.Secret, error) {
	all, uses, err := c.secretsInUse(ctx)
	if err != nil {
		return nil, err
	}

	users := usersOf(uses)
	list := []api.Secret{}
	for _, s := range all.Sorted() {
		_, _, err := c.n.vault().Open(s)
		list = append(list, api.Secret{
			Name:       s.Name,
			ChangedAt:  time.UnixMilli(s.ChangedAt).UTC().Truncate(time.Second),
			Unreadable: err != nil,
			APIs:       append([]string{}, s.APIs...),
			UsedBy:     append([]string{}, users[s.Name]...),
		})
	}
	return list, nil
}

// PutSecret implements admin.Secrets.
func (c control) PutSecret(ctx context.Context, name string, update api.SecretChange) (pending []string, err error) {
	sealed, err := c.n.vault().Seal(name, update.Value)
	if err != nil {
		return nil, conflictf("%v", err)
	}
	all, uses, err := c.secretsInUse(ctx)
	if err != nil {
		return nil, err
	}

	change := store.SecretCommand{Op: store.PutSecretValue, Secret: store.Secret{Name: name, Sealed: sealed}}
	if update.APIs != nil {
		change.Op = store.PutSecret
		change.APIs = update.APIs
	}

	for _, use := range uses {
		if !use.Live || !slices.Contains(use.Secrets, name) {
			continue
		}
		if !change.Allows(use.Key) {
			return nil, conflictf("the live API %q uses the secret %q: include it in --apis, or deploy it without the secret first",
				use.Key, name)
		}

		values := c.n.vault().Values(use.API, all)
		values[name] = update.Value
		// A problem with another secret must not keep this one from being repaired.
		_, err := use.WithSecrets(values)
		if invalid, ok := errors.AsType[*config.SecretError](err); ok && invalid.Name == name {
			return nil, invalidf("the live API %q cannot use the new value, because it %s", use.Key, invalid.Reason)
		}
	}

	return c.changeSecret(ctx, change)
}

// DeleteSecret implements admin.Secrets.
func (c control) DeleteSecret(ctx context.Context, name string) error {
	all, uses, err := c.secretsInUse(ctx)
	if err != nil {
		return err
	}

	if _, ok := all[name]; !ok {
		return admin.ErrNoSecret
	}
	if users := usersOf(uses)[name]; users != nil {
		return conflictf("the secret %q is used by %s: remove the references from the live revisions and drafts first",
			name, strings.Join(users, ", "))
	}

	_, err = c.changeSecret(ctx, store.SecretCommand{Op: store.DeleteSecret, Secret: store.Secret{Name: name}})
	return err
}

// changeSecret applies a change, and waits until the reachable members serve their APIs with it.
func (c control) changeSecret(ctx context.Context, change store.SecretCommand) (pending []string, err error) {
	done, err := c.n.cluster.Apply(ctx, store.Command{Kind: store.KindSecret, Secret: change, By: admin.Origin(ctx)})
	if err != nil {
		return nil, err
	}
	return c.awaitPublished(ctx, done.Index)
}

// SecretsFor implements admin.Secrets.
func (c control) SecretsFor(spec *config.API) (all store.Secrets, unusable error) {
	all = c.n.store.Secrets()
	_, unusable = spec.WithSecrets(c.n.vault().Values(spec, all))
	return all, unusable
}

// AdoptSecrets implements admin.Secrets.
func (c control) AdoptSecrets(b *store.Restorable, backupKey string) error {
	current := c.n.vault()
	sealed := slices.DeleteFunc(b.Secrets().Sorted(), func(s store.Secret) bool { return len(s.Sealed) == 0 })
	if current.Keys == nil && len(sealed) > 0 {
		return conflictf("the backup has secrets, but %v; to restore everything else, pass --without-secrets (withoutSecrets=true)",
			vault.ErrNoKey)
	}

	var previous vault.Vault
	if backupKey != "" {
		keys, err := pki.Derive(backupKey)
		if err != nil {
			return &admin.Rejection{Message: "invalid --backup-key-file: " + err.Error()}
		}
		previous.Keys = keys
	}

	secrets := maps.Clone(b.Secrets())
	var unreadable []string
	for _, s := range sealed {
		value, _, err := current.Open(s)
		if err != nil {
			value, _, err = previous.Open(s)
		}
		if err != nil {
			unreadable = append(unreadable, s.Name)
			continue
		}

		if s.Sealed, err = current.Seal(s.Name, value); err != nil {
			return err
		}
		secrets[s.Name] = s
	}

	if unreadable == nil {
		return b.SetSecrets(secrets)
	}

	const maxShown = 10
	if len(unreadable) > maxShown {
		unreadable = append(unreadable[:maxShown], "…")
	}
	return conflictf("nothing was restored, because the backup has secrets that were encrypted with another "+
		"cluster key (%s): pass that key with --backup-key-file (the %s header), or skip the secrets with "+
		"--without-secrets (withoutSecrets=true)",
		strings.Join(unreadable, ", "), api.BackupKeyHeader)
}
