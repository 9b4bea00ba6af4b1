package console

import (
	"net/http"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/node/vault"
)

// TestSecrets finds a secret's name and restriction, but not its value.
func TestSecrets(t *testing.T) {
	b := open(t)
	c := nodetest.Start(t, 1, func(c *nodetest.Config) { c.SecretKeys = &vault.Memory{} })
	base := c.Nodes[0].AdminURL()
	b.goes(base + "/console/#/secrets")
	b.sees("There are no secrets.")
	admin := &api.Client{URL: base, HTTP: &http.Client{}}
	if _, err := admin.PutSecret(t.Context(), "openai", api.SecretChange{Value: "sk-hidden", APIs: []string{"chat*"}}); err != nil {
		t.Fatal(err)
	}
	c.Deploy(`{"apis":{"chat-eu":{"backend":"http://127.0.0.1:1","requestHeaders":{"A":"${secret:openai}"}}}}`)
	b.press("Audit")
	b.sees("stored a secret")
	b.press("openai")
	b.sees("chat*")
	b.sees("chat-eu")
	if strings.Contains(eval[string](b, "document.body.outerHTML"), "sk-hidden") {
		t.Error("the page contains the value")
	}
	b.each("secrets")
	b.sound(host(base))
}
