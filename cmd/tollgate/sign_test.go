package main

import (
	"encoding/base64"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/proxy/hmacsign"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
)

// publishedCall is the test vector from the TOAST API Gateway documentation.
const (
	publishedCall    = "sign --timestamp 2016-07-23T12:20:02+09:00 GET "
	publishedTarget  = "/test/1?query1=1&query2=2"
	publishedHeaders = "X-TC-Timestamp: 2016-07-23T12:20:02+09:00\nAuthorization: IqY8u/RZY8IMESwa/TPW9P9Z39Y=\n"
)

func TestSign(t *testing.T) {
	t.Parallel()
	file := writeFile(t, "key", "test\n")
	const curl = "curl --globoff --path-as-is --header 'X-TC-Timestamp: 2016-07-23T12:20:02+09:00' --header 'Authorization: IqY8u/RZY8IMESwa/TPW9P9Z39Y=' "
	for _, c := range []struct {
		args, env, want string
	}{
		{publishedCall + publishedTarget + " --secret-key test", "", publishedHeaders},
		{publishedCall + publishedTarget + " --secret-key-file " + file, "", publishedHeaders},
		{publishedCall + publishedTarget, "TOLLGATE_SECRET_KEY=test", publishedHeaders},
		{publishedCall + publishedTarget, "TOLLGATE_SECRET_KEY_FILE=" + file, publishedHeaders},
		{publishedCall + publishedTarget + " --secret-key test", "TOLLGATE_SECRET_KEY=other", publishedHeaders},
		{publishedCall + "http://h:8001" + publishedTarget + " --secret-key test", "", publishedHeaders},
		{publishedCall + "HTTPS://h" + publishedTarget + " --secret-key test", "", publishedHeaders},
		{publishedCall + "http://h" + publishedTarget + " --secret-key test --curl", "", curl + "'http://h/test/1?query1=1&query2=2'\n"},
		{publishedCall + publishedTarget + " --secret-key test --json", "",
			`{"method":"GET","target":"/test/1?query1=1\u0026query2=2","timestamp":"2016-07-23T12:20:02+09:00",` +
				`"stringToSign":"GET\n/test/1?query1=1\u0026query2=2\n2016-07-23T12:20:02+09:00","authorization":"IqY8u/RZY8IMESwa/TPW9P9Z39Y=","curl":""}` + "\n"},
	} {
		got := command{args: words(c.args), env: []string{c.env}}.run(t.Context())
		if want := (outcome{cli.Done, c.want, ""}); got != want {
			t.Errorf("tollgate %s\n got %+v\nwant %+v", c.args, got, want)
		}
	}
}

// Everything after the host is signed verbatim.
func TestSignedTarget(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]string{
		"http://h/a%2Cb//c?x=[1-3]&y={a,b}": "/a%2Cb//c?x=[1-3]&y={a,b}",
		"http://h":                          "/",
		"http://h:80?x=1":                   "/?x=1",
		"https://[::1]:8001/a":              "/a",
		"http://h/a?b://c/d":                "/a?b://c/d",
		"/a?http://h/":                      "/a?http://h/",
		"//a":                               "//a",
		"http://h/%7ea;p=1/'$(id)'":         "/%7ea;p=1/'$(id)'",
	} {
		got := command{args: []string{"sign", "--secret-key", "k", "--json", "POST", address}}.run(t.Context())
		var call signedRequest
		if err := json.Unmarshal([]byte(got.out), &call); err != nil || got.status != cli.Done || call.Target != want {
			t.Errorf("%s: %+v, want %s", address, got, want)
		}
		if call.Authorization != hmacsign.Sign("k", "POST", want, call.Timestamp) {
			t.Errorf("%s: wrong signature", address)
		}
		if (call.Curl != "") != strings.HasPrefix(address, "http") {
			t.Errorf("%s: curl %q", address, call.Curl)
		}
	}
}

func TestSignNow(t *testing.T) {
	t.Parallel()
	before := time.Now()
	got := command{args: words("sign --secret-key k DELETE /a")}.run(t.Context())
	timestamp, rest, _ := strings.Cut(strings.TrimPrefix(got.out, "X-TC-Timestamp: "), "\n")
	authorization := strings.TrimSuffix(strings.TrimPrefix(rest, "Authorization: "), "\n")
	at, ok := hmacsign.ParseTimestamp([]byte(timestamp))
	if !ok || at.Before(before.Add(-time.Second)) || at.After(time.Now()) {
		t.Errorf("signed at %q", timestamp)
	}
	v := hmacsign.New("k", time.Hour)
	if reason := v.Verify("DELETE", []byte("/a"), []byte(timestamp), []byte(authorization), before); reason != hmacsign.OK {
		t.Errorf("%+v: %v", got, reason)
	}
}

func TestCurlLine(t *testing.T) {
	t.Parallel()
	for method, want := range map[string]string{
		"GET":  "curl --globoff --path-as-is --header 'X-TC-Timestamp: T' --header 'Authorization: A' 'http://h/'\\''$(id)'\\'''",
		"HEAD": "curl --globoff --path-as-is --head --header 'X-TC-Timestamp: T' --header 'Authorization: A' 'http://h/'\\''$(id)'\\'''",
		"POST": "curl --globoff --path-as-is --request POST --header 'X-TC-Timestamp: T' --header 'Authorization: A' 'http://h/'\\''$(id)'\\'''",
	} {
		if got := curlLine(&signedRequest{Method: method, Timestamp: "T", Authorization: "A"}, "http://h/'$(id)'"); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestSignRejects(t *testing.T) {
	t.Parallel()
	long := writeFile(t, "long", strings.Repeat("k", 4097))
	empty := writeFile(t, "empty", "\r\n")
	const malformed = ": the gateway would reject this request: 40000 Malformed request ("
	for _, c := range []struct {
		args []string
		env  string
		want string // in the first line of stderr
	}{
		{words("sign GET /a"), "", "the API's secret key is required; set it with --secret-key-file or TOLLGATE_SECRET_KEY"},
		{words("sign GET"), "", "URL|TARGET is missing"},
		{words("sign GET /a --secret-key a --secret-key-file b"), "", "--secret-key cannot be combined with --secret-key-file"},
		{words("sign GET /a"), "TOLLGATE_SECRET_KEY=a TOLLGATE_SECRET_KEY_FILE=b", "TOLLGATE_SECRET_KEY and TOLLGATE_SECRET_KEY_FILE are both set; unset one of them"},
		{words("sign GET /a --secret-key-file /nowhere"), "", "--secret-key-file /nowhere: no such file or directory"},
		{words("sign GET /a --secret-key-file " + empty), "", "--secret-key-file " + empty + ": is empty"},
		{words("sign GET /a --secret-key-file " + long), "", "--secret-key-file " + long + ": is longer than 4096 bytes; check that it is the right key"},
		{words("sign GET /a --secret-key k --timestamp now"), "", `invalid --timestamp "now": must look like 2016-07-23T12:20:02+09:00; the offset can also be +0900 or Z`},
		{words("sign GET /a --secret-key k --curl"), "", "--curl requires a full URL, including the scheme and host"},
		{words("sign GET http://h/ --secret-key k --curl --json"), "", "--curl cannot be combined with --json, whose output already includes the curl command"},
		{words("sign GET shop/a --secret-key k"), "", `"shop/a" must be a URL such as http://127.0.0.1:8001/shop/items, or only its path and query`},
		{words("sign GET ftp://h/a --secret-key k"), "", `"ftp://h/a" must be a URL such as http://127.0.0.1:8001/shop/items, or only its path and query`},
		{words("sign GET http:///a --secret-key k"), "", `"http:///a" must be a URL such as http://127.0.0.1:8001/shop/items, or only its path and query`},
		{words("sign GET http://u:p@h/a --secret-key k"), "", `"http://u:p@h/a" contains a username, which would overwrite the signature in the Authorization header; remove it`},
		{words("sign get /a --secret-key k"), "", "get /a: the gateway would reject this request: 50100 Unknown method (known are GET POST PUT DELETE HEAD PATCH OPTIONS)"},
		{words("sign GET /a/../b --secret-key k"), "", "GET /a/../b" + malformed + "dot segment in the path)"},
		{words("sign GET http://h/a#b --secret-key k"), "", "GET /a#b" + malformed + "# in the request target)"},
		{words("sign GET http://h#b --secret-key k"), "", "GET /#b" + malformed + "# in the request target)"},
		{[]string{"sign", "GET", "/a b", "--secret-key", "k"}, "", "GET /a b" + malformed + "control or non-ASCII character in the request target: percent-encode it)"},
		{words("sign GET /한 --secret-key k"), "", "GET /한" + malformed + "control or non-ASCII character in the request target: percent-encode it)"},
	} {
		got := command{args: c.args, env: words(c.env)}.run(t.Context())
		if want := (outcome{cli.Usage, "", "tollgate sign: " + c.want + "\nSee: tollgate sign --help\n"}); got != want {
			t.Errorf("tollgate %q\n got %+v\nwant %+v", c.args, got, want)
		}
	}
}

// TestSignaturesDiffer checks that simultaneous requests get different signatures, since an API may accept each
// only once.
func TestSignaturesDiffer(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for range 20 {
		got := command{args: words("sign POST /hook --secret-key k")}.run(t.Context())
		if got.status != cli.Done || seen[got.out] {
			t.Fatalf("%+v", got)
		}
		seen[got.out] = true
	}
}

func TestToken(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for _, c := range []struct {
		args   string
		claims string // except exp and iat
		late   time.Duration
		want   jwtauth.Reason
	}{
		{"token --issuer me", `{"iss":"me"}`, 0, jwtauth.OK},
		{"token --issuer me", `{"iss":"me"}`, time.Hour - time.Minute, jwtauth.OK},
		{"token --issuer me", `{"iss":"me"}`, time.Hour + time.Minute, jwtauth.Expired},
		{"token --issuer me --ttl 10m", `{"iss":"me"}`, 11 * time.Minute, jwtauth.Expired},
		{"token --issuer me --ttl -1s", `{"iss":"me"}`, 0, jwtauth.Expired},
		{"token", `{}`, 0, jwtauth.Invalid}, // the issuer must be "me"
		{"token --issuer me --claim sub=7 --claim a=b=c,d --claim empty= --claim n:=12345678901234567890 --claim roles:=[\"x\",{}] --claim t:=true",
			`{"iss":"me","sub":"7","a":"b=c,d","empty":"","n":12345678901234567890,"roles":["x",{}],"t":true}`, 0, jwtauth.OK},
		{"token --issuer me --claim nbf:=9e9", `{"iss":"me","nbf":9e9}`, 0, jwtauth.Invalid},
	} {
		got := command{args: words(c.args), env: []string{"TOLLGATE_SECRET_KEY=k"}}.run(t.Context())
		token := strings.TrimSuffix(got.out, "\n")
		if reason := jwtauth.New("k", "me", 0).Verify([]byte(token), now.Add(c.late)); got.status != cli.Done || got.err != "" || reason != c.want {
			t.Errorf("tollgate %s: %+v, %v late: %v, want %v", c.args, got, c.late, reason, c.want)
		}
		if claims := claimsOf(t, token); claims != canonical(t, c.claims) {
			t.Errorf("tollgate %s: claims %s, want %s", c.args, claims, c.claims)
		}
	}
}

// claimsOf returns a token's payload without exp and iat.
func claimsOf(t *testing.T, token string) string {
	t.Helper()
	parts := strings.Split(token, ".")
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil {
		t.Fatal(err)
	}
	var claims map[string]json.RawMessage
	if err := json.Unmarshal(payload, &claims); err != nil {
		t.Fatal(err)
	}
	if claims["exp"] == nil || claims["iat"] == nil {
		t.Errorf("no exp or iat: %s", payload)
	}
	delete(claims, "exp")
	delete(claims, "iat")
	return canonical(t, claims)
}

// canonical returns JSON with sorted fields.
func canonical(t *testing.T, v any) string {
	t.Helper()
	if text, ok := v.(string); ok {
		var members map[string]json.RawMessage
		if err := json.Unmarshal([]byte(text), &members); err != nil {
			t.Fatal(err)
		}
		v = members
	}
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestTokenJSON(t *testing.T) {
	t.Parallel()
	got := command{args: words("token --secret-key k --ttl 24h --json")}.run(t.Context())
	var issued issuedToken
	if err := json.Unmarshal([]byte(got.out), &issued); err != nil || got.status != cli.Done || got.err != "" {
		t.Fatalf("%+v: %v", got, err)
	}
	at, err := time.Parse(time.RFC3339, issued.ExpiresAt)
	if err != nil {
		t.Fatal(err)
	}
	v := jwtauth.New("k", "", 0)
	if early, late := v.Verify([]byte(issued.Token), at.Add(-1)), v.Verify([]byte(issued.Token), at); early != jwtauth.OK || late != jwtauth.Expired {
		t.Errorf("%s: before %v, then %v", issued.ExpiresAt, early, late)
	}
}

func TestTokenRejects(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args   string
		status int
		want   string // in the first line of stderr
	}{
		{"token x --secret-key k", cli.Usage, `unexpected argument "x"; expected no arguments`},
		{"token", cli.Usage, "the API's secret key is required; set it with --secret-key-file or TOLLGATE_SECRET_KEY"},
		{"token --secret-key k --ttl 0s", cli.Usage, "invalid --ttl 0s: must be at least 1s, or at most -1s for an expired token"},
		{"token --secret-key k --ttl 999ms", cli.Usage, "invalid --ttl 999ms: must be at least 1s, or at most -1s for an expired token"},
		{"token --secret-key k --ttl -999ms", cli.Usage, "invalid --ttl -999ms: must be at least 1s, or at most -1s for an expired token"},
		{"token --secret-key k --claim sub", cli.Usage, `--claim "sub": must be NAME=TEXT or NAME:=JSON`},
		{"token --secret-key k --claim =x", cli.Usage, `--claim "=x": must be NAME=TEXT or NAME:=JSON`},
		{"token --secret-key k --claim :=1", cli.Usage, `--claim ":=1": must be NAME=TEXT or NAME:=JSON`},
		{"token --secret-key k --claim a=1 --claim a:=1", cli.Usage, "--claim a is given twice"},
		{"token --secret-key k --claim a:=x", cli.Usage, "--claim a: x is not valid JSON; for a string, use a=x"},
		{"token --secret-key k --claim exp:=1", cli.Usage, "--claim exp: use --ttl instead"},
		{"token --secret-key k --claim iss=me", cli.Usage, "--claim iss: use --issuer instead"},
		{"token --secret-key k --claim iat:=1", cli.Usage, "--claim iat: this claim is always set to the current time"},
	} {
		got := command{args: words(c.args)}.run(t.Context())
		if want := (outcome{c.status, "", "tollgate token: " + c.want + "\nSee: tollgate token --help\n"}); got != want {
			t.Errorf("tollgate %s\n got %+v\nwant %+v", c.args, got, want)
		}
	}
	got := command{args: words("token --secret-key k --claim x=" + strings.Repeat("x", 8192))}.run(t.Context())
	if got.status != cli.Failed || !strings.HasPrefix(got.err, "tollgate token: the token has 1") {
		t.Errorf("too long: %+v", got)
	}
}

func TestHelpOfSigning(t *testing.T) {
	t.Parallel()
	got := command{args: words("--help")}.run(t.Context())
	for _, name := range []string{"sign", "token"} {
		if !strings.Contains(got.out, "\n  "+name+" ") {
			t.Errorf("help does not list %s:\n%s", name, got.out)
		}
		help := command{args: []string{name, "--help"}}.run(t.Context())
		if !strings.Contains(help.out, "prefer --secret-key-file (env TOLLGATE_SECRET_KEY)") {
			t.Errorf("help of %s says nothing of safer ways:\n%s", name, help.out)
		}
	}
}
