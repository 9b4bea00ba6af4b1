package currency

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

const (
	ai     = "apis: {ai: {auth: apiKey, llm: {providers: {type: openai, key: k}, prices: {m: {input: 1}}}, limits: [$5/day, {max: 9, per: h, counts: requests}]}}"
	shop   = "apis: {shop: {auth: apiKey, backend: http://b}}"
	status = "apis: {status: {auth: apiKey, backend: http://b, cost: 0}}"
)

func product(keys string) string { return "products: {p: {" + keys + "}}" }

func parse(t *testing.T, files ...string) (docs []*reader.Document) {
	t.Helper()
	for _, file := range files {
		doc, err := formats.Parse([]byte(file), reader.Options{})
		if err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		docs = append(docs, doc)
	}
	return docs
}

func live(t *testing.T, files ...string) (x *Index) {
	t.Helper()
	for _, doc := range parse(t, files...) {
		x = x.With([]*config.API{doc.API}, nil)
	}
	return x
}

func TestProducts(t *testing.T) {
	for _, c := range []struct{ keys, problem, units string }{
		{"apis: ai, limits: $50/month", "", "[microdollar]"},
		{"apis: [ai, status], prepaid: true, limits: unlimited/month", "", "[microdollar microdollar]"},
		{"apis: later, limits: $50/month", "", "[microdollar]"},
		{"apis: shop, prepaid: true, lowBalance: 5, limits: 50/month", "", "[ ]"},
		{"apis: '*', limits: [{max: $5, per: day, except: s*}, {max: 5, per: h, except: ai}, {max: 5, per: m, counts: requests}], concurrency: 5", "", "[microdollar   ]"},
		{"apis: ai, prepaid: true, lowBalance: $1, limits: {max: 5, per: day, by: consumer, counts: requests, then: prepaid}", "", "[ microdollar]"},
		{"apis: ai, limits: 50/month", "counts: requests", ""},
		{"apis: ai, prepaid: true, limits: {max: 5, per: day, by: consumer, then: prepaid}", "must be in dollars", ""},
		{"apis: ai, prepaid: true, lowBalance: 5", "write lowBalance in dollars", ""},
		{"apis: shop, limits: $50/month", "which has no llm", ""},
		{"apis: shop, prepaid: true, lowBalance: $5", "which has no llm", ""},
		{"apis: '*', limits: $50/month", "counts: requests", ""},
		{"apis: [ai, shop], limits: unlimited/month", "would add the dollars of the llm API ai to the plain units of the API shop", ""},
		{"apis: [ai, shop], prepaid: true", "separate products", ""},
	} {
		files := []string{ai, shop, status, product(c.keys)}
		docs := parse(t, files...)
		together := new(Index).Check(docs, nil, nil)
		if got := fmt.Sprint(together[3].Problems); (got == "[]") != (c.problem == "") || !strings.Contains(got, c.problem) || together[0].Problems != nil || together[1].Problems != nil {
			t.Errorf("%s: got %v, want %q at the product", c.keys, together, c.problem)
		}
		// Whichever document comes last, deploying them one at a time must find the same fault.
		for first := range files {
			var x *Index
			found := false
			for i := range files {
				doc := docs[(first+i)%len(files)]
				found = found || x.Check([]*reader.Document{doc}, nil, nil)[0].Problems != nil
				x = x.With([]*config.API{doc.API}, nil)
			}
			if found != (c.problem != "") {
				t.Errorf("%s, starting with document %d: found a problem: %t", c.keys, first, found)
			}
		}
		x := live(t, files...)
		var units []config.Unit
		for _, l := range docs[3].API.AllLimits() {
			units = append(units, x.OfName("p", l.Name()))
		}
		if c.problem == "" && fmt.Sprint(units) != c.units {
			t.Errorf("%s: got the units %q, want %s", c.keys, units, c.units)
		}
	}
}

func TestChanges(t *testing.T) {
	plainAI := strings.Replace(shop, "shop", "ai", 1)
	x := live(t, plainAI, product("apis: ai, limits: 50/month"))
	hide := strings.NewReplacer("p", "(hidden)").Replace
	if got := fmt.Sprint(x.Check(parse(t, ai), nil, hide)[0].Problems); !strings.Contains(got, "a product outside your scope") || strings.Contains(got, "50 per") {
		t.Errorf("with a hidden product: %s", got)
	}
	if got := x.Check(parse(t, ai), []string{"p"}, nil)[0]; got.Problems != nil {
		t.Errorf("with the product deleted: %v", got)
	}
	for i, got := range x.Check(parse(t, ai, product("apis: ai, limits: $50/month")), nil, nil) {
		if got.Problems != nil || len(got.Warnings) != 1 || !strings.Contains(got.Warnings[0].Message, "keep their numbers") {
			t.Errorf("document %d of a change to both: %v", i, got)
		}
	}
	x = live(t, ai, product("apis: '*'"))
	if got := fmt.Sprint(x.Check(parse(t, shop), nil, nil)); !strings.Contains(got, "key budgets of its consumers add dollars") {
		t.Errorf("when a product becomes mixed: %s", got)
	}
	if got := x.Check(parse(t, ai), nil, nil)[0]; got.Problems != nil || got.Warnings != nil {
		t.Errorf("without a change: %v", got)
	}
}
