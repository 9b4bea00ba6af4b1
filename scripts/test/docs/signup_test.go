package docs

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/node/nodetest/process"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

const (
	signUpExample = "signup/main.go"
	sessionSecret = "a session secret of at least 32 characters"
	webhookSecret = "a webhook secret of at least 32 characters"
)

// signUpService is the running example, and the node behind it.
type signUpService struct {
	t    *testing.T
	url  string
	node *nodetest.Node
}

// startSignUp runs the example with the token that the guide recommends.
func startSignUp(t *testing.T) *signUpService {
	t.Helper()
	dir, token := t.TempDir(), strings.Repeat("t", 40)
	tokens, binary := filepath.Join(dir, "tokens"), filepath.Join(dir, "signup")
	if err := os.WriteFile(tokens, []byte("admin root "+strings.Repeat("r", 40)+"\nsupport:maps signup "+token+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("go", "build", "-o", binary, filepath.Join(root, "docs/examples", signUpExample)).CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.AdminTokenFile = tokens })
	c.Raised()
	c.Deploy(`{"apis":{"geo":{"backend":"http://127.0.0.1:1","respond":{"status":200},"auth":"apiKey"}}}`)
	c.Deploy(`{"products":{"maps":{"apis":"geo","prepaid":true}}}`)
	addr := nodetest.FreeAddr(t)
	p, err := process.Start(process.Command{Name: "signup", Path: binary, Dir: dir, Log: filepath.Join(dir, "log"), Env: []string{
		"TOLLGATE_ADMIN_URL=" + c.Nodes[0].AdminURL(), "TOLLGATE_TOKEN=" + token, "PRODUCT=maps", "PLAN=free", "LISTEN=" + addr,
		"SESSION_SECRET=" + sessionSecret, "WEBHOOK_SECRET=" + webhookSecret,
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Kill() })
	poll.Until(t, "the service listens", func() error {
		response, err := http.Get("http://" + addr)
		return poll.That(err == nil && response.Body.Close() == nil, err, response)
	})
	return &signUpService{t, "http://" + addr, c.Nodes[0]}
}

// expect sends a request, checks its status, and returns the response body.
func (s *signUpService) expect(status int, method, path, body string, header http.Header) string {
	s.t.Helper()
	request, err := http.NewRequest(method, s.url+path, strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	request.Header = header
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		s.t.Fatal(err)
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	if response.StatusCode != status {
		s.t.Errorf("%s %s %s: got %d %s, want %d", method, path, body, response.StatusCode, text, status)
	}
	return string(text)
}

func mac(secret, message string) []byte {
	h := hmac.New(sha256.New, []byte(secret))
	h.Write([]byte(message))
	return h.Sum(nil)
}

func session(secret, user, audience string, lifetime time.Duration) http.Header {
	encode := base64.RawURLEncoding.EncodeToString
	token := encode([]byte(`{"alg":"HS256"}`)) + "." + encode(fmt.Appendf(nil, `{"sub":%q,"aud":%q,"exp":%d}`, user, audience, time.Now().Add(lifetime).Unix()))
	return http.Header{"Authorization": {"Bearer " + token + "." + encode(mac(secret, token))}}
}

func webhook(secret, body string, age time.Duration) http.Header {
	timestamp := strconv.FormatInt(time.Now().Add(-age).Unix(), 10)
	return http.Header{"Webhook-Timestamp": {timestamp}, "Webhook-Signature": {fmt.Sprintf("%x", mac(secret, timestamp+"."+body))}}
}

// TestSignUpGuards checks what the example must refuse. TestCommands runs the guide, which covers what it must do.
func TestSignUpGuards(t *testing.T) {
	s := startSignUp(t)
	kim, lee := session(sessionSecret, "kim", "maps", time.Hour), session(sessionSecret, "lee", "maps", time.Hour)
	s.expect(200, "POST", "/sign-up", "", kim)
	s.expect(200, "POST", "/sign-up", "", lee)
	var key struct{ Prefix string }
	if err := json.Unmarshal([]byte(s.expect(200, "POST", "/keys", "", kim)), &key); err != nil || key.Prefix == "" {
		t.Fatalf("got the key %+v, %v", key, err)
	}

	for _, invalid := range []http.Header{
		{},
		session(webhookSecret, "kim", "maps", time.Hour),
		session(sessionSecret, "kim", "another", time.Hour),
		session(sessionSecret, "kim", "maps", -time.Minute),
		session(sessionSecret, "lee/../user-kim", "maps", time.Hour),
	} {
		s.expect(401, "GET", "/keys", "", invalid)
	}
	s.expect(404, "POST", "/keys/"+key.Prefix+"/rotate", "", lee)
	s.expect(404, "DELETE", "/keys/"+key.Prefix, "", lee)
	s.expect(404, "DELETE", "/keys/rotate", "", lee)
	s.expect(404, "DELETE", "/keys/..%2F..%2Fuser-kim", "", lee)
	if list := s.expect(200, "GET", "/keys", "", lee); strings.Contains(list, key.Prefix) {
		t.Errorf("lee sees kim's key: %s", list)
	}
	if list := s.expect(200, "GET", "/keys", "", kim); !strings.Contains(list, key.Prefix) || strings.Contains(list, "expiresAt") {
		t.Errorf("kim's key has changed: %s", list)
	}

	const paid = `{"type":"payment.succeeded","payment":"p1","user":"kim","units":500}`
	s.expect(401, "POST", "/payments", paid, http.Header{})
	s.expect(401, "POST", "/payments", paid, webhook(sessionSecret, paid, 0))
	s.expect(401, "POST", "/payments", paid, webhook(webhookSecret, paid, time.Hour))
	s.expect(401, "POST", "/payments", strings.Replace(paid, "500", "900", 1), webhook(webhookSecret, paid, 0))
	for event, status := range map[string]int{
		`{"type":"payment.failed","payment":"p2","user":"kim","units":7}`:       200,
		`{"type":"payment.succeeded","payment":"p3","user":"kim","units":-7}`:   400,
		`{"type":"payment.succeeded","payment":"p4","user":"nobody","units":7}`: 404,
	} {
		s.expect(status, "POST", "/payments", event, webhook(webhookSecret, event, 0))
	}
	for range 2 {
		s.expect(200, "POST", "/payments", paid, webhook(webhookSecret, paid, 0))
	}
	if b, _ := s.node.Store().Balance("maps", "user-kim"); b.Added != 500 {
		t.Errorf("kim was credited %d units, want 500", b.Added)
	}
}
