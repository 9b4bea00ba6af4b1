package plugin

import (
	"bytes"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
)

// Providers sometimes echo the key that they were sent. This file keeps it from reaching a customer.

// providerKeys lists the values in a provider's requestHeaders that customers must never see.
type providerKeys [][]byte

const (
	// shortestKey keeps ordinary words from counting as keys.
	shortestKey = 6
	// opaqueLength is the length from which a value counts as a key even if its header's name doesn't suggest one.
	opaqueLength = 16
)

func newProviderKeys(headers map[string]string) (keys providerKeys) {
	for name, value := range headers {
		key := value[strings.LastIndexByte(value, ' ')+1:] // without a scheme such as Bearer
		isOpaque := len(key) >= opaqueLength && !strings.Contains(key, "/") && !strings.HasSuffix(strings.ToLower(name), "-beta")
		if len(key) >= shortestKey && (isOpaque || Shown(name, value) != value) {
			keys = append(keys, []byte(key))
			if strings.Contains(key, "/") { // as some JSON encoders write it
				keys = append(keys, []byte(strings.ReplaceAll(key, "/", `\/`)))
			}
		}
	}
	return keys
}

func (k providerKeys) occurIn(text []byte) bool {
	return slices.ContainsFunc(k, func(key []byte) bool { return bytes.Contains(text, key) })
}

// removeFrom drops the headers of a response that echo a key, and masks the keys in a buffered body or an event stream that
// reports an error. Some providers do that with HTTP 200.
func (k providerKeys) removeFrom(r *upstream.Response) {
	echoes := func(f header.Field) bool { return k.occurIn(f.Value) }
	r.Fields, r.Trailers = slices.DeleteFunc(r.Fields, echoes), slices.DeleteFunc(r.Trailers, echoes)
	if k.occurIn(r.Phrase) {
		r.Phrase = nil
	}
	body := r.Body
	if r.Held != nil {
		body = r.Held.Bytes()
	}
	switch {
	case len(k) == 0, isEncoded(r.Fields):
	case r.Coming != nil && isEvents(r.Fields):
		r.Coming.Through(&keyFilter{keys: k})
	case r.Status >= http.StatusMultipleChoices || bytes.Contains(body, quotedError):
		k.mask(body)
	}
}

var quotedError = []byte(`"error"`)

// mask overwrites the keys in text with asterisks.
func (k providerKeys) mask(text []byte) {
	for _, key := range k {
		for rest := text; ; {
			at := bytes.Index(rest, key)
			if at < 0 {
				break
			}
			rest = rest[at+copy(rest[at:], bytes.Repeat([]byte("*"), len(key))):]
		}
	}
}

// keyFilter implements upstream.Filter. It holds back only bytes that could be the start of a key, which the end of an event never is.
type keyFilter struct {
	keys providerKeys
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

// soleProvider is the step for a plain backend that is a model provider by all signs: the route sends it a key, and charges by the
// tokens in its responses. Apart from what could leak or break, everything passes as with any other backend.
type soleProvider struct {
	*httpProxy
	keys providerKeys
}

// soleProviderKeys returns nil unless an endpoint needs a soleProvider.
func soleProviderKeys(d *config.API, e *config.Endpoint) providerKeys {
	cost, headers := e.Plugins.UsageCost, e.Plugins.Header
	if !d.IsNative || cost == nil || headers == nil || !slices.ContainsFunc(cost.SettleFrom, func(s config.Settlement) bool {
		return strings.Contains(strings.ToLower(strings.Join(s.At, " ")), "token")
	}) {
		return nil
	}
	return newProviderKeys(headers.RequestHeaders)
}

var shouldRetry = []byte("X-Should-Retry")

func (p soleProvider) Serve(c *Exchange) (responded bool, err error) {
	suitProvider(&c.Upstream)
	if _, err := p.httpProxy.Serve(c); err != nil {
		return false, err
	}
	a := &c.Response
	if a.Status >= http.StatusBadRequest {
		readError(a, p.keys)
	}
	if isOverloaded(a.Status) && requestedWait(a.Fields, time.Now()) > time.Minute {
		a.Set(shouldRetry, []byte("false"))
	}
	p.keys.removeFrom(a)
	return true, nil
}
