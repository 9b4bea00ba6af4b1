package native

import (
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// open returns the JSON and the entry of a stored document.
func open(stored []byte) (text string, e entry, ok bool) {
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
	text, e, ok := open(stored)
	if !ok || secrets {
		return text, ok
	}
	var edits []source.Edit
	for _, v := range secretsIn(e.Value, api) {
		if !isSecretReference(spelledAs(v)) {
			edits = append(edits, source.Edit{From: v.At, To: v.At + len(v.Raw), With: source.Quote(config.SecretPlaceholder)})
		}
	}
	return string(source.Apply(text, edits)), true
}

// TitleOf returns the title of a stored document.
func TitleOf(stored []byte) string {
	_, e, ok := open(stored)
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

// secretsIn returns the secrets in v, which has the type t.
func secretsIn(v source.Value, t *Type) (list []source.Value) {
	switch {
	case t.Secret:
		return []source.Value{v}
	case t.Kind == List && v.Kind() == source.KindArray:
		for _, item := range v.Items() {
			list = append(list, secretsIn(item, t.Elem)...)
		}
	case t.Kind == List:
		return secretsIn(v, t.Elem)
	case (t.Kind == Map || t.Kind == Object) && v.Kind() == source.KindObject:
		for _, m := range v.Fields() {
			if t.Kind == Map {
				list = append(list, secretsIn(m.Value, t.Elem)...)
			} else if f := t.field(m.Key); f != nil {
				list = append(list, secretsIn(m.Value, f.Type)...)
			}
		}
	}
	return list
}

// secret reads a secret of at most the given number of bytes. The placeholder of an export stands for the
// secret that the stored document has in the same location.
func (p *parser) secret(n *node, most int) string {
	s := p.Secret(n.Value, most, func(at *source.Path) (string, bool) {
		if p.kept == nil {
			p.loadSecrets()
		}
		raw, ok := p.kept[withinEntry(at)]
		return raw, ok
	})
	if n.text == config.SecretPlaceholder {
		return literal(p.markSecrets(n.Value, s))
	}
	return n.template
}

func (p *parser) loadSecrets() {
	p.kept = map[string]string{}
	if p.Opts.Stored == nil {
		return
	}
	if _, e, ok := open(p.Opts.Stored(p.domain.Key)); ok {
		for _, v := range secretsIn(e.Value, api) {
			p.kept[withinEntry(v.Path)] = source.Quote(spelledAs(v))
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
