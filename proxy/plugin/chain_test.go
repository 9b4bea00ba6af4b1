package plugin

import (
	"slices"
	"strings"
	"testing"
)

// TestOrder: every plugin has its place, in the order of the TOAST gateway. Chain relies on CORS
// being first and HTTP_PROXY last.
func TestOrder(t *testing.T) {
	var names []string
	for _, p := range order {
		names = append(names, p.plugins...)
		if p.api == nil && p.endpoint == nil {
			t.Errorf("%q builds nothing", p.plugins)
		}
	}
	want := strings.Fields("CORS IPACL MAINTENANCE USAGE_QUOTA ENDPOINT_USAGE_QUOTA API_KEY HMAC JWT USAGE_QUOTA ENDPOINT_USAGE_QUOTA FORWARD_AUTH PRE_API VALIDATE URI_REWRITE HEADER MOCK CONCURRENCY HTTP_PROXY")
	if !slices.Equal(names, want) {
		t.Errorf("%q, want %q", names, want)
	}
}
