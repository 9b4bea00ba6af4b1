package admin

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/catalog"
)

// An import stops at its limits without reading on. Each body ends in a syntax error that must not be reached.
func TestImportLimits(t *testing.T) {
	t.Parallel()
	bodies := map[string]string{
		"at most 1048576 bytes":     `{"consumers":[{"id":"a","sha256":[` + strings.Repeat(`"",`, maxImportValueBytes),
		"at most 1000000 consumers": `{"consumers":[{"id":"\"]"},` + strings.Repeat(`{},`, api.MaxImportConsumers),
	}
	for want, body := range bodies {
		_, _, err := readImport([]byte(body + "!"))
		if e, ok := errors.AsType[*apierror.Error](err); !ok || e.Status != 413 || !strings.Contains(e.Error(), want) {
			t.Errorf("got %v, want 413 with %q", err, want)
		}
	}
}

// clearLabels can replace all 16 labels of a consumer by 16 others, and leaves labels alone that it does not name.
func TestImportClearsLabels(t *testing.T) {
	t.Parallel()
	s := catalog.NewState()
	if _, err := s.Apply(catalog.Put(catalog.Draft{Key: "a", Document: []byte("{}")}, true), 1); err != nil {
		t.Fatal(err)
	}
	names := func(prefix, suffix string) string {
		var list []string
		for i := range catalog.MaxLabels {
			list = append(list, fmt.Sprintf(`"%s%x"%s`, prefix, i, suffix))
		}
		return strings.Join(list, ",")
	}
	for _, c := range []struct {
		labels, cleared, first string
		count                  int
	}{
		{names("old", `:"x"`), "", "old0", 16},
		{names("new", `:"x"`), names("old", "") + "," + names("new", ""), "new0", 16},
		{"", `"new0"`, "new1", 15},
	} {
		list, problems, err := readImport([]byte(`{"consumers":[{"id":"kim","labels":{` + c.labels + `}}],"clearLabels":[` + c.cleared + `]}`))
		if err != nil || problems != nil {
			t.Fatal(err, problems)
		}
		rest, _, faults := s.PlanConsumerImport("a", list)
		change := catalog.TakeIn("a", rest)
		if change, err = catalog.DecodeCommand(change.Append(nil)); err != nil || faults != nil {
			t.Fatal(err, faults)
		}
		if _, err := s.Apply(change, 1); err != nil {
			t.Fatal(err)
		}
		if got := s.Consumer("a", "kim").Labels; len(got) != c.count || got[0].Name != c.first {
			t.Errorf("got %v, want %d labels from %s on", got, c.count, c.first)
		}
	}
}
