package store

import (
	"fmt"
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// TestNewCustomersAlertAllocations checks that naming a new customer doesn't visit the others, which would allocate each
// one's name.
func TestNewCustomersAlertAllocations(t *testing.T) {
	const consumers = 10_000
	a := &script{T: t, m: newMachine(func(string, uint64) {}, nil)}
	s := &Store{machine: a.m}
	do := func(c Command) {
		c.Level = Level9
		if err := a.do(c); err != nil {
			t.Fatal(err)
		}
	}
	limit := quota.Limit{Max: 5, ResetSeconds: 60, By: quota.ByConsumer, MaxCallers: 10}
	put := catalog.Put(config.Draft{Key: "api", Document: []byte("{}"), Limits: []quota.Limit{limit}}, true)
	a.put("product", &config.Offer{APIs: []string{"api"}})
	do(Command{Kind: KindCatalog, Catalog: &put})

	n := 0
	signUp := func() string {
		n++
		id := fmt.Sprintf("c%06d", n)
		do(Command{Kind: KindConsumer, Consumer: catalog.ConsumerCommand{Op: catalog.PutConsumer, Owner: "product", ID: id}})
		return "product/" + id
	}
	for range consumers {
		signUp()
	}

	allocations := testing.AllocsPerRun(5, func() {
		name := signUp()
		event := quota.Event{Owner: "api", Name: limit.Name(), Caller: quota.DigestOf(s.QuotaRules("api")[0].Seed, []byte(name))}
		if got := s.NameAlerted(&event); got != name {
			t.Errorf("the alert names %q, want %q", got, name)
		}
	})
	if allocations > consumers/10 {
		t.Errorf("an alert takes %.0f allocations", allocations)
	}
}
