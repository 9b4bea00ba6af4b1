package dev

import (
	"cmp"
	"context"
	"fmt"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/config"
)

// Secret is a value for ${secret:NAME}, and the file that it came from.
type Secret struct{ File, Value string }

// putSecrets stores the secrets from the command line.
func (s *session) putSecrets(ctx context.Context) error {
	for name, secret := range s.Secrets {
		if _, err := s.api.client.PutSecret(ctx, name, api.SecretChange{Value: secret.Value}); err != nil {
			return fmt.Errorf("--secret %s: %w", name, err)
		}
	}
	return nil
}

// keyOption returns the flag that passes an API's secretKey to the sign and token commands. It never shows the
// value of a secret.
func (s *session) keyOption(key string) string {
	names := config.SecretsIn(key)
	if names == nil {
		return "--secret-key " + quoted(key)
	}
	file := ""
	if key == config.SecretReference(names[0]) {
		file = s.Secrets[names[0]].File
	}
	return "--secret-key-file " + quoted(cmp.Or(file, "YOUR-KEY-FILE"))
}
