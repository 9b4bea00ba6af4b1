package native

import (
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// withTargets returns an API whose targets are tried in order, with the given routes besides a closed catch-all.
func withTargets(targets, routes string) string {
	return "apis: {llm: {backend: {balance: inOrder, targets: [" + targets + "]}, routes: {/**: {serve: false}, " + routes + "}}}"
}

func TestTargetProblems(t *testing.T) {
	const a, b = "{name: a, url: 'http://a', limits: 5/day}", "{name: b, url: 'http://b'}"
	for text, want := range map[string]string{
		withTargets(a, "/mcp: {mcp: {tools: {x: {}}}}"):                                                "targets that have models or limits",
		"apis: {llm: {backend: [{url: 'http://a', models: x}]}}":                                       "needs an explicit /** route",
		withTargets("{name: a, url: 'http://a', limits: unlimited/day}", ""):                           "must be an integer",
		withTargets("{url: 'http://a', limits: 5/day}", ""):                                            "needs a name",
		withTargets(a+", {name: a, url: 'http://b'}", ""):                                              "a different name",
		withTargets(a+", 'http://a'", ""):                                                              "give both targets a name",
		withTargets("{name: 'a b', url: 'http://a'}", ""):                                              "1 to 64 letters",
		withTargets("{name: a, url: 'http://a', limits: 5/day by ip}", ""):                             "can't set by on a target's limit",
		withTargets("{name: a, url: 'http://a', limits: {max: 5, per: m, burst: 2}}", ""):              "can't set burst",
		withTargets("{name: a, url: 'http://a', limits: [5/day, 6/day]}", ""):                          "same window",
		withTargets("{url: 'http://a', models: []}", ""):                                               "is empty",
		withTargets("{url: 'http://a', models: [x, x]}", ""):                                           "twice",
		withTargets("{url: 'http://a', models: {x-*: y-*}}", ""):                                       "without *",
		withTargets("{url: 'http://a', requestHeaders: {Host: x}}", ""):                                "set backend.host",
		withTargets("{url: 'http://a', weight: 2}, "+b, ""):                                            "weight above 1",
		withTargets(a+", "+b, "/x: {backend: {balance: roundRobin}}"):                                  "needs balance: inOrder",
		withTargets(a, "/x: {backend: {retries: 1}}"):                                                  "can't have retries",
		withTargets(a, "/x: {cost: 6}"):                                                                "the target a allows only 5",
		withTargets(a, "/x: {backend: [{name: a, url: 'http://a', limits: 6/day}]}"):                   "differ from the limits",
		withTargets(a, "/x: {backend: {balance: hash, targets: [{name: a, url: 'http://a'}, "+b+"]}}"): "needs balance: inOrder",
	} {
		if _, err := Parse([]byte(text), reader.Options{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\ngot %v, want %q", text, err, want)
		}
	}
}

func TestTargetWarnings(t *testing.T) {
	for routes, want := range map[string]string{
		"POST /x: {cost: 0}": "don't cap what you spend",
		"POST /x: {cost: {reserve: {from: /max, default: 1, max: 6}}}": "always skip that target",
		"GET /models: {cost: 0, respond: {body: none}}":                "",
	} {
		warnings := mustParse(t, withTargets("{name: a, url: 'http://a', models: x, limits: 5/day}", routes)).Warnings
		if got := config.Problems(warnings).Error(); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", routes, got, want)
		}
	}
}

func TestTargetModels(t *testing.T) {
	targets := mustParse(t, withTargets(`{url: 'http://a', models: large-*}, {url: 'http://b', models: [x, large-2]},
		{url: 'http://c', models: {"*": other, large-*: big, large-2: ""}}, 'http://d'`, "")).API.Plugins.HTTPProxy.Targets
	for model, want := range map[string][4]string{
		"large-2": {"large-2", "large-2", "large-2", "large-2"},
		"large-3": {"large-3", "", "big", "large-3"},
		"x":       {"", "x", "other", "x"},
	} {
		for i := range targets {
			if name, served := targets[i].ModelName(model); served != (want[i] != "") || served && name != want[i] {
				t.Errorf("target %d, model %s: got %q, %v, want %q", i, model, name, served, want[i])
			}
		}
	}
}

func TestTargetsShareCapsByName(t *testing.T) {
	d := mustParse(t, withTargets("{name: a, url: 'http://a', limits: 5/day}, {name: b, url: 'http://a'}",
		"/x: {backend: {timeout: 1m}}, /y: {backend: [{name: a, url: 'http://a/files'}]}")).API
	if got := d.AllLimits(); len(got) != 1 || got[0].TargetName() != "a" {
		t.Errorf("got the limits %v, want only the cap of a", got)
	}
	if endpoint(t, d, "/y").Plugins.HTTPProxy.Targets[0].Limits == nil {
		t.Error("the route bypasses the cap")
	}
}

func TestMaskedKeysStayWithTheirTargets(t *testing.T) {
	target := func(name, host, key string) string {
		return "{name: " + name + ", url: 'http://" + host + "', requestHeaders: {Key: '" + key + "'}}"
	}
	stored := mustParse(t, withTargets(target("a", "a", "sk-a")+","+target("b", "b", "sk-b")+","+target("c", "c", "Bearer ${secret:c}"),
		"/x: {backend: ["+target("d", "d", "sk-d $${secret:c}")+"]}"))
	masked, _ := Export(stored.JSON, false)
	if strings.Contains(masked, "sk-") || !strings.Contains(masked, "Bearer ${secret:c}") {
		t.Fatalf("export: %s", masked)
	}
	opts := reader.Options{Stored: func(string) []byte { return stored.JSON }}
	swapped := strings.NewReplacer(`"a"`, `"b"`, `"b"`, `"a"`, "//a", "//b", "//b", "//a").Replace(masked)
	doc, err := Parse([]byte(swapped), opts)
	if err != nil {
		t.Fatal(err)
	}
	d, err := doc.API.WithSecrets(map[string]string{"c": "sk-c"})
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{"sk-b", "sk-a", "Bearer sk-c"} {
		if got := d.Plugins.HTTPProxy.Targets[i].RequestHeaders["Key"]; got != want {
			t.Errorf("target %d has the key %q, want %q", i, got, want)
		}
	}
	if strings.Contains(doc.API.Plugins.HTTPProxy.Targets[2].RequestHeaders["Key"], "sk-c") {
		t.Error("WithSecrets modified the original")
	}
	if _, err := Parse([]byte(strings.Replace(masked, "//a", "//other", 1)), opts); err == nil {
		t.Error("a masked key moved to another URL")
	}
}
