package catalog

import (
	"crypto/sha256"
	"testing"

	"github.com/tollgate/tollgate/store/config"
)

func TestExclusiveProducts(t *testing.T) {
	s := NewState()
	product := func(key string, exclusive, deploy bool, apis ...string) Command {
		return Put(config.Draft{Key: key, Document: []byte("{}"), Offer: &config.Offer{APIs: apis, Exclusive: exclusive}}, deploy)
	}
	for _, c := range []Command{Put(config.Draft{Key: "shop", Document: []byte("{}")}, true), product("p", false, true, "shop")} {
		if _, err := s.Apply(c, 1); err != nil {
			t.Fatal(err)
		}
	}
	own, sold := sha256.Sum256([]byte("own")), sha256.Sum256([]byte("sold"))
	for domain, key := range map[string][sha256.Size]byte{"shop": own, "p": sold} {
		for _, c := range []ConsumerCommand{{Op: PutConsumer}, {Op: AddKey, Prefix: "k", Digest: key}} {
			c.Owner, c.ID = domain, "kim"
			if err := s.ApplyConsumer(c, 1, false); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, step := range []struct {
		what    string
		command Command
		want    KeyAccess
	}{
		{"a draft", product("q", true, false, "shop"), KeyAllowed},
		{"other APIs", product("q", true, true, "chat", "x*"), KeyAllowed},
		{"a pattern", product("q", true, true, "s*"), KeyExcluded},
		{"a name", product("q", true, true, "shop"), KeyExcluded},
		{"a second product", product("p", true, true, "shop"), KeyExcluded},
		{"deleting the first", Delete("q"), KeyExcluded},
		{"opening the second", product("p", false, true, "shop"), KeyAllowed},
	} {
		if _, err := s.Apply(step.command, 1); err != nil {
			t.Fatal(err)
		}
		restored, err := DecodeState(s.Append(nil))
		if err != nil {
			t.Fatal(err)
		}
		_, ownAccess := s.Callers().ByKey("shop", own)
		_, soldAccess := s.Callers().ByKey("shop", sold)
		if ownAccess != step.want || soldAccess != KeyAllowed {
			t.Errorf("after %s, the API's key has access %d and the product's %d", step.what, ownAccess, soldAccess)
		}
		if restored.Callers().exclusive.has("shop") != (step.want == KeyExcluded) {
			t.Errorf("after %s, a snapshot disagrees", step.what)
		}
	}
}
