package main

import (
	"net/http"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestSupportCommands follows a customer from sign-up to a suspension, and finds both afterwards.
func TestSupportCommands(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	c.Deploy(`{"apis":{"geo":{"backend":"http://127.0.0.1:1","auth":"apiKey"}}}`)
	c.Deploy(`{"products":{"maps":{"apis":"geo","prepaid":true}}}`)
	run := func(line string) (status int, text string) {
		got := command{args: words(line), env: []string{client.EnvAdminURL + "=" + c.Nodes[0].AdminURL()}}.run(t.Context())
		return got.status, strings.Join(words(got.out+got.err), " ")
	}
	do := func(line string, status int, want string) string {
		t.Helper()
		got, text := run(line)
		if got != status || !strings.Contains(text, want) {
			t.Errorf("%s: got status %d with %q, want %d with %q", line, got, text, status, want)
		}
		return text
	}
	do("consumers put maps acme --plan free --create-only", 0, "saved")
	do("consumers put maps acme --plan pro --create-only", 1, "already exists")
	do("consumers put maps other", 0, "saved")
	key := words(do("keys add maps acme", 0, "tg_"))[0]
	do("balance add maps acme 5 --id invoice-7", 0, "")
	do("consumers put maps acme --plan pro --label org=acme --suspended", 0, "saved")
	do("audit", 0, "top-up invoice-7")
	do("audit --consumer maps/acme --limit 1", 0, "plan: free -> pro, suspended: false -> true, label org: (none) -> acme")
	do("audit --consumer geo/acme", 0, "no changes to geo/acme")
	if text := do("audit --consumer other", 0, "other"); strings.Contains(text, "acme") {
		t.Errorf("the filter lets through %q", text)
	}

	do("rejections geo --caller acme", 0, "No rejections of acme")
	request, _ := http.NewRequest(http.MethodGet, "http://"+c.Nodes[0].ProxyAddr()+"/geo/x", nil)
	request.Header.Set("X-Api-Key", key)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	poll.Until(t, "the rejection is counted", func() error {
		_, text := run("rejections geo --caller acme")
		return poll.That(!strings.Contains(text, "No rejections"), text)
	})
	do("rejections geo --caller acme --from 1h", 0, "geo 1 40304 Consumer suspended")
	do("rejections maps --caller acme --from 2d --json", 0, `"missing"`)
	do("rejections geo --caller acme --to 2020-01-01T14:02", 0, "in this period")
	do("rejections geo --caller acme --from noon", 2, "invalid --from noon")
	do("rejections geo", 2, "--caller is required")
	do("rejections geo --caller nobody", 1, `no consumer "nobody"`)
}
