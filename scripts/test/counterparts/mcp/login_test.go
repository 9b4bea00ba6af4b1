package mcp

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/modelcontextprotocol/go-sdk/auth"
	"github.com/modelcontextprotocol/go-sdk/mcp"
	"github.com/modelcontextprotocol/go-sdk/oauthex"
	"github.com/zitadel/oidc/v3/example/server/storage"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/scripts/test/counterparts/provider"
)

// callback is where the provider sends the user after a login. Nothing connects to it.
const callback = "http://127.0.0.1/callback"

// user logs in at the provider's form, and records the scopes of each login.
type user struct{ logins []string }

func (u *user) login(_ context.Context, args *auth.AuthorizationArgs) (*auth.AuthorizationResult, error) {
	browser := http.Client{CheckRedirect: func(r *http.Request, _ []*http.Request) error {
		if strings.HasPrefix(r.URL.String(), callback) {
			return http.ErrUseLastResponse
		}
		return nil
	}}
	start, err := url.Parse(args.URL)
	if err != nil {
		return nil, err
	}
	u.logins = append(u.logins, strings.Join(slices.Sorted(strings.FieldsSeq(start.Query().Get("scope"))), " "))
	form, err := browser.Get(args.URL)
	if err != nil {
		return nil, err
	}
	form.Body.Close()
	at := form.Request.URL
	done, err := browser.PostForm(at.String(), url.Values{"username": {"test-user@" + at.Hostname()}, "password": {"verysecure"}, "id": {at.Query().Get("authRequestID")}})
	if err != nil {
		return nil, err
	}
	done.Body.Close()
	back, err := done.Location()
	if err != nil {
		return nil, errors.New("the login ended with " + done.Status)
	}
	return &auth.AuthorizationResult{Code: back.Query().Get("code"), State: back.Query().Get("state"), Iss: back.Query().Get("iss")}, nil
}

// TestLogin runs the example from the docs with a client that knows only the server's URL and its own registration.
func TestLogin(t *testing.T) {
	t.Parallel()
	c, s := startCluster(t), startServer(t, true)
	resource := c.url(1, "tools")
	storage.RegisterClients(storage.WebClient(resource, "secret", callback)) // the provider's aud is the client's ID
	p := provider.Start(t)
	example, err := os.ReadFile("../../../../docs/examples/mcp.yaml")
	if err != nil {
		t.Fatal(err)
	}
	file := strings.NewReplacer("https://tools.example/mcp", resource, "https://tools.example", "/tools",
		"https://login.example", p.Issuer, "http://127.0.0.1:3000", s.url).Replace(string(example))
	c.Deploy(file)
	rival := strings.NewReplacer("\n  tools:", "\n  rival:", "urls: /tools", "urls: /rival").Replace(file)
	_, err = c.admin.Do(t.Context(), api.Request{Method: http.MethodPost, Path: "/v1/apis", Query: url.Values{"deploy": {"true"}}, Body: []byte(rival)})
	if !strings.Contains(fmt.Sprint(err), `oauth-protected-resource/tools/mcp is already a URL of the API "tools"`) {
		t.Errorf("deploying a second API with the same resource: %v", err)
	}

	var kim user
	handler, err := auth.NewAuthorizationCodeHandler(&auth.AuthorizationCodeHandlerConfig{
		PreregisteredClient: &oauthex.ClientCredentials{ClientID: resource, ClientSecretAuth: &oauthex.ClientSecretAuth{ClientSecret: "secret"}},
		RedirectURL:         callback, AuthorizationCodeFetcher: kim.login,
	})
	if err != nil {
		t.Fatal(err)
	}
	session := connect(t, &mcp.StreamableClientTransport{Endpoint: resource, OAuthHandler: handler}, nil)
	wantText(t, call(t, session, "search"), "")
	for range 10 {
		wantText(t, call(t, session, "export_orders"), "")
	}
	wantText(t, call(t, session, "export_orders"), `The tool's limit \(50 per hour, per claim:sub\)`+retry)
	if want := []string{"tools", "export tools"}; !slices.Equal(kim.logins, want) {
		t.Errorf("logged in with the scopes %q, want %q", kim.logins, want)
	}

	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, resource, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Authorization", "Bearer "+p.Token())
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if challenge := response.Header.Get("WWW-Authenticate"); response.StatusCode != http.StatusUnauthorized || !strings.Contains(challenge, "resource_metadata=") {
		t.Errorf("a token for another audience got %s with %s", response.Status, challenge)
	}
}
