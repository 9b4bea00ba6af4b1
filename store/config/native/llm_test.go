package native

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

const (
	oneProvider = "providers: {type: openai, key: sk-one}"
	onePrice    = "prices: {gpt-5: {input: 1, output: 2, maxOutput: 100}}"
)

// ai returns a file with one API that has the given keys under llm, and the given further lines.
func ai(llm string, lines ...string) string {
	return "apis:\n  ai:\n    llm: {" + llm + "}\n    " + strings.Join(lines, "\n    ") + "\n"
}

func plainAI(lines ...string) string { return ai(oneProvider+", "+onePrice, lines...) }
func priced(price string) string {
	return ai(oneProvider+", prices: {m: "+price+"}", "auth: apiKey")
}
func provided(providers string) string {
	return ai("providers: ["+providers+"], "+onePrice, "auth: apiKey")
}

func TestLLMModel(t *testing.T) {
	const file = `
apis:
  ai:
    auth: apiKey
    limits: $50/month by consumer
    llm:
      providers:
        - {type: openai, key: "${secret:openai}", models: gpt-*}
        - {type: anthropic, key: "${secret:anthropic}", models: claude-*}
        - {type: gemini, key: literal, models: {fast: gemini-flash}, limits: $0.50/day}
        - {type: openai, url: "http://vllm:8000/v1/"}
      prices:
        gpt-5: {input: 1.25, cachedInput: 0.125, output: $10, maxOutput: 128_000, reasons: true}
        claude-sonnet-4-5*: {input: 3, output: 15, maxOutput: 64_000}
`
	doc := mustParse(t, file)
	if err := validateYAML(t, compileSchema(t), file); err != nil || doc.Warnings != nil || doc.Needs != level8 {
		t.Errorf("schema: %v, warnings: %v, level: %d", err, doc.Warnings, doc.Needs)
	}
	d, err := doc.API.WithSecrets(map[string]string{"openai": "sk-o", "anthropic": "sk-a"})
	if err != nil {
		t.Fatal(err)
	}
	daily := config.Limit{Max: 500_000, Period: &config.Period{Unit: "day", TimeZone: "UTC"}, AdmittedOnly: true, Dollars: true}
	for _, c := range []struct{ got, want any }{
		{d.Plugins.HTTPProxy, &config.HTTPProxy{Balance: config.InOrder, RewriteRedirects: new(false), TimeoutMillis: 600_000, MaxRequestBody: 32 << 20, Targets: []config.Target{
			{Type: config.OpenAI, Name: "openai", URL: "https://api.openai.com/v1", Models: map[string]string{"gpt-*": ""}, RequestHeaders: map[string]string{"Authorization": "Bearer sk-o"}},
			{Type: config.Anthropic, Name: "anthropic", URL: "https://api.anthropic.com", Models: map[string]string{"claude-*": ""}, RequestHeaders: map[string]string{"X-Api-Key": "sk-a"}},
			{Type: config.Gemini, Name: "gemini", URL: "https://generativelanguage.googleapis.com", Models: map[string]string{"fast": "gemini-flash"},
				RequestHeaders: map[string]string{"X-Goog-Api-Key": "literal"}, Limits: []config.Limit{daily}},
			{Type: config.OpenAI, Name: "openai-2", URL: "http://vllm:8000/v1", RequestHeaders: map[string]string{}},
		}}},
		{d.Plugins.LLM, &config.LLM{Wait: 30 * time.Second, Prices: map[string]config.Price{
			"gpt-5":              {Rates: config.Rates{Input: 1_250_000, CachedInput: 125_000, Output: 10e6, Reasoning: 10e6}, MaxInput: 200_000, MaxOutput: 128_000, Reasons: true},
			"claude-sonnet-4-5*": {Rates: config.Rates{Input: 3e6, CachedInput: 3e6, Output: 15e6, Reasoning: 15e6}, MaxInput: 200_000, MaxOutput: 64_000},
		}}},
		{d.Plugins.APIKey, &config.APIKey{SDKs: true, Bearer: true, Query: "key"}},
		{d.Example(), "POST /ai/v1/chat/completions → https://api.openai.com/v1/chat/completions"},
		{d.AllLimits()[0].Max, uint64(50_000_000)},
		{config.CheckLimits(d.AllLimits()), nil},
	} {
		if !reflect.DeepEqual(c.got, c.want) {
			t.Errorf("got  %+v\nwant %+v", c.got, c.want)
		}
	}
}

func TestLLMSettings(t *testing.T) {
	schema := compileSchema(t)
	const base = "input: 3, cachedInput: 0.3, cacheWrite: 4, output: 10, reasoning: 20, maxOutput: 9, maxInput: 1_000_000"
	for _, c := range []struct{ file, want string }{
		{priced("{input: 1, webSearch: $12.50}"), `"WebSearch":12.5,`},
		{priced("{input: 0.02}"), `"Input":0.02,"CachedInput":0.02,"Output":0,"Reasoning":0,"MaxInput":200000,"MaxOutput":0`},
		{priced("{" + base + ", tiers: {above: 100, input: 6, output: 15}}"), `{"Above":100,"Input":6,"CachedInput":6,"Output":15,"Reasoning":30,"CacheWrite":8}`},
		{priced("{" + base + ", tiers: [{above: 200, output: 11}, {above: 100, input: 6, cachedInput: 0.6}]}"), `{"Above":200,"Input":6,"CachedInput":0.6,"Output":11,"Reasoning":22,"CacheWrite":8}]`},
		{ai(oneProvider+", "+onePrice+", allow: web_search, wait: 0s, timeout: 1m, maxRequestBody: 1MiB", "auth: none"), `"Allow":["web_search"],"Wait":0`},
		{provided("{type: openai, key: a}, {type: openai, key: b, name: openai}"), `"name":"openai-2","type":"openai","requestHeaders":{"Authorization":"Bearer a"}`},
		{plainAI("auth: {apiKey: {header: X-Key}}"), `"APIKey":{"header":"X-Key"}`},
		{plainAI("auth: {apiKey: {}, jwt: {secretKey: s}, require: apiKey or jwt}"), `"APIKey":{"query":"key","sdks":true}`},
		{plainAI("auth: {apiKey: {}, jwt: {secretKey: s, cookie: c}, require: apiKey or jwt}"), `"APIKey":{"query":"key","bearer":true,"sdks":true}`},
		{plainAI("routes: {/health: {respond: {body: ok}}}"), `"Pattern":"/health","Free":true`},
		{plainAI("limits: {max: $1, per: m, wait: 0s}"), `"waitMillis":1,"dollars":true`},
		{plainAI("limits: {max: $1, per: m, burst: $2.50}"), `"burst":2500000,"admittedOnly":true,"dollars":true`},
		{plainAI("limits: [{max: 5, per: s, burst: 10}, {max: 9, per: m, counts: requests}, unlimited/day]"), `"meter":true`},
		{plainAI("auth: apiKey", "limits: [$1/day by consumer, {max: 5, per: day, by: key, counts: requests}]", "plans: {pro: {limits: [$1_000/day, 7/day]}}"), `"plans":{"pro":1000000000}`},
		{"products: {p: {apis: ai, prepaid: true, lowBalance: $0.000001}}", `"LowBalance":1,"LowBalanceInDollars":true`},
	} {
		doc := mustParse(t, c.file)
		if got, _ := json.Marshal(doc.API); !strings.Contains(string(got), c.want) || doc.Needs != level8 {
			t.Errorf("%s\ngot %s at level %d\nwant %s", c.file, got, doc.Needs, c.want)
		}
		if err := validateYAML(t, schema, c.file); err != nil {
			t.Errorf("%s\n%v", c.file, err)
		}
	}
}

func TestLLMProblems(t *testing.T) {
	for _, c := range []struct{ file, want string }{
		{plainAI("backend: http://b"), "backend: can't be combined with llm"},
		{plainAI("cost: 0"), "cost: can't be combined with llm"},
		{plainAI(spec), "openapi: can't be combined with llm"},
		{plainAI("routes: {/x: {backend: http://b}}"), "backend: can't be combined with llm"},
		{plainAI("routes: {/x: {mcp: {tools: {a: }}}}"), "mcp: can't be combined with llm"},
		{plainAI("routes: {/x: {respond: {}, limits: $1/day}}"), "can't be combined with respond"},
		{plainAI("auth: {apiKey: {}, jwt: {secretKey: s, header: api-key}, require: apiKey or jwt}"), "is where an SDK sends its API key"},
		{ai(oneProvider, "limits: $1/day"), "prices: is missing"},
		{ai(oneProvider + ", " + onePrice + ", allow: 'a, b'"), "is not a feature name"},
		{provided("{type: openai}"), "key: is missing"},
		{provided("{type: openai, key: Bearer sk-secret}"), "must be only the key"},
		{provided("{type: openai, key: a, limits: $1/day}, {type: openai, key: b}"), "name: is missing"},
		{provided("{type: openai, key: a, name: x}, {type: gemini, key: b, name: x}"), "is also the name of an earlier provider"},
		{provided("{type: openai, key: a, limits: 100/day}"), "must be in dollars"},
		{priced("{input: 1, output: 2}"), "maxOutput: is missing"},
		{priced("{input: 1, maxOutput: 2}"), "output: is missing"},
		{priced("{input: -1}"), "from 0 to 10000"},
		{priced("{input: 1, tiers: [{above: 5, input: 2}, {above: 5, input: 3}]}"), "above: " + reader.ListedTwice},
		{priced("{input: 1, tiers: {above: 5}}"), "has no rates"},
		{plainAI("limits: 100/m"), "{max: 100, per: m, counts: requests}"},
		{plainAI("routes: {/x: {limits: 100/m}}"), "counts: requests"},
		{plainAI("limits: {max: $1, per: m, counts: requests}"), "because max is in dollars"},
		{plainAI("limits: {max: $1, per: m, beforeAuth: true}"), "needs counts: requests"},
		{plainAI("limits: {max: $1, per: m, countRejected: true}"), "a rejected request costs nothing"},
		{plainAI("limits: {max: $1, per: m, burst: 5}"), "must be in dollars, like max"},
		{plainAI("auth: apiKey", "limits: $1/day by consumer", "plans: {pro: {limits: 50/day}}"), "must be in dollars, like the limit"},
		{plainAI("limits: 50usd/month"), "write $50"},
		{plainAI("limits: $1,000/month"), "write $1000 or $1_000"},
		{plainAI("limits: $0.0000001/month"), "the smallest unit is $0.000001"},
		{plainAI("limits: $0/month"), "up to $1_000_000"},
		{plainAI("limits: $99999999999999999999/month"), "up to $1_000_000"},
		{plainAI("limits: $50"), "add a window"},
		{shop("limits: $50/month"), "only an API with llm has a cost in dollars"},
		{shop("auth: apiKey", "limits: 5/day by consumer", "plans: {pro: {limits: $50/day}}"), "can't be in dollars"},
	} {
		_, err := Parse([]byte(c.file), importing)
		problems, _ := err.(config.Problems)
		if len(problems) != 1 || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "sk-secret") {
			t.Errorf("%s\ngot %v\nwant %s", c.file, err, c.want)
		}
	}
}

func TestLLMWarnings(t *testing.T) {
	for _, c := range []struct{ file, want string }{
		{plainAI(), "has no auth"},
		{plainAI("auth: none"), ""},
		{plainAI("auth: apiKey", "routes: {GET /v1/models: {auth: none}}"), ""},
		{plainAI(both), "can't read the Authorization header"},
		{provided("{type: openai, key: k, models: o3*}"), "no provider serves this model"},
		{ai("providers: {type: openai, key: k, models: '*-mini'}, prices: {gpt-*: {input: 1}}", "auth: none"), ""},
		{ai("providers: {type: openai, key: k, models: 'o*'}, prices: {gpt-*: {input: 1}}", "auth: none"), "no provider serves this model"},
		{provided("{type: anthropic, url: https://a.example/v1}"), "ends in /v1"},
		{priced("{input: 1, tiers: {above: 200_000, input: 2}}"), "set maxInput"},
	} {
		got := mustParse(t, c.file).Warnings
		if c.want == "" && got != nil || c.want != "" && (len(got) != 1 || !strings.Contains(got[0].Message, c.want)) {
			t.Errorf("%s\ngot %v\nwant %q", c.file, got, c.want)
		}
	}
}

func TestMaskedProviderKeys(t *testing.T) {
	const (
		first  = "{type: openai, key: sk-1, models: a}"
		second = "{type: openai, key: sk-2}"
		third  = "{type: gemini, key: sk-3}"
	)
	stored := mustParse(t, provided(first+","+second+","+third))
	exported, _ := Export(stored.JSON, false)
	if strings.Contains(exported, "sk-") {
		t.Errorf("the export shows a key: %s", exported)
	}
	opts := reader.Options{Stored: func(string) []byte { return stored.JSON }}
	if again, err := Parse([]byte(exported), opts); err != nil || !reflect.DeepEqual(again.API, stored.API) || string(again.JSON) != string(stored.JSON) {
		t.Errorf("the export isn't restored: %v", err)
	}
	mask := strings.NewReplacer("sk-1", "'********'", "sk-2", "'********'", "sk-3", "'********'")
	for providers, restores := range map[string]bool{
		third + "," + second + "," + first: true,
		third:                              true,
		second:                             false, // it could be either of the stored ones
		"{type: anthropic, key: sk-3}":     false,
		"{type: gemini, key: sk-3, url: https://other.example}": false,
	} {
		got, err := Parse([]byte(provided(mask.Replace(providers))), opts)
		if (err == nil) != restores || restores && !reflect.DeepEqual(got.API, mustParse(t, provided(providers)).API) {
			t.Errorf("%s: got %+v, %v", providers, got, err)
		}
	}
}
