package kong_test

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tollgate/tollgate/cmd/tollgate/internal/kong"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/rollout"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/formats"
)

var (
	files     = flag.Int("files", 60, "number of random Kong files")
	firstSeed = flag.Uint64("seed", 0, "seed of the first random file")
)

// The model in this file is deliberately separate from the converter's. It tries every route for every request,
// and unlike the converter's it sees the whole request.

type randomFile struct {
	Version   string           `json:"_format_version"`
	Services  []*randomService `json:"services"`
	Plugins   []randomPlugin   `json:"plugins,omitempty"`
	Consumers json.RawMessage  `json:"consumers"`
}

type randomService struct {
	Name    string         `json:"name"`
	Host    string         `json:"host"`
	Path    string         `json:"path,omitempty"`
	Routes  []*randomRoute `json:"routes"`
	Plugins []randomPlugin `json:"plugins,omitempty"`
}

type randomRoute struct {
	Name     string              `json:"name"`
	Hosts    []string            `json:"hosts,omitempty"`
	Paths    []string            `json:"paths,omitempty"`
	Methods  []string            `json:"methods,omitempty"`
	Headers  map[string][]string `json:"headers,omitempty"`
	Priority int                 `json:"regex_priority"`
	Strip    bool                `json:"strip_path"`
	Plugins  []randomPlugin      `json:"plugins,omitempty"`
}

type randomPlugin struct {
	Name   string          `json:"name"`
	Config json.RawMessage `json:"config,omitempty"`
}

var (
	randomPaths = []string{"/", "/a", "/a/", "/ab", "/a/b", "/a/b/", "/b", "/b/a", "/v1.0", "/a/7", "/A",
		`~/a$`, `~/a/$`, `~/a/?$`, `~/a(/.*)?$`, `~/a(/|$)(.*)`, `~/a/\d+`, `~/a/\d+$`, `~/a/(?<id>[^#?/]+)$`, `~/[ab]/b`, `~/(a|b)/a$`,
		`~/v1.0$`, `~/a/.*`, `~/b/.+`, `~/.*\.json$`, `~/\w+/b$`, `~/a/[^/]+/b`, `~/a/[a-z/]+$`, `~/(?i)a/b`, `~/b/.{2}$`, `~/a|/b$`, `~/a/[a-z0-9%]+$`}
	randomSegments = []string{"a", "a", "a", "b", "b", "ab", "7", "77x", "v1.0", "v1x0", "v1", "0", "A", "B", "x.json", "%3F", "a%3Fb", "%C3%A9", "%D9%A3", "a;b", "a@b", "a%40b", "%61", ""}
	randomHosts    = [][]string{nil, nil, nil, {"a.example"}, {"a.example"}, {"b.example", "a.example"}, {"*.example"}, {"a.*"}}
	randomMethods  = [][]string{nil, nil, nil, nil, {"GET"}, {"POST"}, {"GET", "HEAD", "PURGE"}}
	randomPlugins  = []randomPlugin{{Name: "key-auth"}, {Name: "key-auth"}, {Name: "key-auth"}, {Name: "basic-auth"},
		{"request-termination", []byte(`{"status_code":410}`)}, {"ip-restriction", []byte(`{"allow":["192.0.2.1"]}`)},
		{"rate-limiting", []byte(`{"minute":5}`)}, {"acl", []byte(`{"allow":["admins"]}`)}}
)

func pick[T any](r *rand.Rand, list []T) T { return list[r.IntN(len(list))] }

func newRandomFile(r *rand.Rand) *randomFile {
	plugins := func(oneIn int) []randomPlugin {
		if r.IntN(oneIn) > 0 {
			return nil
		}
		return []randomPlugin{pick(r, randomPlugins)}
	}
	f := &randomFile{Version: pick(r, []string{"3.0", "3.0", "2.1"}), Plugins: plugins(8),
		Consumers: []byte(`[{"username":"kim","keyauth_credentials":[{"key":"` + kimsKey + `"}]}]`)}
	for i := range 1 + r.IntN(3) {
		s := &randomService{Name: string(rune('a' + i)), Host: fmt.Sprint("backend", i), Path: pick(r, []string{"", "", "/", "/base", "/base/"}), Plugins: plugins(5)}
		for j := range 1 + r.IntN(3) {
			route := &randomRoute{Name: fmt.Sprintf("r%d%d", i, j), Hosts: pick(r, randomHosts), Methods: pick(r, randomMethods), Priority: r.IntN(5), Strip: r.IntN(2) == 0, Plugins: plugins(3)}
			for range pick(r, []int{1, 1, 1, 1, 1, 1, 2, 2, 0}) {
				path := pick(r, randomPaths)
				if f.Version != "3.0" {
					path = strings.TrimPrefix(path, "~")
				}
				route.Paths = append(route.Paths, path)
			}
			if r.IntN(15) == 0 {
				route.Headers = map[string][]string{"X-Beta": {"1"}}
			}
			s.Routes = append(s.Routes, route)
		}
		f.Services = append(f.Services, s)
	}
	return f
}

const kimsKey = "an-invented-key-17"

type request struct {
	method, host, path  string
	key, beta, insideIP bool
}

var regexes sync.Map

func compiled(expr string) *regexp.Regexp {
	re, ok := regexes.Load(expr)
	if !ok {
		re, _ = regexes.LoadOrStore(expr, regexp.MustCompile(expr))
	}
	return re.(*regexp.Regexp)
}

// kongPath decodes everything but reserved characters, and merges slashes.
func kongPath(path string) string {
	path, _ = url.PathUnescape(strings.NewReplacer("%3F", "%253F", "%40", "%2540").Replace(path))
	return compiled(`/+`).ReplaceAllString(path, "/")
}

func count(conditions ...bool) (n int) {
	for _, c := range conditions {
		if c {
			n++
		}
	}
	return n
}

// route returns what each of the routes that Kong might choose does: the backend's URL, or a status.
func (f *randomFile) route(q request) (results []string) {
	var best []int
	path := kongPath(q.path)
	for _, s := range f.Services {
		for _, r := range s.Routes {
			onHost := func(h string) bool {
				return compiled("^" + strings.ReplaceAll(regexp.QuoteMeta(h), `\*`, ".+") + "$").MatchString(q.host)
			}
			if r.Hosts != nil && !slices.ContainsFunc(r.Hosts, onHost) || r.Methods != nil && !slices.Contains(r.Methods, q.method) || r.Headers != nil && !q.beta {
				continue
			}
			paths := r.Paths
			if paths == nil {
				paths = []string{""}
			}
			for _, p := range paths {
				expr, isRegex := strings.CutPrefix(p, "~")
				isRegex = isRegex || f.Version != "3.0" && strings.ContainsAny(p, `$\[(*+`)
				specificity := r.Priority
				switch {
				case !isRegex:
					expr, specificity = "^"+regexp.QuoteMeta(p), len(p)
				case f.Version == "3.0":
					expr = "^" + strings.NewReplacer(`\d`, `\p{Nd}`, `\w`, `[\pL\p{Nd}_]`).Replace(expr)
				default:
					expr = "^(?:" + expr + ")"
				}
				at := compiled(expr).FindStringIndex(path)
				if at == nil {
					continue
				}
				weight, plain := count(r.Hosts != nil, r.Headers != nil, r.Paths != nil, r.Methods != nil), count(r.Hosts != nil && !strings.Contains(r.Hosts[0], "*"))
				rank := []int{weight, plain, len(r.Headers), count(isRegex), specificity}
				if f.Version != "3.0" {
					rank = []int{weight, count(r.Hosts != nil), len(r.Headers), count(r.Paths != nil), count(r.Methods != nil), plain, count(isRegex), specificity}
				}
				if c := slices.Compare(rank, best); c > 0 {
					best, results = rank, nil
				} else if c < 0 {
					continue
				}
				results = append(results, f.serve(s, r, q, path, at[1]-at[0]))
			}
		}
	}
	return results
}

func (f *randomFile) serve(s *randomService, r *randomRoute, q request, path string, matched int) string {
	has := func(name string) bool {
		return slices.ContainsFunc(slices.Concat(f.Plugins, s.Plugins, r.Plugins), func(p randomPlugin) bool { return p.Name == name })
	}
	switch {
	case has("basic-auth"), has("acl"), has("key-auth") && !q.key, has("ip-restriction") && !q.insideIP:
		return "rejected"
	case has("request-termination"):
		return "410"
	}
	// This is get_upstream_uri_v0, case by case.
	base, postfix, slash := cmp.Or(s.Path, "/"), path[max(matched, 1):], strings.HasSuffix(path, "/")
	up := ""
	switch baseSlash := strings.HasSuffix(base, "/"); {
	case baseSlash && !r.Strip:
		up = base + path[1:]
	case baseSlash && postfix == "" && (base == "/" || slash):
		up = base
	case baseSlash && (postfix == "" || postfix[0] == '/'):
		up = base[:len(base)-1] + postfix
	case baseSlash:
		up = base + postfix
	case !r.Strip && path == "/":
		up = base
	case !r.Strip:
		up = base + path
	case postfix == "" && len(path) > 1 && slash:
		up = base + "/"
	case postfix == "" || postfix[0] == '/':
		up = base + postfix
	default:
		up = base + "/" + postfix
	}
	return s.Host + up
}

// onlyKim knows one consumer of the product.
type onlyKim struct{ proxy.Quota }

func (onlyKim) Caller(_ string, key [sha256.Size]byte) (*catalog.Consumer, catalog.KeyAccess) {
	if key != sha256.Sum256([]byte(kimsKey)) {
		return nil, catalog.KeyUnknown
	}
	return &catalog.Consumer{Owner: "customers", ID: "kim"}, catalog.KeyAllowed
}

func (onlyKim) CallerByClaim(_, _, _, _ string) (*catalog.Consumer, catalog.KeyAccess) {
	return nil, catalog.KeyUnknown
}

// parsed reads a conversion's files as a node would, and checks that they can be deployed together.
func parsed(t *testing.T, result *kong.Result) []proxy.Deployment {
	t.Helper()
	var deployments []proxy.Deployment
	var changes []rollout.Change
	for _, f := range result.Files {
		if f.Name != kong.CustomersFile {
			doc, err := formats.Parse(f.Text, node.ParseOptions())
			if err != nil {
				t.Fatalf("%v\n%s", err, f.Text)
			}
			deployments = append(deployments, proxy.Deployment{API: doc.API})
			changes = append(changes, rollout.Change{Key: doc.API.Key, URLs: doc.API.PublicURLStrings(), OnlyURLs: doc.API.OnlyPublicURLs, Native: true})
		}
	}
	if conflicts := slices.Concat(rollout.Conflicts(changes, nil)...); len(conflicts) > 0 {
		t.Fatalf("%v\n%s", conflicts, shown(result))
	}
	return deployments
}

// explainer publishes a conversion, and returns a function that says what happens to a request.
func explainer(t *testing.T, result *kong.Result) func(request) string {
	t.Helper()
	p, err := proxy.New(proxy.Config{Quota: onlyKim{}, Keys: onlyKim{}})
	if err == nil {
		err = p.Publish(parsed(t, result))
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Shutdown(t.Context()) })
	return func(q request) string {
		r := proxy.ExplainRequest{Method: q.method, URL: q.path, Headers: map[string]string{"Host": q.host}, ClientIP: netip.MustParseAddr("192.0.2.2")}
		if q.key {
			r.Headers["apikey"] = kimsKey
		}
		if q.insideIP {
			r.ClientIP = netip.MustParseAddr("192.0.2.1")
		}
		e := p.Explain(r)
		if e.Request == nil {
			return fmt.Sprint(e.Response.Status)
		}
		return kongPath(strings.TrimPrefix(e.Request.URL, "http://"))
	}
}

// TestRandomFiles checks that no request that Kong rejects is admitted, and that every request that Kong admits
// either reaches the same backend path or gets HTTP 400 or 503 for a reason in the report.
func TestRandomFiles(t *testing.T) {
	t.Parallel()
	admitted, working := 0, 0
	for seed := *firstSeed; seed < *firstSeed+uint64(*files); seed++ {
		r := rand.New(rand.NewPCG(seed, 54))
		f := newRandomFile(r)
		text, _ := json.Marshal(f)
		opts, hosts := kong.Options{Product: "customers"}, []string{"a.example", "a.example", "b.example", "c.example", "x.c.example", "a.test", "other.test"}
		if r.IntN(2) == 0 {
			opts.Hosts, hosts = hosts, hosts[:5]
		}
		result, err := kong.Convert(text, opts)
		if err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, err, text)
		}
		fail := func(format string, args ...any) {
			t.Fatalf("seed %d, --host %v: %s\n%s\n%s", seed, opts.Hosts, fmt.Sprintf(format, args...), text, shown(result))
		}
		if strings.Contains(result.Report, "Write this API by hand") || strings.Contains(result.Report, "Tollgate rejects") {
			fail("the final check found an error in the earlier steps")
		}
		tollgate := explainer(t, result)
		for range 200 {
			q := request{method: pick(r, []string{"GET", "GET", "HEAD", "POST", "PURGE", "PROPFIND"}), host: pick(r, hosts),
				key: r.IntN(3) > 0, beta: r.IntN(4) == 0, insideIP: r.IntN(3) > 0}
			for range r.IntN(4) {
				q.path += "/" + pick(r, randomSegments)
			}
			if q.path == "" || r.IntN(5) == 0 {
				q.path += "/"
			}
			want, got := f.route(q), tollgate(q)
			if inside := (request{q.method, q.host, q.path, q.key, q.beta, true}); got == "403" && tollgate(inside) == "503" {
				got = "503" // an API's address list also applies to its closed routes
			}
			kongAdmits := len(want) > 0 && !slices.Contains(want, "rejected")
			// No native URL can cover a host with several labels below a wildcard, or repeated slashes.
			unreachable := (got == "404" || got == "501") && (strings.Contains(q.path, "//") ||
				q.host == "x.c.example" && strings.Contains(result.Report, "a wildcard matches only one label"))
			switch {
			case got == "400" || got == "503":
				if kongAdmits && !strings.Contains(result.Report, "HTTP "+got) {
					fail("%+v gets %s, but the report doesn't say why", q, got)
				}
			case kongAdmits && !unreachable && slices.ContainsFunc(want, func(w string) bool { return w != got }):
				fail("%+v gets %s, want %v", q, got, want)
			case !kongAdmits && !slices.Contains([]string{"401", "403", "404", "501"}, got):
				fail("%+v gets %s, but Kong doesn't admit it: %v", q, got, want)
			}
			admitted, working = admitted+count(kongAdmits), working+count(kongAdmits && got == want[0])
		}
	}
	// Closing everything would satisfy the other checks.
	t.Logf("%d of the %d requests that Kong admits still work", working, admitted)
	if working < admitted*2/3 {
		t.Error("want at least two thirds")
	}
}

// shown returns the report and all files.
func shown(result *kong.Result) string {
	all := result.Report
	for _, f := range result.Files {
		all += "--- " + f.Name + "\n" + string(f.Text)
	}
	return all
}
