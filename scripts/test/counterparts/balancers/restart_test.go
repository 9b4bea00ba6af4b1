package balancers

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/needs"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

var restarts = flag.Int("restarts", 1, "rolling restarts of all nodes")

// shop is an API without a backend, and with a quota that is never exhausted.
const shop = `{"swagger":"2.0","info":{"title":"shop","version":"1"},"basePath":"/shop","schemes":["http"],
	"paths":{"/items":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"an item"}}}},
		"post":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"an item"}}}}}},
	"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},
		"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":100000000,"resetTimeSeconds":3600}]}}}}`

// balancer is a program in front of the nodes.
type balancer struct {
	program, config string
	// port is the client-facing port in the configuration.
	port string
	// node returns a node's name in the configuration.
	node func(n *nodetest.Node) string
	args func(config string) []string
}

var balancers = []balancer{
	{
		program: "nginx", config: "nginx.conf", port: "listen 80;",
		node: func(n *nodetest.Node) string { return n.ProxyAddr() },
		args: func(config string) []string {
			return []string{"-c", config, "-e", "stderr", "-g", "daemon off; pid " + config + ".pid;"}
		},
	},
	{
		program: "haproxy", config: "haproxy.cfg", port: "bind :80\n",
		node: func(n *nodetest.Node) string {
			_, admin, _ := net.SplitHostPort(n.AdminAddr())
			return n.ProxyAddr() + " port " + admin
		},
		args: func(config string) []string { return []string{"-f", config} },
	},
}

// TestRollingRestart checks that no request is lost during a rolling restart with each configuration in
// scripts/balancers.
func TestRollingRestart(t *testing.T) {
	for _, b := range balancers {
		t.Run(b.program, func(t *testing.T) {
			b.program = needs.Tool(t, b.program)
			key := pki.NewKey()
			c := nodetest.Start(t, 3, func(cfg *nodetest.Config) { cfg.ClusterKey = key })
			c.Deploy(shop)
			url := "http://" + b.start(t, c, key) + "/shop/items"
			poll.Until(t, b.program+" responds", func() error { return call(http.DefaultClient, "GET", url) })

			var calls atomic.Int64
			var load sync.WaitGroup
			ctx, cancel := context.WithCancel(t.Context())
			for i := range 4 {
				method := []string{"GET", "POST"}[i%2]
				load.Go(func() {
					client := &http.Client{Timeout: nodetest.Timeout, Transport: &http.Transport{}}
					defer client.CloseIdleConnections()
					for ctx.Err() == nil {
						if err := call(client, method, url); err != nil {
							t.Errorf("%s %d: %v", method, calls.Load(), err)
						}
						calls.Add(1)
						time.Sleep(5 * time.Millisecond) // client think time
					}
				})
			}
			for range *restarts {
				for _, n := range c.Nodes {
					n.Stop()
					n.Start()
					n.WaitReady()
				}
			}
			cancel()
			load.Wait()
			t.Logf("%d requests", calls.Load())
		})
	}
}

// start runs the balancer with its configuration in front of a cluster, and returns its address.
func (b balancer) start(t *testing.T, c *nodetest.Cluster, key string) string {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join("../../../balancers", b.config))
	if err != nil {
		t.Fatal(err)
	}
	dir, addr := t.TempDir(), nodetest.FreeAddr(t)
	authority, err := pki.Derive(key)
	if err != nil {
		t.Fatal(err)
	}
	ca := filepath.Join(dir, "tollgate.pem")
	if err := os.WriteFile(ca, authority.CertificatePEM(), 0o644); err != nil {
		t.Fatal(err)
	}
	config := string(raw)
	replace := func(old, new string) {
		if !strings.Contains(config, old) {
			t.Fatalf("%s lacks %q", b.config, old)
		}
		config = strings.ReplaceAll(config, old, new)
	}
	for i, n := range c.Nodes {
		replace(fmt.Sprintf("10.0.0.%d:8001", i+1), b.node(n))
	}
	replace(b.port, strings.NewReplacer(":80", addr, "80", addr).Replace(b.port))
	config = strings.ReplaceAll(config, "/etc/haproxy/tollgate.pem", ca)
	file := filepath.Join(dir, b.config)
	if err := os.WriteFile(file, []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	command := exec.Command(b.program, b.args(file)...)
	command.Stdout, command.Stderr = &log, &log
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = command.Process.Signal(os.Interrupt) // both exit immediately
		_ = command.Wait()
		if t.Failed() {
			t.Logf("%s:\n%s", b.program, log.String())
		}
	})
	return addr
}

// call sends a request that must succeed.
func call(client *http.Client, method, url string) error {
	req, err := http.NewRequest(method, url, nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && (resp.StatusCode != http.StatusOK || string(body) != "an item") {
		err = fmt.Errorf("%s %s", resp.Status, body)
	}
	return err
}
