// Package formats reads and exports configuration in whichever format it is written: the native format or the
// TOAST format. Code outside of store/config uses this package, and so doesn't depend on either reader.
package formats

import (
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/toast"
)

// Parse reads one API, product or rate limit configuration, in JSON or YAML. Its error is of type
// config.Problems and lists every problem with its JSON path, in document order.
func Parse(raw []byte, opts reader.Options) (*reader.Document, error) { return toast.Parse(raw, opts) }

// Export returns a stored document as indented JSON. Secrets are replaced with config.SecretPlaceholder unless
// the secrets argument is true. Export returns nil if the input is not a stored document.
func Export(stored []byte, secrets bool) []byte { return toast.Export(stored, secrets) }

// ExportYAML is like Export, but returns YAML.
func ExportYAML(stored []byte, secrets bool) []byte { return toast.ExportYAML(stored, secrets) }

// PrefersYAML reports whether a stored document is exported as YAML by default.
func PrefersYAML(stored []byte) bool { return toast.CameAsYAML(stored) }

// TitleOf returns the reader.Document.Title of a stored document.
func TitleOf(stored []byte) string { return toast.TitleOf(stored) }

// Rename returns a copy of a stored document with a new key and name and without its public URLs, for cloning
// an API. Its error is of type config.Problems, whose paths "$.key" and "$.name" refer to the clone request.
func Rename(stored []byte, key, name string) ([]byte, error) { return toast.Rename(stored, key, name) }
