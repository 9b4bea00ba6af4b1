package admin

import (
	"context"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config"
)

// The fake has no secrets. The tests of package node check them against real clusters.

func (f *fakeControl) Secrets(ctx context.Context) ([]api.Secret, error) {
	return []api.Secret{}, f.note(ctx, "Secrets")
}

func (f *fakeControl) PutSecret(ctx context.Context, name string, _ api.SecretChange) ([]string, error) {
	return f.pending, f.note(ctx, "PutSecret %s", name)
}

func (f *fakeControl) DeleteSecret(ctx context.Context, name string) error {
	return f.note(ctx, "DeleteSecret %s", name)
}

func (f *fakeControl) SecretsFor(*config.API) (store.Secrets, error) { return nil, nil }

func (f *fakeControl) AdoptSecrets(*store.Restorable, string) error { return f.err }
