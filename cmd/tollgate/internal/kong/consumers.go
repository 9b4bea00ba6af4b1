package kong

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/store/catalog"
)

// consumer is a customer of Kong's file.
type consumer struct {
	*object
	username, customID string
	// id is the ID here.
	id string
	// keys are the SHA-256 of the keys. keyed is true if there is a key at all, also an unknown one.
	keys    []string
	keyed   bool
	acls    []string
	groups  []string
	tokens  []*object // jwt_secrets
	plugins []*plugin
}

// is tells whether a reference means the consumer.
func (c *consumer) is(reference string) bool {
	return reference != "" && (reference == c.username || reference == c.customID || reference == textOf(c.members["id"]))
}

// group is a group of consumers.
type group struct {
	*object
	name    string
	plugins []*plugin
}

// is tells whether a reference means the group.
func (g *group) is(reference string) bool {
	return reference != "" && (reference == g.name || reference == textOf(g.members["id"]))
}

// plainID is a name with the characters of an ID.
func plainID(name string) string {
	return strings.Trim(notInID.ReplaceAllString(withoutAccents(name), "-"), "-")
}

// withoutAccents makes e of é.
func withoutAccents(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.Is(unicode.Mn, r) {
			return -1
		}
		return r
	}, norm.NFD.String(name))
}

var notInID = regexp.MustCompile(`[^A-Za-z0-9._~@+!$&'*=-]+`)

// readConsumers reads consumers, their credentials and their groups.
func (f *file) readConsumers() {
	ids := map[string]bool{}
	for i, o := range f.root.objects("consumers", "consumer", nil) {
		c := &consumer{object: o, username: o.text("username"), customID: o.text("custom_id"), plugins: f.pluginsOf(o)}
		f.consumers = append(f.consumers, c)
		name := c.username
		if name == "" {
			name = c.customID
		}
		if c.id = plainID(name); catalog.ConsumerFault(c.id) != "" || ids[c.id] {
			c.id = fmt.Sprintf("%.200s-%d", or(strings.Trim(c.id, "."), "customer"), i+1)
		}
		if ids[c.id] = true; c.id != name {
			f.report.add(differs, o.subject, "the ID here is %s", c.id)
		}
		for _, k := range o.objects("keyauth_credentials", "key", nil) {
			f.key(c, k)
		}
		for _, a := range o.objects("acls", "acl", nil) {
			c.acls = append(c.acls, a.text("group"))
		}
		for _, g := range o.list("groups") {
			c.groups = append(c.groups, referenceOf(g))
		}
		c.tokens = o.objects("jwt_secrets", "jwt secret", nil)
	}
	credential := func(field string, add func(*consumer, *object)) {
		for _, o := range f.root.objects(field, field, nil) {
			if i := slices.IndexFunc(f.consumers, func(c *consumer) bool { return c.is(o.reference("consumer")) }); i >= 0 {
				add(f.consumers[i], o)
			} else {
				f.report.add(missing, "", "%s of a consumer that the file does not have", field)
			}
		}
	}
	credential("keyauth_credentials", f.key)
	credential("acls", func(c *consumer, o *object) { c.acls = append(c.acls, o.text("group")) })
	credential("jwt_secrets", func(c *consumer, o *object) { c.tokens = append(c.tokens, o) })
	for _, o := range f.root.objects("consumer_groups", "consumer group", nil) {
		g := &group{o, o.text("name"), f.pluginsOf(o)}
		f.groups = append(f.groups, g)
		for _, m := range o.list("consumers") {
			for _, c := range f.consumers {
				if c.is(referenceOf(m)) {
					c.groups = append(c.groups, g.name)
				}
			}
		}
	}
	for _, o := range f.root.objects("consumer_group_consumers", "member", nil) {
		for _, c := range f.consumers {
			for _, g := range f.groups {
				if c.is(o.reference("consumer")) && g.is(o.reference("consumer_group")) {
					c.groups = append(c.groups, g.name)
				}
			}
		}
	}
	for _, c := range f.consumers {
		slices.Sort(c.groups)
		c.groups = slices.Compact(c.groups)
	}
}

// key reads a key. Only its SHA-256 is kept.
func (f *file) key(c *consumer, o *object) {
	key := o.text("key")
	c.keyed = true
	switch {
	case key == "":
		f.report.add(missing, c.subject, "a key that is not in the file: Kong creates it. Add it with `tollgate keys add … --key-file`")
	case isReference(key):
		f.report.add(missing, c.subject, "a key that is a reference to a value elsewhere: add it with `tollgate keys add … --key-file`")
	case consumercsv.KeyFault(key, true) != "":
		f.report.add(missing, c.subject, "a key that %s", consumercsv.KeyFault(key, true))
	default:
		if consumercsv.KeyFault(key, false) != "" {
			f.report.add(differs, c.subject, "a key has less than %d characters, and others can guess it: replace it soon", consumercsv.MinKeyChars)
		}
		if sum := consumercsv.SHA256(key); !slices.Contains(c.keys, sum) {
			c.keys = append(c.keys, sum)
		}
	}
	if o.has("ttl") {
		f.report.add(differs, c.subject, "a key ends after %s seconds in Kong, and does not end here", o.text("ttl"))
	}
}
