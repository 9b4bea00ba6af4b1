package plugin

import (
	"net/netip"
	"testing"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
)

func aclOf(t testing.TB, permit bool, ips ...string) *ipacl {
	t.Helper()
	d := &config.API{}
	d.Plugins.IPACL = &config.IPACL{Allow: permit}
	for _, ip := range ips {
		d.Plugins.IPACL.IPList = append(d.Plugins.IPACL.IPList, config.IPIn{IP: ip})
	}
	s, err := buildIPACL(d)
	if err != nil {
		t.Fatal(err)
	}
	return s.(*ipacl)
}

// TestIPACL checks which addresses a list lets in.
func TestIPACL(t *testing.T) {
	for _, tc := range []struct {
		list, in, out []string
	}{
		{[]string{"192.0.2.1"}, []string{"192.0.2.1"}, []string{"192.0.2.0", "192.0.2.2", "::1"}},
		{[]string{"192.0.2.77/24"}, []string{"192.0.2.0", "192.0.2.255"}, []string{"192.0.1.255", "192.0.3.0"}},
		{[]string{"10.0.0.0/8", "10.1.0.0/16", "10.2.0.0/16", "10.2.3.4"}, []string{"10.0.0.0", "10.1.2.3", "10.3.0.0", "10.255.255.255"}, []string{"9.255.255.255", "11.0.0.0"}},
		{[]string{"10.0.0.1", "10.0.0.0/31", "10.0.0.3"}, []string{"10.0.0.0", "10.0.0.1", "10.0.0.3"}, []string{"10.0.0.2", "10.0.0.4"}},
		{[]string{"0.0.0.0/0"}, []string{"0.0.0.0", "255.255.255.255"}, []string{"::", "2001:db8::1"}},
		{[]string{"::/0"}, []string{"::", "ffff::"}, []string{"192.0.2.1"}},
		{[]string{"2001:db8::/32", "::1"}, []string{"2001:db8:ffff::1", "::1"}, []string{"2001:db9::", "::2", "127.0.0.1"}},
		{[]string{"::ffff:192.0.2.1", "::ffff:10.0.0.0/104"}, []string{"192.0.2.1", "10.9.9.9"}, []string{"192.0.2.2", "11.0.0.0"}},
		{nil, nil, []string{"192.0.2.1", "::1"}},
	} {
		for _, permit := range []bool{true, false} {
			acl := aclOf(t, permit, tc.list...)
			check := func(address string, listed bool) {
				t.Helper()
				want := error(nil)
				if listed != permit {
					want = apierror.AddressNotAllowed
				}
				c := &Exchange{exchangeState: exchangeState{Client: netip.MustParseAddr(address)}}
				if responded, err := acl.Serve(c); responded || err != want {
					t.Errorf("%q permit=%v: %s: %v, want %v", tc.list, permit, address, err, want)
				}
				if f := acl.Explain(c); f.Ends() != (want != nil) {
					t.Errorf("%q permit=%v: %s: explained as %+v", tc.list, permit, address, f)
				}
			}
			for _, a := range tc.in {
				check(a, true)
			}
			for _, a := range tc.out {
				check(a, false)
			}
			if _, err := acl.Serve(&Exchange{}); err != apierror.AddressNotAllowed {
				t.Errorf("%q permit=%v: an unknown address got in", tc.list, permit)
			}
		}
	}
	for _, bad := range []string{"", "x", "192.0.2.1/33", "fe80::1%eth0", "::ffff:10.0.0.0/95"} {
		d := &config.API{Plugins: config.APIPlugins{IPACL: &config.IPACL{IPList: []config.IPIn{{IP: bad}}}}}
		if _, err := buildIPACL(d); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}

func TestUnknownAlternativesReject(t *testing.T) {
	for _, needs := range []config.Credentials{0, config.WithSignature, 1 << 7} {
		a := newAccess(&config.API{}, &config.Access{Ways: []config.Way{{Needs: needs}}}, nil, nil)
		if _, err := a.Serve(&Exchange{}); err == nil {
			t.Errorf("an alternative that needs %08b admits a request without credentials", needs)
		}
	}
}
