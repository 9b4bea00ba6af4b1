package store

import (
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// Below feature level 7, an adjustment still works but loses its details. From level 7 on, they survive a snapshot.
func TestAuditOfAdjustment(t *testing.T) {
	t.Parallel()
	for level, want := range map[FeatureLevel]Audit{Level6: {}, Level7: {Consumer: "kim", Amount: -5}} {
		c := Command{Kind: KindAdjust, Target: quota.Target{Domain: "a", Name: quota.LimitName{ResetSeconds: 60, By: quota.ByConsumer}},
			Add: -5, Caller: "kim", By: catalog.Origin{Name: "admin"}}.Known(level)
		if c.LeastLevel() > level {
			t.Errorf("at level %d, the command needs level %d", level, c.LeastLevel())
		}
		c.Level = level
		decoded, err := DecodeCommand(c.Append(nil))
		if err != nil {
			t.Fatal(err)
		}
		s := newState()
		s.level = level
		s.quota.Upgrade(level.quotas())
		s.recordWindow(&decoded, ActionAdjust)
		restored, err := decodeState(s.append(nil))
		if err != nil {
			t.Fatal(err)
		}
		if got := restored.audit[0]; got != s.audit[0] || got.Consumer != want.Consumer || got.Amount != want.Amount {
			t.Errorf("at level %d: %+v, before the snapshot %+v", level, got, s.audit[0])
		}
	}
}

// Only an import that changes a suspension has to wait for feature level 7.
func TestImportSuspensionNeedsLevel7(t *testing.T) {
	t.Parallel()
	for suspension, want := range map[catalog.Suspension]FeatureLevel{catalog.SuspensionSet: Level7, catalog.SuspensionLifted: Level6} {
		rest, _, _ := catalog.NewState().PlanConsumerImport("a", []catalog.ConsumerImport{{ID: "kim", Suspension: suspension}})
		change := catalog.TakeIn("a", rest)
		c := Command{Kind: KindCatalog, Catalog: &change, Level: Level6}
		if _, err := DecodeCommand(c.Append(nil)); c.LeastLevel() != want || (err == nil) != (want == Level6) {
			t.Errorf("suspension %d needs level %d, want %d; decoded at level 6: %v", suspension, c.LeastLevel(), want, err)
		}
	}
}
