package config

import (
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// A string in an API refers to a secret by holding its name between two secretMarks. No other string can contain
// that byte, because it is invalid in UTF-8, which the readers insist on. References therefore survive the merging
// of an API's settings into its routes, and need no escaping.
const secretMark = "\xff"

const (
	// SecretNamePattern is a regular expression for a secret's name, and WantSecretName describes it in messages.
	SecretNamePattern = `[A-Za-z0-9_][A-Za-z0-9._-]{0,63}`
	WantSecretName    = "1 to 64 letters, digits and ._-, not beginning with . or -"
	// MaxSecretValueBytes limits a secret's value. It leaves room for a private key in PEM.
	MaxSecretValueBytes = 16 << 10
	// MaxHeaderValueBytes limits a configured header value, and MaxSigningKeyBytes limits a secretKey.
	MaxHeaderValueBytes = 8192
	MaxSigningKeyBytes  = 4096
)

var secretName = regexp.MustCompile(`^` + SecretNamePattern + `$`)

// IsSecretName reports whether a secret can have this name.
func IsSecretName(name string) bool { return secretName.MatchString(name) }

// SecretReference returns the string that stands for a secret in an API, until WithSecrets replaces it.
func SecretReference(name string) string { return secretMark + name + secretMark }

// SecretsIn returns the names of the secrets that a string of an API refers to.
func SecretsIn(text string) (names []string) {
	for i, part := range strings.Split(text, secretMark) {
		if i%2 == 1 {
			names = append(names, part)
		}
	}
	return names
}

// CheckSecretValue returns an error unless the value could be used as a header value, a signing key or a private
// key. The error reveals nothing about the value.
func CheckSecretValue(value string) error {
	switch {
	case strings.TrimSpace(value) == "":
		return errors.New("is empty")
	case len(value) > MaxSecretValueBytes:
		return fmt.Errorf("is longer than %d bytes", MaxSecretValueBytes)
	case strings.ContainsRune(value, utf8.RuneError):
		return errors.New("is not text in UTF-8")
	case strings.ContainsFunc(value, isControl):
		if block, _ := pem.Decode([]byte(value)); block == nil {
			return errors.New("contains a line break or another control character, which is not valid in a header: " +
				"must be one line of text, or a private key in PEM")
		}
	}
	return nil
}

func isControl(r rune) bool { return (r < ' ' && r != '\t') || r == 0x7f }

// SecretError says why an API cannot use a secret. It reveals nothing about the value.
type SecretError struct {
	Name string
	// Reason completes the sentence "the secret NAME …".
	Reason string
}

func (e *SecretError) Error() string { return fmt.Sprintf("the secret %q %s", e.Name, e.Reason) }

// WithSecrets returns the API with its references replaced by the given values. It doesn't modify the receiver, and
// returns the receiver itself if there are no references.
//
// The error, a *SecretError, means that a value is missing or doesn't suit its location. The returned API can then
// still be compiled, so that its URLs and error format apply, but it must not serve requests.
func (a *API) WithSecrets(values map[string]string) (*API, error) {
	if len(a.Secrets) == 0 {
		return a, nil
	}

	r := resolver{values: values, backends: map[*HTTPProxy]*HTTPProxy{}, headers: map[*Header]*Header{}}
	for _, name := range a.Secrets {
		if values[name] == "" {
			r.fail(name, "cannot be read")
		}
	}

	resolved := *a
	p := &resolved.Plugins
	if p.HMAC != nil {
		p.HMAC = new(*p.HMAC)
		p.HMAC.SecretKey = r.text(p.HMAC.SecretKey, MaxSigningKeyBytes, "secretKey")
	}
	if p.JWT != nil {
		p.JWT = new(*p.JWT)
		p.JWT.SecretKey = r.text(p.JWT.SecretKey, MaxSigningKeyBytes, "secretKey")
	}
	p.HTTPProxy = r.backend(p.HTTPProxy)

	resolved.Endpoints = slices.Clone(a.Endpoints)
	for i := range resolved.Endpoints {
		e := &resolved.Endpoints[i].Plugins
		e.HTTPProxy = r.backend(e.HTTPProxy)
		e.Header = r.header(e.Header)
	}
	return &resolved, r.err
}

// resolver copies the parts of an API that can refer to secrets, and inserts their values.
type resolver struct {
	values map[string]string
	// backends and headers map originals to their copies, because many endpoints can share one.
	backends map[*HTTPProxy]*HTTPProxy
	headers  map[*Header]*Header
	err      error // the first failure
}

func (r *resolver) fail(name, reason string) {
	if r.err == nil {
		r.err = &SecretError{Name: name, Reason: reason}
	}
}

// text resolves a string that may grow to the given number of bytes. After a failure, it returns its input.
func (r *resolver) text(text string, maxBytes int, what string) string {
	parts := strings.Split(text, secretMark)
	size := 0
	for i := range parts {
		if i%2 == 1 {
			parts[i] = r.values[parts[i]]
		}
		size += len(parts[i])
	}

	if len(parts) > 1 && size > maxBytes {
		r.fail(SecretsIn(text)[0], fmt.Sprintf("is too long for %s, which can have at most %d bytes", what, maxBytes))
	}
	if r.err != nil {
		return text
	}
	return strings.Join(parts, "")
}

func (r *resolver) headerValue(text string) string {
	for _, name := range SecretsIn(text) {
		if v := r.values[name]; strings.ContainsFunc(v, isControl) || strings.Trim(v, " \t") != v {
			r.fail(name, "is not valid in a header: must be one line of text, without spaces at either end")
		}
	}
	return r.text(text, MaxHeaderValueBytes, "a header value")
}

func (r *resolver) header(from *Header) *Header {
	if h, done := r.headers[from]; done || from == nil {
		return h
	}

	h := new(*from)
	h.RequestHeaders = maps.Clone(h.RequestHeaders)
	h.RequestEdits = maps.Clone(h.RequestEdits)
	for name, value := range h.RequestHeaders {
		h.RequestHeaders[name] = r.headerValue(value)
	}
	for name, edit := range h.RequestEdits {
		if edit.IfAbsent != nil {
			edit.IfAbsent = new(r.headerValue(*edit.IfAbsent))
		}
		if edit.IfPresent != nil {
			edit.IfPresent = new(r.headerValue(*edit.IfPresent))
		}
		h.RequestEdits[name] = edit
	}

	r.headers[from] = h
	return h
}

func (r *resolver) backend(from *HTTPProxy) *HTTPProxy {
	if b, done := r.backends[from]; done || from == nil {
		return b
	}

	b := new(*from)
	if c := from.ClientCertificate; c != nil && SecretsIn(c.Key) != nil {
		key := r.text(c.Key, MaxSecretValueBytes, "a private key")
		b.ClientCertificate = &ClientCertificate{Certificate: c.Certificate, Key: key}
		if _, err := b.ClientCertificate.Pair(); err != nil {
			r.fail(SecretsIn(c.Key)[0], err.Error())
			b.ClientCertificate = nil
			b.HealthCheck = nil // the checks would fail without the certificate
		}
	}

	b.Targets = slices.Clone(b.Targets)
	for i := range b.Targets {
		t := &b.Targets[i]
		t.RequestHeaders = maps.Clone(t.RequestHeaders)
		for name, value := range t.RequestHeaders {
			t.RequestHeaders[name] = r.headerValue(value)
		}
	}

	r.backends[from] = b
	return b
}

// HasSecret reports whether the value of a request header can come from a secret. The receiver may be nil.
func (h *Header) HasSecret(name string) bool {
	if h == nil {
		return false
	}
	edit := h.RequestEdits[name]
	hasMark := func(value *string) bool { return value != nil && strings.Contains(*value, secretMark) }
	return strings.Contains(h.RequestHeaders[name], secretMark) || hasMark(edit.IfAbsent) || hasMark(edit.IfPresent)
}
