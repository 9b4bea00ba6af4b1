package link

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tollgate/tollgate/store/testutil/poll"
)

const (
	testKey = "0123456789abcdef0123456789abcdef"
	timeout = 3 * time.Minute
)

func listen(t *testing.T) net.Listener {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return ln
}

func urlOf(ln net.Listener) string { return "https://" + ln.Addr().String() }

// echo responds with the message and its sender.
func echo(_ context.Context, from string, message []byte) ([]byte, error) {
	return fmt.Appendf(nil, "%s asks %s", from, message), nil
}

// open opens links with the given config, and closes them when the test ends.
func open(t *testing.T, cfg Config) *Links {
	t.Helper()
	if cfg.Key == "" {
		cfg.Key = testKey
	}
	if cfg.Respond == nil {
		cfg.Respond = echo
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	l, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.Close)
	return l
}

// startNode starts a node of a region that accepts messages from eu.
func startNode(t *testing.T, region string, response func(context.Context, string, []byte) ([]byte, error)) net.Listener {
	t.Helper()
	ln, asker := listen(t), "eu"
	if region == asker {
		asker = "us"
	}
	open(t, Config{Region: region, Listener: ln, Peers: map[string][]string{asker: {"https://127.0.0.1:1"}}, Respond: response})
	return ln
}

func send(t *testing.T, l *Links, region, message string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	response, err := l.Send(ctx, region, []byte(message))
	return string(response), err
}

// retry retries do until it succeeds, because a process stall longer than the silence timeout closes a
// connection.
func retry(t *testing.T, do func() error) {
	t.Helper()
	var err error
	for range 10 {
		if err = do(); err == nil {
			return
		}
		t.Logf("an attempt failed: %v", err)
	}
	t.Error(err)
}

// TestThreeRegions checks that every region can reach every other over persistent connections.
func TestThreeRegions(t *testing.T) {
	t.Parallel()
	names := []string{"ap", "eu", "us"}
	ports, ways := map[string]net.Listener{}, map[string]*relay{}
	for _, name := range names {
		ports[name] = listen(t)
		ways[name] = newRelay(t, ports[name].Addr().String(), 75*time.Millisecond, 0)
	}
	links := map[string]*Links{}
	for _, name := range names {
		peers := map[string][]string{}
		for _, other := range names {
			if other != name {
				peers[other] = []string{urlOf(ways[other])}
			}
		}
		links[name] = open(t, Config{Region: name, Listener: ports[name], Peers: peers})
	}
	for from, l := range links {
		if got := len(l.Regions()); got != 2 {
			t.Errorf("%s knows %v", from, l.Regions())
		}
	}
	connections := func() (sum int64) {
		for _, way := range ways {
			sum += way.conns.Load()
		}
		return sum
	}
	sent := map[string]int{} // eu's messages, by region
	ask := func(from, to string) error {
		if from == "eu" {
			sent[to]++
		}
		got, err := send(t, links[from], to, "m")
		if err == nil && got != from+" asks m" {
			t.Errorf("%s to %s: %q", from, to, got)
		}
		return err
	}
	retry(t, func() error {
		for from, l := range links {
			for _, to := range l.Regions() {
				poll.Until(t, from+" is linked with "+to, func() error { return ask(from, to) })
			}
		}
		before := connections()
		var errs []error
		for from, l := range links {
			for _, to := range l.Regions() {
				for range 5 {
					errs = append(errs, ask(from, to))
				}
			}
		}
		if n := connections() - before; n != 0 {
			errs = append(errs, fmt.Errorf("the messages took %d new connections", n))
		}
		for _, c := range links["eu"].Contacts() {
			if c.RoundTrip < 150*time.Millisecond || time.Since(c.Last) > timeout || c.Err != "" || len(c.Addresses) != 1 {
				errs = append(errs, fmt.Errorf("%+v", c))
			}
		}
		return errors.Join(errs...)
	})
	if _, err := send(t, links["eu"], "sa", "m"); err == nil || !strings.Contains(err.Error(), "--link sa=URL") {
		t.Errorf("to an unknown region: %v", err)
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(links["eu"])
	if err := testutil.GatherAndCompare(registry, strings.NewReader(fmt.Sprintf(`
		# HELP tollgate_link_messages_total Messages that the node has sent to another region.
		# TYPE tollgate_link_messages_total counter
		tollgate_link_messages_total{region="ap"} %d
		tollgate_link_messages_total{region="us"} %d
	`, sent["ap"], sent["us"])), "tollgate_link_messages_total"); err != nil {
		t.Error(err)
	}
}

// TestWrongLinks checks that a misconfiguration and its remedy appear in both the send error and the contacts.
func TestWrongLinks(t *testing.T) {
	t.Parallel()
	ap, same := startNode(t, "ap", nil), startNode(t, "eu", nil)
	us := listen(t)
	open(t, Config{Region: "us", Listener: us, Peers: map[string][]string{"ap": {urlOf(ap)}}})
	other := listen(t)
	open(t, Config{Region: "us", Listener: other, Key: strings.ToUpper(testKey), Peers: map[string][]string{"eu": {urlOf(ap)}}})
	closed := listen(t)
	_ = closed.Close()
	for name, c := range map[string]struct {
		url  string
		want []string
	}{
		"another region":              {urlOf(ap), []string{"belongs to region ap, not to us", "correct --link us"}},
		"the same name":               {urlOf(same), []string{"both ends belong to region eu", "its own --region"}},
		"a region without this one":   {urlOf(us), []string{"region us does not know region eu", "--link eu=URL"}},
		"a region with another key":   {urlOf(other), []string{"the peer has a different link key: all regions need the same --link-key-file"}},
		"a port where nobody listens": {urlOf(closed), []string{"refused"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := open(t, Config{Region: "eu", Peers: map[string][]string{"us": {c.url}}})
			_, err := send(t, l, "us", "m")
			for _, want := range append(c.want, "region us", c.url) {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("%v, want %q", err, want)
				}
			}
			if got := l.Contacts()[0]; !strings.Contains(got.Err, c.want[0]) || !got.Last.IsZero() {
				t.Errorf("%+v", got)
			}
		})
	}
	for _, cfg := range []Config{
		{Region: "eu", Key: testKey, Peers: map[string][]string{"eu": {urlOf(ap)}}},
		{Region: "eu", Key: testKey, Peers: map[string][]string{"us": {"http://127.0.0.1:1"}}},
		{Region: "eu", Key: testKey, Peers: map[string][]string{"us": nil}},
		{Region: "eu", Key: "short"},
	} {
		if _, err := Open(cfg); err == nil {
			t.Errorf("opened: %+v", cfg)
		}
	}
}

// TestTwoClustersOfOneName checks that a cluster using a linked region's name is rejected while the link points
// to another cluster, and accepted once the region has moved to it.
func TestTwoClustersOfOneName(t *testing.T) {
	t.Parallel()
	id := func(name string) func() string { return func() string { return name } }
	us, eu := listen(t), listen(t)
	way := newRelay(t, eu.Addr().String(), 0, 0)
	var log logBuffer
	asked := open(t, Config{Region: "us", Cluster: id("c-us"), Listener: us, Peers: map[string][]string{"eu": {urlOf(way)}}, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	first := open(t, Config{Region: "eu", Cluster: id("c-old"), Listener: eu, Peers: map[string][]string{"us": {urlOf(us)}}})
	poll.Until(t, "us is linked", func() error { return poll.Above(asked.Contacts()[0].RoundTrip, 0) })

	second := open(t, Config{Region: "eu", Cluster: id("c-new"), Peers: map[string][]string{"us": {urlOf(us)}}})
	for range 2 {
		if _, err := send(t, second, "us", "m"); err == nil || !strings.Contains(err.Error(), "two clusters are named region eu: c-new, which sent this request, and c-old, to which region us is linked") {
			t.Errorf("the second cluster: %v", err)
		}
	}
	if got := log.String(); strings.Count(got, "two clusters have the same region name; rejecting the one that") != 1 || !strings.Contains(got, "refused=c-new linked=c-old") {
		t.Errorf("the log is\n%s", got)
	}
	if _, err := send(t, first, "us", "m"); err != nil {
		t.Errorf("the first cluster: %v", err)
	}

	way.closed.Store(true)
	first.Close()
	poll.Until(t, "the region has moved", func() error {
		_, err := send(t, second, "us", "m")
		return err
	})
}

// TestLargeMessages checks that a maximum-size message and response get through, even on a link slow enough to
// delay heartbeats, and that larger ones are rejected.
func TestLargeMessages(t *testing.T) {
	t.Parallel()
	slow := newRelay(t, startNode(t, "us", func(_ context.Context, _ string, message []byte) ([]byte, error) {
		if string(message) == "more" {
			return make([]byte, MaxMessageBytes+1), nil
		}
		return message, nil
	}).Addr().String(), 0, 1<<20)
	l := open(t, Config{Region: "eu", Peers: map[string][]string{"us": {urlOf(slow)}}})

	// A handshake that takes longer than redialEvery opens further connections, so count only the later ones.
	if _, err := send(t, l, "us", "hello"); err != nil {
		t.Fatal(err)
	}
	before := slow.conns.Load()

	message := bytes.Repeat([]byte("m"), MaxMessageBytes)
	if got, err := l.Send(t.Context(), "us", message); err != nil || !bytes.Equal(got, message) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
	if n := slow.conns.Load() - before; n != 0 {
		t.Errorf("the link reconnected %d times during the transfer", n)
	}
	if _, err := l.Send(t.Context(), "us", append(message, 'm')); err == nil || !strings.Contains(err.Error(), "the limit is 4194304") {
		t.Errorf("a larger message: %v", err)
	}
	if _, err := send(t, l, "us", "more"); err == nil || !strings.Contains(err.Error(), "the response has 4194305 bytes") {
		t.Errorf("a larger response: %v", err)
	}
}

// TestMessagesAtATime checks that messages beyond the in-flight limit wait their turn.
func TestMessagesAtATime(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	now, most := 0, 0
	count := func(n int) {
		mu.Lock()
		defer mu.Unlock()
		now += n
		most = max(most, now)
	}
	release := make(chan struct{})
	l := open(t, Config{Region: "eu", Peers: map[string][]string{"us": {urlOf(startNode(t, "us", func(ctx context.Context, _ string, message []byte) ([]byte, error) {
		count(1)
		defer count(-1)
		<-release
		return message, nil
	}))}}})
	const all = 3 * maxMessages
	errs := make(chan error, all)
	for range all {
		go func() {
			_, err := send(t, l, "us", "m")
			errs <- err
		}()
	}
	poll.Until(t, "as many as may are under way", func() error {
		mu.Lock()
		defer mu.Unlock()
		return poll.Equal(now, maxMessages)
	})
	close(release)
	for range all {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
	mu.Lock()
	defer mu.Unlock()
	if most != maxMessages {
		t.Errorf("%d messages were handled concurrently", most)
	}
}

// TestKeyChange checks that regions stay connected while they rotate keys one at a time.
func TestKeyChange(t *testing.T) {
	t.Parallel()
	const next = "new-456789abcdef0123456789abcdef"
	keys := []string{testKey, next + "\n" + testKey, next}
	for i, from := range keys {
		for j, to := range keys {
			us := listen(t)
			open(t, Config{Region: "us", Key: to, Listener: us, Peers: map[string][]string{"eu": {"https://127.0.0.1:1"}}})
			l := open(t, Config{Region: "eu", Key: from, Peers: map[string][]string{"us": {urlOf(us)}}})
			_, err := send(t, l, "us", "m")
			if apart := max(i, j)-min(i, j) == 2; (err != nil) != apart {
				t.Errorf("from step %d to step %d: %v", i, j, err)
			}
		}
	}
}

// TestStrangers checks that with too many unauthenticated connections, a new one evicts the oldest.
// Authenticated connections stay open.
func TestStrangers(t *testing.T) {
	t.Parallel()
	var s handshakingConns
	var ends []net.Conn
	for range maxHandshaking + 2 {
		here, there := net.Pipe()
		defer here.Close()
		ends = append(ends, there)
		s.onStateChange(here, http.StateNew)
		if len(ends) == 1 {
			s.onStateChange(here, http.StateActive)
		}
	}
	for i, wantClosed := range []bool{false, true, false} {
		_ = ends[i].SetReadDeadline(time.Now().Add(10 * time.Millisecond))
		if _, err := ends[i].Read(make([]byte, 1)); (err == io.EOF) != wantClosed {
			t.Errorf("connection %d: %v", i, err)
		}
	}
}
