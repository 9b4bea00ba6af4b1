package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
)

// Response is a response from a node's admin or client port.
type Response struct {
	Status int
	Header http.Header
	Body   string
	// Code and Message are set for a gateway error.
	Code    int
	Message string
	Errors  []struct{ Path, Message string }
}

func (r Response) String() string { return fmt.Sprintf("%d %s", r.Status, r.Body) }

// Says reports whether the message or a problem contains text.
func (r Response) Says(text string) bool {
	if strings.Contains(r.Message, text) {
		return true
	}
	for _, e := range r.Errors {
		if strings.Contains(e.Path+": "+e.Message, text) {
			return true
		}
	}
	return false
}

// Into decodes the body.
func (r Response) Into(t *testing.T, v any) {
	t.Helper()
	if err := json.Unmarshal([]byte(r.Body), v); err != nil || r.Status != http.StatusOK {
		t.Fatalf("%v: %v", r, err)
	}
}

// Decode returns the JSON body of a successful response.
func Decode[T any](t *testing.T, r Response) (v T) {
	t.Helper()
	if r.Status != http.StatusOK {
		t.Fatalf("%v", r)
	}
	if err := json.Unmarshal([]byte(r.Body), &v); err != nil {
		t.Fatalf("%v: %v", err, r)
	}
	return v
}

var toastNames = regexp.MustCompile(`toastcloud|[A-Z]{3,}_[A-Z]{3,}|usageQuota|resetTime|publicUrls"?:? |\b(domain|endpoint|plugin)('s|s)?[ .,;]`)

// WantStatus checks the status of a response.
func (r Response) WantStatus(t *testing.T, status int) {
	t.Helper()
	if r.Status != status {
		t.Fatalf("%v, want %d", r, status)
	}
}

// WantBody checks that a request has succeeded, and that the body has these texts.
func (r Response) WantBody(t *testing.T, texts ...string) {
	t.Helper()
	r.WantStatus(t, 200)
	for _, text := range texts {
		if !strings.Contains(r.Body, text) {
			t.Errorf("%q is missing in %v", text, r)
		}
	}
}

// WantNative checks that a response has the given status and texts, and no TOAST names.
func (r Response) WantNative(t *testing.T, status int, texts ...string) {
	t.Helper()
	r.WantStatus(t, status)
	for _, text := range texts {
		if !strings.Contains(r.Body, text) {
			t.Errorf("%q is missing in %v", text, r)
		}
	}

	body := regexp.MustCompile(`"plugins":\[.*?\]`).ReplaceAllString(r.Body, "")
	if name := toastNames.FindString(body); name != "" {
		t.Errorf("the TOAST name %q is in %v", name, r)
	}
}
