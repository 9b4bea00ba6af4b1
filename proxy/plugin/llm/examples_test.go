package llm

import (
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/reader"
)

// teamFile returns the settings of the guide's file, after checking that llm-team.yaml has the same.
func teamFile(t *testing.T) *config.LLM {
	t.Helper()
	var found []*config.LLM
	for _, name := range []string{"guides/llm-budgets.md", "examples/llm-team.yaml"} {
		raw, err := os.ReadFile("../../../docs/" + name)
		if err != nil {
			t.Fatal(err)
		}
		text := string(raw)
		if _, block, inPage := strings.Cut(text, "```yaml file=ai.yaml\n"); inPage {
			text, _, _ = strings.Cut(block, "```")
		}
		doc, err := native.Parse([]byte(text), reader.Options{})
		if err != nil || len(doc.Warnings) > 0 {
			t.Fatalf("%s: %+v, %v", name, doc, err)
		}
		found = append(found, doc.API.Plugins.LLM)
	}
	if !reflect.DeepEqual(found[0], found[1]) {
		t.Error("the guide and the example differ")
	}
	return found[0]
}

func TestTeamFilePricesLongPrompts(t *testing.T) {
	_, p, _ := teamFile(t).PriceOf("claude-sonnet-4-5-20250929")
	r := mustRead(t, messages, object(`"max_tokens":1,"system":"`+strings.Repeat("a", 500_000)+`"`))
	bill, _ := meter(t, r, &p, `{"usage":{"input_tokens":500000}}`, Complete)
	if bill.Units != 3*config.UnitsPerDollar || r.Reservation(&p) < bill.Units {
		t.Errorf("reserves %d units and charges %d", r.Reservation(&p), bill.Units)
	}
}

func TestTeamFilePricesCodingAgents(t *testing.T) {
	file := teamFile(t)
	for model := range strings.FieldsSeq(`gpt-5.6-sol gpt-5.6-terra gpt-5.6-luna gpt-5.4 gpt-5.4-mini gpt-5.3-codex gpt-5.1-codex-mini
		claude-opus-5 claude-sonnet-5 claude-sonnet-4-6 claude-haiku-4-5-20251001`) {
		if _, _, priced := file.PriceOf(model); !priced {
			t.Errorf("%s has no price", model)
		}
	}
	for model, p := range file.Prices {
		if p.WebSearch == 0 {
			t.Errorf("%s has no price for web searches", model)
		}
	}
	_, p, _ := file.PriceOf("gpt-5.6-sol")
	if got := mustRead(t, responses, object(`"tools":[{"type":"web_search"}]`), file.Allow...).Reservation(&p); got > 6*config.UnitsPerDollar {
		t.Errorf("a request that offers web search reserves %d units, which is more than the guide says", got)
	}
}
