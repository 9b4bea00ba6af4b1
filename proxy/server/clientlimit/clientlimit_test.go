package clientlimit

import (
	"net/netip"
	"testing"
)

// TestClientKey: who has one address of IPv6 has a /64.
func TestClientKey(t *testing.T) {
	for ip, want := range map[string]string{
		"192.0.2.1": "192.0.2.1", "2001:db8::1": "2001:db8::", "2001:db8:0:0:ffff::1": "2001:db8::", "2001:db8:0:1::1": "2001:db8:0:1::",
	} {
		if got := clientKey(netip.MustParseAddr(ip)); got.String() != want {
			t.Errorf("%s counts as %s, want %s", ip, got, want)
		}
	}
	var none netip.Addr
	if clientKey(none).IsValid() {
		t.Error("an unknown address became one")
	}
}
