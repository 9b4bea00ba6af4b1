// Package login tests OpenID login through oauth2-proxy, which the gateway calls with FORWARD_AUTH.
package login

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/zitadel/oidc/v3/example/server/storage"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/scripts/test/counterparts/provider"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// startProxy builds oauth2-proxy and runs it until the test ends, with an OpenID client that may redirect users
// back to the gateway.
func startProxy(t *testing.T, gateway string) (address string) {
	t.Helper()
	program := filepath.Join(t.TempDir(), "oauth2-proxy")
	build := exec.Command("go", "-C", "oauth2proxy", "build", "-ldflags=-s -w", "-o", program, "tool")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building oauth2-proxy: %v\n%s", err, out)
	}
	back := gateway + "/oauth2/callback"
	storage.RegisterClients(storage.WebClient("login", "secret", back))
	issuer := provider.Start(t).Issuer
	address = nodetest.FreeAddr(t)

	ctx, stop := context.WithCancel(context.Background())
	cmd := exec.CommandContext(ctx, program, "--http-address="+address, "--reverse-proxy", "--trusted-proxy-ip=127.0.0.0/8",
		"--upstream=static://202", "--skip-provider-button", "--set-xauthrequest",
		"--provider=oidc", "--oidc-issuer-url="+issuer, "--client-id=login", "--client-secret=secret", "--redirect-url="+back,
		"--email-domain=*", "--cookie-secret=0123456789abcdef0123456789abcdef", "--cookie-secure=false")
	said := new(strings.Builder)
	cmd.Stdout, cmd.Stderr = said, said
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stop()
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("oauth2-proxy said\n%s", said)
		}
	})
	poll.Until(t, "oauth2-proxy responds", func() error {
		resp, err := http.Get("http://" + address + "/ping")
		if err == nil {
			resp.Body.Close()
		}
		return poll.That(err == nil && resp.StatusCode == http.StatusOK, err, resp)
	})
	return address
}

// page is where a request ended up.
type page struct {
	url    *url.URL
	status int
	body   string
}

// person is a browser: it has a cookie jar, follows redirects, and lies about who it is.
type person struct {
	t *testing.T
	http.Client
}

func (p *person) sends(method, to string, form url.Values) page {
	p.t.Helper()
	req, err := http.NewRequestWithContext(p.t.Context(), method, to, strings.NewReader(form.Encode()))
	if err != nil {
		p.t.Fatal(err)
	}
	req.Header.Set("X-Auth-Request-Email", "boss@shop.example")
	req.Header.Set("Accept", "text/html")
	if form != nil {
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	resp, err := p.Do(req)
	if err != nil {
		p.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		p.t.Fatal(err)
	}
	return page{resp.Request.URL, resp.StatusCode, string(body)}
}

// TestLogin checks that a user who opens an API's page is sent to the provider's login and then back to that
// page. Only oauth2-proxy can tell the backend who the user is.
func TestLogin(t *testing.T) {
	t.Parallel()
	const header = "X-Auth-Request-Email"
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s %s %q", r.Method, r.URL, r.Header.Values(header))
	}))
	defer backend.Close()
	c := nodetest.Start(t, 1)
	gateway := "http://" + c.Nodes[0].ProxyAddr()
	login := startProxy(t, gateway)
	c.Deploy(fmt.Sprintf(`{"swagger":"2.0","info":{"title":"Login","version":"1"},"basePath":"/oauth2","paths":{"/**":{"get":{}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://%s/oauth2"}}}}`, login))
	c.Deploy(fmt.Sprintf(`{"swagger":"2.0","info":{"title":"Shop","version":"1"},"basePath":"/shop",
		"paths":{"/me":{"get":{}},"/open":{"get":{"x-toastcloud-apigw":{"plugins":{"FORWARD_AUTH":{"isUse":false}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q},"FORWARD_AUTH":{"url":"http://%s/","passHeaders":[%q]}}}}`, backend.URL, login, header))

	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	kim := &person{t, http.Client{Jar: jar}}
	if got := kim.sends("GET", gateway+"/shop/open", nil); got.body != "GET /open []" {
		t.Errorf("without a login: %+v", got)
	}
	form := kim.sends("GET", gateway+"/shop/me?tab=1&x=%2F", nil)
	if !strings.HasPrefix(form.url.Path, "/login") || !strings.Contains(form.body, "<form") {
		t.Fatalf("came to %+v, want the form of the provider", form)
	}
	request := form.url.Query().Get("authRequestID")
	user := "test-user@" + form.url.Hostname()
	const want = `GET /me?tab=1&x=%2F ["test-user@zitadel.ch"]`
	if got := kim.sends("POST", form.url.String(), url.Values{"username": {user}, "password": {"verysecure"}, "id": {request}}); got.body != want {
		t.Errorf("after the login: %+v, want %s", got, want)
	}
	if got := kim.sends("GET", gateway+"/shop/me?tab=1&x=%2F", nil); got.body != want {
		t.Errorf("with the cookie: %+v, want %s", got, want)
	}
	stranger := &person{t, http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}}
	if got := stranger.sends("GET", gateway+"/shop/me", nil); !slices.Contains([]int{http.StatusFound, http.StatusSeeOther}, got.status) {
		t.Errorf("without the cookie: %+v, want a redirect", got)
	}
}
