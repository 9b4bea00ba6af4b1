package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
)

// requestOf runs a command against a stub node, and returns the request that it sends.
func requestOf(t *testing.T, args string) string {
	t.Helper()
	sent := make(chan string, 1)
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		sent <- r.Method + " " + r.RequestURI + " " + string(body)
		_, _ = io.WriteString(w, "{}")
	}))
	defer node.Close()
	got := command{args: words(args + " --json --admin-url " + node.URL), stdin: document}.run(t.Context())
	if got.status != cli.Done {
		t.Fatalf("tollgate %s: %+v", args, got)
	}
	return <-sent
}

func TestAliases(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ shown, alias, want string }{
		{"apis", "domains", "GET /v1/"},
		{"import - --backend http://a --backend b", "import - --endpoint-server http://a --endpoint-server b", "endpointServer=http%3A%2F%2Fa&endpointServer=b"},
		{"import - --backend http://a", "import - --endpoint-server http://a --backend http://a", "endpointServer=http%3A%2F%2Fa"},
		{"import - --title Shop", "import - --name Shop", "name=Shop"},
		{"clone a b --title Shop", "clone a b --name Shop", `"name":"Shop"`},
		{"clone a b --title=", "clone a b --name=", `"name":""`},
		{"stats shop --route /x", "stats shop --endpoint /x", "endpoint=%2Fx"},
		{"quota reset shop --window 60 --route /x", "quota reset shop --window 60 --endpoint /x", `"endpoint":"/x"`},
		{"quota adjust shop --window 60 --add 1 --route /x", "quota adjust shop --window 60 --add 1 --endpoint /x", `"endpoint":"/x"`},
		{"usage shop --by route", "usage shop --by endpoint", "by=endpoint"},
	} {
		if shown, alias := requestOf(t, c.shown), requestOf(t, c.alias); shown != alias || !strings.Contains(shown, c.want) {
			t.Errorf("%s sends %s\n%s sends %s\nwant %s in both", c.shown, shown, c.alias, alias, c.want)
		}
	}
}

func TestAliasesThatDisagree(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"validate - --backend http://a --endpoint-server http://b": "--endpoint-server is another name for --backend",
		"validate - --name a --title b":                            "--name is another name for --title",
		"stats shop --endpoint /a --route /b":                      "--endpoint is another name for --route",
		"dev --backend http://a --endpoint-server http://a":        "--endpoint-server cannot be combined with --backend",
	} {
		if got := (command{args: words(args)}).run(t.Context()); got.status != cli.Usage || !strings.Contains(got.err, want) {
			t.Errorf("tollgate %s: %+v", args, got)
		}
	}
}

func TestGlobalFlags(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]bool{"": true, "import": true, "quota reset": true, "ready": true, "validate": false, "dev": false, "ca": false} {
		help := command{args: words(args + " --help")}.run(t.Context()).out
		_, flags, _ := strings.Cut(help, "\nFlags:\n")
		own, global, found := strings.Cut(flags, "\nGlobal Flags:\n")
		if found != want || strings.Contains(own, "--admin-url") || strings.Contains(global, "--admin-url") != want {
			t.Errorf("tollgate %s --help:\n%s", args, help)
		}
		if strings.Contains(help, "(default [])") {
			t.Errorf("tollgate %s --help shows an empty default:\n%s", args, help)
		}
		if args != "dev" && strings.Contains(help, "--endpoint") {
			t.Errorf("tollgate %s --help shows an alias:\n%s", args, help)
		}
	}
	if got := (command{args: words("validate - --admin-url n1:9001")}).run(t.Context()); got.status != cli.Usage {
		t.Errorf("a command that needs no node accepts --admin-url: %+v", got)
	}
}
