package proxy

import (
	"flag"
	"testing"

	"github.com/tollgate/tollgate/store/config/convert"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

var serveConverted = flag.Bool("converted", false, "serve the native conversions of the tests' TOAST documents")

// parseTOAST parses a test's document, and checks that it can be converted to the native format. With
// -converted it returns the conversion, so that the test shows whether the responses stay the same.
func parseTOAST(t testing.TB, text []byte, opts reader.Options) (*reader.Document, error) {
	t.Helper()
	doc, err := formats.Parse(text, opts)
	if err != nil || doc.Native {
		return doc, err
	}
	converted, err := convert.Document(doc)
	if err != nil {
		return nil, err
	}
	if *serveConverted {
		converted.API.IsNative = false // the tests compare whole responses, to which native APIs add a few fields
		return converted, nil
	}
	return doc, nil
}
