package node_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// BenchmarkRaftCommit commits entries sequentially on three nodes, which is a lower bound for any decision made
// through the log.
func BenchmarkRaftCommit(b *testing.B) {
	c := nodetest.Start(b, 3)
	leader := c.Leader().Store()
	var took []time.Duration
	for b.Loop() {
		begin := time.Now()
		if _, err := leader.Apply(context.Background(), store.Command{Kind: store.KindBatches}); err != nil {
			leader = c.Leader().Store() // a busy machine may change the leader
			continue
		}
		took = append(took, time.Since(begin))
	}
	reportPercentiles(b, took)
}

// BenchmarkStrict decides requests through the log on three nodes, without HTTP, for various numbers of
// callers.
func BenchmarkStrict(b *testing.B) { benchmarkStrict(b, store.BoltDB) }

// BenchmarkStrictWAL does the same with the other --log-store.
func BenchmarkStrictWAL(b *testing.B) { benchmarkStrict(b, store.WAL) }

func benchmarkStrict(b *testing.B, engine store.Engine) {
	for _, callers := range []int{1, 16, 64, 256} {
		b.Run(fmt.Sprintf("callers=%d", callers), func(b *testing.B) {
			// Each share is too small for a lease.
			c := nodetest.Start(b, 3, func(cfg *nodetest.Config) {
				cfg.MinLease, cfg.LogStore = quota.MaxMinLease, string(engine)
			})
			c.Deploy(e2e.QuotaSpec([][2]int{{5_000_000, 3600}}, [][2]int{{5_000_000, 3600}}))
			each := make([][]time.Duration, callers)
			next := make(chan struct{}, callers)
			var wg sync.WaitGroup
			for i := range callers {
				cl := c.Nodes[i%3].Cluster()
				wg.Go(func() {
					for range next {
						begin := time.Now()
						if v, err := cl.Take(&quota.Request{Owner: "d", Endpoint: e2e.QuotaEndpoint}); err != nil || !v.Admitted {
							b.Errorf("%+v, %v", v, err)
						}
						each[i] = append(each[i], time.Since(begin))
					}
				})
			}
			b.ResetTimer()
			for range b.N {
				next <- struct{}{}
			}
			close(next)
			wg.Wait()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "decisions/s")
			reportPercentiles(b, slices.Concat(each...))
		})
	}
}

// BenchmarkLogEntries counts log entries at various request rates, in the middle of a one-hour window. The
// entry rate should depend on the number of leases, not on the request rate.
func BenchmarkLogEntries(b *testing.B) {
	for _, rate := range []int{1000, 10_000, 100_000} { // requests per second
		b.Run(fmt.Sprintf("rate=%d", rate), func(b *testing.B) {
			c := nodetest.Start(b, 3)
			c.Deploy(e2e.QuotaSpec([][2]int{{1_000_000_000, 3600}}, [][2]int{{1_000_000_000, 3600}}))
			offer(b, c, rate, rate) // one second of warm-up, until leases reach full size
			before := c.Nodes[0].Store().Applied()
			b.ResetTimer()
			offer(b, c, rate, b.N)
			b.ReportMetric(float64(c.Nodes[0].Store().Applied()-before)/b.Elapsed().Seconds(), "entries/s")
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "calls/s")
		})
	}
}

// offer sends n requests at the given rate per second across all nodes. A caller that falls behind catches up.
func offer(b *testing.B, c *nodetest.Cluster, rate, n int) {
	var wg sync.WaitGroup
	begin := time.Now()
	for i, nd := range c.Nodes {
		wg.Go(func() {
			for k := i; k < n; k += len(c.Nodes) {
				due := begin.Add(time.Duration(k) * time.Second / time.Duration(rate))
				if early := time.Until(due); early > time.Millisecond {
					time.Sleep(early)
				}
				if v, err := nd.Cluster().Take(&quota.Request{Owner: "d", Endpoint: e2e.QuotaEndpoint}); err != nil || !v.Admitted {
					b.Errorf("%+v, %v", v, err)
				}
			}
		})
	}
	wg.Wait()
}

func reportPercentiles(b *testing.B, took []time.Duration) {
	b.ReportMetric(percentile(took, 0.5), "p50-ms")
	b.ReportMetric(percentile(took, 0.99), "p99-ms")
}

// percentile returns a percentile in ms. It sorts took.
func percentile(took []time.Duration, p float64) float64 {
	slices.Sort(took)
	return took[int(p*float64(len(took)-1))].Seconds() * 1000
}

// BenchmarkHTTP proxies to a backend through three nodes over 32 connections. It runs with no quota, with API
// and endpoint quotas of a million per hour, and with an always-exhausted quota of 10,000 per second. The load
// generator, nodes and backend share this machine's cores.
func BenchmarkHTTP(b *testing.B) {
	server := jsonBackend(b)
	for _, c := range []struct {
		name             string
		domain, endpoint [][2]int
	}{
		{"bare", nil, nil},
		{"quota=1000000per3600s", [][2]int{{1_000_000, 3600}}, [][2]int{{1_000_000, 3600}}},
		{"quota=10000per1s", [][2]int{{10_000, 1}}, nil},
	} {
		b.Run(c.name, func(b *testing.B) {
			cl := nodetest.Start(b, 3)
			doc := strings.Replace(e2e.QuotaSpec(c.domain, c.endpoint), "http://127.0.0.1:1", server, 1)
			doc = strings.Replace(doc, `"MOCK":{"statusCode":200,"headers":{},"body":"ok"}`, "", 1)
			doc = strings.Replace(doc, `{"plugins":{,`, `{"plugins":{`, 1)
			cl.Deploy(doc)
			for _, n := range cl.Nodes {
				n.WaitReady()
			}
			b.ResetTimer()
			took, refused := hammer(b, cl)
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "calls/s")
			b.ReportMetric(float64(refused)/b.Elapsed().Seconds(), "refused/s")
			reportPercentiles(b, took)
		})
	}
}

// jsonBackend starts a backend that responds with JSON.
func jsonBackend(b *testing.B) string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	s := &fasthttp.Server{Handler: func(ctx *fasthttp.RequestCtx) { ctx.SetBodyString(`{"ok":true}`) }}
	go func() { _ = s.Serve(ln) }()
	b.Cleanup(func() { _ = s.Shutdown() })
	return fmt.Sprintf("http://%s", ln.Addr())
}

// hammer sends b.N requests over 32 connections across all nodes.
func hammer(b *testing.B, c *nodetest.Cluster) (took []time.Duration, refused int) {
	const connections = 32
	each := make([][]time.Duration, connections)
	refusals := make([]int, connections)
	next := make(chan struct{}, connections)
	var wg sync.WaitGroup
	for i := range connections {
		client := &fasthttp.HostClient{Addr: c.Nodes[i%len(c.Nodes)].ProxyAddr()}
		wg.Go(func() {
			req, resp := fasthttp.AcquireRequest(), fasthttp.AcquireResponse()
			req.SetRequestURI("http://gateway/d/x/1")
			for range next {
				begin := time.Now()
				if err := client.Do(req, resp); err != nil {
					b.Error(err)
				}
				each[i] = append(each[i], time.Since(begin))
				switch resp.StatusCode() {
				case 200:
				case 403:
					refusals[i]++
				default:
					b.Errorf("%d %s", resp.StatusCode(), resp.Body())
				}
			}
		})
	}
	for range b.N {
		next <- struct{}{}
	}
	close(next)
	wg.Wait()
	for _, n := range refusals {
		refused += n
	}
	return slices.Concat(each...), refused
}

const (
	manyDomains = 3000
	manyCallers = 1_000_000
)

// numbered is a caller identified by a number.
type numbered [8]byte

func (n *numbered) CallerBy(quota.By) []byte  { return n[:] }
func (*numbered) CallerPlan(string) string    { return "" }
func callerNumber(i uint64) (caller numbered) { binary.BigEndian.PutUint64(caller[:], i); return }

// BenchmarkBackup backs up three nodes with 3,000 APIs and a million callers under full load, and restores the
// result into a new cluster. It reports the p99 decision latency before and during the backup.
func BenchmarkBackup(b *testing.B) {
	c := nodetest.Start(b, 3)
	c.Raised()
	document := strings.Replace(e2e.QuotaSpec([][2]int{{1_000_000_000, 3600}}, nil), `"resetTimeSeconds":3600`, `"resetTimeSeconds":3600,"by":"ip","maxCallers":1000000`, 1)
	c.Deploy(document)
	for i := range manyDomains - 1 {
		key := fmt.Sprintf("other-%d", i)
		put := catalog.Put(config.Draft{Key: key, Document: []byte(strings.Replace(document, `"/d"`, `"/`+key+`"`, 1)),
			Limits: []quota.Limit{{Max: 1_000_000, ResetSeconds: 3600}}}, true)
		if _, err := c.Leader().Cluster().Apply(b.Context(), store.Command{Kind: store.KindCatalog, Catalog: &put}); err != nil {
			b.Fatal(err)
		}
	}
	var next atomic.Uint64
	callers(256, func(w int) bool {
		i := next.Add(1)
		if i > manyCallers {
			return false
		}
		caller := callerNumber(i)
		if v, err := c.Nodes[w%3].Cluster().Take(&quota.Request{Owner: "d", Endpoint: e2e.QuotaEndpoint, Caller: &caller}); err != nil || !v.Admitted {
			b.Errorf("%+v, %v", v, err)
		}
		return true
	})
	var file bytes.Buffer
	for range b.N {
		file.Reset()
		before := underLoad(b, c, func() { time.Sleep(3 * time.Second) }) // the duration of the baseline load
		b.ReportMetric(before, "p99-before-ms")
		begin := time.Now()
		during := underLoad(b, c, func() {
			if _, err := c.Nodes[1].Store().Backup(&file, "bench", time.Now()); err != nil {
				b.Error(err)
			}
		})
		b.ReportMetric(during, "p99-during-ms")
		b.ReportMetric(time.Since(begin).Seconds(), "backup-s")
		b.ReportMetric(float64(file.Len())/1e6, "MB")
		restored(b, file.Bytes())
	}
}

// callers runs n goroutines that call do until it returns false.
func callers(n int, do func(worker int) bool) {
	var wg sync.WaitGroup
	for w := range n {
		wg.Go(func() {
			for do(w) {
			}
		})
	}
	wg.Wait()
}

// underLoad sends requests from existing callers while do runs, and returns their p99 in ms.
func underLoad(b *testing.B, c *nodetest.Cluster, do func()) float64 {
	var over atomic.Bool
	const workers = 16
	var took [workers][]time.Duration
	var wg sync.WaitGroup
	wg.Go(func() {
		callers(workers, func(w int) bool {
			caller := callerNumber(uint64(1 + len(took[w])%1000))
			begin := time.Now()
			if v, err := c.Nodes[w%3].Cluster().Take(&quota.Request{Owner: "d", Endpoint: e2e.QuotaEndpoint, Caller: &caller}); err != nil || !v.Admitted {
				b.Errorf("%+v, %v", v, err)
			}
			took[w] = append(took[w], time.Since(begin))
			return !over.Load()
		})
	})
	do()
	over.Store(true)
	wg.Wait()
	var all []time.Duration
	for _, t := range took {
		all = append(all, t...)
	}
	return percentile(all, 0.99)
}

// restored restores a backup into a new cluster, and checks the content.
func restored(b *testing.B, file []byte) {
	back, err := store.ReadBackup(file)
	if err != nil {
		b.Fatal(err)
	}
	c := nodetest.Start(b, 1)
	c.Raised()
	begin := time.Now()
	if _, err := c.Nodes[0].Cluster().Restore(b.Context(), back, catalog.Origin{Name: "bench"}); err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(time.Since(begin).Seconds(), "restore-s")
	if readings := c.Nodes[0].Store().Readings("d", 0); len(readings) != 1 || readings[0].Callers != manyCallers {
		b.Errorf("restored: %+v", readings)
	}
}
