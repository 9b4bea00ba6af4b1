package store

import (
	"errors"
	"fmt"
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// TestRefundCommand refunds more consumers than the audit log names, after their node has fallen silent.
func TestRefundCommand(t *testing.T) {
	t.Parallel()
	for _, level := range []FeatureLevel{Level8, Level9} {
		t.Run(fmt.Sprint(level), func(t *testing.T) { testRefundCommand(t, level) })
	}
}

func testRefundCommand(t *testing.T, level FeatureLevel) {
	a := &script{T: t, m: newMachine(func(string, uint64) {}, nil)}
	s := &Store{machine: a.m}
	now := int64(1_000_000)
	do := func(c Command, want error) {
		t.Helper()
		c.Level, c.Time, c.Term = level, now, 1
		if err := a.do(c); !errors.Is(err, want) {
			t.Fatalf("%+v: got %v, want %v", c, err, want)
		}
	}
	refund := func(consumer string) Command {
		return Command{Kind: KindRefund, Refund: RefundCommand{"llm", consumer}, By: catalog.Origin{Name: "support"}}
	}
	early := refund("")
	early.Level = Level7
	if _, err := decode(early.Append(nil)); err == nil || early.MinLevel() != Level8 {
		t.Fatal("a refund is accepted below feature level 8")
	}
	do(refund(""), catalog.ErrNotFound)
	limits := []quota.Limit{quota.BalanceLimit(quota.Period{Unit: quota.Day, Zone: "UTC"}, 0)}
	put := catalog.Put(config.Draft{Key: "llm", Document: []byte("{}"), Offer: &config.Offer{APIs: []string{"chat"}}, Limits: limits}, true)
	do(Command{Kind: KindCatalog, Catalog: &put}, nil)
	do(refund("nobody"), catalog.ErrNoConsumer)

	const consumers, cost = maxAuditedRefunds + 3, 10
	rule := a.m.state.quota.Rules("llm")[0]
	batch := quota.Batch{Node: "n2", Incarnation: 1, Seq: 1, Version: level.quotas()}
	for i := range consumers {
		id := fmt.Sprintf("c%03d", i)
		do(Command{Kind: KindConsumer, Consumer: catalog.ConsumerCommand{Op: catalog.PutConsumer, Owner: "llm", ID: id}}, nil)
		do(Command{Kind: KindTopUp, TopUp: TopUpCommand{"llm", id, "first", 50}}, nil)
		counter := quota.ID{Rule: rule.ID, Caller: quota.DigestOf(rule.Seed, []byte(id))}
		batch.Takes = append(batch.Takes, quota.Take{Items: []quota.Item{{ID: counter}}, N: 1, Units: cost, Reserve: true})
	}
	do(Command{Kind: KindBatches, Batches: [][]byte{batch.Append(nil)}, Ends: []quota.CalendarEnd{{Rule: rule.ID, End: 86_400_000}}}, nil)
	if lost, listed := s.LostUnits(now)["llm"]; lost != 0 || !listed {
		t.Fatalf("while the node is present, the lost units are %v", s.LostUnits(now))
	}

	now += quota.SilenceMillis + 1
	if b, _ := s.BalanceAt("llm", "c000", now); b.Lost != cost || s.LostUnits(now)["llm"] != consumers*cost {
		t.Fatalf("without a new entry, the balance is %+v and the lost units are %v", b, s.LostUnits(now))
	}
	for _, step := range []struct {
		consumer string
		refunds  int
	}{{"c000", 1}, {"c000", 0}, {"", consumers - 1}, {"", 0}} {
		do(refund(step.consumer), nil)
		if list, err := s.Refunds(a.index); err != nil || len(list) != step.refunds {
			t.Errorf("%+v: got %d refunds, %v", step, len(list), err)
		}
	}
	for _, b := range s.Balances("llm") {
		if b.Free != 50 || b.Lost != 0 {
			t.Fatalf("after the refunds, a balance is %+v", b)
		}
	}
	audit := s.Audit(MaxAudit)
	if len(audit) != maxAuditedRefunds+2 || audit[0].Consumer != "" || audit[0].Amount != 2*cost || audit[1].Consumer != "c100" || audit[1].Amount != cost {
		t.Errorf("the audit log has %d entries, starting with %+v", len(audit), audit[:2])
	}
}
