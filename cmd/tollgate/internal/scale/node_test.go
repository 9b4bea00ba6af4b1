package scale

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/tollgate/tollgate/node/nodetest/program"
)

const connections = 256

// node is a one-node cluster in another process.
type node struct {
	*testing.B
	admin, proxy string
	process      procfs.Proc
	client       *http.Client
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func freeAddress() string {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	return l.Addr().String()
}

func startNode(b *testing.B, dataDir string) *node {
	n := &node{B: b, admin: freeAddress(), proxy: freeAddress()}
	n.client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: connections}}
	cmd := exec.CommandContext(b.Context(), program.Path(b), "node", "--id", "n1", "--bootstrap", "--data-dir", dataDir,
		"--admin", n.admin, "--listen", n.proxy, "--cluster", freeAddress())
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = cmd.Wait() })
	n.process = must(procfs.NewProc(cmd.Process.Pid))

	for began := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		_, err := n.send(http.MethodGet, n.admin+"/readyz", "", "")
		if err == nil {
			return n
		}
		if time.Since(began) > time.Minute {
			b.Fatal(err)
		}
	}
}

func (n *node) send(method, target, apiKey, body string) (string, error) {
	r := must(http.NewRequest(method, "http://"+target, strings.NewReader(body)))
	r.Header.Set("X-Api-Key", apiKey)
	response, err := n.client.Do(r)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s: %s", method, target, text)
	}
	return string(text), err
}

// call sends an admin request, such as "GET /v1/overview".
func (n *node) call(request, body string) string {
	method, path, _ := strings.Cut(request, " ")
	text, err := n.send(method, n.admin+path, "", body)
	if err != nil {
		n.Error(err)
	}
	return text
}

// request sends a request with a consumer's key, which equals its ID.
func (n *node) request(consumer string) {
	if _, err := n.send(http.MethodGet, n.proxy+"/chat/x", consumer, ""); err != nil {
		n.Log(err)
	}
}

// forEach calls do concurrently for the first consumers.
func forEach(consumers int, do func(id string)) {
	var next atomic.Int64
	var wg sync.WaitGroup
	for range connections {
		wg.Go(func() {
			for i := int(next.Add(1)); i <= consumers; i = int(next.Add(1)) {
				do(consumerID(i - 1))
			}
		})
	}
	wg.Wait()
}

// measure prints what a step costs the node, and the longest that a customer's request has to wait meanwhile.
func (n *node) measure(name string, step func()) {
	var done atomic.Bool
	var longest time.Duration
	var wg sync.WaitGroup
	wg.Go(func() {
		for !done.Load() {
			began := time.Now()
			n.request(prober)
			longest = max(longest, time.Since(began))
			time.Sleep(20 * time.Millisecond)
		}
	})

	cpu := must(n.process.Stat()).CPUTime()
	began := time.Now()
	step()
	took := time.Since(began)
	cpu = must(n.process.Stat()).CPUTime() - cpu
	done.Store(true)
	wg.Wait()

	fmt.Printf("%-28s %7.3f s, CPU %6.2f s, longest request %4d ms, peak memory %4d MB\n",
		name, took.Seconds(), cpu, longest.Milliseconds(), must(n.process.NewStatus()).VmHWM/1e6)
}

func (n *node) measureCall(name, request string) { n.measure(name, func() { n.call(request, "") }) }
