package toast

import (
	"strconv"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// TestYAMLOfTexts checks that ambiguous strings remain strings in a YAML export, without falling back to JSON.
func TestYAMLOfTexts(t *testing.T) {
	texts := []string{
		"", " ", "yes", "No", "on", "OFF", "y", "~", "null", "true", "1", "1.0", "0x1f", "0o7", "010", "1e3", ".inf", ".NaN", "12:30:45", "2019-04-01",
		"<<", "=", "- a", "a: b", "a #b", "#a", "&a", "*a", "!a", "%a", "@a", "`a", "{a", "[a", "'a", "\"a", "|", ">", "?", "? a", ": a", "-", "--- a", "...",
		"a\nb", "a\nb\n", "a\n\n", "\na", " a\nb", "a \nb", "a\n b", "a\tb", "a\r\nb", "\t", "a\u0085b", "a\u2028b", "\ufeffa", "\x00", "\x7f", "é 한 😀", "\ufffd",
		"a\n#b", "a\n---\nb", strings.Repeat("long ", 100), "a\n", "\n", "x\n  y\nz",
	}
	for _, text := range texts {
		raw := minimal(`,"x-text":` + source.Quote(text) + `,` + source.Quote("x-"+text) + `:[` + source.Quote(text) + `,{}]`)
		yes := ExportYAML([]byte(raw), true)
		if source.LooksLikeJSON(yes) {
			t.Errorf("%q is exported as JSON", text)
		}
		if again, err := source.YAMLToJSON(yes); err != nil || again != raw {
			t.Errorf("%q became\n%s\n%v\n%s", text, again, err, yes)
		}
	}
}

// TestYAMLOfAnything checks that any document survives a round trip through YAML.
func TestYAMLOfAnything(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		var build func(depth int) string
		build = func(depth int) string {
			kind := rapid.IntRange(0, 5).Draw(rt, "kind")
			if depth == 0 && kind > 3 {
				kind = 0
			}
			switch kind {
			case 1:
				return rapid.SampledFrom([]string{"null", "true", "false"}).Draw(rt, "word")
			case 2:
				return rapid.SampledFrom([]string{"0", "-0", "1.50", "1e3", "1E+400", "12345678901234567890123", "-7"}).Draw(rt, "number")
			case 4:
				items := rapid.SliceOfN(rapid.Just(0), 0, 4).Draw(rt, "items")
				list := make([]string, len(items))
				for i := range list {
					list[i] = build(depth - 1)
				}
				return "[" + strings.Join(list, ",") + "]"
			case 5:
				seen := map[string]bool{}
				var list []string
				for _, key := range rapid.SliceOfN(rapid.String(), 0, 4).Draw(rt, "keys") {
					key = strings.ToValidUTF8(key, "?")
					if !seen[key] {
						seen[key] = true
						list = append(list, source.Quote(key)+":"+build(depth-1))
					}
				}
				return "{" + strings.Join(list, ",") + "}"
			}
			return source.Quote(strings.ToValidUTF8(rapid.String().Draw(rt, "text"), "?"))
		}
		raw := minimal(`,"x-a":` + build(4))
		export := ExportYAML([]byte(raw), true)
		again, _, err := source.ReadText(export)
		if err != nil || again != raw {
			rt.Errorf("became\n%s\n%v\nfrom\n%s\nby\n%s", again, err, raw, export)
		}
	})
}

// TestYAMLScalars checks that plain scalars follow YAML 1.2. Numbers that look like codes stay strings, except
// in plugin fields.
func TestYAMLScalars(t *testing.T) {
	for text, want := range map[string][2]string{ // the result outside a plugin, and inside one if that differs
		"0100":                           {`"0100"`, "100"},
		"014931000129700":                {`"014931000129700"`, "14931000129700"},
		"+491701234567":                  {`"+491701234567"`, "491701234567"},
		"-007":                           {`"-007"`, "-7"},
		"00.50":                          {`"00.50"`, "0.50"},
		"12345678901234567890":           {"12345678901234567890"},
		"1.50":                           {"1.50"},
		"1e3":                            {"1e3"},
		"1E+400":                         {"1E+400"},
		".5":                             {"0.5"},
		"-.5e3":                          {"-0.5e3"},
		"+1.5":                           {"1.5"},
		"1.":                             {"1"},
		"0o17":                           {"15"},
		"0x1F":                           {"31"},
		"0b11":                           {`"0b11"`},
		"1_000":                          {`"1_000"`, "1000"},
		"190:20:30":                      {`"190:20:30"`},
		".inf":                           {`".inf"`},
		"2019-04-01":                     {`"2019-04-01"`},
		"2019-04-01T10:00:00Z":           {`"2019-04-01T10:00:00Z"`},
		"yes":                            {`"yes"`},
		"No":                             {`"No"`},
		"on":                             {`"on"`},
		"OFF":                            {`"OFF"`},
		"y":                              {`"y"`},
		"True":                           {"true"},
		"tRUE":                           {`"tRUE"`},
		"~":                              {"null"},
		"Null":                           {"null"},
		"nULL":                           {`"nULL"`},
		"":                               {"null"},
		"''":                             {`""`},
		"'0100'":                         {`"0100"`},
		"!!str 0100":                     {`"0100"`},
		"!!int 0100":                     {"100"},
		"!!int '7'":                      {"7"},
		"!custom 7":                      {`"7"`},
		"0x" + strings.Repeat("f", 1000): {`"0x` + strings.Repeat("f", 1000) + `"`},
	} {
		in := want[1]
		if in == "" {
			in = want[0]
		}
		got, err := source.YAMLToJSON([]byte("x: {a: " + text + "}\n" + source.Extension + ": {a: " + text + "}\n"))
		if want := `{"x":{"a":` + want[0] + `},"` + source.Extension + `":{"a":` + in + `}}`; err != nil || got != want {
			t.Errorf("%s: got %s, %v, want %s", text, got, err, want)
		}
	}
	const document = `swagger: "2.0"
info: {title: t}
basePath: /k
paths:
  /x: {get: {parameters: [{name: account, in: query, type: string, example: 014931000129700}]}}
x-toastcloud-apigw:
  plugins:
    HTTP_PROXY: {url: 'http://h'}
    USAGE_QUOTA: {usageQuotaBeans: [{maxUsageQuota: 0100, resetTimeSeconds: 060}]}
`
	doc := mustParse(t, document, reader.Options{})
	if c := doc.API.AllLimits()[0]; c.Max != 100 || c.ResetSeconds != 60 {
		t.Errorf("the quota is %d requests in %d s, want 100 in 60", c.Max, c.ResetSeconds)
	}
	for _, export := range [][]byte{Export(doc.JSON, true), ExportYAML(doc.JSON, true)} {
		if !strings.Contains(string(export), "014931000129700") {
			t.Errorf("the account has lost digits:\n%s", export)
		}
	}
}

// TestYAMLThatIsNoDocument checks that YAML without a JSON equivalent is rejected with its line number.
func TestYAMLThatIsNoDocument(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make check runs it")
	}
	for text, says := range map[string]string{
		"a: b\n? [c, d]\n: e\n":         "line 2: a key must be a string",
		"a: b\n<<: c\n":                 "line 2: a merge key << takes a mapping",
		"a: &a\n  b: *a\n":              "nested too deep",
		"a: &a {<<: *a}\n":              "nested too deep",
		"a: b\n---\nc: d\n":             "a second one begins at line 2",
		"a: [\n":                        "not YAML: line 1",
		"\x00":                          "not YAML: control characters are not allowed",
		"a: &a {}\nb: *c\n":             "unknown anchor",
		strings.Repeat("- ", 300) + "a": "nested too deep",
	} {
		wantOne(t, problemsOf(t, text, reader.Options{}), "$", says)
	}
	// A huge number of merges that produce nothing.
	empty := "x: &a {}\n"
	for c := 'b'; c <= 'l'; c++ {
		empty += "x" + string(c) + ": &" + string(c) + " {<<: [" + strings.Repeat("*"+string(c-1)+",", 9) + "]}\n"
	}
	wantOne(t, problemsOf(t, empty, reader.Options{}), "$", "once its anchors are expanded; the limit is ")
	// The same fields, merged over and over.
	again := "a: &a {"
	for i := range 1000 {
		again += "k" + strconv.Itoa(i) + ": 0, "
	}
	again += "}\nb: &b {<<: [" + strings.Repeat("*a,", 1000) + "]}\nc: &c {<<: [" + strings.Repeat("*b,", 1000) + "]}\n"
	wantOne(t, problemsOf(t, again, reader.Options{}), "$", "once its anchors are expanded; the limit is ")
}
