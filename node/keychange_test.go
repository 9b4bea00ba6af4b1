package node_test

import (
	"crypto/tls"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest"
)

// inService has the nodes that a load balancer would use. A node that is out of service is locked
// for writing.
type inService map[string]*sync.RWMutex

// TestKeyChange: the cluster key changes node by node: first to the new key with the old one, then
// to the new one alone. Clients notice nothing. Quotas, which need the other nodes, still work, and
// so does the ordered certificate, which is encrypted.
func TestKeyChange(t *testing.T) {
	t.Parallel()
	ca := newTestCA(t)
	c := nodetest.Start(t, 3, ordering, func(cfg *nodetest.Config) { cfg.QuotaWait = time.Minute })
	c.Raised()
	cert, key := ca.pair("ordered", "a.test")
	order(t, c.Nodes[0], cert, key, "a.test")
	c.Deploy(strings.Replace(swagger("d", "D", "", `"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1000000,"resetTimeSeconds":3600}]}`),
		`"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY"`, `"x-toastcloud-apigw":{"publicUrls":["https://a.test"],"plugins":{"HTTP_PROXY"`, 1))

	nodes := inService{}
	for _, n := range c.Nodes {
		nodes[n.ProxyAddr()] = &sync.RWMutex{}
	}
	client := &http.Client{Timeout: nodetest.Timeout, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{ServerName: "a.test", RootCAs: ca.pool}}}
	var calls atomic.Uint64
	var load sync.WaitGroup
	done := make(chan struct{})
	for addr, here := range nodes {
		load.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				here.RLock()
				req, err := http.NewRequest("GET", "https://"+addr+"/x", nil)
				if err == nil {
					req.Host = "a.test"
					var r reply
					if r, err = send(client, req); err == nil && r.status != 200 {
						t.Errorf("a call is answered %v", r)
					}
				}
				here.RUnlock()
				if err != nil {
					t.Error(err)
				}
				calls.Add(1)
			}
		})
	}
	next := strings.Repeat("n", 40)
	for _, keys := range []string{next + "\n" + secret, next} {
		for _, n := range c.Nodes {
			here := nodes[n.ProxyAddr()]
			before := calls.Load()
			here.Lock()
			n.Stop()
			n.Config().ClusterKey = keys
			n.Start()
			n.WaitReady()
			here.Unlock()
			nodetest.Eventually(t, "clients have called", func() bool { return calls.Load() > before+20 || t.Failed() })
		}
	}
	close(done)
	load.Wait()
	if used := c.Leader().Store().Readings("d", time.Now().UnixMilli()); len(used) != 1 || used[0].Used+used[0].Leased < calls.Load() {
		t.Errorf("%d calls were admitted, counted are %+v", calls.Load(), used)
	}
	c.Digest()
}
