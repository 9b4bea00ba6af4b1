package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	runner "github.com/tollgate/tollgate/node/nodetest/process"
	"github.com/tollgate/tollgate/node/nodetest/program"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// timeout is how long a test waits for a state before it fails.
const timeout = 3 * time.Minute

// process is a real node with a fixed command line and data directory.
type process struct {
	t                        *testing.T
	id, listen, admin, peers string
	args, env                []string
	binary                   string
	log                      string // the log file's path

	run *runner.Process // the latest run
}

func (p *process) start() {
	p.t.Helper()
	var err error
	if p.run, err = runner.Start(runner.Command{Name: p.id, Path: p.binary, Args: p.args, Env: p.env, Log: p.log}); err != nil {
		p.t.Fatal(err)
	}
}

func (p *process) signal(sig syscall.Signal) { p.run.Signal(sig) }

// wait waits for the process to exit and returns its status.
func (p *process) wait() int {
	p.t.Helper()
	select {
	case <-p.run.Done():
	case <-time.After(timeout):
		p.t.Fatalf("%s still runs after %v", p.id, timeout)
	}
	return p.run.State().ExitCode()
}

// api returns a client for its admin API.
func (p *process) api(client *http.Client) *api.Client {
	return &api.Client{URL: "http://" + p.admin, HTTP: client}
}

// kill sends SIGKILL.
func (p *process) kill() {
	p.t.Helper()
	p.run.Kill()
}

// ready returns an error unless /readyz succeeds.
func (p *process) ready() error {
	return p.api(patient).CheckReady(p.t.Context())
}

// fetched is a response.
type fetched struct {
	status int
	header http.Header
	body   string
}

// patient is a client with a long timeout.
var patient = &http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}}

func fetch(client *http.Client, method, addr, path, body string) (fetched, error) {
	req, err := http.NewRequest(method, "http://"+addr+path, strings.NewReader(body))
	if err != nil {
		return fetched{}, err
	}
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	resp, err := client.Do(req)
	if err != nil {
		return fetched{}, err
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	return fetched{resp.StatusCode, resp.Header, string(raw)}, err
}

// processes is a three-node cluster.
type processes struct {
	t   *testing.T
	all []*process
}

// run3 starts three nodes.
func run3(t *testing.T) *processes {
	t.Helper()
	return runIn(t, t.TempDir(), program.Path(t))
}

// runIn starts three nodes with their data in dir.
func runIn(t *testing.T, dir, binary string, env ...string) *processes {
	t.Helper()
	c := &processes{t: t}
	for i := range 3 {
		p := &process{t: t, id: fmt.Sprintf("n%d", i+1), listen: nodetest.FreeAddr(t), admin: nodetest.FreeAddr(t), peers: nodetest.FreeAddr(t), binary: binary}
		p.env = env
		p.log = filepath.Join(dir, p.id+".log")
		p.args = []string{"node", "--id", p.id, "--data-dir", filepath.Join(dir, p.id),
			"--listen", p.listen, "--admin", p.admin, "--cluster", p.peers, "--disk-timeout", "1m", "--quota-wait", "20s"} // they share one busy machine
		if i == 0 {
			p.args = append(p.args, "--bootstrap", "--founding-wait", "10ms")
		} else {
			p.args = append(p.args, "--join", "http://"+c.all[0].admin)
		}
		c.all = append(c.all, p)
		p.start()
	}
	t.Cleanup(func() {
		for _, p := range c.all {
			p.run.Kill() // also works on a paused process
			if log, err := os.ReadFile(p.log); t.Failed() && err == nil {
				t.Logf("the end of %s's log:\n%s", p.id, log[max(0, len(log)-4000):])
			}
		}
	})
	c.settle(c.all...)
	return c
}

// settle waits until the given nodes are ready and all three are voters.
func (c *processes) settle(nodes ...*process) {
	c.t.Helper()
	for _, p := range nodes {
		poll.Until(c.t, p.id+" is ready", p.ready)
		poll.Until(c.t, p.id+" shows three voters", func() error {
			voters := 0
			for _, m := range c.status(p).Members {
				if m.Voter {
					voters++
				}
			}
			return poll.Equal(voters, 3)
		})
	}
}

// status returns a node's view of the cluster, or the zero value if it doesn't respond.
func (c *processes) status(p *process) api.ClusterStatus {
	st, _ := p.api(patient).Cluster(c.t.Context())
	return st
}

// leader returns the leader that all running nodes agree on.
func (c *processes) leader(running ...*process) (leader *process, others []*process) {
	c.t.Helper()
	poll.Until(c.t, "one leader that all know", func() error {
		leader, others = nil, nil
		first := c.status(running[0]).Leader
		for _, p := range running {
			if c.status(p).Leader != first {
				return poll.Got(first)
			}
			if p.id == first {
				leader = p
			} else {
				others = append(others, p)
			}
		}
		return poll.That(leader != nil, leader)
	})
	return leader, others
}

// deploy deploys an API with one mock endpoint and waits until all nodes serve it.
func (c *processes) deploy(key string, limit int) {
	c.t.Helper()
	doc := fmt.Sprintf(`{"swagger":"2.0","info":{"title":%q,"version":"1"},"basePath":"/%s","schemes":["http"],
		"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"headers":{},"body":"ok"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},
			"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":%d,"resetTimeSeconds":3600}]}}}}`, key, key, limit)
	c.publish(doc)
	for _, p := range c.all {
		poll.Until(c.t, p.id+" serves "+key, func() error {
			r, err := fetch(patient, "GET", p.listen, "/"+key+"/none", "") // uses no quota
			return poll.That(err == nil && strings.Contains(r.body, "40401"), err, r)
		})
	}
}

// publish deploys a spec, retrying in case leadership moves on a busy machine.
func (c *processes) publish(document string) {
	c.t.Helper()
	poll.Until(c.t, "a document is live", func() error {
		_, err := c.all[0].api(patient).Deploy(c.t.Context(), []byte(document))
		if err != nil && api.StatusOf(err) != http.StatusServiceUnavailable {
			c.t.Fatalf("deploying %s: %v", document, err)
		}
		return err
	})
}

// domains returns p's list of APIs.
func (c *processes) domains(p *process) (list string) {
	c.t.Helper()
	poll.Until(c.t, p.id+" lists the APIs", func() error {
		r, err := fetch(patient, "GET", p.admin, "/v1/domains", "")
		list = r.body
		return poll.That(err == nil && r.status == http.StatusOK, err, r)
	})
	return list
}

// used returns the usage of an API's only limit, according to p.
func (c *processes) used(p *process, key string) int {
	c.t.Helper()
	var limits []api.Condition
	poll.Until(c.t, p.id+" reads the quota out", func() error {
		var err error
		limits, err = p.api(patient).Quota(c.t.Context(), key)
		return poll.That(err == nil && len(limits) == 1, err, limits)
	})
	return int(limits[0].Used)
}

// ruling is a request's outcome.
type ruling int

const (
	admitted ruling = iota
	rejected
	undecided // 50300 or 50301
	lost      // no response
)

// take sends one request.
func (p *process) take(client *http.Client, key string) ruling {
	r, err := fetch(client, "GET", p.listen, "/"+key+"/x", "")
	switch {
	case err != nil:
		return lost
	case r.status == 200:
		return admitted
	case r.status == 403 && strings.Contains(r.body, `"resultCode":20004`) && r.header.Get("Retry-After") != "":
		return rejected
	case r.status == 503 && (strings.Contains(r.body, "50300") || strings.Contains(r.body, "50301")):
		return undecided
	}
	p.t.Errorf("%s returns %d %s", p.id, r.status, r.body)
	return lost
}

// spend sends n sequential requests across all nodes, all of which must be admitted.
func (c *processes) spend(key string, n int) {
	c.t.Helper()
	for i := range n {
		if p := c.all[i%3]; p.take(patient, key) != admitted {
			c.t.Fatalf("request %d of %d, at %s, is not admitted", i+1, n, p.id)
		}
	}
}

// drain sends requests until every node returns 20004, and returns the number admitted. None may be admitted
// after the first 20004.
func (c *processes) drain(key string) int {
	c.t.Helper()
	n, over := 0, false
	for {
		rejections := 0
		for _, p := range c.all {
			switch p.take(patient, key) {
			case admitted:
				n++
				if over {
					c.t.Errorf("%s admits a request after another node returned 20004", p.id)
				}
			case rejected:
				over = true
				rejections++
			default:
				c.t.Fatalf("%s does not decide a request", p.id)
			}
		}
		if rejections == len(c.all) {
			return n
		}
	}
}

// tally counts a load's outcomes.
type tally struct {
	admitted, rejected, undecided, lost, late atomic.Int64
	exhausted                                 atomic.Bool
}

// load runs clients against each node until they get 20004 or quit is closed. A client stops if its node
// doesn't respond.
func (c *processes) load(key string, perNode int, nodes []*process, quit <-chan struct{}) (*tally, *sync.WaitGroup) {
	got, wg := &tally{}, &sync.WaitGroup{}
	for _, p := range nodes {
		for range perNode {
			wg.Go(func() {
				client := &http.Client{Timeout: timeout, Transport: &http.Transport{}}
				defer client.CloseIdleConnections()
				for {
					select {
					case <-quit:
						return
					default:
					}
					after := got.exhausted.Load()
					switch p.take(client, key) {
					case admitted:
						got.admitted.Add(1)
						if after {
							got.late.Add(1)
						}
					case rejected:
						got.rejected.Add(1)
						got.exhausted.Store(true)
						return
					case undecided:
						got.undecided.Add(1)
					case lost:
						got.lost.Add(1)
						return
					}
				}
			})
		}
	}
	return got, wg
}
