package plugin

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

func TestKeylessCallers(t *testing.T) {
	user := &jwtauth.Token{Claims: map[string][]byte{"iss": []byte("idp"), "sub": []byte("kim")}}
	for want, state := range map[string]exchangeState{
		"":                   {},
		"consumer maps/acme": {Token: user, Consumer: &catalog.Consumer{Owner: "maps", ID: "acme"}},
		"subject idp kim":    {Token: user},
		"address 192.0.2.1":  {Token: &jwtauth.Token{}, Client: netip.MustParseAddr("192.0.2.1")},
	} {
		if got := (&Exchange{exchangeState: state}).keylessCaller(); string(got) != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	d := &config.API{Plugins: config.APIPlugins{UsageQuota: &config.UsageQuota{Limits: []config.Limit{{By: "key"}}}}}
	if kept := claimNames(d, newConsumers(&Env{}, d)); !slices.Equal(kept, []string{"iss", "sub"}) {
		t.Errorf("tokens keep the claims %v", kept)
	}
}
