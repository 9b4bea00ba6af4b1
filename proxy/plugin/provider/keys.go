package provider

import (
	"bytes"
	"net/http"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin/content"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
)

// Providers sometimes echo the key that they were sent. This file keeps it from reaching a customer.

// Keys lists the values in a provider's requestHeaders that customers must never see.
type Keys [][]byte

const (
	// shortestKey keeps ordinary words from counting as keys.
	shortestKey = 6
	// opaqueLength is the length from which a value counts as a key even if its header's name doesn't suggest one.
	opaqueLength = 16
)

// NewKeys finds the keys in a provider's requestHeaders.
func NewKeys(headers map[string]string) (keys Keys) {
	for name, value := range headers {
		key := value[strings.LastIndexByte(value, ' ')+1:] // without a scheme such as Bearer
		isFeatureList := strings.HasSuffix(strings.ToLower(name), "-beta")
		isOpaque := len(key) >= opaqueLength && !strings.Contains(key, "/") && !isFeatureList
		isCredential := header.SuggestsCredential(name) && value != config.SecretPlaceholder
		if len(key) >= shortestKey && (isOpaque || isCredential) {
			keys = append(keys, []byte(key))
			if strings.Contains(key, "/") { // as some JSON encoders write it
				keys = append(keys, []byte(strings.ReplaceAll(key, "/", `\/`)))
			}
		}
	}
	return keys
}

func (k Keys) occurIn(text []byte) bool {
	return slices.ContainsFunc(k, func(key []byte) bool { return bytes.Contains(text, key) })
}

// RemoveFrom drops the headers of a response that echo a key, and masks the keys in a buffered body or an event stream that
// reports an error. Some providers do that with HTTP 200.
func (k Keys) RemoveFrom(r *upstream.Response) {
	echoes := func(f header.Field) bool { return k.occurIn(f.Value) }
	r.Fields = slices.DeleteFunc(r.Fields, echoes)
	r.Trailers = slices.DeleteFunc(r.Trailers, echoes)
	if k.occurIn(r.Phrase) {
		r.Phrase = nil
	}

	body := r.Body
	if r.Held != nil {
		body = r.Held.Bytes()
	}
	switch {
	case len(k) == 0, content.IsEncoded(r.Fields):
	case r.Coming != nil && content.IsEventStream(r.Fields):
		r.Coming.Through(&keyFilter{keys: k})
	case r.Status >= http.StatusMultipleChoices || bytes.Contains(body, quotedError):
		k.mask(body)
	}
}

var quotedError = []byte(`"error"`)

// mask overwrites the keys in text with asterisks.
func (k Keys) mask(text []byte) {
	for _, key := range k {
		for rest := text; ; {
			at := bytes.Index(rest, key)
			if at < 0 {
				break
			}
			copy(rest[at:], bytes.Repeat([]byte("*"), len(key)))
			rest = rest[at+len(key):]
		}
	}
}

// keyFilter implements upstream.Filter. It holds back only bytes that could be the start of a key, which the end of an
// event never is.
type keyFilter struct {
	keys Keys
	// buffer ends with the bytes that are held back, which begin at sent.
	buffer []byte
	sent   int
}

// Pass implements upstream.Filter.
func (f *keyFilter) Pass(p []byte) []byte {
	f.buffer = append(append(f.buffer[:0], f.buffer[f.sent:]...), p...)
	f.keys.mask(f.buffer)

	f.sent = len(f.buffer)
	for _, key := range f.keys {
		for at := max(len(f.buffer)-len(key), 0); at < f.sent; at++ {
			if bytes.HasPrefix(key, f.buffer[at:]) {
				f.sent = at
			}
		}
	}
	return f.buffer[:f.sent]
}

// Rest implements upstream.Filter.
func (f *keyFilter) Rest() []byte { return f.buffer[f.sent:] }
