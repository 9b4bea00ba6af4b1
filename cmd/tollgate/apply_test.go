package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"

	"github.com/tollgate/tollgate/cmd/cli"
)

// TestApply: a folder is imported and deployed, its second run does nothing, a
// change is shown, and what no document is about goes only with --prune.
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
	expect("apply -f "+dir, cli.Usage, "tollgate apply: -f "+dir+": there is no document in it (*.json, *.yaml, *.yml)\nSee: tollgate apply --help\n")
	write("shop.json", document)
	write("pets.yaml", pets)
	write("notes.txt", "not a document")
	const toPets, toShop = "  GET /pets/pets → http://10.0.0.9/pets\n", "  GET /shop/x → http://127.0.0.1:8080/x\n"

	expect("apply --dry-run -f "+dir, cli.Done, "pets: would be new, from pets.yaml\n"+toPets+"shop: would be new, from shop.json\n"+toShop)
	expect("domains --json", cli.Done, "[]\n")
	expect("apply -f "+dir, cli.Done, "pets: revision 1 is live, from pets.yaml\n"+toPets+"shop: revision 1 is live, from shop.json\n"+toShop)
	expect("apply -f "+dir, cli.Done, "pets: unchanged\nshop: unchanged\n")

	// What was exported without secrets is applied without losing them.
	write("pets.yaml", strings.Replace(strings.Replace(pets, "hunter2", "'********'", 1), "clockSkew: 60", "clockSkew: 90", 1))
	expect("apply -f "+dir+" --dry-run", cli.Done, "pets: would be live as pets.yaml says\n~ $['x-toastcloud-apigw'].plugins.HMAC.clockSkew: 60 -> 90\nshop: unchanged\n")
	expect("apply -f "+dir, cli.Done, "pets: revision 2 is live, from pets.yaml\n~ $['x-toastcloud-apigw'].plugins.HMAC.clockSkew: 60 -> 90\nshop: unchanged\n")
	if export := run("export pets --secrets", cli.Done); !strings.Contains(export, "secretKey: hunter2") || !strings.HasPrefix(export, "openapi: 3.0.0\n") {
		t.Errorf("exported\n%s", export)
	}

	// One that is wrong keeps all from being changed; of another title needs no leave.
	write("shop.json", strings.Replace(document, `"Shop"`, `"Store"`, 1))
	write("bad.yml", "swagger: [")
	if got := run("apply -f "+dir+" --prune", cli.Failed); !strings.HasPrefix(got, "tollgate apply: nothing was changed\n  bad.yml: not YAML") {
		t.Errorf("got %s", got)
	}
	write("bad.yml", pets)
	if got := run("apply -f "+dir, cli.Failed); !strings.Contains(got, "pets.yaml: is about the domain pets, as bad.yml is: keep one") {
		t.Errorf("got %s", got)
	}
	if err := os.Remove(filepath.Join(dir, "bad.yml")); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(dir, "pets.yaml")); err != nil {
		t.Fatal(err)
	}
	expect("apply -f "+dir, cli.Done, "shop: revision 2 is live, from shop.json\n~ $.info.title: \"Shop\" -> \"Store\"\n")
	expect("apply -f "+dir+" --prune --dry-run", cli.Done, "shop: unchanged\npets: would be deleted, with its quota; no document is about it\n")
	expect("apply -f "+dir+" --prune --json", cli.Done, `[{"file":"shop.json","key":"shop","action":"unchanged","warnings":[]},{"key":"pets","action":"delete","warnings":[]}]`+"\n")
	expect("apply -f "+dir+" --prune", cli.Done, "shop: unchanged\n")
}

// TestApplyDirectories: --prune never deletes a domain whose document stands in a subfolder,
// and asks a person before it deletes any.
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
	if got.status != cli.Usage || !strings.Contains(got.err, "--prune would delete the domains of documents in subfolders, such as "+dir+"/team/pets.json: --recursive reads them") || !strings.Contains(live(), "pets") {
		t.Errorf("%+v, live %s", got, live())
	}
	if got := run("apply -f "+dir, "", false); got.status != cli.Done || !strings.Contains(live(), "pets") {
		t.Errorf("without --prune: %+v", got)
	}
	if err := os.RemoveAll(filepath.Join(dir, "team")); err != nil {
		t.Fatal(err)
	}
	const question = "Delete 1 domain, with their quotas: pets? [y/N] "
	if got := run("apply --prune -f "+dir, "\n", true); got.status != cli.Failed || !strings.HasPrefix(got.err, question) || !strings.Contains(live(), "pets") {
		t.Errorf("refused: %+v", got)
	}
	if got := run("apply --prune -f "+dir, "y\n", true); got.status != cli.Done || !strings.HasPrefix(got.err, question) || strings.Contains(live(), "pets") {
		t.Errorf("allowed: %+v", got)
	}
}

// TestApplySkipsHiddenFiles: what editors, macOS and other tools put beside documents stops neither
// kind of apply. A hidden document counts, also one with a slip, so that --prune does not delete its
// domain.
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
	if err := os.Symlink("kim@laptop.4711:1700000000", filepath.Join(dir, ".#shop.json")); err != nil { // of Emacs
		t.Fatal(err)
	}
	write("._shop.json", "\x00\x05\x16\x07\x00\x02\x00\x00Mac OS X        \x00\x02")
	write(".spectral.yaml", "extends: [\"spectral:oas\"]\nrules: {openapi-tags: off}\n")
	run := func(args string) outcome {
		return command{args: words(args + " -f " + dir), env: []string{"TOLLGATE_ADMIN_URL=http://" + n.AdminAddr()}}.run(t.Context())
	}
	if got := run("apply"); got.status != cli.Usage || !strings.Contains(got.err, "there is no document in it") {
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
