package toast

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config/source"
)

// SecretPlaceholder stands for every secret in an export without secrets. Parse
// takes it for the secret that is stored in its place, and refuses it where there
// is none, so that no domain ends up with a secret that is public.
const SecretPlaceholder = "********"

// secretFields are the fields of plugins that hold secrets: by their name alone, or by
// that of the field that they are in, a dot and their own. What hides secrets, an export
// or a diff, goes by this list, and only what is in it can be read as a secret.
var secretFields = []string{"secretKey", "clientCertificate.key"}

// IsSecret reports whether a plugin's field of this name, in a field named owner, holds
// a secret, however their letters are spelled.
func IsSecret(owner, field string) bool {
	return slices.ContainsFunc(secretFields, func(f string) bool {
		in, name, isIn := strings.Cut(f, ".")
		if !isIn {
			return strings.EqualFold(f, field)
		}
		return strings.EqualFold(in, owner) && strings.EqualFold(name, field)
	})
}

// maxSecretBytes bounds a secret key.
const maxSecretBytes = 4096

// secret reads a secret, one of secretFields, which no message ever repeats.
func (o *object) secret(name string) string { return o.secretUpTo(name, maxSecretBytes) }

// secretUpTo is secret for one of at most so many bytes.
func (o *object) secretUpTo(name string, most int) string {
	if !IsSecret(ownerOf(o.in.Path), name) {
		panic(fmt.Sprintf("catalog: the field %s is read as a secret and is none of secretFields: an export would show it", name))
	}
	const want = "the secret, a string of at least one character"
	v, ok := o.need(name, want)
	if !ok {
		return ""
	}
	if v.Kind() != source.KindString {
		o.p.fail(v, "must be %s, not %s", want, v.Kind())
		return ""
	}
	s, ok := o.p.text(v, want)
	switch {
	case ok && s == "":
		o.p.fail(v, "is empty: must be %s", want)
	case s == SecretPlaceholder:
		kept, ok := o.p.keptSecret(v.Path)
		if !ok {
			o.p.fail(v, "stands for a secret that was left out on export, and none is stored in this place: export with secrets, or put the secret here")
			return ""
		}
		o.p.edits = append(o.p.edits, source.Edit{From: v.At, To: v.At + len(v.Raw), With: kept})
		return strings.Clone(source.DecodeString(kept))
	case len(s) > most:
		o.p.fail(v, "has %d bytes, at most %d are allowed", len(s), most)
	}
	return s
}

// ownerOf is the field that the members at a path are in; items of a list have none of
// their own.
func ownerOf(at *source.Path) string {
	for ; at != nil; at = at.Parent {
		if at.Index < 0 {
			return at.Key
		}
	}
	return ""
}

// stored is the stored document of the domain, "" where there is none.
func (p *parser) stored() string {
	if p.before == nil {
		text := ""
		if p.opts.Stored != nil {
			text, _, _ = source.ReadText(p.opts.Stored(p.domain))
		}
		p.before = &text
	}
	return *p.before
}

// keptSecret is the JSON of the secret that the stored document has at a place.
func (p *parser) keptSecret(at *source.Path) (raw string, ok bool) {
	if p.kept == nil {
		p.kept = map[string]string{}
		if text := p.stored(); text != "" {
			for _, v := range secretsOf(source.Value{Raw: text}) {
				if v.Kind() == source.KindString {
					p.kept[v.Path.Exact()] = v.Raw
				}
			}
		}
	}
	raw, ok = p.kept[at.Exact()]
	return raw, ok
}

// redactions replaces the secrets of a document's plugins, those of its operations
// included.
func redactions(root source.Value) []source.Edit {
	var edits []source.Edit
	for _, v := range secretsOf(root) {
		edits = append(edits, source.Edit{From: v.At, To: v.At + len(v.Raw), With: source.Quote(SecretPlaceholder)})
	}
	return edits
}

// secretsOf lists the secrets of a document's plugins.
func secretsOf(root source.Value) (list []source.Value) {
	roots := append(source.Find([]source.Value{root}, []string{"paths"}, nil, nil), root)
	for _, plugins := range source.Find(roots, []string{source.Extension, source.ExtensionAlias}, []string{"plugins"}) {
		list = append(list, hidden(plugins)...)
	}
	return list
}

// hidden lists the secrets in a value, however deep.
func hidden(v source.Value) (list []source.Value) {
	switch v.Kind() {
	case source.KindObject:
		for _, m := range v.Fields() {
			if IsSecret(ownerOf(v.Path), m.Key) {
				list = append(list, m.Value)
			} else {
				list = append(list, hidden(m.Value)...)
			}
		}
	case source.KindArray:
		for _, item := range v.Items() {
			list = append(list, hidden(item)...)
		}
	}
	return list
}
