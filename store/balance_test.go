package store

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// TestBalanceCommands follows a balance from its first top-up until its product is deleted.
func TestBalanceCommands(t *testing.T) {
	t.Parallel()
	a := &script{T: t, m: newMachine(func(string, uint64) {}, nil)}
	s := &Store{machine: a.m}
	do := func(c Command, want error) {
		t.Helper()
		c.Level = Level7
		if !errors.Is(a.do(c), want) {
			t.Fatalf("%+v: want the error %v", c, want)
		}
	}
	topUp := func(product, consumer, id string, amount int64) Command {
		return Command{Kind: KindTopUp, TopUp: TopUpCommand{product, consumer, id, amount}, By: catalog.Origin{Name: "billing"}}
	}
	limits := []quota.Limit{
		quota.BalanceLimit(quota.Period{Unit: quota.Day, Zone: "UTC"}, 7),
		{Max: 5, ResetSeconds: 60, By: quota.ByConsumer, MaxCallers: 1, AfterAuth: true, ThenPrepaid: true},
	}
	put, remove := catalog.Put(config.Draft{Key: "llm", Document: []byte("{}"), Offer: &config.Offer{APIs: []string{"chat"}}, Limits: limits}, true), catalog.Delete("llm")
	deploy, first := Command{Kind: KindCatalog, Catalog: &put}, topUp("llm", "acme", "a", 500)
	for _, c := range []Command{deploy, first} {
		c.Level = Level6
		if _, err := decode(c.Append(nil)); err == nil || c.MinLevel() != Level7 {
			t.Fatalf("kind %d is accepted below feature level 7", c.Kind)
		}
	}
	create := Command{Kind: KindConsumer, Consumer: catalog.ConsumerCommand{Op: catalog.PutConsumer, Owner: "llm", ID: "acme"}}
	drop := create
	drop.Consumer.Op = catalog.DeleteConsumer

	do(first, catalog.ErrNotFound)
	do(deploy, nil)
	do(first, catalog.ErrNoConsumer)
	do(create, nil)
	for _, repeated := range []bool{false, true} {
		do(first, nil)
		if s.IsRepeated(&first.TopUp, a.index) != repeated {
			t.Errorf("the top-up is not reported as repeated=%v", repeated)
		}
	}
	do(topUp("llm", "acme", "a", 501), quota.ErrTopUpConflict)
	if got := s.Audit(9); len(got) != 1 || got[0].Action != ActionTopUp || got[0].Consumer != "acme" || got[0].Amount != 500 {
		t.Errorf("the audit log is %+v, want one top-up", got)
	}
	b, prepaid := s.Balance("llm", "acme")
	if b.Free != 500 || b.LowBalance != 7 || !prepaid {
		t.Errorf("got %+v and prepaid=%v", b, prepaid)
	}
	again, err := decodeState(a.m.state.append(nil))
	if err != nil {
		t.Fatal(err)
	}
	if e, _ := again.catalog.Entry("llm"); !slices.EqualFunc(e.Deployed.Limits, limits, quota.Limit.Equal) || !reflect.DeepEqual(again.quota.Balance("llm", "acme"), b) {
		t.Errorf("the snapshot has %+v and %+v", e.Deployed.Limits, again.quota.Balance("llm", "acme"))
	}

	for _, deletion := range []Command{drop, {Kind: KindCatalog, Catalog: &remove}} {
		do(create, nil)
		do(first, nil)
		do(deletion, ErrHasBalance)
		do(topUp("llm", "acme", "b", -500), nil)
		do(deletion, nil)
		if len(s.Balances("")) > 0 {
			t.Errorf("deleted balances remain: %+v", s.Balances(""))
		}
	}
}

// TestReservedUnitsBlockDeletion checks that the error names the node, because no top-up can take reserved units back.
func TestReservedUnitsBlockDeletion(t *testing.T) {
	held := quota.Balance{Product: "llm", Consumer: "acme", Reserved: 5, Holders: []quota.Holding{{Node: "n2", Units: 5}}}
	err := new(state).deleteBalances([]quota.Balance{held}, func() error { return nil })
	if !errors.Is(err, ErrHasBalance) || !strings.Contains(err.Error(), "5 units reserved on node n2") {
		t.Errorf("got %v", err)
	}
}
