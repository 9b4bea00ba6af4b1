package catalog

import (
	"crypto/sha256"
	"testing"

	"github.com/tollgate/tollgate/store/config"
)

// Before feature level 6, several APIs could have the same key. Each API must keep recognizing its own consumer when
// some of them move to products, regardless of the order in which the index learned about the owners.
func TestSharedKeyAfterMove(t *testing.T) {
	key := sha256.Sum256([]byte("shared"))
	for _, order := range [][]string{{"shop", "chat", "books"}, {"books", "chat", "shop"}} {
		s := NewState()
		apply := func(c Command) {
			t.Helper()
			if _, err := s.Apply(c, 1); err != nil {
				t.Fatal(err)
			}
		}
		for _, d := range []config.Draft{{Key: "shop"}, {Key: "chat"}, {Key: "books"}, {Key: "p", Offer: &config.Offer{APIs: []string{"shop", "chat"}}}} {
			d.Document = []byte("{}")
			apply(Put(d, true))
		}
		for _, api := range order {
			for _, c := range []ConsumerCommand{{Op: PutConsumer}, {Op: AddKey, Prefix: "sh", Digest: key}} {
				c.Domain, c.ID = api, api+"-user"
				if err := s.ApplyConsumer(c, 1, false); err != nil {
					t.Fatal(err)
				}
			}
		}
		for _, moved := range []string{"shop", "chat"} {
			apply(Move(moved, "p"))
			for _, api := range order {
				if who, access := s.Callers().ByKey(api, key); access != KeyAllowed || who.ID != api+"-user" {
					t.Errorf("%v, after moving %s: at %s the key belongs to %+v with access %d", order, moved, api, who, access)
				}
			}
			if _, access := s.Callers().ByKey("other", key); access != KeyElsewhere {
				t.Errorf("%v: access %d at an API outside the product", order, access)
			}
		}
		for domain, id := range map[string]string{"books": "books-user", "p": "chat-user"} {
			if _, _, faults := s.PlanConsumerImport(domain, []ConsumerImport{{ID: id, Keys: [][sha256.Size]byte{key}}}); faults != nil {
				t.Errorf("%v: importing the key that %s already has: %v", order, id, faults[0].Err)
			}
		}
	}
}
