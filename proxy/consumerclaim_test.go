package proxy

import (
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// A token identifies a consumer only at the APIs of that consumer's product, and its claim may be a list of one.
func TestConsumerClaim(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startPartners(t, &asked{verdict: quota.Verdict{Admitted: true}, by: quota.ByConsumer}, up.url(), func(c *Config) {
		m := c.Keys.(members)
		m.list = append(m.list, &catalog.Consumer{Domain: "unrelated", ID: "other", Claim: "0oa3"})
		m.apis["unrelated"] = []string{"solo"}
		c.Keys = m
	})
	listToken := func(clients ...string) string {
		token, err := jwtauth.Issue("s", "idp", time.Hour, time.Now(), map[string]any{"client_id": clients})
		if err != nil {
			t.Fatal(err)
		}
		return "Authorization: Bearer " + token + "\r\n"
	}
	for _, c := range []struct {
		name, path, token string
		code              int
		identified        bool
	}{
		{"unrelated product", "/tokens", tokenOf(t, "idp", "0oa3"), 0, false},
		{"unrelated product, key required", "/both", tokenOf(t, "idp", "0oa3"), 40100, false},
		{"list of one", "/both", listToken("0oa1"), 0, true},
		{"list of one, suspended", "/tokens", listToken("0oa2"), 40304, false},
		{"list of two", "/both", listToken("0oa1", "0oa3"), 40100, false},
	} {
		code := ask(t, g.addr, withFields(c.path+"/x", c.token)).code()
		if identified := strings.Contains(strings.Join(up.requests(), ""), "X-Consumer-Id"); code != c.code || identified != c.identified {
			t.Errorf("%s: code %d, identified %v; want %d, %v", c.name, code, identified, c.code, c.identified)
		}
	}
}
