package main

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
)

const keyedAPI = `{"swagger":"2.0","info":{"title":"Shop"},"basePath":"/shop","paths":{"/x":{"get":{}}},
	"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:8080"},"API_KEY":{}}}}`

// TestSeveralRegions checks that a command given nodes from two clusters changes both, so that they have the
// same APIs and keys.
func TestSeveralRegions(t *testing.T) {
	t.Parallel()
	var urls, names []string
	for range 2 {
		n := nodetest.Start(t, 1).Nodes[0]
		urls = append(urls, "http://"+n.AdminAddr())
		self, err := (&api.Client{URL: urls[len(urls)-1], HTTP: http.DefaultClient}).Self(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, self.ClusterID)
	}
	both := strings.Join([]string{urls[0], urls[1], urls[0]}, ",") // the first region has two addresses
	run := func(admin, args string, status int) outcome {
		t.Helper()
		got := command{args: words(args), env: []string{"TOLLGATE_ADMIN_URL=" + admin}}.run(t.Context())
		if got.status != status {
			t.Fatalf("tollgate %s: %+v", args, got)
		}
		return outcome{got.status, strings.NewReplacer(names[0], "ONE", names[1], "TWO").Replace(got.out), strings.NewReplacer(names[0], "ONE", names[1], "TWO").Replace(got.err)}
	}
	expect := func(args, out string) {
		t.Helper()
		if got := run(both, args, cli.Done); got.out != out {
			t.Errorf("tollgate %s:\n got %s%s\nwant %s", args, got.out, got.err, out)
		}
	}
	file := writeFile(t, "shop.json", keyedAPI)
	run(urls[1], "import "+file, cli.Done) // revision 1, only in the second region
	changed := writeFile(t, "shop.json", strings.Replace(keyedAPI, `"Shop"`, `"Store"`, 1))

	const example = "  GET /shop/x → http://127.0.0.1:8080/x\n"
	expect("apply --dry-run -f "+changed, "Region ONE:\nshop: would be created from "+changed+"\n"+example+"Region TWO:\nshop: would be updated from "+changed+"\n")
	expect("apply -f "+changed, "Region ONE:\nshop: revision 1 is live, from "+changed+"\n"+example+"Region TWO:\nshop: revision 2 is live, from "+changed+"\n")
	expect("import "+file+" --deploy --replace", "Region ONE:\nshop: revision 2 is live\n"+example+"Region TWO:\nshop: revision 3 is live\n"+example)
	// Revision 1 in the first region is revision 2 in the second.
	expect("rollback shop 1", "Region ONE:\nshop: revision 1 is live\nRegion TWO:\nshop: revision 2 is live\n")
	expect("deploy shop", "Region ONE:\nshop: revision 2 is live\nRegion TWO:\nshop: revision 3 is live\n")
	expect("consumers put shop kim --plan pro", "Region ONE:\nkim: saved, with 0 keys\nRegion TWO:\nkim: saved, with 0 keys\n")

	made := run(both, "keys add shop kim", cli.Done)
	key := strings.TrimSuffix(made.out, "\n")
	prefix := api.CreatedKeyPrefix(key)
	if prefix == "" {
		t.Fatalf("the output is not one key: %+v", made)
	}
	for _, url := range urls {
		if got := run(url, "keys shop kim", cli.Done); !strings.Contains(got.out, "\n"+prefix+" ") {
			t.Errorf("%s has the keys\n%s", url, got.out)
		}
	}
	again := run(both, "keys add shop kim --key-file "+writeFile(t, "kim.key", key), cli.Done)
	if want := "Region ONE already has the key.\nRegion TWO already has the key.\n"; again.err != want {
		t.Errorf("the key again: %+v", again)
	}
	expect("keys delete shop kim "+prefix, "Region ONE:\n"+prefix+"…: deleted\nRegion TWO:\n"+prefix+"…: deleted\n")

	run(both, "keys add shop kim --expires 2h", cli.Done)
	if got := run(both, "keys rotate shop kim", cli.Done); !strings.Contains(got.err, "with one that never expires") {
		t.Errorf("the warning is missing: %+v", got)
	}

	// The delete reaches the second region even if the first has nothing to delete.
	run(urls[0], "delete shop --confirm shop", cli.Done)
	expect("delete shop --confirm shop", "Region TWO:\nshop: deleted\n")
	if got := run(both, "delete shop --confirm shop", cli.Failed); !strings.Contains(got.err, "tollgate delete: ") || !strings.Contains(got.err, "(40400)") {
		t.Errorf("nothing to delete: %+v", got)
	}
	if got := run(both, "transfer", cli.Usage); !strings.Contains(got.err, "--admin-url lists nodes in 2 regions (ONE, TWO), but this command works on one region at a time") {
		t.Errorf("a change of one region: %+v", got)
	}
}

// regionNode starts a fake node that gives the same response to every change.
func regionNode(t *testing.T, name string, status int, response string) (url string, asked *[]string) {
	t.Helper()
	asked = new([]string)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch r.URL.Path {
		case api.ReadyPath:
			w.Header().Set("Content-Type", "text/plain")
		case api.SelfPath:
			fmt.Fprintf(w, `{"id":"n1","clusterId":"id-of-%s","region":%q}`, name, name)
		case api.ClusterPath:
			fmt.Fprintf(w, `{"members":[{"id":"n2","adminAddress":%q}]}`, silentMember)
		default:
			body, _ := io.ReadAll(r.Body)
			*asked = append(*asked, strings.TrimSpace(r.Method+" "+r.URL.Path+" "+string(body)))
			w.WriteHeader(status)
			_, _ = io.WriteString(w, response)
		}
	}))
	t.Cleanup(server.Close)
	return server.URL, asked
}

// silentMember is an unreachable member of every regionNode's cluster. Nothing can listen on port 0.
const silentMember = "127.0.0.1:0"

const (
	liveResponse     = `{"key":"shop","revision":4,"deployed":true,"warnings":[]}`
	rejectedResponse = `{"header":{"resultCode":50300,"resultMessage":"50300 the cluster has no leader now","isSuccessful":false}}`
)

// TestRegionRejects checks that a command stops at the first region that rejects it, and reports which regions
// were changed.
func TestRegionRejects(t *testing.T) {
	t.Parallel()
	eu, _ := regionNode(t, "eu", 200, liveResponse)
	us, _ := regionNode(t, "us", 503, rejectedResponse)
	ap, asked := regionNode(t, "ap", 200, liveResponse)
	got := command{args: words("deploy shop --admin-url " + eu + "," + us + "," + ap)}.run(t.Context())
	want := "tollgate deploy: region us: the cluster has no leader now (50300)\n  changed: eu\n  not attempted: ap\n  It is safe to rerun the command once the problem is fixed.\n"
	if got != (outcome{cli.Failed, "Region eu:\nshop: revision 4 is live\n", want}) || len(*asked) > 0 {
		t.Errorf("%+v, the third region was asked %v", got, *asked)
	}
	got = command{args: words("deploy shop --json --admin-url " + eu + "," + ap)}.run(t.Context())
	if want := `{"region":"eu","clusterId":"id-of-eu","answer":` + liveResponse + "}\n" + `{"region":"ap","clusterId":"id-of-ap","answer":` + liveResponse + "}\n"; got != (outcome{cli.Done, want, ""}) {
		t.Errorf("JSON: %+v", got)
	}
	got = command{args: words("deploy shop --if-match 17 --admin-url " + eu + "," + ap)}.run(t.Context())
	if got.status != cli.Usage || !strings.Contains(got.err, "--if-match applies to one region, but --admin-url lists 2") {
		t.Errorf("an ETag: %+v", got)
	}
}

// TestSilentRegion checks that an unresponsive address is treated as a possible extra region.
func TestSilentRegion(t *testing.T) {
	t.Parallel()
	eu, asked := regionNode(t, "eu", 200, liveResponse)
	us, _ := regionNode(t, "us", 200, liveResponse)
	down := "http://" + nodetest.FreeAddr(t)
	got := command{args: words("deploy shop --admin-url " + eu + "," + us + "," + down)}.run(t.Context())
	rejected := down + ": dial tcp " + strings.TrimPrefix(down, "http://") + ": connect: connection refused"
	want := "tollgate deploy: nothing was changed: the addresses span 2 regions, and the region of the following ones is unknown; retry when they respond, or leave them out\n  " + rejected + "\n"
	if got != (outcome{cli.Failed, "", want}) || len(*asked) > 0 {
		t.Errorf("%+v, asked %v", got, *asked)
	}
	got = command{args: words("deploy shop --admin-url " + eu + "," + down)}.run(t.Context())
	want = "tollgate deploy: only region eu was reached; these addresses did not respond and may belong to other regions:\n  " + rejected +
		"\n  It is safe to rerun the command once the problem is fixed.\n"
	if got != (outcome{cli.Failed, "shop: revision 4 is live\n", want}) {
		t.Errorf("one region responds: %+v", got)
	}
	got = command{args: words("keys add shop kim --admin-url " + eu + "," + down)}.run(t.Context())
	if got.status != cli.Failed || !strings.Contains(got.err, keyFileHint) {
		t.Errorf("a new key reaches one region: %+v", got)
	}
	got = command{args: words("deploy shop --admin-url " + eu + ",http://" + silentMember)}.run(t.Context())
	if got != (outcome{cli.Done, "shop: revision 4 is live\n", ""}) {
		t.Errorf("a member of the same region is down: %+v", got)
	}
	strange := httptest.NewUnstartedServer(http.NotFoundHandler()) // like a cluster with a different key
	strange.Config.ErrorLog = log.New(io.Discard, "", 0)
	strange.StartTLS()
	defer strange.Close()
	*asked = nil
	got = command{args: words("deploy shop --admin-url " + eu + "," + strange.URL)}.run(t.Context())
	if got.status != cli.Failed || !strings.Contains(got.err, "may belong to a region other than eu; pass --admin-ca a file") || len(*asked) > 0 {
		t.Errorf("an unknown certificate: %+v, asked %v", got, *asked)
	}
}

// TestKeyOfPartOfTheRegions checks that a key that only reached some regions can still be added to the rest.
func TestKeyOfPartOfTheRegions(t *testing.T) {
	t.Parallel()
	key := api.CreatedKeyStart + strings.Repeat("a", api.CreatedKeyDigits)
	eu, _ := regionNode(t, "eu", 200, `{"key":"`+key+`","prefix":"tg_aaaaaaaa","keys":[]}`)
	us, asked := regionNode(t, "us", 200, `{"prefix":"tg_aaaaaaaa","keys":[]}`)
	got := command{args: words("keys add shop kim --admin-url " + eu + "," + us)}.run(t.Context())
	if got.status != cli.Done || got.out != key+"\n" || len(*asked) != 2 || !strings.Contains((*asked)[1], `"prefix":"tg_aaaaaaaa"`) || strings.Contains((*asked)[1], key) {
		t.Errorf("%+v; the second region was asked %v", got, *asked)
	}
	// The second region has the consumer but rejects the key.
	rejects := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch {
		case r.URL.Path == api.SelfPath:
			fmt.Fprint(w, `{"clusterId":"ap"}`)
		case r.Method == http.MethodGet:
			fmt.Fprint(w, `{"keys":[]}`)
		default:
			w.WriteHeader(http.StatusServiceUnavailable)
			fmt.Fprint(w, rejectedResponse)
		}
	}))
	defer rejects.Close()
	got = command{args: words("keys add shop kim --admin-url " + eu + "," + rejects.URL)}.run(t.Context())
	if got.status != cli.Failed || got.out != key+"\n" || !strings.Contains(got.err, "changed: eu\n  Write the key to a file and rerun the command with --key-file FILE") {
		t.Errorf("a region rejects the key: %+v", got)
	}
}
