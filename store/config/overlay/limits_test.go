package overlay

import (
	"fmt"
	"strings"
	"testing"
)

func manyPaths(n int) string {
	paths := make([]string, n)
	for i := range paths {
		paths[i] = fmt.Sprintf(`"/p%d":{"get":{"tags":["a"]}}`, i)
	}
	return `{"openapi":"3.0.3","info":{"title":"Shop"},"paths":{` + strings.Join(paths, ",") + `}}`
}

func overlayOf(actions ...string) string {
	return `{"overlay":"1.1.0","actions":[` + strings.Join(actions, ",") + `]}`
}

func TestItemSelectedTwice(t *testing.T) {
	const document = `{"openapi":"3.0.3","info":{"title":"Shop"},"tags":["a","b","c"],"lists":[[]]}`
	for action, want := range map[string]string{
		`{"target":"$.tags[0,0]","remove":true}`:          `"tags":["b","c"],"lists":[[]]`,
		`{"target":"$.tags[1,-2,?@=='b']","remove":true}`: `"tags":["a","c"],"lists":[[]]`,
		`{"target":"$.lists[0,0]","update":1}`:            `"tags":["a","b","c"],"lists":[[1]]`,
	} {
		if got := merged(t, document, overlayOf(action)); got != want {
			t.Errorf("%s: got %s, want %s", action, got, want)
		}
	}
}

// Removing four times as many paths takes about four times as many allocations.
func TestRemovalIsLinear(t *testing.T) {
	for name, file := range map[string]func(n int) string{
		"one action": func(int) string { return overlayOf(`{"target":"$.paths[?@.get]","remove":true}`) },
		"one action per path": func(n int) string {
			actions := make([]string, n)
			for i := range actions {
				actions[i] = fmt.Sprintf(`{"target":"$.paths['/p%d']","remove":true}`, i)
			}
			return overlayOf(actions...)
		},
	} {
		allocations := func(n int) float64 {
			document, overlay := manyPaths(n), file(n)
			return testing.AllocsPerRun(1, func() {
				if got := merged(t, document, overlay); got != `"paths":{}` {
					t.Fatalf("%s: %.200s", name, got)
				}
			})
		}
		if small, large := allocations(50), allocations(200); large > 5*small {
			t.Errorf("%s: %v allocations for 50 paths, %v for 200", name, small, large)
		}
	}
}

func TestLimits(t *testing.T) {
	type example struct{ file, want string }
	remove := func(target string) string { return overlayOf(`{"target":"` + target + `","remove":true}`) }
	large := `"` + strings.Repeat("x", 128<<10) + `"`
	examples := map[string]example{
		"gateway file":             {`{"paths":{"*":{"*":{"servers":[` + large + `]}}}}`, "at most 20 MiB"},
		"update":                   {overlayOf(`{"target":"$.paths.*.get","update":{"summary":` + large + `}}`), "at most 20 MiB"},
		"replacement":              {overlayOf(`{"target":"$..tags[0]","update":` + large + `}`), "at most 20 MiB"},
		"doubling":                 {overlayOf(`{"target":"$","update":{"l":[` + large + `]}}` + strings.Repeat(`,{"target":"$.l","copy":"$.l"}`, 40)), "at most 20 MiB"},
		"depth":                    {overlayOf(`{"target":"$","update":{"d":{"d":{}}}}` + strings.Repeat(`,{"target":"$.d..[?length(@) == 0]","copy":"$.d"}`, 10)), "at most 100 levels"},
		"parentheses":              {remove("$[?" + strings.Repeat("(", 1000) + "@" + strings.Repeat(")", 1000) + "]"), "at most 32 levels"},
		"nested filters":           {remove("$" + strings.Repeat("[?@", 1000) + strings.Repeat("]", 1000)), "at most 32 levels"},
		"long pattern":             {remove("$.paths.*.get.tags[?search(@, '" + strings.Repeat("a", maxPatternBytes+1) + "')]"), "at most 16 KiB"},
		"large pattern":            {remove("$.info[?search(@, '" + strings.Repeat("a{1000}", 1000) + "')]"), "at most 30000000 steps"},
		"pattern on a long string": {overlayOf(`{"target":"$.info.title","update":`+large+`}`, `{"target":"$.info[?search(@, '`+strings.Repeat("x{1000}", 4)+`y')]","remove":true}`), "at most 30000000 steps"},
		"length":                   {remove("$" + strings.Repeat(".a", maxQueryBytes)), "at most 1 MiB"},
	}
	if !testing.Short() {
		fanOut := strings.Repeat("["+strings.Repeat("*,", 99)+"*]", 5)
		examples["fan-out"] = example{remove("$" + fanOut), "at most 2000000 values"}
		examples["fan-out in a function"] = example{remove("$[?count($" + fanOut + ") > 0]"), "at most 2000000 values"}
		examples["repeated searches"] = example{remove("$..[?$..[?$..x]]"), "at most 30000000 steps"}
	}
	for name, e := range examples {
		if got := merged(t, manyPaths(200), e.file); !strings.Contains(got, e.want) || len(got) > 300 {
			t.Errorf("%s: got %.300s, want %q", name, got, e.want)
		}
	}
}

func TestPatternIsCompiledOnce(t *testing.T) {
	allocations := func(limit string) float64 {
		document, overlay := manyPaths(200), overlayOf(`{"target":"$..tags[?`+limit+`]","remove":true}`)
		return testing.AllocsPerRun(1, func() { merged(t, document, overlay) })
	}
	if plain, matched := allocations("@ == 'b'"), allocations("match(@, 'b.*')"); matched > plain+200*10 {
		t.Errorf("%v allocations with a pattern, %v without", matched, plain)
	}
}

func TestLongListIsRejectedUnopened(t *testing.T) {
	list := &node{json: "[" + strings.Repeat("0,", maxOpened) + "0]"}
	if e := (evaluation{root: list}); e.open(list) || list.opened {
		t.Errorf("%d items were allocated; error: %v", len(list.list), e.err)
	}
}

func TestOpenedValuesAddUpAcrossActions(t *testing.T) {
	for _, action := range []string{`{"target":"$..x","remove":true}`, `{"target":"$.paths","update":{"/new":{}}}`} {
		document, _ := read(File{Text: []byte(manyPaths(200))})
		overlay, _ := read(File{Text: []byte(overlayOf(action))})
		document.opened = maxOpened - 100
		if problems := add(root(document), "", overlay); len(problems) != 1 || !strings.Contains(problems.Error(), "no more than 2000000 different values") {
			t.Errorf("%s: got %v", action, problems)
		}
	}
}
