package sdk

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/openai/openai-go/v3"
	"github.com/openai/openai-go/v3/option"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestReplaceProviderKey replaces the provider's key under load, and revokes each old key as soon as the requests
// that began with it have finished. No request may fail, and the keys may appear nowhere but at the provider.
func TestReplaceProviderKey(t *testing.T) {
	t.Parallel()
	const workers = 9
	keys := make([]string, 6)
	for i := range keys {
		keys[i] = "sk-" + rand.Text()
	}
	var oldest atomic.Int64 // the index of the first key that is not revoked
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for _, key := range keys[oldest.Load():] {
			if r.Header.Get("Authorization") == "Bearer "+key && r.Header.Get("X-Tenant") == key {
				w.Header().Set("Content-Type", "application/json")
				fmt.Fprint(w, `{"choices":[{"message":{"role":"assistant","content":"Hello"}}]}`)
				return
			}
		}
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer provider.Close()

	logs, clusterKey := t.TempDir(), pki.NewKey()
	c := nodetest.Start(t, 3, func(c *nodetest.Config) {
		log, err := os.Create(filepath.Join(logs, c.ID+".log"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { log.Close() })
		c.ClusterKey, c.AccessLog = clusterKey, filepath.Join(logs, c.ID+".access")
		c.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	})
	trust, err := node.AdminTrust("", clusterKey)
	if err != nil {
		t.Fatal(err)
	}
	adminOf := func(i int) *api.Client {
		return &api.Client{URL: c.Nodes[i%3].AdminURL(), HTTP: &http.Client{Transport: &http.Transport{TLSClientConfig: trust, DisableKeepAlives: true}}}
	}
	put := func(i int) {
		poll.Until(t, "all nodes confirm the key", func() error {
			saved, err := adminOf(i).PutSecret(t.Context(), "openai", api.SecretChange{Value: keys[i], APIs: []string{"chat*"}})
			if err != nil && api.StatusOf(err) != http.StatusServiceUnavailable {
				t.Fatal(err)
			}
			return poll.That(err == nil && len(saved.Pending) == 0, err, saved)
		})
	}
	put(0)
	// Unlike Authorization, the name X-Tenant gives explain no reason to mask the value.
	for _, limit := range []string{"2_000_000_000", "1_000_000_000"} {
		c.Deploy(fmt.Sprintf(`{"apis":{"chat":{"backend":%q,"limits":"%s/day","requestHeaders":{"Authorization":"Bearer ${secret:openai}","X-Tenant":"${secret:openai}"}}}}`, provider.URL, limit))
	}

	var finished [workers]atomic.Int64
	var stop atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop.Store(true)
	for i := range workers {
		client := openai.NewClient(option.WithBaseURL("http://"+c.Nodes[i%3].ProxyAddr()+"/chat/v1"), option.WithAPIKey("unused"), option.WithMaxRetries(0))
		wg.Go(func() {
			for ; !stop.Load(); finished[i].Add(1) {
				got, err := client.Chat.Completions.New(t.Context(), openai.ChatCompletionNewParams{Model: "m", Messages: []openai.ChatCompletionMessageParamUnion{openai.UserMessage("Hi")}})
				if err != nil || got.Choices[0].Message.Content != "Hello" {
					t.Errorf("a request failed: %v", err)
				}
			}
		})
	}
	progress := func() (total int64) {
		for i := range finished {
			until := finished[i].Load() + 5
			poll.Until(t, "the requests go on", func() error { return poll.AtLeast(finished[i].Load(), until) })
			total += until
		}
		return total
	}
	for i := 1; i < len(keys); i++ {
		progress()
		put(i)
		progress()
		oldest.Store(int64(i))
	}
	t.Logf("%d requests while the key was replaced %d times", progress(), len(keys)-1)
	stop.Store(true)
	wg.Wait()

	search := func(where string, data []byte) {
		for _, key := range keys {
			for _, form := range []string{key, hex.EncodeToString([]byte(key)), base64.StdEncoding.EncodeToString([]byte(key[:27]))} {
				if bytes.Contains(data, []byte(form)) {
					t.Errorf("%s contains a key", where)
				}
			}
		}
	}
	requests := []api.Request{
		{Method: http.MethodPost, Path: api.ExplainPath, Body: []byte(`{"method":"POST","url":"/chat/v1/chat/completions"}`)},
		{Method: http.MethodPut, Path: api.SecretPath("openai"), Body: []byte(`{"` + keys[0] + `":1}`)},
		{Method: http.MethodPut, Path: api.SecretPath("openai"), Body: []byte(`{"value":"` + keys[0] + ` "}`)},
		{Method: http.MethodGet, Path: api.SecretPath("openai")},
		{Method: http.MethodGet, Path: api.DomainsPath + "/chat", Query: map[string][]string{"secrets": {"true"}}},
		{Method: http.MethodGet, Path: api.DomainsPath + "/chat/diff", Query: map[string][]string{"from": {"1"}}},
	}
	for _, call := range admin.Calls() {
		if call.Method == http.MethodGet && call.Path != api.EventsPath {
			requests = append(requests, api.Request{Method: call.Method, Path: strings.NewReplacer("{key}", "chat", "{n}", "1", "{id}", "kim").Replace(call.Path)})
		}
	}
	for i := range c.Nodes {
		for _, rq := range requests {
			got, err := adminOf(i).Do(t.Context(), rq)
			if other, ok := err.(*api.Error); ok { // a rejection, or a response that isn't JSON
				got = &api.Answer{Body: other.Body}
			} else if err != nil {
				t.Fatal(err)
			}
			search(rq.Path, got.Body)
			if rq.Path == api.ExplainPath && !bytes.Contains(got.Body, []byte(`"X-Tenant":"********"`)) {
				t.Errorf("explain doesn't list the header: %s", got.Body)
			}
		}
	}

	var backup bytes.Buffer
	if _, err := adminOf(0).Backup(t.Context(), &backup); err != nil {
		t.Fatal(err)
	}
	z, err := zstd.NewReader(bytes.NewReader(bytes.SplitN(backup.Bytes()[:backup.Len()-32], []byte("\n"), 3)[2]))
	if err != nil {
		t.Fatal(err)
	}
	defer z.Close()
	state, err := io.ReadAll(z)
	if err != nil || !bytes.Contains(state, []byte("chat*")) {
		t.Fatalf("the decompressed backup lacks the secret's entry: %v", err)
	}
	search("the decompressed backup", state)

	dirs := []string{logs}
	for _, n := range c.Nodes {
		n.Stop()
		dirs = append(dirs, n.Config().DataDir)
	}
	for _, dir := range dirs {
		named := false
		err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return err
			}
			data, err := os.ReadFile(path)
			search(path, data)
			named = named || bytes.Contains(data, []byte("openai"))
			return err
		})
		if err != nil || !named {
			t.Errorf("the search in %s didn't even find the secret's name: %v", dir, err)
		}
	}
}
