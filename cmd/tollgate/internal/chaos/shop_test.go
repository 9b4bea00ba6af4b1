//go:build linux

package chaos

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest/program"
)

// shop is a three-node cluster that sells the API "chat" as the prepaid product "llm", and that API's backend.
type shop struct {
	t         *testing.T
	c         *cluster
	customers sync.Map // by ID
}

// customer is a consumer of the shop.
type customer struct {
	id, key string
	http    *http.Client
	// forwarded is the cost of the requests that the backend has received, and held counts those that it never answers.
	forwarded, held atomic.Uint64

	mu sync.Mutex
	// lastServed is when a request last succeeded, and longest is the longest time between two of them.
	lastServed time.Time
	longest    time.Duration
}

// openShop starts a shop with some further settings of the API, and the product's limits.
func openShop(t *testing.T, settings string, limits ...string) *shop {
	if testing.Short() {
		t.Skip("long: make check runs it")
	}
	return openShopWith(t, program.Path(t), settings, limits...)
}

// openShopWith is like openShop, for another build of this checkout.
func openShopWith(t *testing.T, binary, settings string, limits ...string) *shop {
	t.Parallel() // most of the time is spent waiting
	net, err := newWires(3)
	if err != nil {
		t.Fatal(err)
	}
	s := &shop{t: t, c: layOutCluster(t, binary, net, 3)}
	s.c.current = binary
	s.c.startAll()

	backend := httptest.NewServer(http.HandlerFunc(s.serve))
	t.Cleanup(func() {
		backend.CloseClientConnections()
		backend.Close()
	})
	config := fmt.Sprintf("apis:\n  chat:\n    backend: %s\n    auth: apiKey\n    %s\nproducts:\n  llm:\n    apis: chat\n    prepaid: true\n", backend.URL, settings)
	if len(limits) > 0 {
		config += "    limits: [" + strings.Join(limits, ", ") + "]\n"
	}
	file := filepath.Join(s.c.dir, "llm.yaml")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	s.run("apply", "-f", file)
	return s
}

// serve reports the cost that a request asks for, or never responds if it asks for none.
func (s *shop) serve(w http.ResponseWriter, r *http.Request) {
	found, _ := s.customers.Load(r.URL.Query().Get("customer"))
	c := found.(*customer)
	units, err := strconv.ParseUint(r.URL.Query().Get("units"), 10, 64)
	if err != nil {
		c.held.Add(1)
		<-r.Context().Done()
		return
	}
	c.forwarded.Add(units)
	time.Sleep(time.Duration(units) * time.Millisecond)
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprintf(w, `{"used": %d}`, units)
}

// run runs a command until it succeeds, which it may not while the feature level is still being raised, and returns its
// output.
func (s *shop) run(args ...string) string {
	s.t.Helper()
	return s.runOn(s.c.nodes[0], args...)
}

// runOn is like run, for the given node.
func (s *shop) runOn(via *node, args ...string) string {
	s.t.Helper()
	var out []byte
	err := s.c.await("tollgate "+args[0]+" succeeds", 30*time.Second, func() (err error) {
		var problems strings.Builder
		cmd := exec.Command(s.c.binary, args...)
		cmd.Env, cmd.Stderr = append(os.Environ(), "TOLLGATE_ADMIN_URL="+s.c.admin.url(via.at.admin)), &problems
		if out, err = cmd.Output(); err != nil {
			return fmt.Errorf("%w: %s", err, &problems)
		}
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return strings.TrimSpace(string(out))
}

// customer adds a consumer with a balance, and waits until every node knows it.
func (s *shop) customer(id string, balance uint64) *customer {
	c := &customer{id: id, http: &http.Client{Timeout: patient, Transport: &http.Transport{MaxIdleConnsPerHost: 16}}}
	s.t.Cleanup(c.http.CloseIdleConnections)
	s.customers.Store(id, c)
	s.run("consumers", "put", "llm", id)
	c.key = s.run("keys", "add", "llm", id)
	s.run("balance", "add", "llm", id, fmt.Sprint(balance), "--id", "first")
	for _, n := range s.c.nodes {
		s.wantBalance(c, n, "is topped up", func(b api.Balance) bool { return b.Added == balance })
	}
	return c
}

func (s *shop) follower() *node {
	s.heal()
	return s.c.nodes[(cmp.Or(s.c.leader(), s.c.nodes[0]).i+1)%len(s.c.nodes)]
}

func (s *shop) heal() {
	s.t.Helper()
	if err := s.c.healed(healTimeout); err != nil {
		s.t.Fatal(err)
	}
}

// hold sends a node some requests that the backend never answers, and returns once it has received one of them. The result
// waits until they have failed.
func (s *shop) hold(c *customer, n *node, requests int) (wait func()) {
	s.t.Helper()
	var wg sync.WaitGroup
	for range requests {
		wg.Go(func() { c.get(n, "") })
	}
	err := s.c.await("the backend has a request", healTimeout, func() error {
		if c.held.Load() == 0 {
			return io.ErrNoProgress
		}
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return wg.Wait
}

// awaitQueue waits until some requests are waiting for the API's concurrency limit.
func (s *shop) awaitQueue(via *node, requests int) {
	s.t.Helper()
	err := s.c.await("the requests are queued", healTimeout, func() error {
		var q api.Quota
		err := s.c.admin.of(via).Call(s.t.Context(), http.MethodGet, api.QuotaPath("chat"), nil, &q)
		if err == nil && (len(q.InFlight) == 0 || q.InFlight[0].Waiting < requests) {
			return fmt.Errorf("the limit has %+v", q.InFlight)
		}
		return err
	})
	if err != nil {
		s.t.Fatal(err)
	}
}

// wantBalance waits until a customer's balance satisfies a condition, and returns it.
func (s *shop) wantBalance(c *customer, via *node, what string, holds func(api.Balance) bool) (b api.Balance) {
	s.t.Helper()
	err := s.c.await("the balance of "+c.id+" "+what, 30*time.Second, func() (err error) {
		b, err = s.c.admin.of(via).Balance(s.t.Context(), "llm", c.id)
		if err == nil && !holds(b) {
			return fmt.Errorf("%d units were forwarded, and it is %+v", c.forwarded.Load(), b)
		}
		return err
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return b
}

// buy sends a request with the given cost, and returns its status, or 0 if there was no response.
func (c *customer) buy(n *node, units uint64) int {
	status := c.get(n, fmt.Sprint("&units=", units))
	if status == http.StatusOK {
		c.mu.Lock()
		defer c.mu.Unlock()
		now := time.Now()
		c.longest, c.lastServed = max(c.longest, now.Sub(cmp.Or(c.lastServed, now))), now
	}
	return status
}

// longestWait returns the longest time for which none of the customer's requests succeeded, up to now.
func (c *customer) longestWait() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return max(c.longest, time.Since(c.lastServed))
}

func (c *customer) get(n *node, query string) int {
	request, _ := http.NewRequest(http.MethodPost, "http://"+n.at.listen+"/chat/x?customer="+c.id+query, nil)
	request.Header.Set("X-Api-Key", c.key)
	response, err := c.http.Do(request)
	if err != nil {
		return 0
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, response.Body)
	return response.StatusCode
}
