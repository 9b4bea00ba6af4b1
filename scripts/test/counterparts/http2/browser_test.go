package http2

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/scripts/test/counterparts/gateway"
	"github.com/tollgate/tollgate/store/testutil/needs"
)

// TestBrowser checks that a page can make 50 concurrent requests on one connection.
func TestBrowser(t *testing.T) {
	path := needs.Tool(t, "chromium")
	const parallel = 50
	var here atomic.Int32
	all := make(chan struct{}) // closed when all requests have arrived
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.URL.Path, "/item/") {
			w.Header().Set("Content-Type", "text/html")
			_, _ = io.WriteString(w, "<title>page</title>")
			return
		}
		if here.Add(1) == parallel {
			close(all)
		}
		select {
		case <-all:
			_, _ = io.WriteString(w, "ok")
		case <-r.Context().Done():
		}
	}))
	defer backend.Close()
	server, _ := gateway.Certificate(t)
	g := gateway.Start(t, proxy.Config{ClientTLS: func() *tls.Config { return server }}, fmt.Sprintf(
		`{"swagger":"2.0","info":{"title":"t"},"basePath":"/k","paths":{"/**":{"get":{}}},"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q}}}}`, backend.URL))

	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.NoSandbox,
		chromedp.Flag("disable-dev-shm-usage", true), chromedp.Flag("ignore-certificate-errors", true),
		chromedp.WSURLReadTimeout(3*time.Minute))
	allocated, stop := chromedp.NewExecAllocator(t.Context(), options...)
	defer stop()
	ctx, end := chromedp.NewContext(allocated, chromedp.WithErrorf(func(string, ...any) {})) // unknown events
	defer end()
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	var said string
	err := chromedp.Run(ctx, chromedp.Navigate("https://"+g.Addr+"/k/"), chromedp.Evaluate(fmt.Sprintf(`(async () => {
		const answers = await Promise.all([...Array(%d).keys()].map(i => fetch('item/' + i).then(r => r.text())))
		const protocols = new Set(performance.getEntriesByType('resource').filter(e => e.name.includes('/item/')).map(e => e.nextHopProtocol))
		return answers.filter(a => a === 'ok').length + ' by ' + [...protocols].join()
	})()`, parallel), &said, chromedp.EvalAsValue, awaitPromise))
	if want := fmt.Sprintf("%d by h2", parallel); err != nil || said != want {
		t.Errorf("the page got %q, want %q; %v", said, want, err)
	}
}

func awaitPromise(p *runtime.EvaluateParams) *runtime.EvaluateParams { return p.WithAwaitPromise(true) }
