package node

import (
	"context"
	"errors"
	"fmt"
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
			if had := users[name]; len(had) == 0 || had[len(had)-1] != use.Key { // a draft follows its live revision
				users[name] = append(had, use.Key)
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
	users, list := usersOf(uses), []api.Secret{}
	for _, s := range all.Sorted() {
		_, _, err := c.n.vault().Open(s)
		list = append(list, api.Secret{
			Name: s.Name, ChangedAt: time.UnixMilli(s.ChangedAt).UTC().Truncate(time.Second), Unreadable: err != nil,
			APIs: append([]string{}, s.APIs...), UsedBy: append([]string{}, users[s.Name]...),
		})
	}
	return list, nil
}

func secretConflict(format string, args ...any) error {
	return &admin.Rejection{Conflict: true, Message: fmt.Sprintf(format, args...)}
}

// PutSecret implements admin.Secrets.
func (c control) PutSecret(ctx context.Context, name string, to api.SecretChange) (pending []string, err error) {
	sealed, err := c.n.vault().Seal(name, to.Value)
	if err != nil {
		return nil, secretConflict("%v", err)
	}
	all, uses, err := c.secretsInUse(ctx)
	if err != nil {
		return nil, err
	}
	change := store.SecretCommand{Op: store.PutSecretValue, Secret: store.Secret{Name: name, Sealed: sealed}}
	if to.APIs != nil {
		change.Op, change.APIs = store.PutSecret, to.APIs
	}
	for _, use := range uses {
		if !use.Live || !slices.Contains(use.Secrets, name) {
			continue
		}
		if !change.Allows(use.Key) {
			return nil, secretConflict("the live API %q uses the secret %q: include it in --apis, or deploy it without the secret first", use.Key, name)
		}
		values := c.n.vault().Values(use.API, all)
		values[name] = to.Value
		// A problem with another secret must not keep this one from being repaired.
		_, err := use.WithSecrets(values)
		if unfit, ok := errors.AsType[*config.SecretError](err); ok && unfit.Name == name {
			return nil, &admin.Rejection{Message: fmt.Sprintf("the live API %q cannot use the new value, because it %s", use.Key, unfit.Reason)}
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
		return secretConflict("the secret %q is used by %s: remove the references from the live revisions and drafts first", name, strings.Join(users, ", "))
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
	if err := c.n.publisher.await(ctx, done.Index); err != nil {
		return nil, err
	}
	return c.n.cluster.AwaitServed(ctx, done.Index), nil
}

// SecretsFor implements admin.Secrets.
func (c control) SecretsFor(d *config.API) (all store.Secrets, unusable error) {
	all = c.n.store.Secrets()
	_, unusable = d.WithSecrets(c.n.vault().Values(d, all))
	return all, unusable
}

// AdoptSecrets implements admin.Secrets.
func (c control) AdoptSecrets(b *store.Restorable, backupKey string) error {
	own, other := c.n.vault(), vault.Vault{}
	sealed := slices.DeleteFunc(b.Secrets().Sorted(), func(s store.Secret) bool { return len(s.Sealed) == 0 })
	if own.Keys == nil && len(sealed) > 0 {
		return secretConflict("the backup has secrets, but %v; to restore everything else, pass --without-secrets (withoutSecrets=true)", vault.ErrNoKey)
	}
	if backupKey != "" {
		keys, err := pki.Derive(backupKey)
		if err != nil {
			return &admin.Rejection{Message: "invalid --backup-key-file: " + err.Error()}
		}
		other.Keys = keys
	}
	secrets := maps.Clone(b.Secrets())
	var unreadable []string
	for _, s := range sealed {
		value, _, err := own.Open(s)
		if err != nil {
			value, _, err = other.Open(s)
		}
		if err != nil {
			unreadable = append(unreadable, s.Name)
			continue
		}
		if s.Sealed, err = own.Seal(s.Name, value); err != nil {
			return err
		}
		secrets[s.Name] = s
	}
	if unreadable == nil {
		return b.SetSecrets(secrets)
	}
	if shown := 10; len(unreadable) > shown {
		unreadable = append(unreadable[:shown], "…")
	}
	return secretConflict("nothing was restored, because the backup has secrets that were encrypted with another cluster key (%s): pass that key with --backup-key-file (the %s header), or skip the secrets with --without-secrets (withoutSecrets=true)",
		strings.Join(unreadable, ", "), api.BackupKeyHeader)
}
