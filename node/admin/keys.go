package admin

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/review"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quantity"
)

// newKey generates an API key from 32 random bytes, encoded in base62.
func newKey() string {
	var raw [32]byte
	_, _ = rand.Read(raw[:]) // never fails (Go 1.24)
	text := new(big.Int).SetBytes(raw[:]).Text(62)
	return api.CreatedKeyStart + strings.Repeat("0", api.CreatedKeyDigits-len(text)) + text
}

// postKey generates an API key, or registers one that the client already has.
func (s *server) postKey(r *request) (any, error) {
	done, err := s.addKey(r, false)
	return done.KeyAddition, err
}

// rotateKeys is like postKey, but also makes the keys that the new one replaces expire.
func (s *server) rotateKeys(r *request) (any, error) { return s.addKey(r, true) }

func (s *server) addKey(r *request, rotate bool) (done api.KeyRotation, err error) {
	policy := catalog.KeyPolicy{Now: s.Clock()}
	var unit statedUnit
	add, secret, err := r.keyAddition(rotate, policy.Now, &unit)
	if err != nil {
		return done, err
	}

	if policy.Lifetime, err = s.keyLifetime(r, add.Owner); err != nil {
		return done, err
	}
	consumer, err := s.Control.Consumer(r.Context(), add.Owner, add.ID)
	if err != nil {
		return done, noConsumer(add.Owner, add.ID, err)
	}

	choseExpiry := add.Expires != catalog.Never
	if add.Expires, err = policy.Expiry(consumer.Plan, add.Expires); err != nil {
		return done, invalidInput("the new key", []config.Problem{{Path: "$.expires", Message: err.Error()}})
	}
	if add.Key.Replaces != "" && consumer.KeyByPrefix(add.Key.Replaces) == nil {
		return done, noKey(consumer, add.Key.Replaces)
	}
	if done.Warnings, err = s.checkKeySettings(r, consumer, &add.Key); err != nil {
		return done, err
	}
	if err := s.checkBudgetUnit(r, add.Owner, unit, add.Key.Budget); err != nil {
		return done, err
	}

	sold, err := s.checkSold(r, add.Owner)
	if err != nil {
		return done, err
	}
	done.Warnings = append(done.Warnings, sold...)
	isOrdinary := func(k catalog.Key) bool { return k.IsOrdinary() }
	replacesOrdinary := rotate && add.Key.Replaces == ""
	if replacesOrdinary && len(consumer.Keys) > 0 && !slices.ContainsFunc(consumer.Keys, isOrdinary) {
		done.Warnings = append(done.Warnings, problemf("$.key",
			"the new key has no budget and is not narrowed, and replaces none of the consumer's keys, "+
				"because each of those has a budget or scopes; "+
				"to replace one, delete the new key and pass --key PREFIX"))
	}

	if done.Pending, err = s.changeConsumer(r, add); err != nil {
		return done, err
	}

	before := consumer
	var keys []api.Key
	if rotate {
		consumer, keys, err = s.keysOf(r, add.Owner, add.ID)
	} else { // the response has no budgets
		consumer, err = s.Control.Consumer(r.Context(), add.Owner, add.ID)
	}
	if err != nil {
		return done, noConsumer(add.Owner, add.ID, err)
	}

	i := slices.IndexFunc(consumer.Keys, func(k catalog.Key) bool { return k.Prefix == add.Prefix })
	if i < 0 {
		return done, notFound("the key was deleted right after it was created")
	}
	added := describeKey(&consumer.Keys[i], nil)
	done.NewKey = api.NewKey{
		Key:       secret,
		Prefix:    add.Prefix,
		CreatedAt: added.CreatedAt,
		ExpiresAt: added.ExpiresAt,
	}

	if rotate {
		c := s.comparison(r, review.Edit)
		c.AddRotation(before, &consumer.Keys[i], add.Ends, choseExpiry)
		done.Warnings = append(done.Warnings, c.Findings().At("$")...)
	}

	done.OldKeys = []api.Key{}
	for at := range i {
		if add.Ends(&consumer.Keys[at]) {
			done.OldKeys = append(done.OldKeys, keys[at])
		}
	}
	return done, nil
}

// keyAddition parses an api.KeyRequest. It also returns the key if it had to generate one.
func (r *request) keyAddition(
	rotate bool, now time.Time, unit *statedUnit,
) (add catalog.ConsumerCommand, secret string, err error) {
	add.Op = catalog.AddKey
	if add.Owner, add.ID, err = r.consumer(); err != nil {
		return add, "", err
	}

	var digestText, prefix, expires, overlap, replaces *string
	var settings keyFields
	fields := []field{{"sha256", &digestText}, {"prefix", &prefix}, {"expires", &expires}, {"name", &settings.name}}
	if rotate {
		fields = append(fields, field{"overlap", &overlap}, field{"key", &replaces})
	} else {
		fields = append(fields, field{"budget", &settings.budget}, field{"scopes", &settings.scopes}, unit.field())
	}
	problems, err := r.command(fields...)
	if err != nil {
		return add, "", err
	}

	bad := func(path, message string) { problems = append(problems, config.Problem{Path: path, Message: message}) }
	if digestText == nil {
		secret = newKey()
		add.Prefix = api.CreatedKeyPrefix(secret)
		add.Digest = sha256.Sum256([]byte(secret))
	} else if digest, fault := readDigest(*digestText); fault != "" {
		bad("$.sha256", fault)
	} else {
		add.Prefix = catalog.DigestPrefix(digest)
		add.Digest = digest
	}

	switch {
	case prefix == nil:
	case digestText == nil:
		bad("$.prefix", "requires sha256, because a generated key gets its own prefix")
	case !api.IsCreatedKeyPrefix(*prefix):
		bad("$.prefix", "must be the prefix of a key created in another region, such as tg_4fGh81Kz")
	default:
		add.Prefix = *prefix
	}

	if expires != nil {
		add.Expires = futureExpiry(*expires, now, bad)
	}
	add.Key = settings.read(bad)
	add.Key.Replaces = valueOf(replaces)
	if replaces != nil && *replaces == "" {
		bad("$.key", "must be the prefix of the key to replace")
	}
	if rotate {
		text := api.DefaultOverlap
		if overlap != nil {
			text = *overlap
		}
		var ok bool
		add.OthersExpire, ok = expiryAfter(text, now)
		if !ok {
			bad("$.overlap", fmt.Sprintf("must be a duration such as 7d, 12h or 0s, got %q", printable(text)))
		}
	}

	if problems != nil {
		return add, "", invalidInput("the new key", problems)
	}
	return add, secret, nil
}

var (
	durationForm = regexp.MustCompile(`^(\d{1,9})([smhd])$`)
	unitSeconds  = map[string]int64{"s": 1, "m": 60, "h": 3600, "d": 24 * 3600}
)

// expiryAfter parses a duration such as 90d, and returns its end.
func expiryAfter(text string, now time.Time) (_ catalog.Expiry, ok bool) {
	m := durationForm.FindStringSubmatch(quantity.Ungroup(text))
	if m == nil {
		return catalog.ExpiryAt(now), text == "0"
	}
	n, _ := strconv.ParseInt(m[1], 10, 64) // cannot fail: at most 9 digits
	return catalog.ExpiryAt(time.Unix(now.Unix()+n*unitSeconds[m[2]], 0)), true
}

// readExpiry parses a duration, a date or a time.
func readExpiry(text string, now time.Time) (_ catalog.Expiry, fault string) {
	for _, layout := range []string{time.RFC3339, time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil {
			return catalog.ExpiryAt(t), ""
		}
	}
	if e, ok := expiryAfter(text, now); ok {
		return e, ""
	}
	return catalog.Never, fmt.Sprintf(
		"must be a duration such as 90d or 12h, a date such as 2030-06-30, or a time such as 2030-06-30T12:00:00Z, "+
			"got %q",
		printable(text))
}

// futureExpiry parses the expires field of a key.
func futureExpiry(text string, now time.Time, bad func(path, message string)) catalog.Expiry {
	e, fault := readExpiry(text, now)
	if fault != "" {
		bad("$.expires", fault)
	} else if e.Passed(now) {
		bad("$.expires", fmt.Sprintf("must be in the future, but %v has passed", e))
	}
	return e
}

// keyLifetime returns the keyLifetime of an API or product.
func (s *server) keyLifetime(r *request, key string) (config.KeyLifetime, error) {
	e, err := s.Control.API(r.Context(), key)
	if err != nil {
		return config.KeyLifetime{}, noSuchAPI(key, err)
	}
	defer s.beginReread(effectiveRevision(&e))()
	return keyLifetime(&e)
}

// effectiveRevision returns the revision that applies to new keys: the live one, or the draft if there is none yet.
func effectiveRevision(e *catalog.Entry) *catalog.Revision {
	if e.Deployed.Number == 0 {
		return &e.Draft
	}
	return &e.Deployed
}

func keyLifetime(e *catalog.Entry) (none config.KeyLifetime, _ error) {
	stored, err := effectiveRevision(e).JSON()
	if err != nil || !formats.IsNative(stored) {
		return none, err
	}
	doc, err := formats.Parse(stored, reader.Options{})
	if err != nil {
		return none, fmt.Errorf("cannot read the keyLifetime of %s: %v", e.Key, err)
	}
	return doc.API.KeyLifetime, nil
}

// importExpiries validates and converts the expiries in an import row, given its keys.
func importExpiries(
	row *api.ConsumerRow, keys [][sha256.Size]byte, now time.Time, bad func(field, message string),
) (list []catalog.ImportExpiry) {
	add := func(field string, digest [sha256.Size]byte, text string) {
		e, fault := readExpiry(text, now) // e is catalog.Never after a fault
		if fault != "" && text != api.Never {
			bad(field, fault)
		}
		list = append(list, catalog.ImportExpiry{Digest: digest, Expires: e})
	}

	if row.Expires != "" && len(row.ExpiresByKey) > 0 {
		bad("expiresByKey", "cannot be combined with expires")
		return nil
	}
	if row.Expires != "" {
		add("expires", [sha256.Size]byte{}, row.Expires)
		for i, digest := range keys { // replaces the entry for all keys
			list = append(list[:i], catalog.ImportExpiry{Digest: digest, Expires: list[0].Expires})
		}
	}

	if len(row.ExpiresByKey) == 0 {
		return list
	}
	for _, sum := range slices.Sorted(maps.Keys(row.ExpiresByKey)) {
		i := slices.Index(row.SHA256, sum)
		if i < 0 {
			bad("expiresByKey", fmt.Sprintf("has the key %q, which is not in sha256", printable(sum)))
			break
		}
		add("expiresByKey", keys[i], row.ExpiresByKey[sum])
	}
	return list
}

// readDigest parses the SHA-256 digest of an existing API key.
func readDigest(text string) (digest [sha256.Size]byte, fault string) {
	raw, err := hex.DecodeString(text)
	if err != nil || len(raw) != sha256.Size {
		return digest, "must be the SHA-256 of the key: 64 hexadecimal digits"
	}
	digest = [sha256.Size]byte(raw)
	if digest == sha256.Sum256(nil) {
		return digest, "is the SHA-256 of an empty string, which no client can send as a key"
	}
	return digest, ""
}

func (s *server) deleteKey(r *request) (any, error) {
	key, id, err := r.consumer()
	if err != nil {
		return nil, err
	}

	prefix := r.PathValue("prefix")
	remove := catalog.ConsumerCommand{Op: catalog.DeleteKey, Owner: key, ID: id, Prefix: prefix}
	if err := remove.Check(); err != nil {
		return nil, notFound("consumer %q has no key %q", id, printable(prefix))
	}

	pending, err := s.changeConsumer(r, remove)
	if err != nil {
		return nil, err
	}
	return api.KeyDeletion{DeletedKey: api.DeletedKey{Prefix: prefix, Deleted: true}, Pending: pending}, nil
}
