package catalog

import (
	"errors"
	"fmt"
	"testing"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// TestExceptedLimitsAreNotCounted checks the bound on limits per request, and that large lists survive a snapshot.
func TestExceptedLimitsAreNotCounted(t *testing.T) {
	limits := func(endpoint string, n int) (list []quota.Limit) {
		for i := range n {
			list = append(list, quota.Limit{Endpoint: endpoint, Max: 1, ResetSeconds: uint32(i + 1)})
		}
		return list
	}
	api := Put(config.Draft{Key: "a00000", Document: []byte("{}"), Limits: append(limits("", 32), limits("/x", 32)...)}, true)
	product := Put(config.Draft{Key: "p", Document: []byte("{}"), Limits: limits("", 1), Offer: &config.Offer{}}, true)
	for i := range config.MaxProductAPIs {
		product.Draft.Offer.APIs = append(product.Draft.Offer.APIs, fmt.Sprintf("a%05d", i))
	}
	s := NewState()
	var tooMany *LimitsError
	if _, err := s.Apply(api, 1); err != nil {
		t.Fatal(err)
	} else if _, err := s.Apply(product, 1); !errors.As(err, &tooMany) {
		t.Fatalf("65 limits: %v", err)
	}
	product.Draft.Limits[0].Except = product.Draft.Offer.APIs
	for _, c := range []Command{product, api} {
		if _, err := s.Apply(c, 1); err != nil {
			t.Fatal(err)
		}
	}
	restored, err := DecodeState(s.Append(nil))
	if err != nil {
		t.Fatal(err)
	}
	if e, _ := restored.entries.Get("p"); !e.Deployed.Limits[0].Equal(product.Draft.Limits[0]) || !e.Deployed.Offer.Equal(product.Draft.Offer) {
		t.Error("the snapshot changed the product")
	}
}
