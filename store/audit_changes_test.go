package store

import (
	"errors"
	"fmt"
	"reflect"
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// auditedState applies commands through their encoding, at one feature level and on behalf of a user.
type auditedState struct {
	state
	t       *testing.T
	atLevel FeatureLevel
}

func newAuditedState(t *testing.T, level FeatureLevel) *auditedState {
	s := &auditedState{newState(), t, level}
	s.must(Command{Kind: KindCatalog, Catalog: &catalog.Command{Op: catalog.OpPut, Draft: config.Draft{Key: "a", Document: []byte("{}")}}})
	return s
}

func (s *auditedState) try(c Command) error {
	c.Level, c.Term, c.By = s.atLevel, 1, catalog.Origin{Name: "kim"}
	d, err := decode(c.Append(nil))
	if err != nil {
		return err
	}
	return s.apply(s.applied+1, 1, &d).Err
}

func (s *auditedState) must(c Command) {
	s.t.Helper()
	if err := s.try(c); err != nil {
		s.t.Fatal(err)
	}
}

func putting(c catalog.ConsumerCommand) Command {
	c.Op, c.Owner = catalog.PutConsumer, "a"
	return Command{Kind: KindConsumer, Consumer: c}
}

func TestAuditOfChanges(t *testing.T) {
	t.Parallel()
	for level, want := range map[FeatureLevel][]FieldChange{
		Level7: nil,
		Level8: {{"plan", "free", "pro"}, {"suspended", "false", "true"}, {"label:a", "1", ""}, {"label:c", "", "3"}},
	} {
		s := newAuditedState(t, level)
		s.must(putting(catalog.ConsumerCommand{ID: "c", Plan: "free", Labels: []catalog.Label{{Name: "a", Value: "1"}, {Name: "b", Value: "2"}}}))
		s.must(putting(catalog.ConsumerCommand{ID: "c", Plan: "pro", Suspended: true, Keep: catalog.KeepLabels, Labels: []catalog.Label{{Name: "a"}, {Name: "c", Value: "3"}}}))
		restored, err := decodeState(s.append(nil))
		if err != nil {
			t.Fatal(err)
		}
		if got := s.audit[1].Changes; !reflect.DeepEqual(got, want) || !reflect.DeepEqual(restored.audit, s.audit) {
			t.Errorf("at level %d: got %v, and %v from a snapshot, want %v", level, got, restored.audit[1].Changes, want)
		}
	}
}

func TestAuditOfImport(t *testing.T) {
	t.Parallel()
	for level, want := range map[FeatureLevel]int{Level7: 2, Level8: 2 + maxAuditedImports} {
		s := newAuditedState(t, level)
		for _, plan := range []string{"free", "pro"} {
			list := make([]catalog.ConsumerImport, 2*maxAuditedImports)
			for i := range list {
				list[i].ID, list[i].Plan = fmt.Sprintf("c%03d", i), plan
			}
			change := catalog.ImportConsumers("a", list)
			change.By = catalog.Origin{Name: "kim"}
			s.must(Command{Kind: KindCatalog, Catalog: &change})
		}
		if len(s.audit) != want {
			t.Fatalf("at level %d: got %d entries, want %d", level, len(s.audit), want)
		}
		if first := s.audit[1]; level == Level8 && (first.Consumer != "c000" || first.Changes[0] != FieldChange{"plan", "free", "pro"} || s.audit[want-1].Detail == "") {
			t.Errorf("got %+v, and last %+v", first, s.audit[want-1])
		}
	}
}

func TestConsumerMustBeNew(t *testing.T) {
	t.Parallel()
	create := putting(catalog.ConsumerCommand{ID: "c", Plan: "free", MustBeNew: true})
	if err := newAuditedState(t, Level7).try(create); err == nil || create.MinLevel() != Level8 {
		t.Errorf("at level 7: got %v, and the command needs level %d", err, create.MinLevel())
	}
	s := newAuditedState(t, Level8)
	s.must(create)
	s.must(putting(catalog.ConsumerCommand{ID: "c", Plan: "pro"}))
	if err := s.try(create); !errors.Is(err, catalog.ErrPrecondition) || s.catalog.Consumer("a", "c").Plan != "pro" || len(s.audit) != 2 {
		t.Errorf("got %v, %+v and %d audit entries", err, s.catalog.Consumer("a", "c"), len(s.audit))
	}
}
