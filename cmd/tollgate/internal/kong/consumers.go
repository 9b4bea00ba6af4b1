package kong

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// consumer is a Kong consumer.
type consumer struct {
	*object
	// id is the consumer's ID in Tollgate.
	id string
	// keys lists the SHA-256 digests of the API keys. The keyed field is true if the consumer has any key, even
	// one that isn't in the file.
	keys  []string
	keyed bool
	// expiries holds the expiry of each key that has one, by digest.
	expiries map[string]string
	tokens   []*object // jwt_secrets
	acls     []string
	groups   []*group
	// plugins holds the consumer's own plugins.
	plugins []*plugin
	plan    string
	// suspended is true if Kong restricts the consumer in a way that Tollgate can't.
	suspended bool
}

// suspend locks a consumer out of every API.
func (c *consumer) suspend(format string, args ...any) {
	c.suspended = true
	c.note(lockedOut, format, args...)
}

// group is a Kong consumer group.
type group struct {
	*object
	plugins []*plugin
}

// withoutAccents strips diacritics, turning é into e.
func withoutAccents(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.Is(unicode.Mn, r) {
			return -1
		}
		return r
	}, norm.NFD.String(name))
}

var notInID = regexp.MustCompile(`[^A-Za-z0-9._~@+!$&'*=-]+`)

// plainID converts a name to the characters allowed in a consumer ID.
func plainID(name string) string {
	return strings.Trim(notInID.ReplaceAllString(withoutAccents(name), "-"), "-")
}

// readConsumers reads consumers, their credentials and their groups.
func (f *file) readConsumers() {
	list := f.root.objects("consumers", "consumer", consumerSchema)
	ids := map[string]*object{}
	for _, o := range slices.Backward(list) { // a backend must never mistake another consumer for one of these
		ids[o.text("username")] = o
	}

	for i, o := range list {
		name := cmp.Or(o.text("username"), o.text("custom_id"))
		c := &consumer{object: o, id: plainID(name), expiries: map[string]string{}}
		taken := func(id string) bool { return ids[id] != nil && ids[id] != o }
		for n := i + 1; catalog.ConsumerFault(c.id) != "" || taken(c.id); n++ {
			c.id = fmt.Sprintf("%.200s-%d", cmp.Or(strings.Trim(plainID(name), "."), "customer"), n)
		}
		ids[c.id] = o

		if c.id != name {
			o.note(notes, "has the ID %s", c.id)
		}
		if fields := o.review(); fields != "" {
			c.suspend("%s is not converted and may restrict access. %s", fields, removeIt)
		}

		f.consumers = append(f.consumers, c)
		f.consumerIndex.add(o, c)
	}

	seen := map[string]bool{}
	f.readCredentials("keyauth_credentials", keySchema, func(c *consumer, o *object) { c.addKey(o, seen) })
	f.readCredentials("jwt_secrets", jwtSecretSchema, func(c *consumer, o *object) { c.tokens = append(c.tokens, o) })
	f.readCredentials("acls", aclSchema, func(c *consumer, o *object) { c.acls = append(c.acls, o.text("group")) })
	f.readGroups()
}

// readCredentials calls add for each entry of a list, which may be nested in a consumer or at the top level.
func (f *file) readCredentials(list string, s schema, add func(*consumer, *object)) {
	read := func(c *consumer, o *object) {
		switch fields := o.review(); {
		case fields == "":
			add(c, o)
		case list == "acls": // dropping a group could lift a ban
			c.suspend("an entry of acls has %s, which is not converted. %s", fields, removeIt)
		default:
			c.note(lockedOut, "an entry of %s is left out, because its %s is not converted. %s", list, fields, removeIt)
		}
	}

	for _, c := range f.consumers {
		for _, o := range c.objects(list, "credential", s) {
			read(c, o)
		}
	}
	for _, o := range f.root.objects(list, "credential", s) {
		if owners := f.consumerIndex.find(o.get("consumer")); len(owners) == 1 {
			read(owners[0], o)
		} else {
			o.invalid("consumer", referenceOf(o.get("consumer")), "the name or ID of exactly one consumer in the file")
		}
	}
}

func (f *file) readGroups() {
	join := func(consumers []*consumer, groups []*group) {
		for _, c := range consumers {
			for _, g := range groups {
				if !slices.Contains(c.groups, g) {
					c.groups = append(c.groups, g)
				}
			}
		}
	}

	for _, o := range f.root.objects("consumer_groups", "consumer group", groupSchema) {
		g := &group{object: o}
		f.groups = append(f.groups, g)
		f.groupIndex.add(o, g)
		for _, member := range o.list("consumers") {
			join(f.consumerIndex.require(o, "consumers", member), []*group{g})
		}
	}

	for _, c := range f.consumers {
		for _, name := range c.list("groups") {
			join([]*consumer{c}, f.groupIndex.require(c.object, "groups", name))
		}
	}

	for _, o := range f.root.objects("consumer_group_consumers", "membership", nil) {
		join(refer(o, "consumer", f.consumerIndex, nil), refer(o, "consumer_group", f.groupIndex, nil))
	}
}

// addKey keeps only an API key's digest. The seen argument holds the digests of all keys so far.
func (c *consumer) addKey(credential *object, seen map[string]bool) {
	key := credential.text("key")
	c.keyed = true

	switch sum := consumercsv.SHA256(key); {
	case key == "" || isPlaceholder(key):
		c.note(lockedOut, "an API key is not in the file; add it with `tollgate keys add --key-file`")
	case consumercsv.KeyFault(key, true) != "":
		c.note(lockedOut, "an API key is left out, because it %s", consumercsv.KeyFault(key, true))
	case credential.number("ttl") < 0:
		credential.invalid("ttl", credential.get("ttl"), "at least 0")
	case seen[sum]:
		c.note(lockedOut, "an API key is left out, because it appears earlier in the file")
	default:
		if consumercsv.KeyFault(key, false) != "" {
			c.note(notes, "an API key has fewer than %d characters and is easy to guess", consumercsv.MinKeyChars)
		}
		seen[sum] = true
		c.keys = append(c.keys, sum)
		if credential.number("ttl") > 0 {
			c.expiries[sum] = c.expiry(credential)
		}
	}
}

// maxTTL is the longest ttl that Kong's Admin API accepts, in seconds.
const maxTTL = 100_000_000

// expiry converts a credential's ttl. Without a database, Kong reads it as a Unix time, which is also what `kong config
// db_export` writes. In the Admin API, and therefore in decK, it is a number of seconds, counted from the key's creation.
func (c *consumer) expiry(credential *object) string {
	at := credential.number("ttl")
	created := credential.number("created_at")
	switch {
	case at > maxTTL:
	case created > 0:
		at += created
	default:
		c.note(different, "the ttl of an API key counts from the import of %s, because the file doesn't say when it began",
			CustomersFile)
		return seconds(at)
	}
	return min(catalog.Expiry(at), catalog.MaxExpiry).String()
}

// customers returns the CSV file for `tollgate consumers import`.
func (f *file) customers() []byte {
	var rows []api.ConsumerRow
	for _, c := range f.consumers {
		row := api.ConsumerRow{
			ID:           c.id,
			Name:         new(fmt.Sprintf("%.*s", config.MaxNameRunes, printable(c.text("username")))),
			Plan:         &c.plan,
			Labels:       map[string]string{},
			SHA256:       c.keys,
			ExpiresByKey: c.expiries,
			Suspended:    &c.suspended,
		}
		for name, value := range map[string]string{"custom-id": c.text("custom_id"), "groups": strings.Join(c.acls, " ")} {
			if value != "" && config.LabelValueFault(value) == "" {
				row.Labels[name] = value
			}
		}
		rows = append(rows, row)
	}

	var text bytes.Buffer
	_ = consumercsv.Write(&text, rows, true) // writing to a buffer cannot fail
	return text.Bytes()
}
