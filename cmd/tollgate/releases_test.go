package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node/nodetest"
)

// olderNode forwards requests to a node, except for those that use one of the given routes, fields or parameters. It
// rejects those in the words of release 1.0.0.
func olderNode(t *testing.T, admin, unknown string) string {
	node := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: admin})
	route, field := regexp.MustCompile(`/(`+unknown+`)(/|$)`), regexp.MustCompile(`"(`+unknown+`)":|"(never)"`)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		reject := func(status int, message, path, problem string) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(status)
			text, _ := json.Marshal(problem)
			fmt.Fprintf(w, `{"header":{"isSuccessful":false,"resultCode":%d00,"resultMessage":%q},"errors":[{"path":%q,"message":%s}]}`, status, message, path, text)
		}
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(strings.NewReader(string(body)))
		switch m := field.FindStringSubmatch(string(body)); {
		case route.MatchString(r.URL.Path) && strings.HasSuffix(r.URL.Path, "/rotate"):
			reject(http.StatusMethodNotAllowed, "POST is not a method of "+r.URL.Path, "", "")
		case route.MatchString(r.URL.Path):
			reject(http.StatusNotFound, "no such call: "+r.URL.Path, "", "")
		case r.URL.Query().Has("withoutSecrets"):
			reject(http.StatusUnprocessableEntity, "the query is wrong", "?withoutSecrets", "unknown parameter; this call takes confirm")
		case r.URL.Query().Has(client.WithoutTopUps):
			reject(http.StatusUnprocessableEntity, "the query is wrong", "?"+client.WithoutTopUps, "unknown parameter")
		case m == nil || r.Method == http.MethodPut:
			node.ServeHTTP(w, r)
		case m[2] != "":
			reject(http.StatusUnprocessableEntity, "the list is wrong", "$.consumers[0].expires", `must be a duration, got "never"`)
		case strings.HasSuffix(r.URL.Path, "/consumers"):
			reject(http.StatusUnprocessableEntity, "the list is wrong", "$", fmt.Sprintf("unknown field %q", m[1]))
		default:
			reject(http.StatusUnprocessableEntity, "the body is wrong", "$."+m[1], "unknown field; known: sha256")
		}
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func TestOlderNodes(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	c.Deploy(keyedAPI)
	url := olderNode(t, c.Nodes[0].AdminAddr(), "secrets|balance|rotate|suspended|clearLabels|expires|expiresByKey|keepExpiries|consumer|bucket|target")
	run := func(args string, status int, want string) string {
		t.Helper()
		got := command{args: words(args), env: []string{"TOLLGATE_ADMIN_URL=" + url}}.run(t.Context())
		if got.status != status || !regexp.MustCompile(want).MatchString(got.out+got.err) {
			t.Fatalf("tollgate %s: got %+v, want %s", args, got, want)
		}
		return got.out
	}
	imports := func(table string, status int, want string) {
		t.Helper()
		run("consumers import shop "+writeFile(t, "a.csv", table), status, want)
	}
	imports("id,Status,key,label:a\nkim,active,an-invented-key-17,x\nlee,active,,", cli.Done, "2 new consumers")
	run("consumers put shop lee --suspended", cli.Done, "suspended")
	imports(run("consumers export shop", cli.Done, "true"), cli.Done, "already up to date")
	imports("id,Status\nlee,active", cli.Failed, `lee.*1\.1\.0`)
	imports("id,Status\nkim,revoked", cli.Failed, `kim.*1\.1\.0`)
	imports("id,expires\nkim,never", cli.Done, "already up to date")
	imports("id,expires\nkim,2999-01-01", cli.Failed, `1\.1\.0`)
	imports("id,key,Valid until\nkim,an-invented-key-17,2001-01-01", cli.Done, "ignored the expiry dates of 1 consumer")
	imports("id,key,Valid until\nkim,an-invented-key-18,2999-01-01", cli.Failed, `1\.1\.0`)
	imports("id,label:"+strings.Join(strings.Split("abcdefghijklmnopq", ""), ",label:")+"\nkim", cli.Done, "1 changed")
	backup := filepath.Join(t.TempDir(), "a.backup")
	run("backup -o "+backup, cli.Done, "bytes")
	for _, args := range []string{
		"secrets", "secrets delete a", "balance shop kim", "balance add shop kim 1 --id a", "keys rotate shop kim", "keys add shop kim --expires 1d",
		"explain GET /shop/x --consumer kim", "restore --confirm --without-secrets " + backup, "quota adjust shop --add 1 --window day --bucket", "quota adjust shop --add 1 --window day --target a",
	} {
		run(args, cli.Failed, `older release.*upgrade all nodes to 1\.1\.0 or later\n$`)
	}

	url = olderNode(t, c.Nodes[0].AdminAddr(), "keepExpiries") // release 1.1.0
	imports("id,key,Valid until\nkim,an-invented-key-17,2001-01-01\nmax,an-invented-key-18,2999-01-01", cli.Done, "1 new consumer, 0 changed")
	run("keys shop max", cli.Done, "2999-01-01")
	imports("id,key,Valid until\nkim,\"an-invented-key-17,an-invented-key-19\",2999-01-01", cli.Failed, `1\.2\.0`)
}
