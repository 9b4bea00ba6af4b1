package store

import (
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// Below feature level 7, an adjustment still works but loses its details. From level 7 on, they survive a snapshot.
func TestAuditOfAdjustment(t *testing.T) {
	t.Parallel()
	for rules, want := range map[Rules]Audit{RulesSixth: {}, RulesSeventh: {Consumer: "kim", Amount: -5}} {
		c := Command{Kind: KindAdjust, Target: quota.Target{Domain: "a", Name: quota.LimitName{ResetSeconds: 60, By: quota.ByConsumer}},
			Add: -5, Caller: "kim", By: catalog.Origin{Name: "admin"}}.Known(rules)
		if c.LeastRules() > rules {
			t.Errorf("at level %d, the command needs level %d", rules, c.LeastRules())
		}
		c.Rules = rules
		decoded, err := DecodeCommand(c.Append(nil))
		if err != nil {
			t.Fatal(err)
		}
		s := newState()
		s.rules = rules
		s.quota.Upgrade(rules.quotas())
		s.recordWindow(&decoded, ActionAdjust)
		restored, err := decodeState(s.append(nil))
		if err != nil {
			t.Fatal(err)
		}
		if got := restored.audit[0]; got != s.audit[0] || got.Consumer != want.Consumer || got.Amount != want.Amount {
			t.Errorf("at level %d: %+v, before the snapshot %+v", rules, got, s.audit[0])
		}
	}
}

// Only an import that changes a suspension has to wait for feature level 7.
func TestImportSuspensionNeedsLevel7(t *testing.T) {
	t.Parallel()
	for suspension, want := range map[catalog.Suspension]Rules{catalog.SuspensionSet: RulesSeventh, catalog.SuspensionLifted: RulesSixth} {
		rest, _, _ := catalog.NewState().PlanIntake("a", []catalog.Intake{{ID: "kim", Suspension: suspension}})
		change := catalog.TakeIn("a", rest)
		c := Command{Kind: KindCatalog, Catalog: &change, Rules: RulesSixth}
		if _, err := DecodeCommand(c.Append(nil)); c.LeastRules() != want || (err == nil) != (want == RulesSixth) {
			t.Errorf("suspension %d needs level %d, want %d; decoded at level 6: %v", suspension, c.LeastRules(), want, err)
		}
	}
}
