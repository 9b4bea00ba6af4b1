package corpus

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"unicode/utf16"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/convert"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// specimen is a file in testdata/corpus, with "name: value" lines, a realistic spec and the expected result.
type specimen struct {
	file  string
	head  map[string]string
	text  string // the spec as stored in the file
	input []byte // the spec as imported
	want  string
}

// readCorpus reads all specimens, sorted by file.
func readCorpus(t *testing.T) []specimen {
	t.Helper()
	files, err := filepath.Glob("testdata/corpus/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatal("no corpus: ", err)
	}
	var corpus []specimen
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		head, rest, _ := strings.Cut(string(b), "-- document --\n")
		text, want, _ := strings.Cut(rest, "-- result --\n")
		s := specimen{file: file, head: map[string]string{}, text: text, want: want}
		for line := range strings.Lines(head) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
			s.head[name] = value
		}
		s.input = []byte(s.transform())
		corpus = append(corpus, s)
	}
	return corpus
}

// transform adds content that cannot be stored in a text file.
func (s *specimen) transform() string {
	text := s.text
	if size, err := strconv.Atoi(s.head["size"]); err == nil {
		text = strings.Replace(text, "@fill@", strings.Repeat("a", size-len(text)+len("@fill@")), 1)
	}
	for _, how := range strings.Fields(s.head["transform"]) {
		switch how {
		case "bom":
			text = "\ufeff" + text
		case "crlf":
			text = strings.ReplaceAll(text, "\n", "\r\n")
		case "utf16":
			utf16le := []byte{0xff, 0xfe}
			for _, unit := range utf16.Encode([]rune(text)) {
				utf16le = append(utf16le, byte(unit), byte(unit>>8))
			}
			text = string(utf16le)
		case "cut":
			text = text[:len(text)/2]
		case "latin1":
			text = strings.ReplaceAll(text, "é", "\xe9")
		case "nest":
			text = strings.Replace(text, "@nest@", strings.Repeat("[", 200)+strings.Repeat("]", 200), 1)
		}
	}
	return text
}

func (s *specimen) options() reader.Options {
	opts := node.ParseOptions()
	opts.Key, opts.Name, opts.Scheme, opts.Backend = s.head["key"], s.head["name"], s.head["scheme"], s.head["backend"]
	return opts
}

// result describes the result of an import.
func result(doc *reader.Document, err error) string {
	var problems config.Problems
	var b strings.Builder
	if errors.As(err, &problems) {
		b.WriteString("refused\n")
		for _, p := range problems {
			fmt.Fprintf(&b, "%s: %s\n", p.Path, p.Message)
		}
		return b.String()
	}
	d := doc.API
	var servers []string
	for _, s := range d.Plugins.HTTPProxy.Servers() {
		servers = append(servers, s.URL)
	}
	fmt.Fprintf(&b, "imported %s (%s), %s, to %s", d.Key, d.Name, strings.Join(d.Schemes, " and "), strings.Join(servers, " and "))
	if formats.PrefersYAML(doc.JSON) {
		b.WriteString(", as YAML")
	}
	b.WriteString("\n")
	for i := range d.Endpoints {
		b.WriteString(d.Endpoints[i].ID() + "\n")
	}
	for _, w := range doc.Warnings {
		fmt.Fprintf(&b, "warning: %s: %s\n", w.Path, w.Message)
	}
	return b.String()
}

// TestCorpus imports every spec in the corpus.
func TestCorpus(t *testing.T) {
	if raced || testing.Short() {
		t.Skip("long: make test-unraced runs it")
	}
	corpus := readCorpus(t)
	if len(corpus) < 60 {
		t.Errorf("the corpus has %d documents, want at least 60", len(corpus))
	}
	for _, s := range corpus {
		doc, err := formats.Parse(s.input, s.options())
		got := result(doc, err)
		if err == nil { // nodes reparse the stored spec at each start
			if stored, err := formats.Parse(doc.JSON, reader.Options{}); err != nil || !reflect.DeepEqual(stored.API, doc.API) {
				t.Errorf("%s: the stored document is a different API: %v\n%s", s.file, err, doc.JSON)
			}
		}
		if *update {
			b, err := os.ReadFile(s.file)
			if err != nil {
				t.Fatal(err)
			}
			before, _, _ := strings.Cut(string(b), "-- result --\n")
			if err := os.WriteFile(s.file, []byte(before+"-- result --\n"+got), 0o644); err != nil {
				t.Fatal(err)
			}
			continue
		}
		if got != s.want {
			t.Errorf("%s: got\n%s\nwant\n%s\n(go test ./node/e2e/corpus -run TestCorpus -update rewrites it)", s.file, got, s.want)
		}
	}
	checkTable(t, corpus)
}

// checkTable compares the table in testdata/corpus.md with the files.
func checkTable(t *testing.T, corpus []specimen) {
	t.Helper()
	type row struct {
		documents, imported int
		texts               []string
	}
	rows := map[string]*row{}
	var kinds []string
	for _, s := range corpus {
		kind := s.head["kind"]
		if rows[kind] == nil {
			rows[kind] = &row{}
			kinds = append(kinds, kind)
		}
		r := rows[kind]
		r.documents++
		doc, err := formats.Parse(s.input, s.options())
		if err == nil {
			r.imported++
			if len(doc.Warnings) > 0 {
				r.texts = append(r.texts, "warned: "+doc.Warnings[0].Message)
			}
			continue
		}
		var problems config.Problems
		errors.As(err, &problems)
		r.texts = append(r.texts, "refused: "+problems[0].Path+" "+problems[0].Message)
	}
	slices.Sort(kinds)
	table := "| kind | documents | imported | refused or warned with |\n|---|---|---|---|\n"
	for _, kind := range kinds {
		r := rows[kind]
		table += fmt.Sprintf("| %s | %d | %d | %s |\n", kind, r.documents, r.imported, strings.ReplaceAll(strings.Join(r.texts, "<br>"), "|", `\|`))
	}
	const file = "testdata/corpus.md"
	if *update {
		if err := os.WriteFile(file, []byte(table), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if had, err := os.ReadFile(file); err != nil || string(had) != table {
		t.Errorf("%s is not what the corpus comes to (go test ./node/e2e/corpus -run TestCorpus -update rewrites it): %v", file, err)
	}
}

// TestCorpusRoundTrip imports, deploys, calls, exports and reimports each valid spec. In both formats, the
// export must describe the same API and be stable.
func TestCorpusRoundTrip(t *testing.T) {
	t.Parallel()
	if raced || testing.Short() {
		t.Skip("long: make test-unraced runs it")
	}
	n := nodetest.Start(t, 1).Nodes[0]
	var mu sync.Mutex
	heard := ""
	origin := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		heard = r.Method + " " + r.URL.EscapedPath()
	}))
	defer origin.Close()
	trips := 0
	for _, s := range readCorpus(t) {
		doc, err := formats.Parse(s.input, s.options())
		if err != nil {
			continue
		}
		trips++
		own := doc.API.Plugins.HTTPProxy.URL
		base := "" // the base path from the spec or its HTTP_PROXY
		if s.head["backend"] != "" {
			_, base, _ = strings.Cut(strings.TrimPrefix(own, "http://"), "/")
			base = strings.TrimSuffix("/"+base, "/")
		}
		deploy := strconv.FormatBool(len(doc.API.Endpoints) > 0) // a spec without endpoints cannot be deployed
		query := url.Values{"deploy": {deploy}, "replace": {"true"}, "endpointServer": {origin.URL}}
		for _, name := range []string{"key", "name", "scheme"} {
			if s.head[name] != "" {
				query.Set(name, s.head[name])
			}
		}
		key := doc.API.Key
		put(t, n, s.file, "/v1/domains?"+query.Encode(), string(s.input))
		if e := callable(doc); e != nil {
			path := samplePath(e.Pattern)
			r := e2e.Call(t, e2e.Client, e.Method, n.ProxyAddr(), "/"+key+path, "")
			mu.Lock()
			if want := e.Method + " " + base + path; r.Status != 200 || heard != want {
				t.Errorf("%s: %s %s: %v, the backend heard %q, want %q", s.file, e.Method, path, r, heard, want)
			}
			heard = ""
			mu.Unlock()
		}
		asJSON, asYAML := exported(t, n, key, "application/json"), exported(t, n, key, "application/yaml")
		came := exported(t, n, key, "application/json, application/yaml")
		if want := map[bool]string{true: asYAML, false: asJSON}[formats.PrefersYAML(doc.JSON)]; came != want {
			t.Errorf("%s: the export is not in the format that came", s.file)
		}
		stored, _ := formats.Parse([]byte(asJSON), reader.Options{New: true})
		for _, export := range []string{asYAML, asJSON} {
			put(t, n, s.file+", exported", "/v1/domains?deploy="+deploy, export)
			if again := exported(t, n, key, "application/json"); again != asJSON {
				t.Errorf("%s: exported again it is\n%.2000s\nand was\n%.2000s", s.file, again, asJSON)
			}
		}
		if stored == nil || stored.API.Key != key || stored.API.Name != doc.API.Name || len(stored.API.Endpoints) != len(doc.API.Endpoints) {
			t.Errorf("%s: the export is a different API", s.file)
		}
		if r := e2e.Admin(t, n, "DELETE", "/v1/domains/"+key+"?confirm="+key, ""); r.Status != 200 {
			t.Fatalf("%s: %v", s.file, r)
		}
	}
	if trips < 40 {
		t.Errorf("%d documents made the trip", trips)
	}
}

// put imports a spec, retrying if a busy machine times out.
func put(t *testing.T, n *nodetest.Node, what, path, document string) {
	t.Helper()
	poll.Until(t, what+" is imported", func() error {
		r := e2e.Admin(t, n, "POST", path, document)
		if r.Status != 200 && r.Status != 503 {
			t.Fatalf("%s: %v\n%.2000s", what, r, document)
		}
		return poll.Equal(r.Status, 200)
	})
}

// callable returns an endpoint without access control, or nil.
func callable(doc *reader.Document) *config.Endpoint {
	d := doc.API
	if d.Plugins.HMAC != nil || d.Plugins.JWT != nil || len(doc.Warnings) > 0 {
		return nil
	}
	for i := range d.Endpoints {
		if e := &d.Endpoints[i]; e.Plugins.Mock == nil && e.Plugins.URIRewrite == nil {
			return e
		}
	}
	return nil
}

// samplePath returns a path that matches a pattern.
func samplePath(pattern string) string {
	var b strings.Builder
	inside := false
	for _, r := range pattern {
		switch {
		case r == '{':
			inside = true
			b.WriteByte('7')
		case r == '}':
			inside = false
		case !inside:
			b.WriteRune(r)
		}
	}
	u := url.URL{Path: strings.NewReplacer("**", "a/b", "*", "a", "?", "q").Replace(b.String())}
	return u.EscapedPath()
}

// exported returns an API's spec with its secrets.
func exported(t *testing.T, n *nodetest.Node, key, accept string) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+n.AdminAddr()+"/v1/domains/"+key+"?secrets=true", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Accept", accept)
	resp, err := e2e.Client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("export of %s: %d %v %.300s", key, resp.StatusCode, err, body)
	}
	return string(body)
}

// TestCorpusConverts converts each valid spec to the native format.
func TestCorpusConverts(t *testing.T) {
	t.Parallel()
	if raced || testing.Short() {
		t.Skip("long: make test-unraced runs it")
	}
	for _, s := range readCorpus(t) {
		if doc, err := formats.Parse(s.input, s.options()); err == nil {
			if _, err := convert.Document(doc); err != nil {
				t.Errorf("%s: %v", s.file, err)
			}
		}
	}
}

var update = flag.Bool("update", false, "rewrite the results in testdata/corpus")
