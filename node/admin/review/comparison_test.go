package review

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// misspelledScope returns a function that reviews a deploy which locks a product's consumers out of a route.
func misspelledScope(t testing.TB, consumers int) func(inScope func(string) bool) Findings {
	state := catalog.NewState()
	save := func(text string) *config.API {
		doc, err := formats.Parse([]byte(text), reader.Options{})
		if err == nil {
			_, err = state.Apply(catalog.Put(doc.Draft(), true), 1)
		}
		if err != nil {
			t.Fatal(err)
		}
		return doc.API
	}

	const geo = `apis: {geo: {backend: "http://127.0.0.1:1", auth: apiKey, routes: {/export: {scopes: %s}}}}`
	next := []*config.API{save(fmt.Sprintf(geo, "exprot"))}
	live := new(currency.Index).With([]*config.API{
		save(fmt.Sprintf(geo, "export")),
		save("products: {maps: {apis: geo, plans: {gold: {scopes: export}}}}"),
	}, nil)

	for i := range consumers {
		put := catalog.ConsumerCommand{Op: catalog.PutConsumer, Owner: "maps", ID: fmt.Sprint("kim", i), Plan: "gold"}
		if i%2 == 1 {
			put.Plan = put.ID
		}
		if err := state.ApplyConsumer(put, 1, true); err != nil {
			t.Fatal(err)
		}
	}

	return func(inScope func(string) bool) Findings {
		c := &Comparison{Operation: Deploy, Before: live, After: live.With(next, nil), InScope: inScope}
		c.AddDeploy(state, next, nil)
		return c.Findings()
	}
}

func everything(string) bool { return true }

func TestComparisonHidesOtherTeams(t *testing.T) {
	compare := misspelledScope(t, 30)
	if got := compare(everything); len(got) != 1 || !strings.Contains(got[0].Message, `15 consumers of "maps"`) {
		t.Errorf("got %q", got)
	}

	want := Finding{"geo", "this deploy takes away access from consumers of a product outside your scope"}
	if got := compare(func(name string) bool { return name == "geo" }); len(got) != 1 || got[0] != want {
		t.Errorf("got %q", got)
	}
}

func TestComparisonAllocatesPerPlan(t *testing.T) {
	compare := misspelledScope(t, 5000)
	if n := testing.AllocsPerRun(1, func() { compare(everything) }); n > 500 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkComparisonOfMillion(b *testing.B) {
	compare := misspelledScope(b, 1_000_000)
	for b.Loop() {
		compare(everything)
	}
}
