package jwtauth

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"hash"
	"math"
	"math/big"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"
)

// The token of RFC 7515 A.1, whose exp is 2011-03-22T18:43:00Z.
func TestPublishedToken(t *testing.T) {
	const token = "eyJ0eXAiOiJKV1QiLA0KICJhbGciOiJIUzI1NiJ9" +
		".eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ" +
		".dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk"
	key, err := base64.RawURLEncoding.DecodeString("AyM1SysPpbyDfgZld3umj1qzKObwVMkoqQ-EstJQLr_T-1qS0gZH75aKtMN3Yj0iPS4hcgUuTwjAzZr1Z9CAow")
	if err != nil {
		t.Fatal(err)
	}
	exp := time.Date(2011, 3, 22, 18, 43, 0, 0, time.UTC)
	for _, c := range []struct {
		issuer string
		now    time.Time
		want   Reason
	}{
		{"joe", exp.Add(-time.Second), OK},
		{"", exp.Add(-time.Second), OK},
		{"jo", exp.Add(-time.Second), Invalid},
		{"joe", exp, Expired},
		{"jo", exp, Expired},
	} {
		if got := New(string(key), c.issuer, 0).Verify([]byte(token), c.now); got != c.want {
			t.Errorf("issuer %q at %v: %v, want %v", c.issuer, c.now, got, c.want)
		}
	}
}

// Tokens made by openssl dgst -sha256 -hmac secret, the first two with the
// header that jose4j writes, without typ. Their exp is at.
func TestForeignTokens(t *testing.T) {
	for _, c := range []struct{ issuer, token string }{
		{"Issuer", "eyJhbGciOiJIUzI1NiJ9.eyJpc3MiOiJJc3N1ZXIiLCJhdWQiOiJBdWRpZW5jZSIsImV4cCI6MTU1NDA3NjgwMCwianRpIjoiWGowclc2YjNZNmZRZUp4a0gwY1E1dyIsImlhdCI6MTU1NDA3MzIwMCwibmJmIjoxNTU0MDczMDgwLCJzdWIiOiJzdWJqZWN0IiwiZW1haWwiOiJtYWlsQGV4YW1wbGUuY29tIiwiZ3JvdXBzIjpbImdyb3VwLW9uZSIsIm90aGVyLWdyb3VwIl19.pTBx4SP4DCkfuMUcEHJTky4ZoQ6ccmaq-lyjKEols_o"},
		{"", "eyJhbGciOiJIUzI1NiJ9.eyJleHAiOjE1NTQwNzY4MDB9.CcPdU4OpaQN16k3ocRbUtcGgfAHyP9VVEnaGgYxtUIE"},
		// With kid and jku, which nothing looks at, and exp half a second later.
		{"한글", "eyJ0eXAiOiJKV1QiLCJhbGciOiJIUzI1NiIsImtpZCI6Ii4uLy4uL3giLCJqa3UiOiJodHRwOi8vMTI3LjAuMC4xL2tleXMifQ.eyJpc3MiOiLtlZzquIAiLCJleHAiOjE1NTQwNzY4MDAuNX0.5RjxP9mZC_wdibAipdIHsD_6ujA2n3wLfmMF_daYPwc"},
	} {
		v := New(secret, c.issuer, 0)
		if got := v.Verify([]byte(c.token), at.Add(-time.Second)); got != OK {
			t.Errorf("%s: %v", c.issuer, got)
		}
		if got := v.Verify([]byte(c.token), at.Add(time.Second)); got != Expired {
			t.Errorf("%s, a second late: %v", c.issuer, got)
		}
		if got := New("other", c.issuer, 0).Verify([]byte(c.token), at.Add(time.Second)); got != Invalid {
			t.Errorf("%s with another key, a second late: %v", c.issuer, got)
		}
	}
}

// Every case has a leeway of a minute, issuer joe and at on the clock.
func TestVerify(t *testing.T) {
	const joe = `"iss":"joe"`
	good := made(secret, typedHeader, expiring(time.Hour, joe))
	parts := strings.Split(good, ".")
	last := good[len(good)-1]
	for _, c := range []struct {
		name, authorization string
		want                Reason
	}{
		{"bare", good, OK},
		{"Bearer", "Bearer " + good, OK},
		{"BEARER", "BEARER " + good, OK},
		{"bearer", "bearer " + good, OK},
		{"spaces", "Bearer   " + good, OK},
		{"no typ", made(secret, plainHeader, expiring(time.Hour, joe)), OK},
		{"another typ", made(secret, `{"alg":"HS256","typ":"at+jwt"}`, expiring(time.Hour, joe)), OK},
		{"pretty", made(secret, "{ \"alg\" :\r\n \"HS256\" }", "{\n"+expiring(time.Hour, joe)[1:]), OK},
		{"as long as may be", padded(8192, joe), OK},

		{"nothing", "", AuthorizationEmpty},
		{"longer than may be", padded(8193, joe), Invalid},
		{"16 KB", padded(16384, joe), Invalid},
		{"a space", " ", Invalid},
		{"only a scheme", "Bearer", Invalid},
		{"a scheme and a space", "Bearer ", Invalid},
		{"a scheme as long", "Digest " + good, Invalid},
		{"a tab", "Bearer\t" + good, Invalid},
		{"no space", "Bearer" + good, Invalid},
		{"twice", "Bearer Bearer " + good, Invalid},
		{"another scheme", "Basic " + good, Invalid},
		{"a space before", " " + good, Invalid},
		{"a space behind", good + " ", Invalid},
		{"a line end within", good[:len(good)-4] + "\n" + good[len(good)-4:], Invalid},
		{"a line end behind", good + "\r", Invalid},
		{"words", "let me in", Invalid},
		{"the key", secret, Invalid},
		{"dots", "..", Invalid},
		{"many dots", strings.Repeat(".", 8000), Invalid},
		{"two parts", parts[0] + "." + parts[1], Invalid},
		{"no signature", parts[0] + "." + parts[1] + ".", Invalid},
		{"four parts", good + ".AAAA", Invalid},
		{"padded", good + "=", Invalid},
		{"other unused bits", good[:len(good)-1] + string(last+1), Invalid},
		{"standard alphabet", strings.NewReplacer("-", "+", "_", "/").Replace(withSign(secret)), Invalid},
		{"signature cut", good[:len(good)-4], Invalid},
		{"signature of another", parts[0] + "." + parts[1] + "." + strings.Split(made(secret, typedHeader, expiring(time.Hour)), ".")[2], Invalid},
		{"another payload", parts[0] + "." + segment(expiring(2*time.Hour, joe)) + "." + parts[2], Invalid},
		{"another key", made("Secret", typedHeader, expiring(time.Hour, joe)), Invalid},
		{"another key, expired", made("Secret", typedHeader, expiring(-time.Hour, joe)), Invalid},

		{"none", segment(`{"alg":"none"}`) + "." + parts[1] + ".", Invalid},
		{"none, expired", segment(`{"alg":"none"}`) + "." + segment(expiring(-time.Hour)) + ".", Invalid},
		{"None with a signature", made(secret, `{"alg":"None"}`, expiring(time.Hour, joe)), Invalid},
		{"hs256", made(secret, `{"alg":"hs256"}`, expiring(time.Hour, joe)), Invalid},
		{"RS256", made(secret, `{"alg":"RS256"}`, expiring(time.Hour, joe)), Invalid},
		{"HS512", sha512Token(expiring(time.Hour, joe)), Invalid},
		{"HS512, expired", sha512Token(expiring(-time.Hour, joe)), Invalid},
		{"no alg", made(secret, `{"typ":"JWT"}`, expiring(time.Hour, joe)), Invalid},
		{"alg no string", made(secret, `{"alg":["HS256"]}`, expiring(time.Hour, joe)), Invalid},
		{"ALG", made(secret, `{"ALG":"HS256"}`, expiring(time.Hour, joe)), Invalid},
		{"crit", made(secret, `{"alg":"HS256","crit":["b64"],"b64":false}`, expiring(time.Hour, joe)), Invalid},
		{"crit of nothing", made(secret, `{"alg":"HS256","crit":null}`, expiring(time.Hour, joe)), Invalid},
		{"crit, expired", made(secret, `{"alg":"HS256","crit":["exp"]}`, expiring(-time.Hour, joe)), Invalid},
		{"header no object", made(secret, `["HS256"]`, expiring(time.Hour, joe)), Invalid},
		{"header no JSON", made(secret, `{"alg":"HS256"}}`, expiring(time.Hour, joe)), Invalid},
		{"header null", made(secret, `null`, expiring(time.Hour, joe)), Invalid},
		{"payload no object", made(secret, plainHeader, `[]`), Invalid},
		{"payload null", made(secret, plainHeader, `null`), Invalid},
		{"payload no JSON", made(secret, plainHeader, expiring(time.Hour, joe)+"}"), Invalid},
		{"payload empty", made(secret, plainHeader, ``), Invalid},
		{"payload not UTF-8", made(secret, plainHeader, expiring(time.Hour, joe, "\"sub\":\"\xff\"")), Invalid},
		{"payload not UTF-8, expired", made(secret, plainHeader, expiring(-time.Hour, joe, "\"sub\":\"\xc0\xae\"")), Invalid},
		{"payload in UTF-8", made(secret, plainHeader, expiring(time.Hour, joe, `"sub":"조"`)), OK},
		{"payload deep", made(secret, plainHeader, strings.Repeat(`{"a":`, 1000)+"1"+strings.Repeat("}", 1000)), Invalid},

		{"another issuer", made(secret, typedHeader, expiring(time.Hour, `"iss":"Joe"`)), Invalid},
		{"no issuer", made(secret, typedHeader, expiring(time.Hour)), Invalid},
		{"empty issuer", made(secret, typedHeader, expiring(time.Hour, `"iss":""`)), Invalid},
		{"ISS", made(secret, typedHeader, expiring(time.Hour, `"ISS":"joe"`)), Invalid},
		{"issuers", made(secret, typedHeader, expiring(time.Hour, `"iss":["joe"]`)), Invalid},
		{"issuer null", made(secret, typedHeader, expiring(time.Hour, `"iss":null`)), Invalid},
		{"the last issuer counts", made(secret, typedHeader, expiring(time.Hour, joe, `"iss":"eve"`)), Invalid},

		{"expired", made(secret, typedHeader, expiring(-time.Hour, joe)), Expired},
		{"expired, Bearer", "Bearer " + made(secret, typedHeader, expiring(-time.Hour, joe)), Expired},
		{"expired, another issuer", made(secret, typedHeader, expiring(-time.Hour, `"iss":"eve"`)), Expired},
		{"expired, issuer no string", made(secret, typedHeader, expiring(-time.Hour, `"iss":1`)), Expired},
		{"expired, too early", made(secret, typedHeader, expiring(-time.Hour, joe, `"nbf":9e9`)), Expired},
		{"expired, nbf no number", made(secret, typedHeader, expiring(-time.Hour, joe, `"nbf":"x"`)), Expired},
	} {
		v := New(secret, "joe", time.Minute)
		if got := v.Verify([]byte(c.authorization), at); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
		if got := slowVerify(secret, "joe", time.Minute, c.authorization, at); got != c.want {
			t.Errorf("%s, the slow way: %v, want %v", c.name, got, c.want)
		}
	}
}

// padded is a good token of exactly n bytes.
func padded(n int, more string) string {
	for fill := range n {
		token := made(secret, typedHeader, expiring(time.Hour, more, `"fill":"`+strings.Repeat("x", n*3/4-150+fill)+`"`))
		if len(token) >= n {
			// Base64 skips a length in four; a longer header makes up for it.
			for pad := ""; len(token) != n; pad += " " {
				token = made(secret, typedHeader+pad, expiring(time.Hour, more, `"fill":"`+strings.Repeat("x", n*3/4-150+fill-len(pad)-1)+`"`))
			}
			return token
		}
	}
	panic("no such token")
}

// withSign is a good token that has a "-" or "_" in its signature.
func withSign(key string) string {
	for n := time.Duration(1); ; n++ {
		token := made(key, typedHeader, expiring(n*time.Hour, `"iss":"joe"`))
		if strings.ContainsAny(token, "-_") {
			return token
		}
	}
}

func TestDates(t *testing.T) {
	for _, c := range []struct {
		payload string
		skew    time.Duration
		want    Reason
	}{
		{`{"exp":1554076801}`, 0, OK},
		{`{"exp":1554076800}`, 0, Expired}, // RFC 7519 4.1.4: on or after
		{`{"exp":1554076799}`, 0, Expired},
		{`{"exp":1554076740}`, time.Minute, Expired},
		{`{"exp":1554076741}`, time.Minute, OK},
		{`{"exp":1554076800.25}`, 0, OK},
		{`{"exp":1554076799.75}`, 0, Expired},
		{`{"exp":1554076799.75}`, time.Second, OK},
		{`{"exp":1.5540768e9}`, 0, Expired},
		{`{"exp":1.5540769e9}`, 0, OK},
		{`{"exp":1553990401}`, 24 * time.Hour, OK},
		{`{"exp":1553990400}`, 24 * time.Hour, Expired},
		{`{"exp":0}`, 0, Expired},
		{`{"exp":0.0e-999}`, 0, Expired},
		{`{"exp":253402300799}`, 24 * time.Hour, OK}, // the end of the year 9999
		{`{"exp":253402300799.5}`, 24 * time.Hour, OK},
		{`{"exp":253402300800}`, 0, Invalid},
		{`{"exp":1e18}`, 24 * time.Hour, Invalid},
		{`{"exp":9223372036854775807}`, 24 * time.Hour, Invalid},
		{`{"exp":1e300}`, 24 * time.Hour, Invalid},
		{`{"exp":1e400}`, 24 * time.Hour, Invalid},
		{`{"exp":9e9,"nbf":1e400}`, 24 * time.Hour, Invalid},
		{`{"exp":-1}`, 24 * time.Hour, Invalid},
		{`{"exp":-0}`, 0, Invalid},
		{`{"exp":-1e400}`, 0, Invalid},
		{`{"exp":"1554076801"}`, 0, Invalid},
		{`{"exp":"2019-04-01T01:00:00Z"}`, 0, Invalid},
		{`{"exp":null}`, 0, Invalid},
		{`{"exp":true}`, 0, Invalid},
		{`{"exp":[1554076801]}`, 0, Invalid},
		{`{"exp":{}}`, 0, Invalid},
		{`{"exp":NaN}`, 0, Invalid},
		{`{"exp":Infinity}`, 0, Invalid},
		{`{"exp":01554076801}`, 0, Invalid},
		{`{"exp":0x7fffffff}`, 0, Invalid},
		{`{"EXP":1554076801}`, 0, Invalid},
		{`{"exp":1554076799,"EXP":1554076801}`, 0, Expired},
		{`{"exp":1554076801,"exp":1554076799}`, 0, Expired},
		{`{"exp":1554076799,"exp":1554076801}`, 0, OK},
		{`{}`, 24 * time.Hour, Invalid},
		{`{"iat":1554076799}`, 24 * time.Hour, Invalid},

		{`{"exp":9e9,"nbf":1554076800}`, 0, OK},
		{`{"exp":9e9,"nbf":1554076801}`, 0, Invalid},
		{`{"exp":9e9,"nbf":1554076800.5}`, 0, Invalid},
		{`{"exp":9e9,"nbf":1554076860}`, time.Minute, OK},
		{`{"exp":9e9,"nbf":1554076861}`, time.Minute, Invalid},
		{`{"exp":9e9,"nbf":1e300}`, 24 * time.Hour, Invalid},
		{`{"exp":9e9,"nbf":0}`, 0, OK},
		{`{"exp":9e9,"nbf":-1}`, 0, Invalid},
		{`{"exp":9e9,"nbf":null}`, 0, Invalid},
		{`{"exp":9e9,"nbf":"1554076800"}`, 0, Invalid},
		{`{"exp":9e9,"NBF":9e9}`, 0, OK},
		{`{"exp":9e9,"iat":9e9}`, 0, OK}, // RFC 7519 gives iat no such meaning
		{`{"exp":9e9,"iat":"x","sub":1,"aud":{},"iss":7}`, 0, OK},
	} {
		token := made(secret, plainHeader, c.payload)
		if got := New(secret, "", c.skew).Verify([]byte(token), at); got != c.want {
			t.Errorf("%s with %v: %v, want %v", c.payload, c.skew, got, c.want)
		}
		if got := slowVerify(secret, "", c.skew, token, at); got != c.want {
			t.Errorf("%s with %v, the slow way: %v, want %v", c.payload, c.skew, got, c.want)
		}
	}
}

func TestEmptyKey(t *testing.T) {
	if got := New("", "", 0).Verify([]byte(made("", plainHeader, expiring(time.Hour))), at); got != Invalid {
		t.Errorf("%v", got)
	}
}

func TestReasons(t *testing.T) {
	want := []string{"OK", "The authorization field is empty", "Exceeded expiration time", "Invalid authorization"}
	for r, text := range want {
		if got := Reason(r).String(); got != text {
			t.Errorf("%d: %q, want %q", r, got, text)
		}
	}
}

// A check is used again: nothing of one token may be left for the next, nor
// the time of one call for another.
func TestManyAtOnce(t *testing.T) {
	v := New(secret, "joe", 0)
	early := []byte(made(secret, plainHeader, expiring(0, `"iss":"joe"`)))
	empty := []byte(made(secret, plainHeader, `null`)) // golang-jwt leaves the claims alone
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 300 {
				for _, c := range []struct {
					token []byte
					now   time.Time
					want  Reason
				}{
					{early, at.Add(-time.Second), OK}, {empty, at, Invalid}, {early, at, Expired},
				} {
					if got := v.Verify(c.token, c.now); got != c.want {
						t.Errorf("%v, want %v", got, c.want)
					}
				}
			}
		})
	}
	wg.Wait()
}

// Tokens are made and, the slow way, checked here by hand, so that golang-jwt
// is not its own judge.

const secret = "secret"

var at = time.Date(2019, 4, 1, 0, 0, 0, 0, time.UTC) // 1554076800

const (
	plainHeader = `{"alg":"HS256"}` // as jose4j makes it
	typedHeader = `{"typ":"JWT","alg":"HS256"}`
)

// made is a token with this header and payload, signed with SHA-256 whatever
// the header says.
func made(key, header, payload string) string {
	return signedBy(sha256.New, key, header, payload)
}

func signedBy(h func() hash.Hash, key, header, payload string) string {
	text := segment(header) + "." + segment(payload)
	mac := hmac.New(h, []byte(key))
	mac.Write([]byte(text))
	return text + "." + base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

func segment(s string) string { return base64.RawURLEncoding.EncodeToString([]byte(s)) }

// expiring is a payload with an exp so much after at, and more members.
func expiring(after time.Duration, more ...string) string {
	exp := fmt.Sprintf(`"exp":%d`, at.Add(after).Unix())
	return "{" + strings.Join(append([]string{exp}, more...), ",") + "}"
}

// slowVerify is the obvious Verify: every rule on its own, in the order of the
// rows.
func slowVerify(key, issuer string, skew time.Duration, authorization string, now time.Time) Reason {
	if authorization == "" {
		return AuthorizationEmpty
	}
	if len(authorization) > 6 && strings.EqualFold(authorization[:7], "bearer ") {
		authorization = strings.TrimLeft(authorization[7:], " ")
	}
	parts := strings.Split(authorization, ".")
	if key == "" || len(parts) != 3 || len(authorization) > 8192 {
		return Invalid
	}
	var decoded [3][]byte
	for i, part := range parts {
		b, err := base64.RawURLEncoding.DecodeString(part)
		if err != nil || base64.RawURLEncoding.EncodeToString(b) != part {
			return Invalid
		}
		decoded[i] = b
	}
	var header, claims map[string]any
	if json.Unmarshal(decoded[0], &header) != nil || header["alg"] != "HS256" {
		return Invalid
	}
	if _, critical := header["crit"]; critical {
		return Invalid
	}
	mac := hmac.New(sha256.New, []byte(key))
	mac.Write([]byte(parts[0] + "." + parts[1]))
	if string(mac.Sum(nil)) != string(decoded[2]) {
		return Invalid
	}
	dec := json.NewDecoder(strings.NewReader(string(decoded[1])))
	dec.UseNumber()
	if !utf8.Valid(decoded[1]) || !json.Valid(decoded[1]) || dec.Decode(&claims) != nil {
		return Invalid
	}
	exp, isDate := slowDate(claims["exp"])
	after := func(d time.Duration) *big.Rat { return big.NewRat(now.Add(d).UnixNano(), 1e9) }
	switch {
	case !isDate:
		return Invalid
	case after(-skew).Cmp(exp) >= 0:
		return Expired
	}
	if nbf, has := claims["nbf"]; has {
		from, isDate := slowDate(nbf)
		if !isDate || after(skew).Cmp(from) < 0 {
			return Invalid
		}
	}
	if issuer != "" && claims["iss"] != issuer {
		return Invalid
	}
	return OK
}

func slowDate(claim any) (seconds *big.Rat, ok bool) {
	number, ok := claim.(json.Number)
	if !ok || strings.HasPrefix(number.String(), "-") {
		return nil, false
	}
	f, _ := number.Float64()
	if f >= 253402300800 { // the year 10000
		return nil, false
	}
	return new(big.Rat).SetFloat64(f), true
}

// sha512Token is a token that is right in all but its algorithm.
func sha512Token(payload string) string {
	return signedBy(sha512.New, secret, `{"alg":"HS512"}`, payload)
}

func TestIssue(t *testing.T) {
	token, err := Issue(secret, "joe", time.Hour, at, map[string]any{"sub": "7", "nbf": at.Unix(), "roles": []string{"a"}})
	if err != nil {
		t.Fatal(err)
	}
	for now, want := range map[time.Time]Reason{
		at: OK, at.Add(time.Hour - 1): OK, at.Add(time.Hour): Expired, at.Add(-1): Invalid,
	} {
		if got := New(secret, "joe", 0).Verify([]byte(token), now); got != want {
			t.Errorf("at %v: %v, want %v", now, got, want)
		}
		if got := slowVerify(secret, "joe", 0, token, now); got != want {
			t.Errorf("at %v, the slow way: %v, want %v", now, got, want)
		}
	}
	payload, _ := base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1])
	var got map[string]any
	if err := json.Unmarshal(payload, &got); err != nil {
		t.Fatal(err)
	}
	want := map[string]any{"exp": 1554080400.0, "iat": 1554076800.0, "nbf": 1554076800.0, "iss": "joe", "sub": "7", "roles": []any{"a"}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("claims %v, want %v", got, want)
	}
}

func TestIssueWithoutIssuer(t *testing.T) {
	token, err := Issue(secret, "", -time.Second, at, nil)
	if err != nil {
		t.Fatal(err)
	}
	if got := New(secret, "", 0).Verify([]byte(token), at); got != Expired {
		t.Errorf("%v", got)
	}
	if strings.Contains(token, segment(`"iss"`)) {
		t.Error("has an issuer")
	}
}

func TestIssueRejects(t *testing.T) {
	for _, c := range []struct {
		secret string
		extra  map[string]any
		want   string
	}{
		{"", nil, "the secret key is empty"},
		{secret, map[string]any{"exp": 1}, "the exp claim is derived from ttl, now and issuer: remove it"},
		{secret, map[string]any{"iat": 1}, "the iat claim is derived from ttl, now and issuer: remove it"},
		{secret, map[string]any{"iss": "eve"}, "the iss claim is derived from ttl, now and issuer: remove it"},
		{secret, map[string]any{"x": math.NaN()}, "signing the token: json: unsupported value: NaN"},
		{secret, map[string]any{"x": strings.Repeat("x", 8000)}, "the token has 10820 bytes, but the gateway accepts at most 8192: remove some claims"},
	} {
		token, err := Issue(c.secret, "joe", time.Hour, at, c.extra)
		if err == nil || err.Error() != c.want || token != "" {
			t.Errorf("%q %v, want %s", token, err, c.want)
		}
	}
}

func BenchmarkVerifyCached(b *testing.B) {
	v := Open(Config{SecretKey: secret, Issuer: "joe", ClockSkew: time.Minute, Cache: NewCache()})
	sent := []byte("Bearer " + made(secret, typedHeader, expiring(time.Hour, `"iss":"joe"`, `"sub":"7"`, `"iat":1554076800`)))
	b.ReportAllocs()
	for b.Loop() {
		v.Verify(sent, at)
	}
}

func BenchmarkVerify(b *testing.B) {
	v := New(secret, "joe", time.Minute)
	for name, token := range map[string]string{
		"good":   made(secret, typedHeader, expiring(time.Hour, `"iss":"joe"`, `"sub":"7"`, `"iat":1554076800`)),
		"forged": made("other", typedHeader, expiring(time.Hour, `"iss":"joe"`)),
		"large":  padded(MaxTokenBytes, `"iss":"joe"`),
	} {
		b.Run(name, func(b *testing.B) {
			sent := []byte("Bearer " + token)
			b.ReportAllocs()
			for b.Loop() {
				v.Verify(sent, at)
			}
		})
	}
}
