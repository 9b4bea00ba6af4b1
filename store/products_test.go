package store

import (
	"crypto/sha256"
	"errors"
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// script applies commands to a machine in sequence.
type script struct {
	*testing.T
	m     *machine
	index uint64
}

func (a *script) do(c Command) error {
	a.Helper()
	a.index++
	c.Level = max(c.Level, Level6)
	if got, err := DecodeCommand(c.Append(nil)); err != nil {
		a.Fatalf("%+v: %v", got, err)
	}
	return a.m.Apply(a.index, 1, c.Append(nil)).(Result).Err
}

func (a *script) put(key string, offer *config.Offer) {
	a.Helper()
	put := catalog.Put(config.Draft{Key: key, Document: []byte("{}"), Offer: offer}, true)
	if err := a.do(Command{Kind: KindCatalog, Catalog: &put}); err != nil {
		a.Fatal(err)
	}
}

// consumer creates a consumer with an API key.
func (a *script) consumer(c catalog.ConsumerCommand, key string) error {
	a.Helper()
	c.Op = catalog.PutConsumer
	if err := a.do(Command{Kind: KindConsumer, Consumer: c}); err != nil {
		return err
	}
	return a.do(Command{Kind: KindConsumer, Consumer: catalog.ConsumerCommand{
		Op: catalog.AddKey, Owner: c.Owner, ID: c.ID, Prefix: key, Digest: sha256.Sum256([]byte(key)),
	}})
}

// TestCaller checks that an API key grants access only to its consumer's API or its product's APIs, including
// after a restore.
func TestCaller(t *testing.T) {
	t.Parallel()
	m := newMachine(func(string, uint64) {}, nil)
	a := &script{T: t, m: m}
	s := &Store{machine: m}
	a.put("shop", nil)
	a.put("chat", nil)
	a.put("partners", &config.Offer{APIs: []string{"shop", "orders-*"}, Issuer: "https://login.example", Claim: "client_id"})
	a.put("staff", &config.Offer{APIs: []string{"*"}, Issuer: "https://login.example", Claim: "client_id"})
	labels := []catalog.Label{{Name: "organisation", Value: "Acme Inc."}}
	for _, c := range []struct {
		catalog.ConsumerCommand
		key  string
		want error
	}{
		{catalog.ConsumerCommand{Owner: "shop", ID: "kim"}, "k1", nil},
		{catalog.ConsumerCommand{Owner: "partners", ID: "kim@acme.example", Plan: "team", Labels: labels, Claim: "0oa1", Suspended: true}, "k2", nil},
		{catalog.ConsumerCommand{Owner: "partners", ID: "lee", Claim: "0oa1"}, "k3", catalog.ErrClaimTaken},
		{catalog.ConsumerCommand{Owner: "chat", ID: "lee"}, "k1", catalog.ErrKeyTaken},
		{catalog.ConsumerCommand{Owner: "staff", ID: "lee", Claim: "0oa1"}, "k4", nil},
	} {
		if err := a.consumer(c.ConsumerCommand, c.key); !errors.Is(err, c.want) {
			t.Errorf("%s of %s: %v, want %v", c.ID, c.Owner, err, c.want)
		}
	}
	check := func() {
		t.Helper()
		for _, c := range []struct {
			domain, key, want string
			access            catalog.KeyAccess
		}{
			{"shop", "k1", "kim", catalog.KeyAllowed},
			{"chat", "k1", "", catalog.KeyUnknown},
			{"shop", "k2", "kim@acme.example", catalog.KeyAllowed},
			{"orders-eu", "k2", "kim@acme.example", catalog.KeyAllowed},
			{"chat", "k2", "kim@acme.example", catalog.KeyElsewhere},
			{"chat", "k4", "lee", catalog.KeyAllowed},
			{"shop", "k9", "", catalog.KeyUnknown},
		} {
			got, access := s.Caller(c.domain, sha256.Sum256([]byte(c.key)))
			if access != c.access || (got == nil) != (c.want == "") || got != nil && got.ID != c.want {
				t.Errorf("%s at %s is of %+v, %d; want %q, %d", c.key, c.domain, got, access, c.want, c.access)
			}
		}
		kim, _ := s.Caller("shop", sha256.Sum256([]byte("k2")))
		if kim == nil || kim.Plan != "team" || kim.Label("organisation") != "Acme Inc." || !kim.Suspended || kim.Claim != "0oa1" {
			t.Errorf("kim is %+v", kim)
		}
		for _, c := range []struct {
			domain, issuer, claim, value, want string
		}{
			{"shop", "https://login.example", "client_id", "0oa1", "partners"}, // both include the API
			{"chat", "https://login.example", "client_id", "0oa1", "staff"},
			{"chat", "https://login.example", "sub", "0oa1", ""},
			{"chat", "https://other.example", "client_id", "0oa1", ""},
			{"chat", "https://login.example", "client_id", "", ""},
		} {
			got, _ := s.CallerByClaim(c.domain, c.issuer, c.claim, c.value)
			if (got == nil) != (c.want == "") || got != nil && got.Owner != c.want {
				t.Errorf("%+v is %+v", c, got)
			}
		}
	}
	check()
	restored, err := decodeState(m.state.append(nil))
	if err != nil {
		t.Fatal(err)
	}
	m.state = restored
	m.callers.Store(restored.catalog.Callers())
	check()

	gone := catalog.Delete("partners")
	if err := a.do(Command{Kind: KindCatalog, Catalog: &gone}); err != nil {
		t.Fatal(err)
	}
	if c, access := s.Caller("shop", sha256.Sum256([]byte("k2"))); access != catalog.KeyUnknown {
		t.Errorf("a key of a deleted product is of %+v", c)
	}
	if err := a.consumer(catalog.ConsumerCommand{Owner: "chat", ID: "lee"}, "k2"); err != nil {
		t.Errorf("a key that is free again: %v", err)
	}
}

// TestProductKeys checks that a product and an API never replace each other.
func TestProductKeys(t *testing.T) {
	t.Parallel()
	a := &script{T: t, m: newMachine(func(string, uint64) {}, nil)}
	a.put("shop", nil)
	a.put("partners", &config.Offer{APIs: []string{"shop"}})
	for key, offer := range map[string]*config.Offer{"shop": {APIs: []string{"shop"}}, "partners": nil} {
		put := catalog.Put(config.Draft{Key: key, Document: []byte("{}"), Offer: offer}, true)
		if err := a.do(Command{Kind: KindCatalog, Catalog: &put}); !errors.Is(err, catalog.ErrOtherKind) {
			t.Errorf("%s: %v", key, err)
		}
	}
}

// TestProductsHaveLevel checks that products and the newer consumer fields need their feature level, because
// older members cannot read them.
func TestProductsHaveLevel(t *testing.T) {
	t.Parallel()
	put := catalog.Put(config.Draft{Key: "k", Document: []byte("{}"), Offer: &config.Offer{APIs: []string{"a"}}}, true)
	for _, c := range []Command{
		{Kind: KindCatalog, Catalog: &put},
		{Kind: KindConsumer, Consumer: catalog.ConsumerCommand{Op: catalog.PutConsumer, Owner: "k", ID: "c", Suspended: true}},
		{Kind: KindConsumer, Consumer: catalog.ConsumerCommand{Op: catalog.DeleteConsumer, Owner: "k", ID: "c@example.com"}},
	} {
		if got := c.MinLevel(); got != Level6 {
			t.Errorf("%+v needs rules %d", c, got)
		}
		for level, ok := range map[FeatureLevel]bool{Level5: false, Level6: true} {
			c.Level = level
			if _, err := DecodeCommand(c.Append(nil)); (err == nil) != ok {
				t.Errorf("by rules %d: %v", level, err)
			}
		}
	}
}

// TestOldSharedKeys checks that two APIs that have shared a key since before feature level 6 both keep working.
func TestOldSharedKeys(t *testing.T) {
	t.Parallel()
	m := newMachine(func(string, uint64) {}, nil)
	s, digest := &Store{machine: m}, sha256.Sum256([]byte("k"))
	apply := func(c Command, level FeatureLevel) error {
		c.Level = level
		return m.Apply(m.state.applied+1, 1, c.Append(nil)).(Result).Err
	}
	for _, domain := range []string{"a", "b", "c"} {
		put, level := catalog.Put(config.Draft{Key: domain, Document: []byte("{}")}, true), Level5
		if domain == "c" {
			level = Level6
		}
		if err := apply(Command{Kind: KindCatalog, Catalog: &put}, level); err != nil {
			t.Fatal(err)
		}
		c := catalog.ConsumerCommand{Op: catalog.PutConsumer, Owner: domain, ID: domain}
		if err := apply(Command{Kind: KindConsumer, Consumer: c}, level); err != nil {
			t.Fatal(err)
		}
		c = catalog.ConsumerCommand{Op: catalog.AddKey, Owner: domain, ID: domain, Prefix: "k", Digest: digest}
		if err := apply(Command{Kind: KindConsumer, Consumer: c}, level); (err == nil) != (level == Level5) {
			t.Errorf("%s by rules %d: %v", domain, level, err)
		}
	}
	has := func(want string) {
		t.Helper()
		got := ""
		for _, domain := range []string{"a", "b", "c"} {
			if c, access := s.Caller(domain, digest); access == catalog.KeyAllowed {
				got += c.ID
			}
		}
		if got != want {
			t.Errorf("the key is of %q, want %q", got, want)
		}
	}
	has("ab")
	for i, domain := range []string{"a", "b"} {
		c := catalog.ConsumerCommand{Op: catalog.DeleteKey, Owner: domain, ID: domain, Prefix: "k"}
		if err := apply(Command{Kind: KindConsumer, Consumer: c}, Level6); err != nil {
			t.Fatal(err)
		}
		has([]string{"b", ""}[i])
	}
}
