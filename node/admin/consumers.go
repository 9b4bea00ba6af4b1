package admin

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"math/big"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
)

// Consumers is what the admin API needs of its node for the consumers of domains. Reads
// see every write that was answered before; a write returns once all members that answer
// go by it.
type Consumers interface {
	// Consumers lists up to n consumers of a domain that are selected, sorted by ID.
	Consumers(ctx context.Context, domain string, by catalog.ConsumerSearch, n int) ([]*catalog.Consumer, error)
	// Consumer is one of them; ErrNoConsumer if there is none.
	Consumer(ctx context.Context, domain, id string) (*catalog.Consumer, error)
	// ChangeConsumer makes a change. Its errors are those of catalog.State and of
	// other changes.
	ChangeConsumer(ctx context.Context, c catalog.ConsumerCommand) error
	// TakeIn creates and changes many consumers, all or none. The list rises by ID. If there are
	// faults, or with dryRun, it changes nothing.
	TakeIn(ctx context.Context, domain string, list []catalog.ConsumerImport, dryRun bool) ([]catalog.ConsumerImportChange, []catalog.ConsumerImportFault, error)
	// MoveConsumers makes the consumers of a domain those of a product, and returns their number. late
	// are the members that do not know it yet. Until a later call finds none, what the consumers have
	// used does not count on the quotas of the product.
	MoveConsumers(ctx context.Context, domain, product string) (moved int, late []string, err error)
}

// Bounds of the list of consumers.
const (
	defaultConsumers = 1000
	maxConsumers     = 10_000
)

func (s *server) listConsumers(r *request) (any, error) {
	key, err := r.domainKey()
	if err != nil {
		return nil, err
	}
	n := defaultConsumers
	if limit := r.query["limit"]; limit != "" {
		if n, err = strconv.Atoi(limit); err != nil || n < 1 || n > maxConsumers {
			return nil, wrong("the query", []catalog.Problem{{Path: "?limit", Message: "must be a whole number from 1 to 10000"}})
		}
	}
	by := catalog.ConsumerSearch{After: r.query["after"], Text: r.query["search"], Plan: r.query["plan"], Suspended: r.query.is("suspended")}
	name, value, _ := strings.Cut(r.query["label"], "=")
	by.Label = catalog.Label{Name: strings.ToLower(name), Value: value}
	list, err := s.Control.Consumers(r.Context(), key, by, n)
	if err != nil {
		return nil, noDomain(key, err)
	}
	out := make([]api.Consumer, len(list))
	for i, c := range list {
		out[i] = newConsumer(c)
	}
	return out, nil
}

func newConsumer(c *catalog.Consumer) api.Consumer {
	out := api.Consumer{ID: c.ID, Name: c.Name, Plan: c.Plan, Keys: make([]api.Key, len(c.Keys)), Suspended: c.Suspended, ClaimValue: c.Claim}
	for _, l := range c.Labels {
		if out.Labels == nil {
			out.Labels = map[string]string{}
		}
		out.Labels[l.Name] = l.Value
	}
	for i, k := range c.Keys {
		out.Keys[i] = api.Key{Prefix: k.Prefix, CreatedAt: time.UnixMilli(k.Created).UTC().Format(timeForm)}
	}
	return out
}

// consumer is the domain and the consumer that the path names.
func (r *request) consumer() (key, id string, err error) {
	if key, err = r.domainKey(); err != nil {
		return "", "", err
	}
	id = r.PathValue("id")
	if fault := catalog.ConsumerFault(id); fault != "" {
		return "", "", rejection(http.StatusUnprocessableEntity, "no consumer can have the ID %q: it %s", printable(id), fault)
	}
	return key, id, nil
}

func (s *server) getConsumer(r *request) (any, error) {
	key, id, err := r.consumer()
	if err != nil {
		return nil, err
	}
	return s.shownConsumer(r, key, id)
}

func (s *server) shownConsumer(r *request, key, id string) (any, error) {
	c, err := s.Control.Consumer(r.Context(), key, id)
	if err != nil {
		return nil, noConsumer(key, id, err)
	}
	return newConsumer(c), nil
}

func (s *server) deleteConsumer(r *request) (any, error) {
	key, id, err := r.consumer()
	if err != nil {
		return nil, err
	}
	if err := s.Control.ChangeConsumer(r.Context(), catalog.ConsumerCommand{Op: catalog.DeleteConsumer, Domain: key, ID: id}); err != nil {
		return nil, noConsumer(key, id, err)
	}
	return api.DeletedConsumer{ID: id, Deleted: true}, nil
}

// newKey makes an API key: 32 random bytes in base62.
func newKey() string {
	var raw [32]byte
	_, _ = rand.Read(raw[:]) // never fails (Go 1.24)
	text := new(big.Int).SetBytes(raw[:]).Text(62)
	return api.CreatedKeyStart + strings.Repeat("0", api.CreatedKeyDigits-len(text)) + text
}

// postKey makes a key, or adds one that the client has already.
func (s *server) postKey(r *request) (any, error) {
	key, id, err := r.consumer()
	if err != nil {
		return nil, err
	}
	var given, prefix *string
	problems, err := r.command(field{"sha256", &given}, field{"prefix", &prefix})
	if err != nil {
		return nil, err
	}
	add := catalog.ConsumerCommand{Op: catalog.AddKey, Domain: key, ID: id}
	made := ""
	if given == nil {
		made = newKey()
		add.Prefix, add.Digest = api.CreatedKeyPrefix(made), sha256.Sum256([]byte(made))
	} else if digest, fault := readDigest(*given); fault != "" {
		problems = append(problems, catalog.Problem{Path: "$.sha256", Message: fault})
	} else {
		add.Prefix, add.Digest = catalog.DigestPrefix(digest), digest
	}
	switch {
	case prefix == nil:
	case given == nil:
		problems = append(problems, catalog.Problem{Path: "$.prefix", Message: "belongs to sha256: a new key gets its own"})
	case !api.IsCreatedKeyPrefix(*prefix):
		problems = append(problems, catalog.Problem{Path: "$.prefix", Message: "must be the prefix of a key that another region has created, such as tg_4fGh81Kz"})
	default:
		add.Prefix = *prefix
	}
	if problems != nil {
		return nil, wrong("the new key", problems)
	}
	if err := s.Control.ChangeConsumer(r.Context(), add); err != nil {
		return nil, noConsumer(key, id, err)
	}
	c, err := s.Control.Consumer(r.Context(), key, id)
	if err != nil {
		return nil, noConsumer(key, id, err)
	}
	for _, k := range newConsumer(c).Keys {
		if k.Prefix == add.Prefix {
			return api.NewKey{Key: made, Prefix: k.Prefix, CreatedAt: k.CreatedAt}, nil
		}
	}
	return nil, notFound("the key was taken away again")
}

// readDigest reads the SHA-256 digest of a key that a client has already.
func readDigest(text string) (digest [sha256.Size]byte, fault string) {
	raw, err := hex.DecodeString(text)
	if err != nil || len(raw) != sha256.Size {
		return digest, "must be the SHA-256 of the key: 64 hexadecimal digits"
	}
	if digest = [sha256.Size]byte(raw); digest == sha256.Sum256(nil) {
		return digest, "is the SHA-256 of an empty text: no client can send that key"
	}
	return digest, ""
}

func (s *server) deleteKey(r *request) (any, error) {
	key, id, err := r.consumer()
	if err != nil {
		return nil, err
	}
	prefix := r.PathValue("prefix")
	remove := catalog.ConsumerCommand{Op: catalog.DeleteKey, Domain: key, ID: id, Prefix: prefix}
	if err := remove.Check(); err != nil {
		return nil, notFound("the consumer %q has no key %q", id, printable(prefix))
	}
	if err := s.Control.ChangeConsumer(r.Context(), remove); err != nil {
		return nil, noConsumer(key, id, err)
	}
	return api.DeletedKey{Prefix: prefix, Deleted: true}, nil
}

// noConsumer gives the errors of consumers their text.
func noConsumer(key, id string, err error) error {
	switch {
	case errors.Is(err, catalog.ErrNoConsumer):
		return notFound("the domain %q has no consumer %q", key, id)
	case errors.Is(err, catalog.ErrNoKey):
		return notFound("the consumer %q has no such key", id)
	}
	return noDomain(key, err)
}
