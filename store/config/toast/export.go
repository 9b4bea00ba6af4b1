package toast

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// Export is a stored document as people read and keep it, in JSON: indented by
// two spaces, unless that made it larger than MaxDocumentBytes. Without secrets
// every secret of a plugin is replaced by SecretPlaceholder. What was not a stored
// document gives nil.
func Export(stored []byte, secrets bool) []byte {
	text, ok := exported(stored, secrets)
	if !ok {
		return nil
	}
	return source.Indent(text)
}

// exported is what both formats of an export have in common.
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

// withoutFormat cuts the member that says how the document came and, of a product, the extension
// that was made only for it.
func withoutFormat(root source.Value) (edits []source.Edit) {
	for _, ext := range source.Find([]source.Value{root}, []string{source.Extension}) {
		if ext.Kind() != source.KindObject {
			continue
		}
		list := ext.Fields()
		all := root.Fields()
		if last := len(all) - 1; isProduct(&object{list: all}) && len(list) == 1 && list[0].Key == fieldFormat && all[last].Key == source.Extension {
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

// CameAsYAML tells whether a stored document was imported as YAML.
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

// TitleOf is the Title of a stored document.
func TitleOf(stored []byte) string {
	text, _, err := source.ReadText(stored)
	if err != nil {
		return ""
	}
	root := []source.Value{{Raw: text}}
	titles := append(source.Find(root, []string{"info"}, []string{"title"}), source.Find(root, []string{source.Extension}, []string{fieldName})...)
	if o, ok := (&parser{}).object(root[0], ""); ok && isProduct(o) {
		titles = source.Find(root, []string{"title", fieldProduct})
		slices.SortFunc(titles, func(a, b source.Value) int { return strings.Compare(b.Path.Key, a.Path.Key) }) // the title first
	}
	for _, v := range titles {
		if v.Kind() == source.KindString && strings.TrimSpace(v.Text()) != "" {
			return v.Text()
		}
	}
	return ""
}

// Rename is a stored document under another key and name, for a clone. Its
// error is of type Problems, with the paths of a request to clone: "$.key" and
// "$.name".
func Rename(stored []byte, key, name string) ([]byte, error) {
	var problems config.Problems
	if fault := keyFault(key); fault != "" {
		problems = append(problems, config.Problem{Path: "$.key", Message: fault + "; must be " + wantKey})
	}
	if fault := nameFault(name); fault != "" {
		problems = append(problems, config.Problem{Path: "$.name", Message: fault + ": must be " + wantName})
	}
	if problems != nil {
		return nil, problems
	}
	text, _, err := source.ReadText(stored)
	if err != nil {
		return nil, err
	}
	text = withoutPublicURLs(text) // no two domains have the same
	p := &parser{}
	o, ok := p.object(source.Value{Raw: text}, source.WantDocument)
	if !ok {
		return nil, source.RootProblem("the stored document is no object")
	}
	if isProduct(o) {
		p.nameProduct(o, key, name)
		return source.Apply(text, p.edits), nil
	}
	ext, isExt := p.extension(o)
	if !isExt {
		ext = nil
	}
	present := func(name string) bool {
		if ext == nil {
			return false
		}
		_, ok := ext.take(name)
		return ok
	}
	p.version(o)
	b := p.basePath(o)
	switch old := p.key(o, ext, b); {
	case b.path == "/"+key && old != key:
		return nil, config.Problems{{Path: "$.key", Message: fmt.Sprintf("is the path of the document itself, %s, which goes before the path at the backend and would not with this key: choose another", b.path)}}
	case b.path == "/"+old && b.present:
		// The path that names the domain goes on doing so: another one would
		// go before the path at the backend.
		p.edits = append(p.edits, source.Edit{From: b.At, To: b.At + len(b.Raw), With: source.Quote(withKey(b.Text(), old, key))})
		if present(fieldKey) {
			p.set(fieldKey, source.Quote(key))
		}
	default:
		p.set(fieldKey, source.Quote(key))
	}
	titles := source.Find([]source.Value{o.in}, []string{"info"}, []string{"title"})
	if present(fieldName) || len(titles) == 0 {
		p.set(fieldName, source.Quote(name))
	} else {
		for _, v := range titles {
			p.edits = append(p.edits, source.Edit{From: v.At, To: v.At + len(v.Raw), With: source.Quote(name)})
		}
	}
	p.store(o, ext)
	return source.Apply(text, p.edits), nil
}

// withKey is a basePath or a server's URL with another key at the end of its
// path; a URL that does not spell it out becomes the path alone.
func withKey(url, old, key string) string {
	if rest, ok := strings.CutSuffix(strings.TrimRight(url, "/"), "/"+old); ok {
		return rest + "/" + key
	}
	return "/" + key
}

// ExportYAML is Export in YAML. Where YAML would be larger than
// MaxDocumentBytes, or would not be read back as the same document, it is the
// JSON that Export gives, which is YAML as well.
func ExportYAML(stored []byte, secrets bool) []byte {
	text, ok := exported(stored, secrets)
	if !ok {
		return nil
	}
	return source.ToYAML(text)
}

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
		list = append(list, secretsIn(plugins)...)
	}
	return list
}

// hidden lists the secrets in a value, however deep.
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

// PluginUse is a plugin at the place where a document has it.
type PluginUse struct {
	// Plugin is the name of the plugin. The domain always has HTTP_PROXY, so its optional
	// fields stand here in its place, such as "HTTP_PROXY.timeoutMillis".
	Plugin string
	// Endpoint is the ID of the endpoint, empty for the domain.
	Endpoint string
}

// PluginsOf lists the plugins of a stored document, in document order. An unreadable document
// has none.
func PluginsOf(stored []byte) (list []PluginUse) {
	text, _, err := source.ReadText(stored)
	if err != nil {
		return nil
	}
	root := source.Value{Raw: text}
	for _, v := range source.Find([]source.Value{root}, []string{source.Extension}, []string{"plugins"}, nil) {
		if v.Path.Key != config.PluginHTTPProxy {
			list = append(list, PluginUse{Plugin: strings.Clone(v.Path.Key)})
			continue
		}
		for _, field := range source.Find([]source.Value{v}, nil) {
			if name := field.Path.Key; name != "url" && name != "targets" {
				list = append(list, PluginUse{Plugin: config.PluginHTTPProxy + "." + strings.Clone(name)})
			}
		}
	}
	for _, v := range source.Find([]source.Value{root}, []string{"paths"}, nil, nil, []string{source.Extension}, []string{"plugins"}, nil) {
		operation := v.Path.Parent.Parent.Parent
		if method := strings.ToUpper(operation.Key); isMethod(method) {
			list = append(list, PluginUse{Plugin: strings.Clone(v.Path.Key), Endpoint: method + " " + operation.Parent.Key})
		}
	}
	return list
}
