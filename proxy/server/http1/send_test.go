package http1

import (
	"testing"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/proxy/header"
)

// TestFieldsAreKept: the gateway does not start if its responses would lose header fields.
func TestFieldsAreKept(t *testing.T) {
	if err := checkFields(setFields); err != nil {
		t.Error(err)
	}
	for name, set := range map[string]func(*fasthttp.ResponseHeader, header.List, []byte) []byte{
		"the field is not found": func(*fasthttp.ResponseHeader, header.List, []byte) []byte { panic(errFields) },
		"the field is a copy": func(h *fasthttp.ResponseHeader, fields header.List, lines []byte) []byte {
			h.Set("X", "y")
			return lines
		},
		"names are spelled anew": func(h *fasthttp.ResponseHeader, fields header.List, lines []byte) []byte {
			for _, f := range fields {
				h.SetBytesKV(f.Name, f.Value)
			}
			return lines
		},
	} {
		if checkFields(set) == nil {
			t.Errorf("%s: nobody notices", name)
		}
	}
}
