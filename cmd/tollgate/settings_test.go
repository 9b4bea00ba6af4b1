package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/acme"
	"github.com/tollgate/tollgate/proxy"
)

var errNotOpened = errors.New("not opened here")

// configOf returns the configuration that a command line produces, and the command's outcome.
func configOf(t *testing.T, env []string, args ...string) (*node.Config, outcome) {
	t.Helper()
	var got *node.Config
	o := command{args: append([]string{"node"}, args...), env: env, open: func(_ context.Context, cfg node.Config) (runningNode, error) {
		got = &cfg
		return nil, errNotOpened
	}}.run(t.Context())
	return got, o
}

const secret32 = "0123456789abcdef0123456789abcdef"

func TestDefaults(t *testing.T) {
	t.Parallel()
	got, o := configOf(t, nil, "--id", "n1", "--data-dir", "/d")
	if got == nil {
		t.Fatalf("%+v", o)
	}
	if want := (outcome{cli.Failed, "", "tollgate node: the node failed to start: not opened here\n"}); o != want {
		t.Errorf("%+v", o)
	}
	var want node.Config
	want.ID, want.DataDir, want.Logger = "n1", "/d", got.Logger
	want.Listen, want.Admin, want.Cluster = "127.0.0.1:8001", "127.0.0.1:9001", "127.0.0.1:7001"
	want.QuotaWait, want.DrainTimeout = 2*time.Second, 10*time.Second
	want.LeaseTime, want.LongLeaseTime, want.MinLease = 200*time.Millisecond, 2*time.Second, 16
	want.AccessLog, want.TraceRatio, want.LogStore = "off", 1, "boltdb"
	want.ACME.CA = acme.LetsEncrypt
	check(t, got, want)
}

// check compares the fields that settings control.
func check(t *testing.T, got *node.Config, want node.Config) {
	t.Helper()
	if err := want.Validate(); err != nil {
		t.Fatal(err)
	}
	if len(got.Join) == 0 {
		got.Join = want.Join // nil or empty
	}
	got.Clock, want.Clock = nil, nil // functions are not comparable
	want.Version = got.Version       // not a setting
	if !reflect.DeepEqual(*got, want) {
		t.Errorf("\n got %+v\nwant %+v", *got, want)
	}
}

// everything gives each setting a non-default value.
var everything = map[string]string{
	"id": "n1", "data-dir": "/d", "listen": "127.0.0.1:1", "admin": "127.0.0.1:2", "cluster": "127.0.0.1:3",
	"advertise-listen": "h:1", "advertise-admin": "h:2", "advertise-cluster": "h:3",
	"join": "https://a:1,https://b:2", "nonvoter": "true",
	"tls-cert": "/c1,/c2", "tls-key": "/k1,/k2", "client-ca": "/ca", "acme-email": "ops@shop.example", "acme-ca": "https://127.0.0.1:1/dir", "acme-ca-root": "/ar", "acme-eab-kid": "kid", "acme-eab-key-file": "/ek", "http-listen": "127.0.0.1:6", "trusted-proxies": "10.0.0.0/8,192.0.2.1", "proxy-protocol": "true", "h2c": "true", "require-https": "true",
	"ratelimit-listen": "127.0.0.1:4", "ratelimit-http": "127.0.0.1:5", "ratelimit-tls-cert": "/rc", "ratelimit-tls-key": "/rk", "ratelimit-client-ca": "/ra", "ratelimit-headers": "true",
	"region": "eu", "link": "us=https://us1:9443,https://us2:9443,ap=https://ap:9443", "link-listen": "127.0.0.1:7", "link-key-file": "/lk",
	"admin-token-file": "/t", "admin-tls-cert": "/c", "admin-tls-key": "/k", "admin-ca": "/a", "lame-duck": "4s", "founding-wait": "9s", "log-store": "wal", "disk-timeout": "8s", "election-timeout": "11s",
	"quota-wait": "3s", "lease-time": "5s", "long-lease-time": "6s", "min-lease": "7", "no-bulk-leases": "true", "drain-timeout": "1m",
	"max-conns": "500", "max-conns-per-client": "50", "max-calls-per-client": "5", "max-request-body": "2KiB", "body-memory": "33554432", "body-timeout": "7s",
	"max-header": "8KiB", "max-header-fields": "20", "header-timeout": "3s", "write-timeout": "4s", "idle-timeout": "5s", "trusted-idle-timeout": "13m", "upstream-ca": "/u",
	"upstream-max-conns": "6", "upstream-conn-wait": "7ms", "upstream-connect-timeout": "2s", "upstream-idle-timeout": "11s",
	"body-buffer": "8KiB", "upstream-timeout": "8s", "upstream-max-conn-age": "9s",
	"log-level": "debug", "log-format": "json",
	"access-log": "/l", "access-log-query": "true", "otlp-endpoint": "http://o:4318", "event-webhook": "http://h/e", "event-webhook-key-file": "/k", "usage-webhook": "http://h/u", "usage-webhook-key-file": "/uk", "usage-webhook-token-file": "/ut", "trace-ratio": "0.5", "metrics-endpoints": "99", "stats-max-bytes": "3MiB", "usage-days": "31",
}

// TestEverySource checks that flags, the environment and the config file are equivalent for every setting.
func TestEverySource(t *testing.T) {
	t.Parallel()
	everything := maps.Clone(everything)
	everything["cluster-key-file"] = writeFile(t, "key", secret32+"\n")
	var flags, env []string
	var file strings.Builder
	for name, value := range everything {
		flags = append(flags, "--"+name+"="+value)
		env = append(env, "TOLLGATE_"+strings.ToUpper(strings.ReplaceAll(name, "-", "_"))+"="+value)
		fmt.Fprintf(&file, "%s: %s\n", name, value)
	}
	config := writeFile(t, "node.yaml", file.String())
	for name, c := range map[string]struct {
		env, args []string
	}{
		"flags":            {nil, flags},
		"environment":      {env, nil},
		"file by flag":     {nil, []string{"--config", config}},
		"file by env":      {[]string{"TOLLGATE_CONFIG=" + config}, nil},
		"flags over wrong": {[]string{"TOLLGATE_ID=other", "TOLLGATE_BOOTSTRAP=false"}, flags},
	} {
		t.Run(name, func(t *testing.T) {
			got, o := configOf(t, c.env, c.args...)
			if got == nil {
				t.Fatalf("%+v", o)
			}
			check(t, got, node.Config{
				ID: "n1", DataDir: "/d", Listen: "127.0.0.1:1", Admin: "127.0.0.1:2", Cluster: "127.0.0.1:3",
				AdvertiseListen: "h:1", AdvertiseAdmin: "h:2", AdvertiseCluster: "h:3",
				Join: []string{"https://a:1", "https://b:2"}, Nonvoter: true, ClusterKey: secret32,
				AdminTokenFile: "/t", AdminTLSCert: "/c", AdminTLSKey: "/k", AdminCA: "/a", LameDuck: 4 * time.Second, FoundingWait: 9 * time.Second, LogStore: "wal", DiskTimeout: 8 * time.Second, ElectionTimeout: 11 * time.Second,
				QuotaWait: 3 * time.Second, LeaseTime: 5 * time.Second, LongLeaseTime: 6 * time.Second, MinLease: 7, NoBulkLeases: true, DrainTimeout: time.Minute, Logger: got.Logger,
				StatsMaxBytes: 3 << 20, UsageDays: 31, UpstreamCA: "/u", TLSCert: []string{"/c1", "/c2"}, TLSKey: []string{"/k1", "/k2"}, ClientCA: "/ca", TrustedProxies: []string{"10.0.0.0/8", "192.0.2.1"},
				AccessLog: "/l", OTLPEndpoint: "http://o:4318", EventWebhook: "http://h/e", EventWebhookKeyFile: "/k", UsageWebhook: "http://h/u", UsageWebhookKeyFile: "/uk", UsageWebhookTokenFile: "/ut", TraceRatio: 0.5,
				ACME: node.ACMEConfig{Email: "ops@shop.example", CA: "https://127.0.0.1:1/dir", Root: "/ar", ExternalKeyID: "kid", ExternalKeyFile: "/ek"}, HTTPListen: "127.0.0.1:6",
				Links:     node.LinkConfig{Region: "eu", Listen: "127.0.0.1:7", KeyFile: "/lk", Others: []string{"us=https://us1:9443", "https://us2:9443", "ap=https://ap:9443"}},
				RateLimit: node.RateLimitConfig{Listen: "127.0.0.1:4", HTTP: "127.0.0.1:5", TLSCert: "/rc", TLSKey: "/rk", ClientCA: "/ra", Headers: true},
				DataPlane: proxy.Config{
					LogQueries: true, MetricsEndpoints: 99,
					ProxyProtocol: true, H2C: true, RequireHTTPS: true,
					MaxConns: 500, MaxConnsPerClient: 50, MaxCallsPerClient: 5, MaxHeader: 8 << 10, MaxHeaderFields: 20,
					MaxRequestBody: 2048, BodyMemory: 32 << 20, BodyBuffer: 8 << 10,
					HeaderTimeout: 3 * time.Second, BodyTimeout: 7 * time.Second, WriteTimeout: 4 * time.Second, IdleTimeout: 5 * time.Second, TrustedIdleTimeout: 13 * time.Minute,
					UpstreamMaxConns: 6, UpstreamConnWait: 7 * time.Millisecond, UpstreamConnectTimeout: 2 * time.Second,
					UpstreamTimeout: 8 * time.Second, UpstreamIdleTimeout: 11 * time.Second, UpstreamMaxConnAge: 9 * time.Second,
				},
			})
			if !got.Logger.Enabled(t.Context(), slog.LevelDebug) {
				t.Error("the logger is not at debug")
			}
		})
	}
	for _, s := range node.Settings {
		if everything[s.Name] == "" && s.Name != "bootstrap" {
			t.Errorf("%s is not tested", s.Name)
		}
	}
}

func TestPrecedence(t *testing.T) {
	t.Parallel()
	config := writeFile(t, "node.yaml", "id: file\ndata-dir: /file\nlisten: 127.0.0.1:1\nbootstrap: true\nquota-wait: 1s\n")
	env := []string{"TOLLGATE_ID=env", "TOLLGATE_LISTEN=127.0.0.1:2", "TOLLGATE_QUOTA_WAIT=", "TOLLGATE_TIMEOUT=ignored"}
	got, o := configOf(t, env, "--config", config, "--id", "flag", "--bootstrap=false")
	if got == nil {
		t.Fatalf("%+v", o)
	}
	want := node.Config{ID: "flag", DataDir: "/file", Listen: "127.0.0.1:2", Admin: "127.0.0.1:9001", Cluster: "127.0.0.1:7001", QuotaWait: time.Second, Logger: got.Logger}
	want.AccessLog, want.TraceRatio, want.LogStore, want.ACME.CA = "off", 1, "boltdb", acme.LetsEncrypt
	check(t, got, want)
}

// TestCredentials checks that unconfigured secrets come from systemd credentials.
func TestCredentials(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, name := range []string{"cluster.key", "admin.tokens"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(name+"-"+secret32), 0o400); err != nil {
			t.Fatal(err)
		}
	}
	tokens, own := filepath.Join(dir, "admin.tokens"), writeFile(t, "own", "own-"+secret32)
	for _, c := range []struct {
		env         []string
		key, tokens string
	}{
		{nil, "cluster.key-" + secret32, tokens},
		{[]string{"TOLLGATE_CLUSTER_KEY=" + secret32}, secret32, tokens},
		{[]string{"TOLLGATE_CLUSTER_KEY_FILE=" + own}, "own-" + secret32, tokens},
		{[]string{"TOLLGATE_ADMIN_TOKEN_FILE=/t"}, "cluster.key-" + secret32, "/t"},
		{[]string{"CREDENTIALS_DIRECTORY=" + t.TempDir()}, "", ""},
	} {
		got, o := configOf(t, append([]string{"CREDENTIALS_DIRECTORY=" + dir}, c.env...), "--id", "n1", "--data-dir", "/d")
		if got == nil {
			t.Fatalf("%+v", o)
		}
		if got.ClusterKey != c.key || got.AdminTokenFile != c.tokens {
			t.Errorf("%v: key %q, tokens %q, want %q, %q", c.env, got.ClusterKey, got.AdminTokenFile, c.key, c.tokens)
		}
	}
}

// TestKeySources checks the precedence of cluster key sources, and that a world-readable key file is rejected.
func TestKeySources(t *testing.T) {
	t.Parallel()
	keyFile := func(name string) string { return writeFile(t, name, name+"-"+secret32+"\n") }
	config := writeFile(t, "node.yaml", "cluster-key-file: "+keyFile("config")+"\n")
	base := []string{"--id", "n1", "--data-dir", "/d", "--config", config}
	for _, c := range []struct {
		env, args []string
		want      string
	}{
		{nil, nil, "config-" + secret32},
		{[]string{"TOLLGATE_CLUSTER_KEY=env-" + secret32}, nil, "env-" + secret32},
		{[]string{"TOLLGATE_CLUSTER_KEY_FILE=" + keyFile("file")}, nil, "file-" + secret32},
		{[]string{"TOLLGATE_CLUSTER_KEY=env-" + secret32}, []string{"--cluster-key-file", keyFile("flag")}, "flag-" + secret32},
		{[]string{"TOLLGATE_CLUSTER_KEY_FILE=/nowhere"}, []string{"--cluster-key-file", keyFile("flag")}, "flag-" + secret32},
	} {
		got, o := configOf(t, c.env, append(base, c.args...)...)
		if got == nil || got.ClusterKey != c.want {
			t.Errorf("%v %v: %+v, want key %s", c.env, c.args, o, c.want)
		}
	}
	open := keyFile("open")
	for mode, wants := range map[os.FileMode]bool{0o600: true, 0o400: true, 0o640: true, 0o604: false, 0o644: false, 0o602: false} {
		if err := os.Chmod(open, mode); err != nil {
			t.Fatal(err)
		}
		got, o := configOf(t, nil, "--id", "n1", "--data-dir", "/d", "--cluster-key-file", open)
		want := fmt.Sprintf("tollgate node: --cluster-key-file %s: is readable or writable by every user on this machine (mode %04o): run chmod o-rw %s\nSee: tollgate node --help\n", open, mode, open)
		if (got != nil) != wants || !wants && o != (outcome{cli.Usage, "", want}) {
			t.Errorf("mode %04o: %+v", mode, o)
		}
	}
}

// TestUnknownVariables checks that only unknown variables produce a warning, with a suggestion.
func TestUnknownVariables(t *testing.T) {
	t.Parallel()
	o := command{args: words("node --id n1 --data-dir /d --log-format json"), env: []string{
		"TOLLGATE_DRAIN_TIMEUOT=1s", "TOLLGATE_LISTENS=x", "TOLLGATE_TOKENS=x",
		// These are legitimate.
		"TOLLGATE_ADMIN_URL=https://a", "TOLLGATE_TOKEN_FILE=", "TOLLGATE_SECRET_KEY=x", "TOLLGATE_CONFIG=", "TOLLGATE_ADMIN_CA=", "TOLLGATE=x",
		"TOLLGATE_SERVICE_HOST=10.0.0.1", "TOLLGATE_SERVICE_PORT=8001", "TOLLGATE_SERVICE_PORT_HTTP=8001", "TOLLGATE_PORT=tcp://10.0.0.1:8001",
		"TOLLGATE_PORT_8001_TCP=tcp://10.0.0.1:8001", "TOLLGATE_PORT_8001_TCP_PROTO=tcp", "TOLLGATE_PORT_8001_TCP_PORT=8001", "TOLLGATE_PORT_8001_TCP_ADDR=10.0.0.1",
		"TOLLGATE_ADMIN_SERVICE_HOST=10.0.0.2", "TOLLGATE_ADMIN_PORT_9001_TCP_ADDR=10.0.0.2",
	}, open: func(context.Context, node.Config) (runningNode, error) { return nil, errNotOpened }}.run(t.Context())
	var got []string
	for line := range strings.Lines(o.err) {
		var entry struct{ Level, Msg, Variable, DidYouMean string }
		if json.Unmarshal([]byte(line), &entry) == nil {
			got = append(got, entry.Level+" "+entry.Variable+" "+entry.DidYouMean)
		}
	}
	want := []string{"WARN TOLLGATE_DRAIN_TIMEUOT TOLLGATE_DRAIN_TIMEOUT", "WARN TOLLGATE_LISTENS TOLLGATE_LISTEN", "WARN TOLLGATE_TOKENS TOLLGATE_TOKEN"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q\n%s", got, o.err)
	}
}

// TestFormerSecret checks that the legacy secret works from every source and produces a deprecation warning.
// With an admin token file, the environment variables are left to client commands.
func TestFormerSecret(t *testing.T) {
	t.Parallel()
	file := writeFile(t, "token", "\ufeff"+secret32+"\r\n")
	if err := os.Chmod(file, 0o644); err != nil { // earlier releases allowed this
		t.Fatal(err)
	}
	config := writeFile(t, "node.yaml", "id: n1\ndata-dir: /d\ntoken-file: "+file+"\n")
	base := "--id n1 --data-dir /d "
	for _, c := range []struct{ env, args, from string }{
		{"", base + "--token " + secret32, "--token"},
		{"", base + "--token-file " + file, "--token-file"},
		{"TOLLGATE_TOKEN=" + secret32, base, "TOLLGATE_TOKEN"},
		{"TOLLGATE_TOKEN_FILE=" + file, base, "TOLLGATE_TOKEN_FILE"},
		{"", "--config " + config, "token-file in " + config},
		{"TOLLGATE_TOKEN=x", base + "--token-file " + file, "--token-file"},
		{"TOLLGATE_TOKEN=x", base + "--admin-token-file /t", ""},
	} {
		got, o := configOf(t, []string{c.env}, words(c.args)...)
		want := secret32
		if c.from == "" {
			want = ""
		}
		if got == nil || got.Token != want {
			t.Errorf("%s %s: %+v", c.env, c.args, o)
		}
		warned := strings.Contains(o.err, "level=WARN") && strings.Contains(o.err, "--cluster-key-file") && strings.Contains(o.err, "--admin-token-file") && strings.Contains(o.err, c.from)
		if warned != (c.from != "") {
			t.Errorf("%s %s: %s", c.env, c.args, o.err)
		}
	}
}

func TestWrongSettings(t *testing.T) {
	t.Parallel()
	config := func(content string) string { return writeFile(t, "node.yaml", content) }
	wrong := config("id: [a]\nIdd: x\ndata_dir: /d\nbootstrap: yes please\nnonvoter: \nquota-wait: 5\njoin: [http://a, {b: c}]\nadmin:\n  port: 1\nlisten: true\nlog-level: loud\nid: b\n")
	strange := config("something-else: 1\n")
	list := config("- a\n")
	broken := config("id: \"n1\n")
	latin, spaced := config("id: n\xfc\n"), config("id: n1\ndata-dir:\u00a0/d\nlisten: 127.0.0.1:1\n")
	two := config("id: n1\n---\nid: n2\n")
	known := strings.Join(node.SettingNames(), ", ")
	for _, c := range []struct {
		env  []string
		args []string
		want []string // lines in stderr
	}{
		{args: []string{"--config", wrong}, want: []string{
			"tollgate node: " + wrong + ":1: id must be a string, got a list",
			"  " + wrong + ":2: unknown setting \"Idd\"; did you mean \"id\"?",
			"  " + wrong + ":3: unknown setting \"data_dir\"; did you mean \"data-dir\"?",
			"  " + wrong + ":4: bootstrap must be true or false, got \"yes please\"",
			"  " + wrong + ":5: nonvoter has no value; add one, or remove the line",
			"  " + wrong + ":6: quota-wait must be a positive duration, such as 500ms or 2s, got \"5\"",
			"  " + wrong + ":7: join item 2 must be a non-empty string",
			"  " + wrong + ":9: admin must be a string, got a mapping",
			"  " + wrong + ":10: listen must be a string, got a boolean; put it in quotes if you mean the word",
			"  " + wrong + ":11: log-level must be one of debug, info, warn, error, got \"loud\"",
		}},
		{args: []string{"--config", "/nowhere.yaml"}, want: []string{"tollgate node: --config /nowhere.yaml: no such file or directory"}},
		{args: []string{"--config", list}, want: []string{"tollgate node: --config " + list + ": must consist of \"setting: value\" lines, such as \"id: n1\""}},
		{args: []string{"--config", broken}, want: []string{"tollgate node: --config " + broken + ": is not valid YAML: line 2: found unexpected end of stream"}},
		{args: []string{"--config", latin}, want: []string{"tollgate node: --config " + latin + ": is not valid UTF-8; save it as UTF-8"}},
		{args: []string{"--config", spaced}, want: []string{"tollgate node: --config " + spaced + ":2: contains a no-break space, probably pasted from a web page or word processor; replace it with an ordinary space"}},
		{args: []string{"--config", two}, want: []string{"tollgate node: --config " + two + ": must contain only one YAML document"}},
		{env: []string{"TOLLGATE_BOOTSTRAP=maybe", "TOLLGATE_DRAIN_TIMEOUT=-1s", "TOLLGATE_JOIN=a,,b"}, want: []string{
			"tollgate node: TOLLGATE_BOOTSTRAP: must be true or false, got \"maybe\"",
			"  TOLLGATE_JOIN: has an empty item; separate items with a single comma",
			"  TOLLGATE_DRAIN_TIMEOUT: must be a positive duration, such as 500ms or 2s, got \"-1s\"",
		}},
		{args: []string{"--config", strange}, want: []string{"tollgate node: " + strange + ":1: unknown setting \"something-else\"; the valid settings are " + known}},
		{args: words("--drain-timeuot 1s"), want: []string{"tollgate node: unknown flag: --drain-timeuot; did you mean --drain-timeout?"}},
		{args: words("--maxconns 1"), want: []string{"tollgate node: unknown flag: --maxconns; did you mean --max-conns?"}},
		{args: words("--something-else"), want: []string{"tollgate node: unknown flag: --something-else"}},
		{args: words("--log-format xml"), want: []string{`tollgate node: invalid argument "xml" for "--log-format" flag: must be one of text, json, got "xml"`}},
		{args: words("--id n1 --data-dir /d --token s3cret"), want: []string{"tollgate node: --token-file: the token has 6 characters, but needs at least 32; generate one with `openssl rand -hex 32`"}},
		{args: words("--id n1 --data-dir /d --token-file /t"), want: []string{"tollgate node: --token-file /t: no such file or directory"}},
		{args: words("--id n1 --data-dir /d --token-file /t --token " + secret32), want: []string{"tollgate node: --token cannot be combined with --token-file"}},
		{env: []string{"TOLLGATE_CLUSTER_KEY=x", "TOLLGATE_CLUSTER_KEY_FILE=y"}, args: words("--id n1 --data-dir /d"), want: []string{"tollgate node: TOLLGATE_CLUSTER_KEY and TOLLGATE_CLUSTER_KEY_FILE are both set; unset one of them"}},
		{env: []string{"TOLLGATE_CLUSTER_KEY=two words"}, args: words("--id n1 --data-dir /d"), want: []string{"tollgate node: TOLLGATE_CLUSTER_KEY: must be one line of printable ASCII characters, without spaces"}},
		{args: words("--id n1 --data-dir /d --cluster-key-file /nowhere"), want: []string{"tollgate node: --cluster-key-file /nowhere: no such file or directory"}},
		{args: words("--id n1 --data-dir /d --lame-duck -1s"), want: []string{`tollgate node: invalid argument "-1s" for "--lame-duck" flag: must be a positive duration, such as 500ms or 2s, got "-1s"`}},
		{args: words("--body-memory 1.5GiB"), want: []string{`tollgate node: invalid argument "1.5GiB" for "--body-memory" flag: must be a number of bytes or a size such as 64KiB or 10MiB, got "1.5GiB"`}},
		{args: words("--id n1 --data-dir /d --max-request-body 9000000TiB"), want: []string{`tollgate node: invalid argument "9000000TiB" for "--max-request-body" flag: must be a number of bytes or a size such as 64KiB or 10MiB, got "9000000TiB"`}},
		{args: words("--id ../n1 --listen 0.0.0.0:1"), want: []string{
			"tollgate node: the node's settings have 3 problems",
			`  --id "../n1": must be 1 to 64 characters from A-Z a-z 0-9 . _ -`,
			"  --data-dir: must name a directory for this node's state",
			"  --listen 0.0.0.0:1 is not an address that other nodes can connect to: also set --advertise-listen HOST:PORT",
		}},
		{args: words("n1"), want: []string{`tollgate node: unexpected argument "n1"; expected no arguments`}},
	} {
		got, o := configOf(t, c.env, c.args...)
		want := strings.Join(c.want, "\n") + "\nSee: tollgate node --help\n"
		if got != nil || o != (outcome{cli.Usage, "", want}) {
			t.Errorf("%v %v\n got %d %s\nwant %s", c.env, c.args, o.status, o.err, want)
		}
	}
}
