package toast

import (
	"regexp"

	"github.com/tollgate/tollgate/store/config/source"
)

// documentField is a member that only documents have at their top, for a text that cannot be read.
var documentField = regexp.MustCompile(`(?m)^(openapi|swagger|descriptors|product)\s*:|^\s*\{?\s*["'](openapi|swagger|descriptors|product)["']\s*:`)

// IsDocument tells whether a text is meant as a document, with or without mistakes.
func IsDocument(raw []byte) bool {
	text, _, err := source.ReadText(raw)
	if err != nil {
		return documentField.Match(raw)
	}
	return len(source.Find([]source.Value{{Raw: text}}, []string{"openapi", "swagger", "descriptors", fieldProduct})) > 0
}

// IsProduct tells whether a text is meant as a product, with or without mistakes.
func IsProduct(raw []byte) bool {
	text, _, err := source.ReadText(raw)
	if err != nil {
		return false
	}
	o, ok := (&parser{}).object(source.Value{Raw: text}, "")
	return ok && isProduct(o)
}

// ConfigMapFile is an entry in the data of a ConfigMap of Kubernetes.
type ConfigMapFile struct {
	Name string
	Text []byte
}

// ConfigMapFiles lists the files in a ConfigMap, in their order. ok is false if the text is none.
func ConfigMapFiles(raw []byte) (files []ConfigMapFile, ok bool) {
	text, _, err := source.ReadText(raw)
	if err != nil {
		return nil, false
	}
	root := []source.Value{{Raw: text}}
	for _, kind := range source.Find(root, []string{"kind"}) {
		ok = kind.Raw == `"ConfigMap"`
	}
	if !ok {
		return nil, false
	}
	for _, v := range source.Find(root, []string{"data"}, nil) {
		if v.Kind() == source.KindString {
			files = append(files, ConfigMapFile{v.Path.Key, []byte(v.Text())})
		}
	}
	return files, true
}
