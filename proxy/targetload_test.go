package proxy

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// saysName replies with a name, after a moment.
func saysName(name string, after time.Duration) reply {
	how := says(fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(name), name))
	return func(c net.Conn, n int, request string) bool {
		time.Sleep(after)
		return how(c, n, request)
	}
}

// crowd is clients that call a domain again and again until stop, and count who
// has answered, and by what result codes calls have failed.
type crowd struct {
	mu        sync.Mutex
	responded map[string]int
	failed    map[int]int
	stop      func()
}

func startCrowd(t *testing.T, g *gateway, size int, domain string) *crowd {
	c := &crowd{responded: map[string]int{}, failed: map[int]int{}}
	done := make(chan struct{})
	var wg sync.WaitGroup
	c.stop = sync.OnceFunc(func() { close(done); wg.Wait() })
	t.Cleanup(c.stop)
	for i := range size {
		conn := dial(t, g.addr)
		wg.Go(func() {
			defer conn.Close()
			request := "GET /" + domain + "/a HTTP/1.1\r\nHost: h\r\n\r\n"
			if i%2 == 0 {
				request = "POST /" + domain + "/a HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\nhi"
			}
			for {
				select {
				case <-done:
					return
				default:
				}
				conn.send(request)
				a := conn.read()
				if a == nil {
					t.Error("a client's connection has ended")
					return
				}
				c.count(a)
			}
		})
	}
	return c
}

func (c *crowd) count(a *response) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if a.StatusCode == 200 {
		c.responded[a.body]++
	} else {
		c.failed[a.code()]++
	}
}

// seen returns the counts so far, and begins anew.
func (c *crowd) seen() (responded map[string]int, failed map[int]int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	responded, failed = c.responded, c.failed
	c.responded, c.failed = map[string]int{}, map[int]int{}
	return responded, failed
}

// more waits for so many more answers of each of those named.
func (c *crowd) more(t *testing.T, n int, of ...string) {
	t.Helper()
	c.mu.Lock()
	before := map[string]int{}
	for _, name := range of {
		before[name] = c.responded[name]
	}
	c.mu.Unlock()
	eventually(t, "more answers of "+strings.Join(of, ", "), func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, name := range of {
			if c.responded[name] < before[name]+n {
				return false
			}
		}
		return true
	})
}

func sum(failed map[int]int) (n int) {
	for _, f := range failed {
		n += f
	}
	return n
}

// skew is a clock that can be set forward.
type skew struct{ atomic.Int64 }

func (s *skew) now() time.Time { return time.Now().Add(time.Duration(s.Load())) }

// TestTargetsUnderLoad: one of three targets is killed, returns, hangs and is
// slow. A refused connection fails no call; a kill fails at most those in
// flight, and of these no GET on a kept connection.
func TestTargetsUnderLoad(t *testing.T) {
	const size = 12
	var ups [3]*recorder
	var urls []string
	var quick atomic.Int64 // answers that were not slow
	for i := range ups {
		how := saysName(fmt.Sprint("t", i), time.Millisecond)
		ups[i] = startRecorderAt(t, apart()+":0", func(c net.Conn, n int, request string) bool {
			quick.Add(1)
			return how(c, n, request)
		})
		urls = append(urls, ups[i].url())
	}
	var clock skew
	g := startGateway(t, func(c *Config) { c.UpstreamClock, c.UpstreamTimeout = clock.now, 5*time.Second },
		withTargets(domainOf("test", "", everything...), urls...))
	c := startCrowd(t, g, size, "test")
	c.more(t, 50, "t0", "t1", "t2")
	if _, failed := c.seen(); sum(failed) > 0 {
		t.Fatalf("at the beginning: %v", failed)
	}

	addr := ups[1].Addr().String()
	ups[1].kill()
	c.more(t, 300, "t0", "t2")
	if _, failed := c.seen(); sum(failed) > size || sum(failed) != failed[50200] {
		t.Errorf("killed: %v, want at most the %d calls in flight", failed, size)
	} else {
		t.Logf("killed: %v failed of %d clients' calls in flight", failed, size)
	}
	for range 6 { // it is tried, ejected and comes back, refusing all the time
		clock.Add(int64(3 * time.Second))
		c.more(t, 100, "t0", "t2")
	}
	if responded, failed := c.seen(); sum(failed) > 0 || responded["t1"] > 0 {
		t.Errorf("while nobody listens: %v failed, %v answered", failed, responded)
	}
	ups[1] = startRecorderAt(t, addr, saysName("t1", time.Millisecond))
	clock.Add(int64(5 * time.Minute))
	c.more(t, 100, "t1")
	if _, failed := c.seen(); sum(failed) > 0 {
		t.Errorf("returned: %v failed", failed)
	}

	ups[1].kill()
	clock.Add(int64(time.Minute)) // what a call has noticed is forgotten
	ups[1] = startRecorderAt(t, addr, hangs)
	c.seen()
	eventually(t, "the one that hangs is ejected", func() bool { return g.metric(t, "tollgate_proxy_target_healthy", addr) == 0 })
	c.more(t, 300, "t0", "t2")
	c.seen() // those that have been hanging
	c.more(t, 300, "t0", "t2")
	if _, failed := c.seen(); sum(failed) > size {
		t.Errorf("ejected, hanging: %v failed", failed)
	}
	c.stop()
	ups[1].kill()

	over := make(chan struct{})
	slow := startRecorderAt(t, addr, func(c net.Conn, n int, request string) bool {
		for until := quick.Load() + 40; quick.Load() < until; { // the others answer 40 calls meanwhile
			select {
			case <-over:
				return false
			case <-time.After(time.Millisecond):
			}
		}
		return saysName("t1", 0)(c, n, request)
	})
	defer slow.kill()
	clock.Add(int64(10 * time.Minute))
	c = startCrowd(t, g, size, "test")
	c.more(t, 20, "t1")
	responded, failed := c.seen()
	close(over)
	c.stop()
	if sum(failed) > 0 || 3*responded["t1"] > responded["t0"] {
		t.Errorf("one is slow: %v failed, answered %v", failed, responded)
	}
	for name, want := range map[string]bool{"tollgate_proxy_target_calls_total": true, "tollgate_proxy_target_failures_total": true, "tollgate_proxy_target_ejections_total": true} {
		if got := g.metric(t, name, "test", addr) > 0; got != want {
			t.Errorf("%s counted nothing", name)
		}
	}
}

// TestTargetsDeployedUnderLoad deploys revisions with other targets under load:
// no call fails, and none is served by a target of another revision.
func TestTargetsDeployedUnderLoad(t *testing.T) {
	const revisions, clients = 40, 4
	var taken, served [revisions + 1]atomic.Int64
	var ups [3]*recorder
	for i := range ups {
		ups[i] = startRecorder(t, func(c net.Conn, n int, request string) bool {
			var revision int
			if _, err := fmt.Sscanf(request, "GET /r%d/", &revision); err == nil {
				served[revision].Add(1)
			}
			return says(ok200)(c, n, request)
		})
	}
	domain := func(revision int) *catalog.Domain {
		d := domainOf("test", "", "GET /**")
		d.Endpoints[0].Pattern = fmt.Sprintf("/{r%d}", revision) // so that the ID tells the revision
		d.Endpoints[0].Plugins.UsageQuota = oneLimit("")
		var urls []string
		for i := range revision%3 + 1 {
			urls = append(urls, fmt.Sprintf("%s/r%d", ups[(revision+i)%3].url(), revision))
		}
		d = withTargets(d, urls...)
		d.Plugins.HTTPProxy.Balance = []string{"", catalog.RoundRobin, catalog.Hash}[revision%3]
		if revision%2 == 0 {
			d.Plugins.HTTPProxy.HealthCheck = &catalog.HealthCheck{Path: "/check", IntervalSeconds: 1}
		}
		return d
	}
	g := startGateway(t, func(c *Config) {
		c.Quota = quotaFunc(func(_, endpoint string) (quota.Verdict, error) {
			var revision int
			if _, err := fmt.Sscanf(endpoint, "GET /{r%d}", &revision); err != nil {
				return quota.Verdict{}, err
			}
			taken[revision].Add(1)
			return quota.Verdict{Admitted: true}, nil
		})
	}, domain(0))
	var wg sync.WaitGroup
	var asked atomic.Int64
	stop := make(chan struct{})
	for range clients {
		c := dial(t, g.addr)
		wg.Go(func() {
			defer c.Close()
			for {
				select {
				case <-stop:
					return
				default:
				}
				c.send("GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n")
				if a := c.read(); a == nil || a.StatusCode != 200 {
					t.Errorf("failed: %+v", a)
					return
				}
				asked.Add(1)
			}
		})
	}
	for revision := 1; revision <= revisions && !t.Failed(); revision++ {
		before := asked.Load()
		g.deploy(t, uint64(revision)+1, domain(revision))
		eventually(t, "calls on this revision", func() bool { return t.Failed() || asked.Load() > before+2*clients })
	}
	close(stop)
	wg.Wait()
	for revision := range served {
		if a, b := taken[revision].Load(), served[revision].Load(); a != b {
			t.Errorf("revision %d: %d taken, %d served", revision, a, b)
		}
	}
	// A revision that cannot be served leaves nothing, and the last one's are the
	// only series.
	bad := withTargets(domainOf("test", "", "GET no-slash"), "http://127.0.0.1:1")
	if err := g.Publish([]Deployment{{bad, 1000}}); err == nil {
		t.Error("a bad revision was published")
	}
	labels := g.targetsOf(t, "tollgate_proxy_target_calls_total")
	var want []string
	for i := range revisions%3 + 1 {
		want = append(want, ups[(revisions+i)%3].Addr().String())
	}
	slices.Sort(want)
	if !slices.Equal(labels, want) {
		t.Errorf("series of the targets %q, want %q", labels, want)
	}
}

// targetsOf lists the targets that a metric has series of.
func (g *gateway) targetsOf(t *testing.T, name string) (labels []string) {
	families, err := g.reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				if f.GetName() == name && l.GetName() == labelTarget {
					labels = append(labels, l.GetValue())
				}
			}
		}
	}
	slices.Sort(labels)
	return labels
}
