package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestApply checks that apply deploys a directory, is idempotent, shows changes, and only deletes APIs with
// --prune.
func TestApply(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 1).Nodes[0]
	dir := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	run := func(args string, status int) string {
		t.Helper()
		got := command{args: words(args), env: []string{"TOLLGATE_ADMIN_URL=http://" + n.AdminAddr()}}.run(t.Context())
		if got.status != status {
			t.Fatalf("tollgate %s: %+v", args, got)
		}
		return strings.ReplaceAll(got.out+got.err, dir+"/", "")
	}
	expect := func(args string, status int, want string) {
		t.Helper()
		if got := run(args, status); got != want {
			t.Errorf("tollgate %s\n got %s\nwant %s", args, got, want)
		}
	}
	const pets = "openapi: 3.0.0\ninfo: {title: Pets}\npaths: {/pets: {get: {}}}\nx-toastcloud-apigw:\n  key: pets\n  endpointServer: http://10.0.0.9\n" +
		"  plugins:\n    HMAC: {secretKey: hunter2, clockSkew: 60}\n"
	expect("apply -f "+dir, cli.Usage, "tollgate apply: -f "+dir+": the directory contains no config files (*.json, *.yaml, *.yml)\nSee: tollgate apply --help\n")
	write("shop.json", document)
	write("pets.yaml", pets)
	write("notes.txt", "not a document")
	const toPets, toShop = "  GET /pets/pets → http://10.0.0.9/pets\n", "  GET /shop/x → http://127.0.0.1:8080/x\n"

	expect("apply --dry-run -f "+dir, cli.Done, "pets: would be created from pets.yaml\n"+toPets+"shop: would be created from shop.json\n"+toShop)
	expect("domains --json", cli.Done, "[]\n")
	expect("apply -f "+dir, cli.Done, "pets: revision 1 is live, from pets.yaml\n"+toPets+"shop: revision 1 is live, from shop.json\n"+toShop)
	expect("apply -f "+dir, cli.Done, "pets: unchanged\nshop: unchanged\n")

	// Applying an export with masked secrets keeps the stored ones.
	write("pets.yaml", strings.Replace(strings.Replace(pets, "hunter2", "'********'", 1), "clockSkew: 60", "clockSkew: 90", 1))
	expect("apply -f "+dir+" --dry-run", cli.Done, "pets: would be updated from pets.yaml\n~ $['x-toastcloud-apigw'].plugins.HMAC.clockSkew: 60 -> 90\nshop: unchanged\n")
	expect("apply -f "+dir, cli.Done, "pets: revision 2 is live, from pets.yaml\n~ $['x-toastcloud-apigw'].plugins.HMAC.clockSkew: 60 -> 90\nshop: unchanged\n")
	if export := run("export pets --secrets", cli.Done); !strings.Contains(export, "secretKey: hunter2") || !strings.HasPrefix(export, "openapi: 3.0.0\n") {
		t.Errorf("exported\n%s", export)
	}

	// One invalid spec blocks all changes, but a changed title needs no --replace.
	write("shop.json", strings.Replace(document, `"Shop"`, `"Store"`, 1))
	write("bad.yml", "swagger: [")
	if got := run("apply -f "+dir+" --prune", cli.Failed); !strings.HasPrefix(got, "tollgate apply: nothing was changed\n  bad.yml: not YAML") {
		t.Errorf("got %s", got)
	}
	write("bad.yml", pets)
	if got := run("apply -f "+dir, cli.Failed); !strings.Contains(got, "pets.yaml: declares pets, and so does bad.yml") {
		t.Errorf("got %s", got)
	}
	if err := os.Remove(filepath.Join(dir, "bad.yml")); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(dir, "pets.yaml")); err != nil {
		t.Fatal(err)
	}
	expect("apply -f "+dir, cli.Done, "shop: revision 2 is live, from shop.json\n~ $.info.title: \"Shop\" -> \"Store\"\n")
	expect("apply -f "+dir+" --prune --dry-run", cli.Done, "shop: unchanged\npets: would be deleted, along with its quotas, because no file declares it\n")
	expect("apply -f "+dir+" --prune --json", cli.Done, `[{"file":"shop.json","key":"shop","action":"unchanged","warnings":[]},{"key":"pets","action":"delete","warnings":[]}]`+"\n")
	expect("apply -f "+dir+" --prune", cli.Done, "shop: unchanged\n")
}

// TestApplyDirectories checks that --prune never deletes an API whose spec is in a subdirectory, and asks for
// confirmation before it deletes any.
func TestApplyDirectories(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 1).Nodes[0]
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "team"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"shop.json": document, "team/pets.json": strings.NewReplacer(`"/shop"`, `"/pets"`, `"Shop"`, `"Pets"`).Replace(document)} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	run := func(args, stdin string, terminal bool) outcome {
		t.Helper()
		var out, errs bytes.Buffer
		a := &app{Process: &cli.Process{Stdin: strings.NewReader(stdin), Stdout: &out, Stderr: &errs, Terminal: terminal, Env: map[string]string{"TOLLGATE_ADMIN_URL": "http://" + n.AdminAddr()}}}
		status := a.run(t.Context(), words(args))
		return outcome{status, out.String(), errs.String()}
	}
	live := func() string { return run("domains --json", "", false).out }
	if got := run("apply --recursive --prune -f "+dir, "", true); got.status != cli.Done || !strings.Contains(live(), "pets") {
		t.Fatalf("%+v", got)
	}
	got := run("apply --prune -f "+dir, "", false)
	if got.status != cli.Usage || !strings.Contains(got.err, "--prune would delete the APIs of files in subdirectories, such as "+dir+"/team/pets.json; add --recursive to read them") || !strings.Contains(live(), "pets") {
		t.Errorf("%+v, live %s", got, live())
	}
	if got := run("apply -f "+dir, "", false); got.status != cli.Done || !strings.Contains(live(), "pets") {
		t.Errorf("without --prune: %+v", got)
	}
	if err := os.RemoveAll(filepath.Join(dir, "team")); err != nil {
		t.Fatal(err)
	}
	const question = "Delete 1 API (pets), including quotas and consumers? [y/N] "
	if got := run("apply --prune -f "+dir, "\n", true); got.status != cli.Failed || !strings.HasPrefix(got.err, question) || !strings.Contains(live(), "pets") {
		t.Errorf("rejected: %+v", got)
	}
	if got := run("apply --prune -f "+dir, "y\n", true); got.status != cli.Done || !strings.HasPrefix(got.err, question) || strings.Contains(live(), "pets") {
		t.Errorf("allowed: %+v", got)
	}
}

// TestApplySkipsHiddenFiles checks that files left by editors and other tools don't break either apply command.
// A hidden spec still counts, even if it is invalid, so that --prune doesn't delete its API.
func TestApplySkipsHiddenFiles(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 1).Nodes[0]
	dir := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink("kim@laptop.4711:1700000000", filepath.Join(dir, ".#shop.json")); err != nil { // an Emacs lock
		t.Fatal(err)
	}
	write("._shop.json", "\x00\x05\x16\x07\x00\x02\x00\x00Mac OS X        \x00\x02")
	write(".spectral.yaml", "extends: [\"spectral:oas\"]\nrules: {openapi-tags: off}\n")
	run := func(args string) outcome {
		return command{args: words(args + " -f " + dir), env: []string{"TOLLGATE_ADMIN_URL=http://" + n.AdminAddr()}}.run(t.Context())
	}
	if got := run("apply"); got.status != cli.Usage || !strings.Contains(got.err, "the directory contains no config files") {
		t.Errorf("only hidden files: %+v", got)
	}
	write("shop.json", document)
	write(".pets.json", strings.NewReplacer(`"/shop"`, `"/pets"`, `"Shop"`, `"Pets"`).Replace(document))
	if got := run("apply"); got.status != cli.Done || strings.Count(got.out, "revision 1 is live") != 2 {
		t.Errorf("%+v", got)
	}
	write(".pets.json", "swagger: '2.0'\ninfo: {title")
	if got := run("apply --prune"); got.status != cli.Failed || !strings.Contains(got.err, ".pets.json: not YAML") {
		t.Errorf("a hidden document with a slip: %+v", got)
	}
	for _, name := range []string{"shop.json", ".pets.json"} {
		if err := os.Remove(filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	write("limits.yaml", "domain: shop\ndescriptors: []\n")
	if got := run("ratelimit apply"); got.status != cli.Done {
		t.Errorf("%+v", got)
	}
}

// TestApplyMovesURLs checks that one run can move a public URL between APIs in either name order, and from a
// deleted API to a new one.
func TestApplyMovesURLs(t *testing.T) {
	t.Parallel()
	older := withoutAtomicApply(t, nodetest.Start(t, 1).Nodes[0])
	dir := t.TempDir()
	write := func(key, urls string) {
		t.Helper()
		text := fmt.Sprintf("openapi: 3.0.0\ninfo: {title: T}\npaths: {/a: {get: {}}}\nx-toastcloud-apigw:\n  key: %s\n  publicUrls: [%s]\n  plugins: {HTTP_PROXY: {url: 'http://10.0.0.9'}}\n", key, urls)
		if err := os.WriteFile(filepath.Join(dir, key+".yaml"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	apply := func(status int, want ...string) {
		t.Helper()
		got := command{args: []string{"apply", "-f", dir, "--prune", "--yes"}, env: []string{"TOLLGATE_ADMIN_URL=" + older}}.run(t.Context())
		rest := got.out + got.err
		for _, part := range want {
			_, behind, ok := strings.Cut(rest, part)
			if !ok || got.status != status {
				t.Fatalf("%+v, want %q in this order", got, want)
			}
			rest = behind
		}
	}
	write("b", "https://x.example/1, https://x.example/2")
	write("c", "https://x.example/3")
	apply(cli.Done, "b: revision 1 is live", "c: revision 1 is live")
	write("a", "http://x.example/3")
	apply(cli.Failed, "c.yaml: the public URL https://x.example/3 is also used by "+dir+"/a.yaml")
	write("b", "https://x.example/1, https://x.example/3")
	write("c", "https://x.example/2") // the two swap URLs
	if err := os.Remove(filepath.Join(dir, "a.yaml")); err != nil {
		t.Fatal(err)
	}
	apply(cli.Failed, `is already a URL of the API "c"`)
	write("c", "https://x.example/4")
	apply(cli.Done, "c: revision 2 is live", "b: revision 2 is live")
	write("a", "https://x.example/4")
	if err := os.Remove(filepath.Join(dir, "c.yaml")); err != nil {
		t.Fatal(err)
	}
	apply(cli.Done, "b: unchanged", "c: deleted", "a: revision 1 is live")
}

// TestApplyWatch watches a directory that is mounted like a Kubernetes ConfigMap. Changes are deployed, an
// invalid spec or an unreachable cluster changes nothing, and shutdown is clean.
func TestApplyWatch(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 1).Nodes[0]
	mount := t.TempDir()
	publish := func(version, name, text string) {
		t.Helper()
		if err := errors.Join(os.Mkdir(filepath.Join(mount, version), 0o700), os.WriteFile(filepath.Join(mount, version, name), []byte(text), 0o600),
			os.Symlink(version, filepath.Join(mount, "..new")), os.Rename(filepath.Join(mount, "..new"), filepath.Join(mount, "..data"))); err != nil {
			t.Fatal(err)
		}
	}
	publish("..1", "shop.json", document)
	if err := os.Symlink("..data/shop.json", filepath.Join(mount, "shop.json")); err != nil {
		t.Fatal(err)
	}
	// Reach the directory through a symlink, as with git-sync.
	link := filepath.Join(t.TempDir(), "current")
	if err := os.Symlink(mount, link); err != nil {
		t.Fatal(err)
	}
	var out, errs lockedBuffer
	ctx, stop := context.WithCancel(t.Context())
	a := &app{Process: &cli.Process{Stdin: strings.NewReader(""), Stdout: &out, Stderr: &errs, Env: map[string]string{"TOLLGATE_ADMIN_URL": "http://" + n.AdminAddr()}}}
	status := make(chan int, 1)
	go func() { status <- a.run(ctx, []string{"apply", "-f", link, "--watch"}) }()
	said := func(b *lockedBuffer, text string) {
		t.Helper()
		poll.Until(t, "it says "+text, func() error { return poll.Contains(b.String(), text) })
	}
	said(&out, "shop: revision 1 is live, from "+link+"/shop.json\n")
	publish("..2", "shop.json", "swagger: [")
	said(&errs, "tollgate apply: nothing was changed\n  "+link+"/shop.json: not YAML")
	said(&errs, "  retrying until it succeeds\n")
	n.Stop()
	publish("..3", "shop.json", strings.Replace(document, `"Shop"`, `"Store"`, 1))
	said(&errs, "no node responded")
	n.Start()
	said(&out, "shop: revision 2 is live")
	// Overlay files are watched too.
	if err := os.WriteFile(filepath.Join(mount, "shop.gateway.yaml"), []byte("x-toastcloud-apigw: {plugins: {MAINTENANCE: {isUse: true, statusCode: 503}}}"), 0o600); err != nil {
		t.Fatal(err)
	}
	said(&out, "shop: revision 3 is live, from "+link+"/shop.json with ")
	stop()
	if got := <-status; got != cli.Done {
		t.Errorf("it ends with status %d: %s", got, errs.String())
	}
	if got := strings.Count(out.String(), "is live"); got != 3 {
		t.Errorf("%d changes:\n%s", got, out.String())
	}
}

// lockedBuffer is a buffer that is safe for concurrent use.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}
