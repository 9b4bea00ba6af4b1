//go:build unix

package node_test

import (
	"fmt"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/node/nodetest"
)

// BenchmarkNativeCost compares the CPU time of a proxied request through a native API, which sends RateLimit
// headers, with the same limit in TOAST documents without and with those headers. Each iteration runs all three in
// rotating order, and the result is the median of their ratios. The times include the client and the backend,
// which share the process. Run it with -benchtime 100x or more.
func BenchmarkNativeCost(b *testing.B) {
	const connections, each = 16, 200
	backend, c := jsonBackend(b), nodetest.Start(b, 3)
	c.Raised()
	for name, headers := range map[string]bool{"off": false, "hdr": true} {
		c.Deploy(fmt.Sprintf(`{"swagger":"2.0","info":{"title":"T","version":"1"},"basePath":"/%s","paths":{"/**":{"get":{}}},
			"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q},"USAGE_QUOTA":{"headers":%t,
			"usageQuotaBeans":[{"maxUsageQuota":1000000000,"resetTimeSeconds":3600}]}}}}`, name, backend, headers))
	}
	c.Deploy(fmt.Sprintf(`{"apis":{"new":{"backend":%q,"limits":"1000000000/h"}}}`, backend))
	client := &fasthttp.Client{}
	defer client.CloseIdleConnections()
	run := func(name string) float64 {
		before := cpuTime(b)
		var wg sync.WaitGroup
		for i := range connections {
			wg.Go(func() {
				var req fasthttp.Request
				var resp fasthttp.Response
				req.SetRequestURI("http://" + c.Nodes[i%3].ProxyAddr() + "/" + name + "/items")
				for range each {
					if err := client.Do(&req, &resp); err != nil || resp.StatusCode() != 200 {
						b.Errorf("%s: %d, %v", name, resp.StatusCode(), err)
						return
					}
				}
			})
		}
		wg.Wait()
		return float64((cpuTime(b) - before).Microseconds()) / (connections * each)
	}
	names := []string{"off", "hdr", "new"}
	var toOff, toHeaders, native []float64
	for b.Loop() {
		took := map[string]float64{}
		for _, name := range names {
			took[name] = run(name)
		}
		names = append(names[1:], names[0])
		toOff, toHeaders, native = append(toOff, took["new"]/took["off"]), append(toHeaders, took["new"]/took["hdr"]), append(native, took["new"])
	}
	for unit, list := range map[string][]float64{"native/toast": toOff, "native/toast-headers": toHeaders, "native-cpu-µs/request": native} {
		slices.Sort(list)
		b.ReportMetric(list[len(list)/2], unit)
	}
}

// cpuTime returns the CPU time that the process has used.
func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
