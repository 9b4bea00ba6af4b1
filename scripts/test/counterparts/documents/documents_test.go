package documents

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	_ "github.com/pb33f/libopenapi/datamodel/high/nodes" // its module contains OpenAPI documents
	"go.yaml.in/yaml/v3"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/scripts/test/counterparts/gateway"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/source"
)

var directory = flag.String("documents", "", "a folder with documents, in place of those that modules have")

// directories lists the document directories by module.
var directories = map[string]string{
	"github.com/pb33f/libopenapi":               "test_specs",
	"github.com/grpc-ecosystem/grpc-gateway/v2": "examples",
}

// faulty lists invalid documents, and operations whose schemas are unsatisfiable or ambiguous.
var faulty = []string{
	// External or dangling references.
	"badref-burgershop.openapi.yaml", "mixedref-burgershop.openapi.yaml", "petstorev2-badref.json", "vendor-extensions-test.yaml",
	// Nonexistent types, locations and methods.
	"burgershop.openapi-modified.yaml", "circular-tests.yaml", "petstorev2-complete.yaml", "petstorev2-complete-modified.yaml",
	// A form that requires multipart/form-data.
	"xsoar.json post /v2/inv-playbook/task/form/submit",
	// Path variables that contain slashes, and oneOf with overlapping schemas.
	"a_bit_of_everything.swagger.json", "a_bit_of_everything.openapi.json",
}

func isFaulty(name string) bool {
	return slices.ContainsFunc(faulty, func(f string) bool { return strings.HasPrefix(name, f) })
}

// readAll finds the documents.
func readAll(t *testing.T) (files []string) {
	t.Helper()
	roots := []string{*directory}
	if *directory == "" {
		roots = nil
		for module, in := range directories {
			dir, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", module).Output()
			if err != nil {
				t.Fatal(module, err)
			}
			roots = append(roots, filepath.Join(strings.TrimSpace(string(dir)), in))
		}
	}
	for _, root := range roots {
		err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
			if err == nil && !d.IsDir() && slices.Contains([]string{".json", ".yaml", ".yml"}, filepath.Ext(path)) {
				files = append(files, path)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	slices.Sort(files)
	return files
}

// open reads a document and adds VALIDATE. It returns nil if the file is not an OpenAPI document or has no
// paths.
func open(t *testing.T, file string) schema {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var read any
	if yaml.Unmarshal(text, &read) != nil {
		return nil
	}
	asJSON, err := json.Marshal(plain(read))
	if err != nil {
		return nil
	}
	var root schema
	if json.Unmarshal(asJSON, &root) != nil || root["openapi"] == nil && root["swagger"] == nil {
		return nil
	}
	if paths, _ := root["paths"].(schema); len(paths) == 0 {
		return nil
	}
	root[source.Extension] = schema{"plugins": schema{config.PluginValidate: schema{}}}
	return root
}

// plain converts numeric YAML keys to strings.
func plain(v any) any {
	switch v := v.(type) {
	case map[string]any:
		for name, in := range v {
			v[name] = plain(in)
		}
	case map[any]any:
		o := schema{}
		for name, in := range v {
			o[fmt.Sprint(name)] = plain(in)
		}
		return o
	case []any:
		for i := range v {
			v[i] = plain(v[i])
		}
	}
	return v
}

// backend counts the requests that it gets.
type backend struct {
	*httptest.Server
	requests atomic.Int64
}

func startBackend(t *testing.T) *backend {
	b := new(backend)
	b.Server = httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		b.requests.Add(1)
	}))
	t.Cleanup(b.Close)
	return b
}

// run sends the requests of each document in turn.
type run struct {
	*testing.T
	*backend
	gateway                      *gateway.Gateway
	documents, operations, wrong int
}

// TestDocuments checks that a request matching an operation's schemas reaches the backend, and that one with a
// wrongly typed value is rejected with the value's location.
func TestDocuments(t *testing.T) {
	r := run{T: t, backend: startBackend(t)}
	for _, file := range readAll(t) {
		if root := open(t, file); root != nil {
			r.document(filepath.Base(file), root)
		}
	}
	t.Logf("%d documents, %d operations, %d wrong requests", r.documents, r.operations, r.wrong)
	if *directory == "" && (r.documents < 50 || r.operations < 1500 || r.wrong < 1500) {
		t.Error("there should be 50 documents, 1500 operations and 1500 wrong requests at least")
	}
}

func (r *run) document(name string, root schema) {
	r.Helper()
	text, err := json.Marshal(root)
	if err != nil {
		r.Fatal(err)
	}
	opts := node.ParseOptions()
	opts.Key, opts.Backend, opts.Scheme, opts.Advise = "d", r.URL, "http", false
	doc, err := formats.Parse(text, opts)
	if err != nil {
		if !isFaulty(name) {
			r.Errorf("%s is refused: %.1000s", name, err)
		}
		return
	}
	r.documents++
	if r.gateway == nil {
		r.gateway = gateway.Start(r.T, proxy.Config{BodyBuffer: 1 << 20}, string(doc.JSON))
	} else {
		r.gateway.Deploy(string(doc.JSON))
	}
	m := &maker{root: root, swagger: root["swagger"] != nil}
	paths := root["paths"].(schema)
	for _, pattern := range slices.Sorted(maps.Keys(paths)) {
		item := m.resolve(paths[pattern])
		for _, method := range []string{"get", "put", "post", "delete", "patch"} {
			if operation, _ := item[method].(schema); operation != nil {
				if of := name + " " + method + " " + pattern; !isFaulty(of) {
					r.operation(of, m, m.request(method, pattern, item, operation))
				}
			}
		}
	}
}

// unrouted lists the error codes for requests that cannot be routed to the endpoint, because the path is
// invalid in a URL or another endpoint matches better.
var unrouted = []int{40000, 40401}

func (r *run) operation(name string, m *maker, right *request) {
	r.Helper()
	if right == nil {
		return
	}
	before := r.requests.Load()
	code, message := r.send(right, right.body)
	if slices.Contains(unrouted, code) {
		return
	}
	r.operations++
	if code != 0 || r.requests.Load() != before+1 {
		r.Errorf("%s: %s\n%.1000s", name, message, text(right.body))
		return
	}
	for _, l := range m.leaves[:min(len(m.leaves), 5)] {
		r.refused(name, right, wrong(right.body, l), "("+l.place()+" ")
	}
	if parameter := right.wrongParameter; parameter != "" {
		right.query[parameter] = []string{"wrong"}
		r.refused(name, right, right.body, "(query parameter "+parameter+" ")
	}
}

// refused sends an invalid request.
func (r *run) refused(name string, q *request, body any, place string) {
	r.Helper()
	r.wrong++
	before := r.requests.Load()
	code, message := r.send(q, body)
	if code != 40001 || !strings.Contains(message, place) || r.requests.Load() != before {
		r.Errorf("%s: %d %s, want %q\n%v %.1000s", name, code, message, place, q.query, text(body))
	}
}

// send returns the gateway's error, with code 0 on success.
func (r *run) send(q *request, body any) (code int, message string) {
	r.Helper()
	var content io.Reader
	if body != nil {
		content = strings.NewReader(text(body))
	}
	req, err := http.NewRequest(q.method, "http://"+r.gateway.Addr+"/d"+q.path+"?"+q.query.Encode(), content)
	if err != nil {
		return unrouted[0], err.Error()
	}
	for name, value := range q.header {
		req.Header.Set(name, value)
	}
	if body != nil {
		req.Header.Set("Content-Type", q.contentType)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		r.Fatal(err)
	}
	defer resp.Body.Close()
	var response struct {
		Header struct {
			ResultCode    int
			ResultMessage string
		}
	}
	if resp.StatusCode != http.StatusOK {
		if err := json.NewDecoder(resp.Body).Decode(&response); err != nil {
			r.Fatal(resp.Status, err)
		}
	}
	return response.Header.ResultCode, response.Header.ResultMessage
}
