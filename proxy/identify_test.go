package proxy

import (
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
	"github.com/tollgate/tollgate/proxy/server/subnet"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// trusting makes a gateway trust proxies.
func trusting(t testing.TB, proxies ...string) func(*Config) {
	t.Helper()
	var list []netip.Prefix
	for _, p := range proxies {
		s, err := subnet.Parse(p)
		if err != nil {
			t.Fatal(err)
		}
		list = append(list, s)
	}
	return func(c *Config) { c.TrustedProxies = list }
}

// aProxy is the address from which trusted proxies call in these tests, aClient
// that of everybody else.
const aProxy, aClient = 9, 1

// TestClientAddress checks how the client is determined from a trusted proxy's X-Forwarded-For.
func TestClientAddress(t *testing.T) {
	t.Parallel()
	const behind = "127.0.0.9"
	for _, tc := range []struct {
		name  string
		lines []string
		want  string
	}{
		{"nothing", nil, behind},
		{"empty", []string{""}, behind},
		{"one", []string{"192.0.2.1"}, "192.0.2.1"},
		{"spoofed", []string{"198.51.100.7, 192.0.2.1"}, "192.0.2.1"},
		{"spoofed as a proxy", []string{"10.0.0.1, 192.0.2.1"}, "192.0.2.1"},
		{"chained", []string{"198.51.100.7, 192.0.2.1, 10.0.0.1, 10.255.0.1"}, "192.0.2.1"},
		{"nobody but proxies", []string{"10.0.0.3, 10.0.0.2"}, "10.0.0.3"},
		{"without spaces", []string{"192.0.2.1,10.0.0.2,10.0.0.1"}, "192.0.2.1"},
		{"spaces and tabs", []string{"\t 192.0.2.1 \t,\t10.0.0.2 "}, "192.0.2.1"},
		{"two lines", []string{"198.51.100.7", "192.0.2.1"}, "192.0.2.1"},
		{"two lines, the last one of proxies", []string{"198.51.100.7, 192.0.2.1", "10.0.0.2, 10.0.0.1"}, "192.0.2.1"},
		{"two lines, the last one empty", []string{"192.0.2.1", ""}, behind},
		{"port", []string{"192.0.2.1:65535"}, "192.0.2.1"},
		{"IPv6", []string{"2001:db8::1"}, "2001:db8::1"},
		{"IPv6, long", []string{"2001:0DB8:0:0:0:0:0:1"}, "2001:db8::1"},
		{"IPv6 in brackets", []string{"[2001:db8::1]"}, "2001:db8::1"},
		{"IPv6 with a port", []string{"[2001:db8::1]:443"}, "2001:db8::1"},
		{"IPv6 of a proxy", []string{"192.0.2.1, fd00::1"}, "192.0.2.1"},
		{"IPv4 in IPv6", []string{"::ffff:192.0.2.1"}, "192.0.2.1"},
		{"a proxy's IPv4 in IPv6", []string{"192.0.2.1, ::ffff:10.0.0.1"}, "192.0.2.1"},
		{"IPv4 in IPv6 with a port", []string{"[::ffff:192.0.2.1]:1"}, "192.0.2.1"},
		{"zone", []string{"fe80::1%eth0"}, "fe80::1"},
		{"zone, brackets and port", []string{"[fe80::1%eth0]:80"}, "fe80::1"},
		{"unknown", []string{"192.0.2.1, unknown"}, behind},
		{"hidden", []string{"192.0.2.1, _gazonk, 10.0.0.1"}, "10.0.0.1"},
		{"an empty entry", []string{"192.0.2.1, , 10.0.0.1"}, "10.0.0.1"},
		{"a comma at the end", []string{"192.0.2.1,"}, behind},
		{"a comma at the beginning", []string{",192.0.2.1"}, "192.0.2.1"},
		{"garbage", []string{"192.0.2.1, 10.0.0.1 10.0.0.2"}, behind},
		{"garbage left of the client", []string{"<script>, 192.0.2.1"}, "192.0.2.1"},
		{"quoted", []string{`"192.0.2.1"`}, behind},
		{"of Forwarded", []string{`for=192.0.2.1`}, behind},
		{"a name", []string{"client.example"}, behind},
		{"a subnet", []string{"192.0.2.0/24"}, behind},
		{"three numbers", []string{"192.0.2"}, behind},
		{"too large a number", []string{"192.0.2.256"}, behind},
		{"leading zeros", []string{"192.0.02.1"}, behind},
		{"hexadecimal", []string{"0xC0000201"}, behind},
		{"port that is none", []string{"192.0.2.1:65536"}, behind},
		{"port missing", []string{"192.0.2.1:"}, behind},
		{"port with a sign", []string{"192.0.2.1:+1"}, behind},
		{"bracket missing", []string{"[2001:db8::1"}, behind},
		{"IPv4 in brackets", []string{"[192.0.2.1]"}, behind},
		{"something behind the bracket", []string{"[2001:db8::1]x"}, behind},
		{"zone of IPv4", []string{"192.0.2.1%eth0"}, behind},
		{"zone missing", []string{"fe80::1%"}, behind},
		{"many", []string{strings.Repeat("198.51.100.7, ", 500) + "192.0.2.1"}, "192.0.2.1"},
		{"many proxies", []string{"192.0.2.1" + strings.Repeat(", 10.0.0.1", 1000)}, "192.0.2.1"},
		{"many commas", []string{strings.Repeat(",", 5000)}, behind},
	} {
		t.Run(tc.name, func(t *testing.T) {
			client := ""
			up := startRecorder(t, says(ok200))
			g := startGateway(t, trusting(t, "127.0.0.9", "10.0.0.0/8", "fd00::/8"), domainOf("test", up.url(), everything...))
			c := dialFrom(t, g.addr, aProxy)
			defer c.Close()
			var lines strings.Builder
			for _, line := range tc.lines {
				fmt.Fprintf(&lines, "x-forwarded-for: %s\r\n", line)
			}
			c.send(withFields("/test/a", lines.String()))
			if a := c.read(); a == nil || a.StatusCode != 200 {
				t.Fatalf("got %+v", a)
			}
			heard := strings.Join(up.requests(), "")
			_, client, _ = strings.Cut(heard, "\r\nForwarded: for=")
			client, _, _ = strings.Cut(client, ";")
			want := tc.want
			if strings.Contains(want, ":") {
				want = `"[` + want + `]"`
			}
			if client != want {
				t.Errorf("%q: taken for %s, want %s", tc.lines, client, want)
			}
			// The chain goes on, whatever is in it.
			chain := ""
			for _, line := range tc.lines {
				line = strings.Trim(line, " \t")
				if line != "" {
					chain += line + ", "
				}
			}
			if want := "\r\nX-Forwarded-For: " + chain + behind + "\r\n"; !strings.Contains(heard, want) {
				t.Errorf("went on as %q, want %q", heard, want)
			}
		})
	}
}

// TestForwarded checks which forwarding headers are passed on from trusted and untrusted peers.
func TestForwarded(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, trusting(t, "127.0.0.9", "10.0.0.0/8"), domainOf("test", up.url(), everything...))
	of := func(from byte, raw string) string {
		t.Helper()
		c := dialFrom(t, g.addr, from)
		defer c.Close()
		c.send(raw)
		if a := c.read(); a == nil || a.StatusCode != 200 {
			t.Fatalf("%q: got %+v", raw, a)
		}
		heard := strings.Join(up.requests(), "")
		i := strings.Index(heard, "X-Forwarded-For")
		return strings.ReplaceAll(strings.TrimSuffix(heard[i:], "\r\n\r\n"), "\r\n", "\n")
	}
	const spoofed = "X-Forwarded-For: 1.1.1.1\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: evil\r\nX-Forwarded-Prefix: /evil\r\nX-Forwarded-Port: 1\r\nForwarded: for=1.1.1.1\r\nX-Real-Ip: 1.1.1.1\r\n"
	for _, tc := range []struct {
		name   string
		from   byte
		fields string
		want   string
	}{
		{"anybody", aClient, "", "X-Forwarded-For: 127.0.0.1\nX-Forwarded-Proto: http\nX-Forwarded-Host: h\nX-Forwarded-Prefix: /test\nForwarded: for=127.0.0.1;host=h;proto=http"},
		{"anybody, spoofed", aClient, spoofed, "X-Forwarded-For: 127.0.0.1\nX-Forwarded-Proto: http\nX-Forwarded-Host: h\nX-Forwarded-Prefix: /test\nForwarded: for=127.0.0.1;host=h;proto=http"},
		{"proxy that says nothing", aProxy, "", "X-Forwarded-For: 127.0.0.9\nX-Forwarded-Proto: http\nX-Forwarded-Host: h\nX-Forwarded-Prefix: /test\nForwarded: for=127.0.0.9;host=h;proto=http"},
		{"proxy", aProxy, "X-Forwarded-For: 192.0.2.1\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: api.example:8443\r\nX-Forwarded-Prefix: /outer\r\nForwarded: for=6.6.6.6\r\nX-Real-Ip: 6.6.6.6\r\nX-Forwarded-Port: 6\r\n",
			"X-Forwarded-For: 192.0.2.1, 127.0.0.9\nX-Forwarded-Proto: https\nX-Forwarded-Host: api.example:8443\nX-Forwarded-Prefix: /outer/test\nForwarded: for=192.0.2.1;host=\"api.example:8443\";proto=https"},
		{"IPv6", aProxy, "X-Forwarded-For: 2001:db8::1\r\nX-Forwarded-Host: [2001:db8::2]\r\n",
			"X-Forwarded-For: 2001:db8::1, 127.0.0.9\nX-Forwarded-Proto: http\nX-Forwarded-Host: [2001:db8::2]\nX-Forwarded-Prefix: /test\nForwarded: for=\"[2001:db8::1]\";host=\"[2001:db8::2]\";proto=http"},
		{"several values: the nearest proxy's", aProxy, "X-Forwarded-Proto: https\r\nX-Forwarded-Proto: https, http\r\nX-Forwarded-Host: evil, api.example\r\nX-Forwarded-Prefix: /a/, /b\r\nX-Forwarded-Prefix: /c\r\n",
			"X-Forwarded-For: 127.0.0.9\nX-Forwarded-Proto: http\nX-Forwarded-Host: api.example\nX-Forwarded-Prefix: /a/b/c/test\nForwarded: for=127.0.0.9;host=api.example;proto=http"},
		{"WebSocket", aProxy, "X-Forwarded-Proto: WSS\r\n", "X-Forwarded-For: 127.0.0.9\nX-Forwarded-Proto: https\nX-Forwarded-Host: h\nX-Forwarded-Prefix: /test\nForwarded: for=127.0.0.9;host=h;proto=https"},
		{"what is none is not believed", aProxy, "X-Forwarded-Proto: gopher\r\nX-Forwarded-Host: a\"b;proto=x\r\nX-Forwarded-Prefix: //evil.example\r\n",
			"X-Forwarded-For: 127.0.0.9\nX-Forwarded-Proto: http\nX-Forwarded-Host: h\nX-Forwarded-Prefix: /test\nForwarded: for=127.0.0.9;host=h;proto=http"},
		{"prefix with dots", aProxy, "X-Forwarded-Prefix: /a/%2e%2e\r\n", "X-Forwarded-For: 127.0.0.9\nX-Forwarded-Proto: http\nX-Forwarded-Host: h\nX-Forwarded-Prefix: /test\nForwarded: for=127.0.0.9;host=h;proto=http"},
		{"empty", aProxy, "X-Forwarded-Proto:\r\nX-Forwarded-Host:\r\nX-Forwarded-Prefix:\r\nX-Forwarded-For:\r\n", "X-Forwarded-For: 127.0.0.9\nX-Forwarded-Proto: http\nX-Forwarded-Host: h\nX-Forwarded-Prefix: /test\nForwarded: for=127.0.0.9;host=h;proto=http"},
		{"prefix of the root", aProxy, "X-Forwarded-Prefix: /\r\n", "X-Forwarded-For: 127.0.0.9\nX-Forwarded-Proto: http\nX-Forwarded-Host: h\nX-Forwarded-Prefix: /test\nForwarded: for=127.0.0.9;host=h;proto=http"},
	} {
		if got := of(tc.from, withFields("/test/a", tc.fields)); got != tc.want {
			t.Errorf("%s: went on as\n%s\nwant\n%s", tc.name, got, tc.want)
		}
	}
	if got, want := of(aClient, "GET /test/a HTTP/1.1\r\nHost: [::1]:80\r\n\r\n"), `Forwarded: for=127.0.0.1;host="[::1]:80";proto=http`; !strings.HasSuffix(got, want) {
		t.Errorf("went on as\n%s\nwant %s", got, want)
	}
	// Nothing of one call is left in the next one of the connection.
	c := dialFrom(t, g.addr, aProxy)
	defer c.Close()
	for _, client := range []string{"2001:db8:1111:2222:3333:4444:5555:6666", "192.0.2.1", ""} {
		c.send(withFields("/test/a", map[bool]string{true: "X-Forwarded-Prefix: /p\r\nX-Forwarded-For: " + client + "\r\n", false: ""}[client != ""]))
		c.read()
		heard := strings.Join(up.requests(), "")
		want := map[bool]string{true: "/p/test\r\nForwarded: for=", false: ": /test\r\nForwarded: for=127.0.0.9;"}[client != ""]
		if !strings.Contains(heard, want) || client != "" && strings.Count(heard, client) != 2 {
			t.Errorf("%s: went on as %q", client, heard)
		}
	}
}

// TestBehindProxy checks that access control and limits apply per request to the client behind a trusted proxy,
// whose own connections are unlimited.
func TestBehindProxy(t *testing.T) {
	t.Parallel()
	hold := make(chan struct{})
	up := startRecorder(t, says(ok200))
	slow := startRecorder(t, func(c net.Conn, n int, request string) bool { <-hold; return says(ok200)(c, n, request) })
	taken := 0
	g := startGateway(t, func(c *Config) {
		trusting(t, "127.0.0.9")(c)
		c.MaxConns, c.MaxConnsPerClient, c.MaxCallsPerClient = 100, 2, 2
		c.Quota = quotaFunc(func(string, string) (quota.Verdict, error) { taken++; return quota.Verdict{Admitted: true}, nil })
	}, domainOf("slow", slow.url(), everything...), parsed(t, "acl", up.url(), `"IPACL":{"isPermit":true,"ipList":[{"ip":"192.0.2.0/24"}]}`, "GET /a"))
	var open []*client
	for range 8 {
		c := dialFrom(t, g.addr, aProxy)
		defer c.Close()
		open = append(open, c)
	}
	request := func(c *client, target, from string) *response {
		c.send(withFields(target, "X-Forwarded-For: "+from+"\r\n"))
		return c.read()
	}
	for from, want := range map[string]int{"192.0.2.1": 200, "198.51.100.1": 403, "192.0.2.1, 198.51.100.1": 403, "198.51.100.1, 192.0.2.1": 200, "nobody": 403} {
		if a := request(open[0], "/acl/a", from); a == nil || a.StatusCode != want {
			t.Errorf("from %s: got %+v, want %d", from, a, want)
		}
	}
	for i, from := range []string{"192.0.2.1", "192.0.2.1", "2001:db8::1", "2001:db8::2"} {
		open[i].send(withFields("/slow/a", "X-Forwarded-For: "+from+"\r\n"))
	}
	slow.await(t, 4)
	for from, want := range map[string]int{"192.0.2.1": 429, "192.0.2.2": 200, "2001:db8::3": 429, "2001:db8:0:1::1": 403} {
		if a := request(open[4], "/acl/a", from); a == nil || a.StatusCode != want {
			t.Errorf("%s, with two requests in flight or none: got %+v, want %d", from, a, want)
		}
	}
	close(hold)
	for _, c := range open[:4] {
		c.read()
	}
	if a := request(open[0], "/acl/a", "192.0.2.1"); a == nil || a.StatusCode != 200 {
		t.Errorf("when its requests are over: got %+v", a)
	}
	for _, c := range open {
		c.Close()
	}
	poll.Until(t, "no client is counted any longer", func() error {
		known, conns := g.clients.Known()
		return poll.That(known == 0 && conns == 0, known, conns)
	})
	if taken != 0 {
		t.Errorf("%d units taken of no quota", taken)
	}
}

// TestBodyShareBehindProxy checks that each client behind a trusted proxy gets an eighth of the body memory.
func TestBodyShareBehindProxy(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) {
		trusting(t, "127.0.0.9")(c)
		c.BodyMemory, c.BodyTimeout = 8<<20, timeout
	}, domainOf("test", up.url(), everything...))
	const length = 300 << 10
	begin := func(from string) *client {
		c := dialFrom(t, g.addr, aProxy)
		c.send(fmt.Sprintf("POST /test/a HTTP/1.1\r\nHost: h\r\nX-Forwarded-For: %s\r\nContent-Length: %d\r\n\r\n%s", from, length, strings.Repeat("x", 60<<10)))
		return c
	}
	full := false
	for range 40 {
		c := begin("192.0.2.1")
		defer c.Close()
	}
	poll.Until(t, "one client has its share", func() error {
		full = full || g.metric(t, "tollgate_proxy_refusals_total", "50301") > 0
		return poll.That(full)
	})
	rejected := g.metric(t, "tollgate_proxy_refusals_total", "50301")
	c := begin("192.0.2.2")
	defer c.Close()
	c.send(strings.Repeat("x", length-60<<10))
	if a := c.read(); a == nil || a.StatusCode != 200 {
		t.Errorf("another client, when %v of the first were rejected: got %+v", rejected, a)
	}
}

// TestRequireHTTPS checks that an HTTPS-only API rejects plain HTTP before any plugin runs, honoring a trusted
// proxy's scheme.
func TestRequireHTTPS(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	var domains []*config.API
	for key, schemes := range map[string][]string{"secure": {"https"}, "both": {"http", "https"}, "plain": {"http"}, "open": nil} {
		d := parsed(t, key, up.url(), `"IPACL":{"isPermit":true,"ipList":[{"ip":"127.0.0.0/8"}]},"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1,"resetTimeSeconds":60}]},`+corsList, "GET /a")
		d.Schemes = schemes
		domains = append(domains, d)
	}
	taken := map[string]int{}
	for _, required := range []bool{true, false} {
		g := startGateway(t, func(c *Config) {
			trusting(t, "127.0.0.9")(c)
			c.RequireHTTPS = required
			c.Quota = quotaFunc(func(domain, _ string) (quota.Verdict, error) {
				taken[domain]++
				return quota.Verdict{Admitted: true}, nil
			})
		}, domains...)
		for _, tc := range []struct {
			key, fields string
			from        byte
			rejected    bool
		}{
			{"secure", "", aClient, true},
			{"secure", "X-Forwarded-Proto: https\r\n", aClient, true},
			{"secure", "", aProxy, true},
			{"secure", "X-Forwarded-Proto: http\r\n", aProxy, true},
			{"secure", "X-Forwarded-Proto: https\r\n", aProxy, false},
			{"secure", "X-Forwarded-Proto: https, http\r\n", aProxy, true},
			{"secure", "X-Forwarded-Proto: x\r\n", aProxy, true},
			{"both", "", aClient, false},
			{"plain", "", aClient, false},
			{"plain", "X-Forwarded-Proto: https\r\n", aProxy, false},
			{"open", "", aClient, false},
		} {
			c := dialFrom(t, g.addr, tc.from)
			before := taken[tc.key]
			c.send(withFields("/"+tc.key+"/a", "Origin: https://a.example\r\n"+tc.fields))
			a := c.read()
			switch rejected := tc.rejected && required; {
			case a == nil:
				t.Fatalf("%+v: no response", tc)
			case rejected && (a.StatusCode != 403 || a.code() != 40301 || a.Close || taken[tc.key] != before || a.Header.Get("Access-Control-Allow-Origin") == ""):
				t.Errorf("%+v: got %s, %d units taken", tc, a.raw, taken[tc.key]-before)
			case !rejected && a.StatusCode != 200:
				t.Errorf("%+v, required %v: got %s", tc, required, a.raw)
			}
			explained := g.Explain(ExplainRequest{Method: "GET", URL: "/" + tc.key + "/a", ClientIP: netip.AddrFrom4([4]byte{127, 0, 0, tc.from}), Headers: fieldMap(tc.fields)})
			if rejected := explained.Response != nil && explained.Response.ResultCode == 40301; rejected != (tc.rejected && required) {
				t.Errorf("%+v: explained as %+v", tc, explained.Response)
			}
			c.send("OPTIONS /" + tc.key + "/a HTTP/1.1\r\nHost: h\r\nOrigin: https://a.example\r\nAccess-Control-Request-Method: PUT\r\n" + tc.fields + "\r\n")
			if a := c.read(); a == nil || (a.code() == 40301) != (tc.rejected && required) {
				t.Errorf("%+v: preflight got %+v", tc, a)
			}
			_ = c.Close()
		}
		// Where nobody knows whether the peer is trusted, nothing is known.
		e := g.Explain(ExplainRequest{Method: "GET", URL: "/secure/a", Headers: map[string]string{"X-Forwarded-Proto": "https"}})
		if e.Response != nil {
			t.Errorf("explained without an address as %+v", e.Response)
		}
		e = g.Explain(ExplainRequest{Method: "GET", URL: "/secure/a"})
		if required != (e.Response != nil && e.Response.ResultCode == 40301) {
			t.Errorf("explained without an address and X-Forwarded-Proto as %+v", e.Response)
		}
	}
}

// fieldMap is header lines as ExplainRequest has them.
func fieldMap(lines string) map[string]string {
	m := map[string]string{}
	for line := range strings.Lines(lines) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), ": "); ok {
			m[name] = value
		}
	}
	return m
}

// TestExplainBehindProxy checks that Explain treats trusted proxies as real requests do.
func TestExplainBehindProxy(t *testing.T) {
	t.Parallel()
	g := startGateway(t, trusting(t, "10.0.0.0/8"), parsed(t, "test", "http://up.example", `"IPACL":{"isPermit":true,"ipList":[{"ip":"192.0.2.0/24"}]}`, "GET /a"))
	r := ExplainRequest{Method: "GET", URL: "/test/a", ClientIP: netip.MustParseAddr("10.0.0.1"), Headers: map[string]string{
		"Host": "h", "X-Forwarded-For": "192.0.2.1", "X-Forwarded-Proto": "https", "X-Forwarded-Prefix": "/p", "Forwarded": "for=6.6.6.6",
	}}
	e := g.Explain(r)
	if e.Request == nil {
		t.Fatalf("explained as %+v", e.Response)
	}
	for name, want := range map[string]string{
		"X-Forwarded-For": "192.0.2.1, 10.0.0.1", "X-Forwarded-Proto": "https", "X-Forwarded-Host": "h",
		"X-Forwarded-Prefix": "/p/test", "Forwarded": "for=192.0.2.1;host=h;proto=https",
	} {
		if got := e.Request.SetHeaders[name]; got != want {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
	if fmt.Sprint(e.Request.DroppedHeaders) != "[Forwarded]" {
		t.Errorf("dropped: %q", e.Request.DroppedHeaders)
	}
	r.ClientIP = netip.MustParseAddr("192.0.2.9")
	e = g.Explain(r)
	if e.Request == nil || e.Request.SetHeaders["X-Forwarded-For"] != "192.0.2.9" || len(e.Request.DroppedHeaders) != 4 {
		t.Errorf("a request from an unknown client is explained as %+v", e.Request)
	}
}

// FuzzForwarded compares clientOf with a simple implementation, and checks that no input can inject header
// lines.
func FuzzForwarded(f *testing.F) {
	for _, seed := range []string{"", "192.0.2.1", "10.0.0.1,192.0.2.1, 10.0.0.2", "[2001:db8::1]:80, ::ffff:10.0.0.1", "fe80::1%eth0,10.1.1.1:5", ",,", "10.0.0.1:, 10.0.0.1", "[10.0.0.1]:1"} {
		f.Add(seed, "https", "h:1", "/a,/b/", "10.0.0.9")
		f.Add("1.1.1.1", seed, seed, seed, "192.0.2.1")
	}
	trusted := subnet.NewList([]netip.Prefix{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("fd00::/8")})
	f.Fuzz(func(t *testing.T, forwardedFor, proto, host, prefix, from string) {
		peer, err := netip.ParseAddr(from)
		if err != nil {
			return
		}
		peer = subnet.Plain(peer)
		p := &Proxy{trusted: trusted}
		c := &exchange{progress: progress{proxy: p}}
		block := "Host: h\r\nX-Forwarded-For: 10.9.9.9\r\nX-Forwarded-For: " + forwardedFor + "\r\nX-Forwarded-Proto: " + proto +
			"\r\nX-Forwarded-Host: " + host + "\r\nX-Forwarded-Prefix: " + prefix + "\r\n\r\n"
		fields, _, err := httpsyntax.Fields(nil, []byte(block), 200)
		if err != nil || c.Request.Check(&httpreq.Head{Method: []byte("GET"), Target: []byte("/key/a"), Fields: fields}, 200) != nil || len(fields) != 6 {
			return
		}
		p.cfg.ClientTLS = nil
		c.simulatePeer(peer)
		want := peer
		for entries := strings.Split("10.9.9.9,"+forwardedFor, ","); len(entries) > 0 && trusted.Contains(want); entries = entries[:len(entries)-1] {
			addr, ok := obviousEntry(strings.Trim(entries[len(entries)-1], " \t"))
			if !ok {
				break
			}
			want = addr
		}
		if c.Client != want {
			t.Fatalf("%q from %v: taken for %v, want %v", forwardedFor, peer, c.Client, want)
		}
		c.Upstream.Forwarded.Mounted = []byte("/key")
		lines := string(c.Upstream.AppendForwarded(nil))
		if n := strings.Count(lines, "\n"); n != 0 && n != 5 || strings.Count(lines, "\r") != n {
			t.Fatalf("went on as %q", lines)
		}
		if strings.Contains(lines, "Forwarded: for=") && strings.Count(lines[strings.Index(lines, "\r\nForwarded: ")+2:], `"`)%2 != 0 {
			t.Fatalf("quotes are left open: %q", lines)
		}
	})
}

// obviousEntry is parseEntry by way of the library.
func obviousEntry(s string) (netip.Addr, bool) {
	if p, err := netip.ParseAddrPort(s); err == nil {
		return subnet.Plain(p.Addr()), true
	}
	if len(s) > 2 && s[0] == '[' && s[len(s)-1] == ']' && strings.Contains(s, ":") {
		s = s[1 : len(s)-1]
	}
	a, err := netip.ParseAddr(s)
	return subnet.Plain(a), err == nil
}

var freshID = regexp.MustCompile(`^[0-9a-f]{32}$`)

// TestRequestID checks that a valid ID is forwarded and echoed, an invalid one is replaced, and there is never
// more than one.
func TestRequestID(t *testing.T) {
	t.Parallel()
	var heard string
	up := startRecorder(t, func(c net.Conn, _ int, request string) bool {
		heard = request // before its answer
		return says("HTTP/1.1 200 OK\r\nContent-Length: 2\r\nX-Request-Id: theirs\r\nx-REQUEST-id: again\r\n\r\nok")(c, 0, "")
	})
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	longest := strings.Repeat("~", 128)
	for _, tc := range []struct{ name, fields, want string }{ // "": a new one
		{"none", "", ""},
		{"shortest", "X-Request-Id: !\r\n", "!"},
		{"longest", "X-Request-Id: " + longest + "\r\n", longest},
		{"other spelling", "x-request-ID:abc\r\n", "abc"},
		{"too long", "X-Request-Id: ~" + longest + "\r\n", ""},
		{"empty", "X-Request-Id:\r\n", ""},
		{"space in it", "X-Request-Id: a b\r\n", ""},
		{"tab in it", "X-Request-Id: a\tb\r\n", ""},
		{"not ASCII", "X-Request-Id: \xc3\xa9\r\n", ""},
		{"two", "X-Request-Id: a\r\nX-Request-Id: b\r\n", ""},
		{"the same twice", "X-Request-Id: a\r\nX-Request-Id: a\r\n", ""},
		{"hop-by-hop", "X-Request-Id: a\r\nConnection: x-request-id\r\n", ""},
	} {
		a := ask(t, g.addr, "GET /test/a HTTP/1.1\r\nHost: h\r\n"+tc.fields+"\r\n")
		ids := a.Header.Values("X-Request-Id")
		if len(ids) != 1 || tc.want != "" && ids[0] != tc.want || tc.want == "" && !freshID.MatchString(ids[0]) {
			t.Errorf("%s: given back %q, want %q", tc.name, ids, tc.want)
			continue
		}
		if n := strings.Count(strings.ToLower(heard), "x-request-id:"); n != 1 || !strings.Contains(heard, "\r\nX-Request-Id: "+ids[0]+"\r\n") {
			t.Errorf("%s: passed on as %q, want one %q", tc.name, heard, ids[0])
		}
	}
	if a, b := g.get(t, "/test/a").Header.Get("X-Request-Id"), g.get(t, "/test/a").Header.Get("X-Request-Id"); a == b {
		t.Errorf("two requests are both %q", a)
	}
}

// TestRequestIDRejected checks that rejections carry the ID even if the head was unreadable.
func TestRequestIDRejected(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), "GET /a"))
	for _, tc := range []struct{ name, request, want string }{
		{"no endpoint", "GET /test/b HTTP/1.1\r\nHost: h\r\nX-Request-Id: mine\r\n\r\n", "mine"},
		{"no domain", "GET /nope HTTP/1.1\r\nHost: h\r\nX-Request-Id: mine\r\n\r\n", "mine"},
		{"malformed path", "GET /test/%zz HTTP/1.1\r\nHost: h\r\nX-Request-Id: mine\r\n\r\n", "mine"},
		{"unknown method", "BREW /test/a HTTP/1.1\r\nHost: h\r\nX-Request-Id: mine\r\n\r\n", "mine"},
		{"malformed field", "GET /test/a HTTP/1.1\r\nHost: h\r\nX-Request-Id: mine\r\nX a: 1\r\n\r\n", "mine"},
		{"no head", "nonsense\r\n\r\n", ""},
		{"the gateway itself", "OPTIONS * HTTP/1.1\r\nHost: h\r\nX-Request-Id: mine\r\n\r\n", "mine"},
	} {
		id := ask(t, g.addr, tc.request).Header.Get("X-Request-Id")
		if id != tc.want && (tc.want != "" || !freshID.MatchString(id)) {
			t.Errorf("%s: given back %q, want %q", tc.name, id, tc.want)
		}
	}
}

// TestRequestIDConfigured checks that HEADER overrides the ID for the backend, while a Pre API gets the
// request's own.
func TestRequestIDConfigured(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	pre := startRecorder(t, says(ok200))
	d := parsed(t, "test", up.url(), "", `GET /a "HEADER":{"requestHeaders":{"x-request-ID":"there"},"responseHeaders":{"X-request-id":"back"}},"PRE_API":{"method":"GET","url":"`+pre.url()+`/check"}`)
	g := startGateway(t, nil, d, &config.API{Key: "other", Schemes: d.Schemes, Plugins: d.Plugins})
	a := ask(t, g.addr, "GET /test/a HTTP/1.1\r\nHost: h\r\nX-Request-Id: mine\r\n\r\n")
	if ids := a.Header.Values("X-Request-Id"); len(ids) != 1 || ids[0] != "back" {
		t.Errorf("given back %q", ids)
	}
	if heard := strings.Join(up.requests(), ""); !strings.Contains(heard, "\r\nx-request-ID: there\r\n") || strings.Contains(heard, "mine") {
		t.Errorf("the backend heard %q", heard)
	}
	if heard := strings.Join(pre.requests(), ""); strings.Count(heard, "\r\nX-Request-Id: mine\r\n") != 1 {
		t.Errorf("the Pre API heard %q", heard)
	}
}
