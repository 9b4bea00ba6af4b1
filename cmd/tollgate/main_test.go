package main

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node"
)

// outcome is a command's exit status and output.
type outcome struct {
	status   int
	out, err string
}

// command is one invocation of the program without a real node.
type command struct {
	args  []string
	stdin string
	env   []string
	open  openFunc
}

func (c command) run(ctx context.Context) outcome {
	var out, errs bytes.Buffer
	open := c.open
	if open == nil {
		open = func(context.Context, node.Config) (runningNode, error) { panic("a node is opened") }
	}
	process := &cli.Process{Stdin: strings.NewReader(c.stdin), Stdout: &out, Stderr: &errs, Env: cli.Environment(c.env)}
	a := &app{Process: process, open: open}
	status := a.run(ctx, c.args)
	return outcome{status, out.String(), errs.String()}
}

func words(line string) []string { return strings.Fields(line) }

// writeFile creates a temporary file and returns its path.
func writeFile(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestWrongUsage(t *testing.T) {
	t.Parallel()
	empty := writeFile(t, "empty", "\n")
	spaced := writeFile(t, "spaced", "a b\n")
	for _, c := range []struct {
		args string
		want string // in stderr
		env  []string
	}{
		{"", "tollgate: no command given; run `tollgate help` for a list\nSee: tollgate --help\n", nil},
		{"exprot shop", "tollgate: unknown command \"exprot\"; did you mean export?\nSee: tollgate --help\n", nil},
		{"help nonsense", "tollgate help: unknown command \"nonsense\"\nSee: tollgate help --help\n", nil},
		{"help exprot", "tollgate help: unknown command \"exprot\"; did you mean export?\nSee: tollgate help --help\n", nil},
		{"help export x", "tollgate help: unknown command \"export x\"; did you mean export?\nSee: tollgate help --help\n", nil},
		{"--json", "tollgate: no command given; run `tollgate help` for a list\nSee: tollgate --help\n", nil},
		{"--json keygen", "tollgate keygen: unknown flag: --json\nSee: tollgate keygen --help\n", nil},
		{"ca", "tollgate ca: the cluster key is required; set it with --cluster-key-file or TOLLGATE_CLUSTER_KEY\nSee: tollgate ca --help\n", nil},
		{"ca", "tollgate ca: --cluster-key-file: the key has 5 characters, but needs at least 32; generate one with `tollgate keygen`\nSee: tollgate ca --help\n", []string{"TOLLGATE_CLUSTER_KEY=short"}},
		{"domains --admin-ca /nowhere --admin-url n1:9001", "tollgate apis: --admin-ca /nowhere: no such file or directory\nSee: tollgate apis --help\n", nil},
		{"domains --admin-ca " + empty + " --admin-url n1:9001", "tollgate apis: --admin-ca " + empty + ": contains no PEM certificate\nSee: tollgate apis --help\n", nil},
		{"--verbose", "tollgate: unknown flag: --verbose\nSee: tollgate --help\n", nil},
		{"import", "tollgate import: FILE|- is missing\nSee: tollgate import --help\n", nil},
		{"deploy a b", "tollgate deploy: unexpected argument \"b\"; expected API\nSee: tollgate deploy --help\n", nil},
		{"domains x", "tollgate apis: unexpected argument \"x\"; expected no arguments\nSee: tollgate apis --help\n", nil},
		{"clone a", "tollgate clone: NEW_API is missing\nSee: tollgate clone --help\n", nil},
		{"delete shop", "tollgate delete: deleting an API cannot be undone; to proceed, add --confirm shop\nSee: tollgate delete --help\n", nil},
		{"delete shop --confirm sohp", "tollgate delete: deleting an API cannot be undone; to proceed, add --confirm shop\nSee: tollgate delete --help\n", nil},
		{"join n4 --admin-address 10.0.0.4:9001", "tollgate join: missing --cluster-address, --proxy-address: set the addresses at which other nodes and clients can reach n4\nSee: tollgate join --help\n", nil},
		{"quota adjust shop --add ten", "tollgate quota adjust: invalid --add ten: must be an integer, or dollars such as 50usd or 0.5usd with at most 6 decimal places\nSee: tollgate quota adjust --help\n", nil},
		{"domains --timeout soon", "tollgate apis: invalid argument \"soon\" for \"--timeout\" flag: must be a duration such as 30s, 15m or 7d\nSee: tollgate apis --help\n", nil},
		{"domains --timeout 0s", "tollgate apis: invalid --timeout 0s: must be greater than 0\nSee: tollgate apis --help\n", nil},
		{"domains --admin-url ftp://127.0.0.1:9001", "tollgate apis: --admin-url: \"ftp://127.0.0.1:9001\" must be HOST:PORT, or an http or https URL such as https://127.0.0.1:9001\nSee: tollgate apis --help\n", nil},
		{"domains", "tollgate apis: TOLLGATE_ADMIN_URL: \"\" must be HOST:PORT, or an http or https URL such as https://127.0.0.1:9001\nSee: tollgate apis --help\n", []string{"TOLLGATE_ADMIN_URL=http://a:1,"}},
		{"domains --token x --token-file y", "tollgate apis: --token cannot be combined with --token-file\nSee: tollgate apis --help\n", nil},
		{"domains", "tollgate apis: TOLLGATE_TOKEN and TOLLGATE_TOKEN_FILE are both set; unset one of them\nSee: tollgate apis --help\n", []string{"TOLLGATE_TOKEN=x", "TOLLGATE_TOKEN_FILE=y"}},
		{"domains --token-file /nowhere", "tollgate apis: --token-file /nowhere: no such file or directory\nSee: tollgate apis --help\n", nil},
		{"domains --token-file " + empty, "tollgate apis: --token-file " + empty + ": is empty\nSee: tollgate apis --help\n", nil},
		{"domains --token-file " + spaced, "tollgate apis: --token-file " + spaced + ": must be one line of printable ASCII characters, without spaces\nSee: tollgate apis --help\n", nil},
	} {
		got := command{args: words(c.args), env: c.env}.run(t.Context())
		if want := (outcome{cli.Usage, "", c.want}); got != want {
			t.Errorf("tollgate %s\n got %+v\nwant %+v", c.args, got, want)
		}
	}
}

// TestFormerBench checks that old `tollgate bench` command lines still work.
func TestFormerBench(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir+":/usr/bin:/bin")
	if got := (command{args: words("bench --list")}).run(t.Context()); got.status != cli.Usage || !strings.Contains(got.err, "make bin/tollgate-bench") {
		t.Errorf("without the program: %+v", got)
	}
	if got := (command{args: words("bench --help")}).run(t.Context()); got.status != cli.Done || !strings.Contains(got.out, "make bin/tollgate-bench") || strings.Contains(got.out+got.err, "bench --help") {
		t.Errorf("help without the program: %+v", got)
	}
	if err := os.WriteFile(filepath.Join(dir, "tollgate-bench"), []byte("#!/bin/sh\necho \"$@\"\nexit 3\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	for args, want := range map[string]string{
		"bench quota-end --slices 10":  "run quota-end --slices 10\n",
		"bench":                        "run\n",
		"bench load http://127.0.0.1/": "load http://127.0.0.1/\n",
		"bench compare a b":            "compare a b\n",
	} {
		if got := (command{args: words(args)}).run(t.Context()); got != (outcome{3, want, ""}) {
			t.Errorf("%s: %+v", args, got)
		}
	}
}

func TestEmptyArgument(t *testing.T) {
	t.Parallel()
	got := command{args: []string{"export", ""}}.run(t.Context())
	if want := (outcome{cli.Usage, "", "tollgate export: API is empty\nSee: tollgate export --help\n"}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestHelp(t *testing.T) {
	t.Parallel()
	got := command{args: words("--help")}.run(t.Context())
	if got.status != cli.Done || got.err != "" {
		t.Errorf("%+v", got)
	}
	for _, name := range words("node import validate export deploy apis clone delete quota members join leave transfer explain diff version ready keygen ca help") {
		if !strings.Contains(got.out, "\n  "+name+" ") {
			t.Errorf("help does not list %s:\n%s", name, got.out)
		}
	}
	if _, list, _ := strings.Cut(got.out, "[command]\n\n"); !strings.HasPrefix(list, "Start here:\n  dev ") {
		t.Errorf("the help does not begin with the command of a first try:\n%s", got.out)
	}
	_, others, _ := strings.Cut(got.out, "\nAdditional Commands:\n")
	others, _, _ = strings.Cut(others, "\n\n")
	for line := range strings.Lines(others) {
		if name := strings.Fields(line)[0]; name != "help" && name != "version" {
			t.Errorf("%s belongs to no group of commands", name)
		}
	}
}

func TestHelpHidesFormerBench(t *testing.T) {
	t.Parallel()
	if got := (command{args: words("--help")}).run(t.Context()); strings.Contains(got.out, "\n  bench ") {
		t.Errorf("the gateway's help lists the benchmark:\n%s", got.out)
	}
}

func TestVersion(t *testing.T) {
	version, commit = "v1.2.3", "abc"
	t.Cleanup(func() { version, commit = "", "" })
	v := readVersion()
	human := "tollgate v1.2.3 (commit abc, " + v.Go + ", " + v.Platform + ")\n"
	for args, want := range map[string]string{
		"version":        human,
		"--version":      human,
		"--json version": `{"version":"v1.2.3","commit":"abc","go":"` + v.Go + `","platform":"` + v.Platform + "\"}\n",
		"version --json": `{"version":"v1.2.3","commit":"abc","go":"` + v.Go + `","platform":"` + v.Platform + "\"}\n",
	} {
		if got := (command{args: words(args)}).run(t.Context()); got != (outcome{cli.Done, want, ""}) {
			t.Errorf("tollgate %s: %+v", args, got)
		}
	}
	version, commit = "", ""
	if v := readVersion(); v.Version == "" {
		t.Errorf("an unreleased build has no version: %+v", v)
	}
}

const document = `{"swagger":"2.0","info":{"title":"Shop"},"basePath":"/shop","schemes":["http"],"paths":{"/x":{"get":{}}},` +
	`"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:8080"},"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":5,"resetTimeSeconds":60}]}}}}`

func TestValidate(t *testing.T) {
	t.Parallel()
	good := writeFile(t, "good.json", document)
	bad := writeFile(t, "bad.json", strings.Replace(document, `"/shop"`, `"shop"`, 1))
	if got, want := (command{args: []string{"validate", good}}).run(t.Context()), (outcome{cli.Done, good + " is valid: API shop (Shop) with 1 route and 1 limit\n  GET /shop/x → http://127.0.0.1:8080/x\n", ""}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got, want := (command{args: words("validate - --json"), stdin: document}).run(t.Context()), (outcome{cli.Done, `{"valid":true,"key":"shop","name":"Shop","errors":[],"warnings":[]}` + "\n", ""}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	got := command{args: []string{"validate", bad}}.run(t.Context())
	if got.status != cli.Failed || got.out != "" || !strings.HasPrefix(got.err, "tollgate validate: "+bad+" is not valid: 1 problem\n  "+bad+":1: $.basePath: ") {
		t.Errorf("bad: %+v", got)
	}
	got = command{args: []string{"validate", bad, "--json"}}.run(t.Context())
	if got.status != cli.Failed || !strings.HasPrefix(got.out, `{"valid":false,"key":"","name":"","errors":[{"path":"$.basePath","message":`) {
		t.Errorf("bad with --json: %+v", got)
	}
	got = command{args: words("validate -"), stdin: "swagger: 2\ninfo: ["}.run(t.Context())
	if got.status != cli.Failed || !strings.HasPrefix(got.err, "tollgate validate: the document is not valid: 1 problem\n  $: not YAML: line 2") {
		t.Errorf("no YAML: %+v", got)
	}
	const openapi = "openapi: 3.1.0\ninfo: {title: Pets}\npaths: {/pets: {get: {}}}\n"
	got = command{args: append(words("validate - --key pets --scheme https --endpoint-server http://h --name"), "My pets"), stdin: openapi}.run(t.Context())
	if want := (outcome{cli.Done, "the document is valid: API pets (My pets) with 1 route and 0 limits\n  GET /pets/pets → http://h/pets\n", ""}); got != want {
		t.Errorf("OpenAPI in YAML: %+v", got)
	}
	got = command{args: words("validate /nowhere.json")}.run(t.Context())
	if want := (outcome{cli.Failed, "", "tollgate validate: open /nowhere.json: no such file or directory\n"}); got != want {
		t.Errorf("no file: %+v", got)
	}
	plain := `{"swagger":"2.0","info":{"title":"Shop"},"basePath":"/shop","schemes":["http"],"paths":{"/x":{"get":{}}}}`
	got = command{args: words("validate - --endpoint-server http://127.0.0.1:8080"), stdin: plain}.run(t.Context())
	if want := (outcome{cli.Done, "the document is valid: API shop (Shop) with 1 route and 0 limits\n  GET /shop/x → http://127.0.0.1:8080/shop/x\n", ""}); got != want {
		t.Errorf("plain: %+v", got)
	}
}

// brokenWriter simulates a full disk.
type brokenWriter struct{}

func (brokenWriter) Write([]byte) (int, error) { return 0, os.ErrInvalid }

func TestOutputThatFails(t *testing.T) {
	t.Parallel()
	var errs bytes.Buffer
	status := run(t.Context(), []string{"version"}, strings.NewReader(""), brokenWriter{}, &errs, nil)
	if want := "tollgate version: cannot write the output: invalid argument\n"; status != cli.Failed || errs.String() != want {
		t.Errorf("%d %q", status, errs.String())
	}
}
