package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// Secrets is the part of Control that manages the secrets that APIs refer to as ${secret:NAME}. None of its results
// contains a value.
type Secrets interface {
	// Secrets lists the secrets, sorted by name.
	Secrets(ctx context.Context) ([]api.Secret, error)
	// PutSecret creates or replaces a secret, unless that would break a live API. The pending result lists the
	// members that don't use the new value yet.
	PutSecret(ctx context.Context, name string, to api.SecretChange) (pending []string, err error)
	// DeleteSecret deletes a secret that no live API or draft uses. It may return ErrNoSecret.
	DeleteSecret(ctx context.Context, name string) error
	// SecretsFor returns all secrets in their encrypted form, and a *config.SecretError if the API could not be
	// served with them. It only consults the local replica, so call API first to bring that up to date.
	SecretsFor(d *config.API) (all store.Secrets, unusable error)
	// AdoptSecrets re-encrypts a backup's secrets for this cluster. The backupKey argument is optional, and holds
	// the cluster key that they were encrypted with.
	AdoptSecrets(b *store.Restorable, backupKey string) error
}

// ErrNoSecret means that the secret does not exist.
var ErrNoSecret = errors.New("no such secret")

func (s *server) listSecrets(r *request) (any, error) { return s.Control.Secrets(r.Context()) }

// secretName validates and returns the secret's name in the path.
func (r *request) secretName() (string, error) {
	name := r.PathValue("name")
	if !config.IsSecretName(name) {
		return "", rejection(http.StatusUnprocessableEntity, "invalid secret name %q: must be %s",
			printable(name), config.WantSecretName)
	}
	return name, nil
}

// maxSecretBody leaves room for a value in which every byte is escaped.
const maxSecretBody = 8 * config.MaxSecretValueBytes

func (s *server) putSecret(r *request) (any, error) {
	name, err := r.secretName()
	if err != nil {
		return nil, err
	}
	raw, err := r.read(maxSecretBody)
	if err != nil {
		return nil, err
	}

	// The usual messages about a request body quote from it, and could therefore reveal the value.
	var change api.SecretChange
	var apis json.RawMessage
	var value *string
	fields := []field{{"value", &value}, {"apis", (*rawValue)(&apis)}}
	wellFormed := json.Valid(raw) && decode(raw, fields) == nil && value != nil
	if !wellFormed || json.Unmarshal(raw, &change) != nil {
		return nil, rejection(http.StatusBadRequest,
			`the body must be JSON such as {"value": "…", "apis": ["chat*"]}, where apis is optional`)
	}

	var problems []config.Problem
	if err := config.CheckSecretValue(change.Value); err != nil {
		problems = append(problems, config.Problem{Path: "$.value", Message: err.Error()})
	}
	if len(change.APIs) > store.MaxSecretAPIs {
		problems = append(problems, problemf("$.apis",
			"has %d entries, but at most %d are allowed; use a pattern such as chat*",
			len(change.APIs), store.MaxSecretAPIs))
		change.APIs = nil
	}
	for i, pattern := range change.APIs {
		if !keyPattern.MatchString(strings.ReplaceAll(pattern, "*", "x")) {
			path := fmt.Sprintf("$.apis[%d]", i)
			problems = append(problems, problemf(path, "must be an API's name, or a pattern such as chat*"))
		}
	}
	if problems != nil {
		return nil, invalidInput("the secret", problems)
	}

	pending, err := s.Control.PutSecret(r.Context(), name, change)
	return api.SecretSaved{Name: name, Pending: append([]string{}, pending...)}, err
}

func (s *server) deleteSecret(r *request) (any, error) {
	name, err := r.secretName()
	if err != nil {
		return nil, err
	}
	if err = s.Control.DeleteSecret(r.Context(), name); errors.Is(err, ErrNoSecret) {
		return nil, notFound("no secret is named %q", name)
	}
	return api.SecretDeleted{Name: name, Deleted: true}, err
}

// checkSecrets rejects a document that refers to a secret which its API or the caller may not use. A secret that
// is missing or unsuitable prevents a deploy, but is only a warning for a draft.
func (s *server) checkSecrets(r *request, doc *reader.Document, deploy bool) (warnings []config.Problem, err error) {
	owner := doc.API
	if len(owner.Secrets) == 0 {
		return nil, nil
	}

	all, unusable := s.Control.SecretsFor(owner)
	var forbidden, problems []config.Problem
	for _, name := range owner.Secrets {
		add := func(to *[]config.Problem, format string, args ...any) {
			*to = append(*to, problemf(doc.SecretPaths[name], format, args...))
		}
		switch secret, exists := all[name]; {
		case r.scope().Limited() && !secret.Lists(owner.Key): // doesn't reveal whether the secret exists
			add(&forbidden,
				"a token that is limited to some APIs can use the secret %q only if its --apis names the API %q",
				name, owner.Key)
		case !exists:
			add(&problems, "the secret %q does not exist; create it with tollgate secrets put %[1]s", name)
		case !secret.Allows(owner.Key):
			add(&forbidden, "the secret %q is restricted to other APIs; to use it, add %q to its --apis", name, owner.Key)
		}
	}
	if unfit, ok := errors.AsType[*config.SecretError](unusable); ok && problems == nil {
		problems = []config.Problem{{Path: doc.SecretPaths[unfit.Name], Message: unfit.Error()}}
	}

	switch {
	case forbidden != nil:
		e := invalidInput("the document", forbidden)
		if r.scope().Limited() {
			e = rejection(http.StatusForbidden, "the document refers to secrets that this token may not use")
			e.Details = forbidden
		}
		return nil, e
	case deploy && problems != nil:
		return nil, invalidInput("the deploy request", problems)
	}
	return problems, nil
}

// checkStoredSecrets is checkSecrets for the deploy of a stored revision. The doc argument is the result of reread.
func (s *server) checkStoredSecrets(r *request, key string, rev catalog.Revision, doc *reader.Document) error {
	if doc == nil { // the nodes read it with fewer checks, and might still serve it
		stored, err := storedDocument(key, rev)
		if err != nil {
			return nil
		}
		if doc, err = formats.Parse(stored, reader.Options{}); err != nil {
			return nil
		}
	}
	_, err := s.checkSecrets(r, doc, true)
	return err
}

// prepareSecrets makes a backup's secrets readable in this cluster, or removes their values if the request says so.
func (s *server) prepareSecrets(r *request, backup *store.Restorable) error {
	key := strings.Join(strings.Fields(r.Header.Get(api.BackupKeyHeader)), "\n")
	without := r.query.is("withoutSecrets")
	switch {
	case key != "" && without:
		return rejection(http.StatusUnprocessableEntity, "withoutSecrets=true cannot be combined with the %s header",
			api.BackupKeyHeader)
	case len(backup.Secrets()) == 0:
		return nil
	case without:
		return backup.SetSecrets(backup.Secrets().Restrictions())
	}
	return s.Control.AdoptSecrets(backup, key)
}
