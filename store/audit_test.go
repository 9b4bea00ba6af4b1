package store

import (
	"bytes"
	"fmt"
	"reflect"
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// kimDoes returns a state at feature level 3 in which kim has run the commands.
func kimDoes(t *testing.T, commands ...Command) *state {
	t.Helper()
	s := newState()
	for i, c := range commands {
		c.Level, c.Time, c.Term = Level3, int64(1000*(i+1)), 1
		d, err := decode(c.Append(nil))
		if err != nil {
			t.Fatal(err)
		}
		s.apply(uint64(i+1), 1, &d)
	}
	return &s
}

// TestAudit checks that requested changes are recorded with their author, whereas rejected and automatic ones
// are not.
func TestAudit(t *testing.T) {
	t.Parallel()
	kim := catalog.Origin{Name: "kim", Role: "admin", Address: "192.0.2.1"}
	by := func(c catalog.Command) Command {
		c.By = kim
		return Command{Kind: KindCatalog, Catalog: &c}
	}
	limits := []quota.Limit{{Max: 10, ResetSeconds: 60}}
	draft := config.Draft{Key: "a", Document: []byte("{}"), Limits: limits}
	s := kimDoes(t,
		by(catalog.Put(draft, true)),
		by(catalog.Put(draft, false)),
		by(catalog.RollBack("a", 1)),
		by(catalog.RollBack("a", 7)),
		by(catalog.Deploy("nope")),
		Command{Kind: KindConsumer, Consumer: catalog.ConsumerCommand{Op: catalog.PutConsumer, Owner: "a", ID: "c"}, By: kim},
		Command{Kind: KindConsumer, Consumer: catalog.ConsumerCommand{Op: catalog.DeleteConsumer, Owner: "a", ID: "nobody"}, By: kim},
		Command{Kind: KindReset, Target: quota.Target{Owner: "a", Name: quota.LimitName{ResetSeconds: 60}}, By: kim}, // there is no current window
		Command{Kind: KindAudit, Action: ActionLeave, Subject: "n3", By: kim},
		Command{Kind: KindCheckpoint},
		by(catalog.Delete("a")),
	)
	want := []string{"1000 import a 1", "1000 deploy a 1", "2000 import a 2", "3000 rollback a 1", "6000 consumer.put a 0", "9000 member.leave n3 0", "11000 delete a 0"}
	var got []string
	for _, a := range s.audit {
		got = append(got, fmt.Sprintf("%d %s %s %d", a.At, a.Action, a.Subject, a.Revision))
		if a.Name != "kim" || a.Role != "admin" || a.Address != "192.0.2.1" {
			t.Errorf("%+v", a)
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("remembered is %q\nwant %q", got, want)
	}
	b := s.append(nil)
	again, err := decodeState(b)
	if err != nil || !bytes.Equal(again.append(nil), b) {
		t.Errorf("read back it is another: %v", err)
	}
}

// TestAuditBounds checks that the latest changes are retained, and that a snapshot keeps the ones it had.
func TestAuditBounds(t *testing.T) {
	t.Parallel()
	s := newState()
	kim := catalog.Origin{Name: "kim"}
	fill := func(n int) {
		for i := range n {
			s.addAudit(&kim, ActionTransfer, fmt.Sprint(i), 0)
		}
	}
	fill(5)
	before := s.snapshot()
	fill(3 * MaxAudit)
	after := s.snapshot()
	if n := len(before.audit); n != 5 || before.audit[4].Subject != "4" {
		t.Errorf("an old snapshot has %d changes", n)
	}
	if n := len(after.audit); n != MaxAudit || after.audit[n-1].Subject != fmt.Sprint(3*MaxAudit-1) {
		t.Errorf("%d changes are remembered", n)
	}
}

// TestAuditOfKeys checks that the audit log names the changed consumer and API key, even after a snapshot.
// Members at an earlier feature level cannot read such a snapshot, and are never sent one.
func TestAuditOfKeys(t *testing.T) {
	t.Parallel()
	kim := catalog.Origin{Name: "kim"}
	for _, level := range []FeatureLevel{Level5, Level6} {
		s := newState()
		for i, c := range []Command{
			{Kind: KindCatalog, Catalog: &catalog.Command{Op: catalog.OpPut, Draft: config.Draft{Key: "a", Document: []byte("{}")}}},
			{Kind: KindConsumer, Consumer: catalog.ConsumerCommand{Op: catalog.PutConsumer, Owner: "a", ID: "app"}, By: kim},
			{Kind: KindConsumer, Consumer: catalog.ConsumerCommand{Op: catalog.AddKey, Owner: "a", ID: "app", Prefix: "tg_12345678", Digest: [32]byte{1}}, By: kim},
			{Kind: KindConsumer, Consumer: catalog.ConsumerCommand{Op: catalog.DeleteKey, Owner: "a", ID: "app", Prefix: "tg_12345678"}, By: kim},
		} {
			c.Level, c.Time, c.Term = level, int64(1000*(i+1)), 1
			d, err := decode(c.Append(nil))
			if err != nil {
				t.Fatal(err)
			}
			if res := s.apply(uint64(i+1), 1, &d); res.Err != nil {
				t.Fatal(res.Err)
			}
		}
		again, err := decodeState(s.append(nil))
		if err != nil {
			t.Fatal(err)
		}
		want := "app tg_12345678"
		if level == Level5 {
			want = " "
		}
		if last := again.audit[len(again.audit)-1]; last.Action != ActionDeleteKey || last.Consumer+" "+last.Key != want {
			t.Errorf("by rules %d: %+v", level, last)
		}
	}
}

// Below feature level 7, an adjustment still works but loses its details. From level 7 on, they survive a snapshot.
func TestAuditOfAdjustment(t *testing.T) {
	t.Parallel()
	for level, want := range map[FeatureLevel]Audit{Level6: {}, Level7: {Consumer: "kim", Amount: -5}} {
		c := Command{Kind: KindAdjust, Target: quota.Target{Owner: "a", Name: quota.LimitName{ResetSeconds: 60, By: quota.ByConsumer}},
			Add: -5, Caller: "kim", By: catalog.Origin{Name: "admin"}}.ForLevel(level)
		if c.MinLevel() > level {
			t.Errorf("at level %d, the command needs level %d", level, c.MinLevel())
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
		if got := restored.audit[0]; !reflect.DeepEqual(got, s.audit[0]) || got.Consumer != want.Consumer || got.Amount != want.Amount {
			t.Errorf("at level %d: %+v, before the snapshot %+v", level, got, s.audit[0])
		}
	}
}

// Only an import that changes a suspension has to wait for feature level 7.
func TestImportSuspensionNeedsLevel7(t *testing.T) {
	t.Parallel()
	for suspension, want := range map[catalog.Suspension]FeatureLevel{catalog.SuspensionSet: Level7, catalog.SuspensionLifted: Level6} {
		rest, _, _ := catalog.NewState().PlanConsumerImport("a", []catalog.ConsumerImport{{ID: "kim", Suspension: suspension}})
		change := catalog.ImportConsumers("a", rest)
		c := Command{Kind: KindCatalog, Catalog: &change, Level: Level6}
		if _, err := DecodeCommand(c.Append(nil)); c.MinLevel() != want || (err == nil) != (want == Level6) {
			t.Errorf("suspension %d needs level %d, want %d; decoded at level 6: %v", suspension, c.MinLevel(), want, err)
		}
	}
}
