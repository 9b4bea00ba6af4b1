package catalog

import "regexp"

// documentField is a member that only documents have at their top, for a text that cannot be read.
var documentField = regexp.MustCompile(`(?m)^(openapi|swagger|descriptors|product)\s*:|^\s*\{?\s*["'](openapi|swagger|descriptors|product)["']\s*:`)

// IsDocument tells whether a text is meant as a document, with or without mistakes.
func IsDocument(raw []byte) bool {
	text, _, err := readText(raw)
	if err != nil {
		return documentField.Match(raw)
	}
	return len(find([]value{{raw: text}}, []string{"openapi", "swagger", "descriptors", fieldProduct})) > 0
}

// IsProduct tells whether a text is meant as a product, with or without mistakes.
func IsProduct(raw []byte) bool {
	text, _, err := readText(raw)
	if err != nil {
		return false
	}
	o, ok := (&parser{}).object(value{raw: text}, "")
	return ok && isProduct(o)
}

// ConfigMapFile is an entry in the data of a ConfigMap of Kubernetes.
type ConfigMapFile struct {
	Name string
	Text []byte
}

// ConfigMapFiles lists the files in a ConfigMap, in their order. ok is false if the text is none.
func ConfigMapFiles(raw []byte) (files []ConfigMapFile, ok bool) {
	text, _, err := readText(raw)
	if err != nil {
		return nil, false
	}
	root := []value{{raw: text}}
	for _, kind := range find(root, []string{"kind"}) {
		ok = kind.raw == `"ConfigMap"`
	}
	if !ok {
		return nil, false
	}
	for _, v := range find(root, []string{"data"}, nil) {
		if v.kind() == kindString {
			files = append(files, ConfigMapFile{v.path.key, []byte(v.text())})
		}
	}
	return files, true
}
