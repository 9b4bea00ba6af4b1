package backends

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest"
)

// TestBucketProtectsBackend sends ten times the rate of a token bucket through three nodes, and checks every interval in
// nginx's log.
func TestBucketProtectsBackend(t *testing.T) {
	const rate, burst, seconds = 10, 20, 10
	log := filepath.Join(t.TempDir(), "access.log")
	backend := nginx(t, "", `log_format times '$msec $arg_sent';`, fmt.Sprintf(`access_log %s times; location / { return 200 "ok"; }`, log))
	c := nodetest.Start(t, 3)
	c.Raised()
	c.Deploy(fmt.Sprintf(`{"apis":{"k":{"backend":"http://%s","limits":{"max":%d,"per":"m","burst":%d}}}}`, backend, 60*rate, burst))
	client := &http.Client{Timeout: nodetest.Timeout, Transport: &http.Transport{MaxIdleConnsPerHost: 16}}
	defer client.CloseIdleConnections()

	var all sync.WaitGroup
	ticker := time.NewTicker(time.Second / (10 * rate))
	defer ticker.Stop()
	for i := range 10 * rate * seconds {
		<-ticker.C
		all.Go(func() {
			a, err := client.Get(fmt.Sprintf("http://%s/k/?sent=%d", c.Nodes[i%3].ProxyAddr(), time.Now().UnixMilli()))
			if err != nil {
				t.Error(err)
				return
			}
			defer a.Body.Close()
			_, _ = io.Copy(io.Discard, a.Body)
			if a.StatusCode != http.StatusOK && (a.StatusCode != http.StatusTooManyRequests || a.Header.Get("Retry-After") == "") {
				t.Errorf("got %s with %v", a.Status, a.Header)
			}
		})
	}
	all.Wait()

	text, err := os.ReadFile(log)
	if err != nil {
		t.Fatal(err)
	}
	var arrivals []float64
	slack := 0.1 // on a busy machine, a request can take longer than this from its decision to nginx
	for line := range strings.Lines(string(text)) {
		arrived, sent, _ := strings.Cut(strings.TrimSpace(line), " ")
		at, _ := strconv.ParseFloat(arrived, 64)
		millis, _ := strconv.ParseFloat(sent, 64)
		arrivals, slack = append(arrivals, at), max(slack, at-millis/1000+0.005)
	}
	slices.Sort(arrivals)
	for i, first := range arrivals {
		for n, last := range arrivals[i:] {
			if most := burst + rate*(last-first+slack); float64(n+1) > most {
				t.Fatalf("nginx got %d requests within %.3f s, want at most %.1f", n+1, last-first, most)
			}
		}
	}
	share := float64(len(arrivals)-burst) / (rate * seconds)
	t.Logf("%.1f%% of the rate was admitted, with a slack of %.0f ms", 100*share, 1000*slack)
	if share < 0.97 {
		t.Error("want at least 97%")
	}
}
