package console

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
)

// TestRoles checks that each role is offered exactly the actions that it has, and that a scoped token can open every
// page that it is offered without a failed request or another team's name.
func TestRoles(t *testing.T) {
	b := open(t)
	tokenOf := func(grant string) string { return grant + strings.Repeat("-", 32) }
	var file strings.Builder
	for _, grant := range []string{"admin", "read", "support", "deploy", "support:shop", "admin:shop"} {
		file.WriteString(grant + " kim " + tokenOf(grant) + "\n")
	}
	tokens := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokens, []byte(file.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	c := nodetest.Start(t, 1, steady, func(cfg *nodetest.Config) { cfg.AdminTokenFile = tokens })
	base := c.Nodes[0].AdminURL()
	client := api.Client{URL: base, Token: tokenOf("admin"), HTTP: http.DefaultClient}
	for _, document := range []string{shop("old", 10), shop("new", 10), signed} {
		if _, err := client.Deploy(t.Context(), []byte(document)); err != nil {
			t.Fatal(err)
		}
	}
	if err := client.Call(t.Context(), "PUT", api.ConsumerPath("shop", "acme"), struct{}{}, nil); err != nil {
		t.Fatal(err)
	}
	calls(t, c, "/shop/orders/7", 1)
	b.expected = []string{"401 (Unauthorized)"}
	b.goes(base + "/console/")

	// Each action is looked for once its page shows the text in loaded.
	actions := []struct{ page, loaded, action, role string }{
		{"domains", "Public URLs", "Import an API", "deploy"},
		{"domains/shop/history", "Revision 2 is live", "Make it live", "deploy"},
		{"domains/shop/consumers", "acme", "New consumer", "support"},
		{"domains/shop/consumers/acme", "Usage and rejections", "New key expires", "support"},
		{"domains/shop/quotas", "Revision 2 is live", "Reset…", "support"},
		{"domains/shop/endpoints", "Live routes", "Delete…", "admin"},
	}
	visit := func(page, loaded string) string {
		b.visit(page, loaded)
		return b.text()
	}
	for grant, has := range map[string][]string{
		"read": nil, "support": {"support"}, "deploy": {"deploy"}, "support:shop": {"support"}, "admin:shop": {"support", "deploy", "admin"},
	} {
		b.sees("Enter a token from")
		b.enter("Token", tokenOf(grant))
		b.run(pressEnter)
		b.sees("kim, " + strings.Replace(grant, ":", " for ", 1))
		scoped := strings.Contains(grant, ":")
		var seen strings.Builder
		for _, a := range actions {
			text := visit(a.page, a.loaded)
			if offered := strings.Contains(text, a.action); offered != slices.Contains(has, a.role) {
				t.Errorf("%s is offered %q: %t\n%s", grant, a.action, offered, text)
			}
			seen.WriteString(text)
		}
		seen.WriteString(visit("customers", "1 customer") + visit("usage", "Download CSV") + visit("domains/shop", "Live file") + visit("audit", "saved a draft") + visit("overview", "APIs with problems are listed first"))
		for _, text := range []string{"signed", "Cluster", "The cluster"} {
			if strings.Contains(seen.String(), text) == scoped {
				t.Errorf("%s sees %q: %t", grant, text, !scoped)
			}
		}
		b.press("Sign out")
	}
	b.sound(host(base))
}
