package toast

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// Export returns a stored document as JSON, indented by two spaces unless that would exceed
// config.MaxDocumentBytes. Plugin secrets are replaced with config.SecretPlaceholder unless the secrets argument is
// true. Export returns nil if the input is not a stored document.
func Export(stored []byte, secrets bool) []byte {
	text, ok := exported(stored, secrets)
	if !ok {
		return nil
	}
	return source.Indent(text)
}

// exported prepares a stored document for export in either format.
func exported(stored []byte, secrets bool) (text string, ok bool) {
	text, isYAML, err := source.ReadText(stored)
	if err != nil || isYAML || !source.CheckStructure(text, &source.Report{}) {
		return "", false
	}
	if edits := append(withoutFormat(source.Value{Raw: text}), denormalize(source.Value{Raw: text})...); edits != nil {
		text = string(source.Apply(text, edits))
	}
	if !secrets {
		text = string(source.Apply(text, redactions(source.Value{Raw: text})))
	}
	return text, true
}

// withoutFormat removes the format field. For a product, it removes the whole extension if the extension exists
// only to hold that field.
func withoutFormat(root source.Value) (edits []source.Edit) {
	for _, ext := range root.Find([]string{source.Extension}) {
		if ext.Kind() != source.KindObject {
			continue
		}

		list := ext.Fields()
		all := root.Fields()
		last := len(all) - 1
		hasOnlyFormat := len(list) == 1 && list[0].Key == fieldFormat
		if isProduct(&object{list: all}) && hasOnlyFormat && all[last].Key == source.Extension {
			return []source.Edit{source.Cut(all, last)}
		}
		for i, m := range list {
			if m.Key == fieldFormat {
				edits = append(edits, source.Cut(list, i))
			}
		}
	}
	return edits
}

// CameAsYAML reports whether a stored document was imported as YAML.
func CameAsYAML(stored []byte) bool {
	text, _, err := source.ReadText(stored)
	if err != nil {
		return false
	}
	for _, v := range source.Find([]source.Value{{Raw: text}}, []string{source.Extension}, []string{fieldFormat}) {
		return v.Raw == source.Quote(formatYAML)
	}
	return false
}

// TitleOf returns the Document.Title of a stored document.
func TitleOf(stored []byte) string {
	text, _, err := source.ReadText(stored)
	if err != nil {
		return ""
	}

	root := []source.Value{{Raw: text}}
	titles := append(source.Find(root, []string{"info"}, []string{"title"}),
		source.Find(root, []string{source.Extension}, []string{fieldName})...)
	if o, ok := (&parser{}).object(root[0], ""); ok && isProduct(o) {
		titles = source.Find(root, []string{"title", fieldProduct})
		slices.SortFunc(titles, func(a, b source.Value) int { return strings.Compare(b.Path.Key, a.Path.Key) }) // prefer the title
	}

	for _, v := range titles {
		if v.Kind() == source.KindString && strings.TrimSpace(v.Text()) != "" {
			return v.Text()
		}
	}
	return ""
}

// Rename returns a copy of a stored document with a new key and name, for cloning an API. Its error is of type
// config.Problems, whose paths "$.key" and "$.name" refer to the clone request.
func Rename(stored []byte, key, name string) ([]byte, error) {
	var problems config.Problems
	if fault := keyFault(key); fault != "" {
		problems = append(problems, config.Problem{Path: "$.key", Message: fault + "; must be " + reader.WantKey})
	}
	if fault := reader.NameFault(name); fault != "" {
		problems = append(problems, config.Problem{Path: "$.name", Message: fault + ": must be " + wantName})
	}
	if problems != nil {
		return nil, problems
	}

	text, _, err := source.ReadText(stored)
	if err != nil {
		return nil, err
	}
	text = withoutPublicURLs(text) // public URLs must be unique
	p := &parser{}
	o, ok := p.object(source.Value{Raw: text}, source.WantDocument)
	if !ok {
		return nil, source.RootProblem("the stored document is not an object")
	}
	if isProduct(o) {
		p.nameProduct(o, key, name)
		return source.Apply(text, p.Edits), nil
	}

	if err := p.renameAPI(o, key, name); err != nil {
		return nil, err
	}
	return source.Apply(text, p.Edits), nil
}

// renameAPI schedules the edits that give an API a new key and name.
func (p *parser) renameAPI(o *object, key, name string) error {
	ext, _ := p.extension(o)
	p.version(o)
	b := p.basePath(o)

	switch old := p.key(o, ext, b); {
	case b.path == "/"+key && old != key:
		return config.Problems{{
			Path: "$.key",
			Message: fmt.Sprintf("is the document's own path, %s, which is prepended to backend paths but would be dropped "+
				"with this name: choose another name", b.path),
		}}
	case b.path == "/"+old && b.present:
		// The base path is the API's key, so it must change too. Otherwise it would be prepended to the backend
		// path.
		p.Edits = append(p.Edits, source.Replace(b.Value, source.Quote(withKey(b.Text(), old, key))))
		if ext.has(fieldKey) {
			p.set(fieldKey, source.Quote(key))
		}
	default:
		p.set(fieldKey, source.Quote(key))
	}

	titles := o.in.Find([]string{"info"}, []string{"title"})
	if ext.has(fieldName) || len(titles) == 0 {
		p.set(fieldName, source.Quote(name))
	} else {
		for _, v := range titles {
			p.Edits = append(p.Edits, source.Replace(v, source.Quote(name)))
		}
	}

	p.store(o, ext)
	return nil
}

// withKey replaces the key at the end of a basePath or server URL. If the URL does not literally end in the old
// key, the result is just the new path.
func withKey(url, old, key string) string {
	if rest, ok := strings.CutSuffix(strings.TrimRight(url, "/"), "/"+old); ok {
		return rest + "/" + key
	}
	return "/" + key
}

// ExportYAML is like Export, but returns YAML. It falls back to JSON as described at source.ToYAML.
func ExportYAML(stored []byte, secrets bool) []byte {
	text, ok := exported(stored, secrets)
	if !ok {
		return nil
	}
	return source.ToYAML(text)
}

// secretFields lists the plugin fields that hold secrets, as "name" or "parent.name". Exports and diffs redact
// these fields, and the parser panics if it reads any other field as a secret.
var secretFields = []string{"secretKey", "clientCertificate.key"}

// IsSecret reports whether a plugin field holds a secret, given its name and its parent's name. It ignores
// case.
func IsSecret(owner, field string) bool {
	return slices.ContainsFunc(secretFields, func(f string) bool {
		parent, name, isNested := strings.Cut(f, ".")
		if !isNested {
			return strings.EqualFold(f, field)
		}
		return strings.EqualFold(parent, owner) && strings.EqualFold(name, field)
	})
}

// secret reads one of the secretFields. Error messages never include its value.
func (o *object) secret(name string) string { return o.secretUpTo(name, reader.MaxSecretBytes) }

// secretUpTo is like secret, with a custom size limit in bytes.
func (o *object) secretUpTo(name string, maxBytes int) string {
	if !IsSecret(ownerOf(o.in.Path), name) {
		panic(fmt.Sprintf("catalog: field %s is read as a secret but is missing from secretFields, so an export would reveal it",
			name))
	}
	v, ok := o.need(name, "the secret, a non-empty string")
	if !ok {
		return ""
	}
	return o.p.Secret(v, maxBytes, o.p.keptSecret)
}

// ownerOf returns the last field name in a path, skipping array indexes.
func ownerOf(at *source.Path) string {
	for ; at != nil; at = at.Parent {
		if at.Index < 0 {
			return at.Key
		}
	}
	return ""
}

// stored returns the API's stored document, or "" if there is none.
func (p *parser) stored() string {
	if p.before == nil {
		text := ""
		if p.Opts.Stored != nil {
			text, _, _ = source.ReadText(p.Opts.Stored(p.apiName))
		}
		p.before = &text
	}
	return *p.before
}

// keptSecret returns the JSON of the secret at the given path in the stored document.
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

// redactions returns the edits that hide all plugin secrets, including those in operations.
func redactions(root source.Value) []source.Edit {
	var edits []source.Edit
	for _, v := range secretsOf(root) {
		edits = append(edits, source.Replace(v, source.Quote(config.SecretPlaceholder)))
	}
	return edits
}

// secretsOf returns the secrets in a document's plugins.
func secretsOf(root source.Value) (list []source.Value) {
	roots := append(root.Find([]string{"paths"}, nil, nil), root)
	for _, plugins := range source.Find(roots, extensionNames, []string{"plugins"}) {
		list = append(list, secretsIn(plugins)...)
	}
	return list
}

// secretsIn returns the secrets in v, at any depth.
func secretsIn(v source.Value) (list []source.Value) {
	switch v.Kind() {
	case source.KindObject:
		for _, m := range v.Fields() {
			if IsSecret(ownerOf(v.Path), m.Key) {
				list = append(list, m.Value)
			} else {
				list = append(list, secretsIn(m.Value)...)
			}
		}
	case source.KindArray:
		for _, item := range v.Items() {
			list = append(list, secretsIn(item)...)
		}
	}
	return list
}
