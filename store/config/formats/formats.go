// Package formats reads and exports configuration in whichever format it is written: the native format or the
// TOAST format. Code outside of store/config uses this package, and so doesn't depend on either reader.
package formats

import (
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/config/toast"
)

// IsNative reports whether a document is meant to be in the native format, even if it is invalid.
func IsNative(raw []byte) bool { return source.IsNative(raw) }

// Parse reads one API, product or rate limit configuration, in JSON or YAML. Its error is of type
// config.Problems and lists every problem with its JSON path, in document order.
func Parse(raw []byte, opts reader.Options) (*reader.Document, error) {
	if IsNative(raw) {
		return native.Parse(raw, opts)
	}
	return toast.Parse(raw, opts)
}

// Export returns a stored document as indented JSON. Secrets are replaced with config.SecretPlaceholder unless
// the secrets argument is true. Export returns nil if the input is not a stored document.
func Export(stored []byte, secrets bool) []byte {
	if !IsNative(stored) {
		return toast.Export(stored, secrets)
	}
	if text, ok := native.Export(stored, secrets); ok {
		return source.Indent(text)
	}
	return nil
}

// ExportYAML is like Export, but returns YAML.
func ExportYAML(stored []byte, secrets bool) []byte {
	if !IsNative(stored) {
		return toast.ExportYAML(stored, secrets)
	}
	if text, ok := native.Export(stored, secrets); ok {
		return source.ToYAML(text)
	}
	return nil
}

// PrefersYAML reports whether a stored document is exported as YAML by default.
func PrefersYAML(stored []byte) bool { return IsNative(stored) || toast.CameAsYAML(stored) }

// Example is config.API.Example in the terms of the document's format.
func Example(doc *reader.Document) string {
	example := doc.API.Example()
	if doc.Native {
		return strings.Replace(example, ", unless "+config.PluginURIRewrite, ", unless rewrite", 1)
	}
	return example
}

// TitleOf returns the reader.Document.Title of a stored document.
func TitleOf(stored []byte) string {
	if IsNative(stored) {
		return native.TitleOf(stored)
	}
	return toast.TitleOf(stored)
}

// Rename returns a copy of a stored document with a new key and name and without its public URLs, for cloning
// an API. Its error is of type config.Problems, whose paths "$.key" and "$.name" refer to the clone request.
func Rename(stored []byte, key, name string) ([]byte, error) {
	if IsNative(stored) {
		return native.Rename(stored, key, name)
	}
	return toast.Rename(stored, key, name)
}
