package native

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// openStored returns the JSON and the entry of a stored document.
func openStored(stored []byte) (text string, e entry, ok bool) {
	file, err := source.ReadNative(stored)
	if err != nil {
		return "", e, false
	}
	e, ok = (&parser{}).findEntry(file.JSON)
	return file.JSON, e, ok && e.Kind() == source.KindObject
}

// Export returns a stored document as compact JSON, replacing its secrets with config.SecretPlaceholder
// unless the secrets argument is true. It returns false if the input is not a stored document.
func Export(stored []byte, secrets bool) (string, bool) {
	if secrets {
		text, _, ok := openStored(stored)
		return text, ok
	}
	return ReplaceSecrets(stored, func(string) string { return config.SecretPlaceholder })
}

// ReplaceSecrets returns a stored document as compact JSON, replacing each secret that Export masks with the
// function's result for it. It returns false if the input is not a stored document.
func ReplaceSecrets(stored []byte, replace func(secret string) string) (string, bool) {
	text, e, ok := openStored(stored)
	if !ok {
		return text, false
	}

	var edits []source.Edit
	for _, v := range secretsIn(e.Value, api, "") {
		if !v.isReference() {
			replacement := source.Quote(replace(spelledAs(v.Value)))
			edits = append(edits, source.Replace(v.Value, replacement))
		}
	}
	return string(source.Apply(text, edits)), true
}

// TitleOf returns the title of a stored document.
func TitleOf(stored []byte) string {
	_, e, ok := openStored(stored)
	if !ok {
		return ""
	}
	if v, ok := child(e.Value, "title"); ok {
		return literal(spelledAs(v))
	}
	return strings.Clone(e.Key)
}

// literal is the inverse of Escape.
func literal(text string) string { return strings.Clone(strings.ReplaceAll(text, "$${", "${")) }

// storedSecret is a value that exports mask. If it is a target's header or a provider's key, owner is the result of
// targetOwner or providerOwners.
type storedSecret struct {
	source.Value
	owner string
}

// isReference reports whether the value has nothing to hide. A header may add text such as Bearer to its reference.
func (s storedSecret) isReference() bool {
	text := spelledAs(s.Value)
	if isSecretReference(text) {
		return true
	}
	return s.owner != "" && slices.ContainsFunc(secretReference.FindAllString(text, -1), isSecretReference)
}

// secretsIn returns the secrets in v, which has the type t.
func secretsIn(v source.Value, t *Type, owner string) (list []storedSecret) {
	switch {
	case t.Secret:
		return []storedSecret{{v, owner}}

	case t == backend && v.Kind() == source.KindArray:
		return secretsIn(v, t.field("targets").Type, owner)

	case t.Elem == llmProvider:
		items := []source.Value{v}
		if v.Kind() == source.KindArray {
			items = v.Items()
		}
		for i, owner := range providerOwners(items) {
			list = append(list, secretsIn(items[i], llmProvider, owner)...)
		}

	case t.Kind == List && v.Kind() == source.KindArray:
		for _, item := range v.Items() {
			list = append(list, secretsIn(item, t.Elem, owner)...)
		}

	case t.Kind == List:
		return secretsIn(v, t.Elem, owner)

	case (t.Kind == Map || t.Kind == Object) && v.Kind() == source.KindObject:
		if t == target {
			owner = targetOwner(v)
		}
		for _, m := range v.Fields() {
			if t.Kind == Map {
				list = append(list, secretsIn(m.Value, t.Elem, owner)...)
			} else if f := t.field(m.Key); f != nil {
				list = append(list, secretsIn(m.Value, f.Type, owner)...)
			}
		}
	}
	return list
}

// secret reads a secret of at most the given number of bytes. The placeholder of an export stands for the
// secret that the stored document has in the same location.
func (p *parser) secret(n *node, maxBytes int) string { return p.secretOf("", n, maxBytes) }

// secretOf is like secret, but only restores a stored secret that has the given owner.
func (p *parser) secretOf(owner string, n *node, maxBytes int) string {
	s := p.Secret(n.Value, maxBytes, func(at *source.Path) (string, bool) {
		if p.storedSecrets == nil {
			p.loadSecrets()
		}
		raw, ok := p.storedSecrets[owner+withinEntry(at)]
		return raw, ok
	})
	if n.text == config.SecretPlaceholder {
		return literal(p.markSecrets(n.Value, s))
	}
	return n.template
}

func (p *parser) loadSecrets() {
	p.storedSecrets = map[string]string{}
	if p.Opts.Stored == nil {
		return
	}
	if _, e, ok := openStored(p.Opts.Stored(p.model.Key)); ok {
		for _, v := range secretsIn(e.Value, api, "") {
			p.storedSecrets[v.owner+withinEntry(v.Path)] = source.Quote(spelledAs(v.Value))
		}
	}
}

// withinEntry identifies a location regardless of the entry's name.
func withinEntry(at *source.Path) (id string) {
	for ; at.Parent.Parent != nil; at = at.Parent {
		id += source.Quote(at.Key)
	}
	return id
}
