package main

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
)

func TestDiff(t *testing.T) {
	t.Parallel()
	long := `"` + strings.Repeat("가", 300) + `"`
	const head = `{"key":"shop","draftRevision":3,"deployedRevision":2,`
	for _, c := range []struct {
		args, response, want string
	}{
		{"diff shop", head + `"equal":false,"changes":[{"path":"$.a","draft":1,"deployed":null},{"path":"$['\u001b[2J']","draft":{"b":"********"}},` +
			`{"path":"$.c","deployed":[1]},{"path":"$.s","draft":"********","deployed":"********"},{"path":"$.t","draft":` + long + `,"deployed":"********"}],"truncated":false}`,
			"shop: from live revision 2 to the draft (revision 3): 5 changes\n" +
				"~ $.a: null -> 1\n" +
				"+ $['\\x1b[2J']: {\"b\":\"********\"}\n" +
				"- $.c: [1]\n" +
				"~ $.s: secret changed\n" +
				"~ $.t: \"********\" -> \"" + strings.Repeat("가", 199) + "…\n"},
		{"diff shop", head + `"equal":false,"changes":[{"path":"$.a","draft":1}],"truncated":true}`,
			"shop: from live revision 2 to the draft (revision 3): more than 1 change\n+ $.a: 1\n" +
				"The list is truncated. To see both versions in full, run `tollgate export` with and without --deployed.\n"},
		{"diff shop", head + `"equal":true,"changes":[],"truncated":false}`,
			"shop: the draft (revision 3) is the same as live revision 2\n"},
		{"diff shop", `{"key":"shop","draftRevision":1,"deployedRevision":null,"equal":false,"changes":[],"truncated":false}`,
			"shop: nothing is live yet; run `tollgate deploy shop` to deploy the draft (revision 1)\n"},
		{"diff shop --json", head + `"equal":true,"changes":[],"truncated":false}`, head + `"equal":true,"changes":[],"truncated":false}` + "\n"},
	} {
		rec := &recorder{status: 200, response: c.response}
		server := httptest.NewServer(rec)
		got := command{args: words(c.args), env: []string{"TOLLGATE_ADMIN_URL=" + server.URL}}.run(t.Context())
		server.Close()
		if want := (outcome{cli.Done, c.want, ""}); got != want || rec.asked != "GET /v1/domains/shop/diff" {
			t.Errorf("tollgate %s asked %s\n got %+v\nwant %+v", c.args, rec.asked, got, want)
		}
	}
}
