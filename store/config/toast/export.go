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
	if edits := append(withoutFormat(source.Value{Raw: text}), asItCame(source.Value{Raw: text})...); edits != nil {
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
	said := func(name string) bool {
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
	case b.path == "/"+old && b.said:
		// The path that names the domain goes on doing so: another one would
		// go before the path at the backend.
		p.edits = append(p.edits, source.Edit{From: b.At, To: b.At + len(b.Raw), With: source.Quote(withKey(b.Text(), old, key))})
		if said(fieldKey) {
			p.set(fieldKey, source.Quote(key))
		}
	default:
		p.set(fieldKey, source.Quote(key))
	}
	titles := source.Find([]source.Value{o.in}, []string{"info"}, []string{"title"})
	if said(fieldName) || len(titles) == 0 {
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
