package console

import (
	"context"
	"encoding/base64"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/tollgate/tollgate/store/testutil/needs"
)

var (
	pictures = flag.String("pictures", "", "directory that gets pictures of the pages")
	many     = flag.Bool("many", false, "also measure the pages with 100,000 customers")
)

// timeout is how long a page may take to show the expected content.
const timeout = 3 * time.Minute

// pause is slightly longer than the page's delay after a resize.
const pause = 400 * time.Millisecond

// browser is a tab and the errors that occurred in it.
type browser struct {
	t   *testing.T
	ctx context.Context

	mu     sync.Mutex
	faults []string
	hosts  map[string]bool
	// urls lists the requests that the page has sent, and the addresses that it has had.
	urls []string
	// expected lists substrings of the errors that a test causes on purpose.
	expected []string
}

// open starts Chromium with one tab.
func open(t *testing.T) *browser {
	t.Helper()
	path := needs.Tool(t, "chromium", "chromium-browser", "google-chrome")
	if *pictures != "" {
		if err := os.MkdirAll(*pictures, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.NoSandbox, chromedp.Flag("disable-dev-shm-usage", true),
		chromedp.WSURLReadTimeout(timeout))
	allocated, stop := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(stop)
	ctx, end := chromedp.NewContext(allocated, chromedp.WithErrorf(func(string, ...any) {})) // unknown events
	t.Cleanup(end)
	b := &browser{t: t, ctx: ctx, hosts: map[string]bool{}}
	chromedp.ListenTarget(ctx, b.heard)
	if err := chromedp.Run(ctx, network.Enable(), log.Enable(), runtime.Enable()); err != nil {
		t.Fatalf("Chromium does not start: %v", err)
	}
	return b
}

// heard records forbidden behavior by the page.
func (b *browser) heard(event any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch e := event.(type) {
	case *runtime.EventExceptionThrown:
		b.faults = append(b.faults, "exception: "+e.ExceptionDetails.Error())
	case *runtime.EventConsoleAPICalled:
		if e.Type == runtime.APITypeError || e.Type == runtime.APITypeWarning {
			b.faults = append(b.faults, fmt.Sprintf("console: %s", e.Args[0].Value))
		}
	case *log.EventEntryAdded:
		if e.Entry.Level == log.LevelError {
			b.faults = append(b.faults, "log: "+e.Entry.Text+" "+e.Entry.URL)
		}
	case *page.EventNavigatedWithinDocument:
		b.urls = append(b.urls, e.URL)
	case *network.EventRequestWillBeSent:
		b.urls = append(b.urls, e.Request.URL)
		if url := e.Request.URL; strings.HasPrefix(url, "http") {
			b.hosts[strings.Split(url, "/")[2]] = true
		}
	}
}

// hasSent reports whether a text has appeared in any URL.
func (b *browser) hasSent(text string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Contains(strings.Join(b.urls, " "), text)
}

// sound fails the test if the page did anything forbidden.
func (b *browser) sound(host string) {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, fault := range b.faults {
		known := false
		for _, part := range b.expected {
			known = known || strings.Contains(fault, part)
		}
		if !known {
			b.t.Error(fault)
		}
	}
	for other := range b.hosts {
		if other != host {
			b.t.Errorf("a request went to %s", other)
		}
	}
}

func (b *browser) run(actions ...chromedp.Action) {
	b.t.Helper()
	ctx, stop := context.WithTimeout(b.ctx, timeout)
	defer stop()
	if err := chromedp.Run(ctx, actions...); err != nil {
		b.t.Fatal(err)
	}
}

// eval runs an expression in the page.
func eval[T any](b *browser, expression string) (value T) {
	b.t.Helper()
	b.run(chromedp.Evaluate(expression, &value, func(p *runtime.EvaluateParams) *runtime.EvaluateParams { return p.WithAwaitPromise(true) }))
	return value
}

// text returns the page's visible text.
func (b *browser) text() string { return eval[string](b, "document.body.innerText") }

// sees waits until the page shows the given text.
func (b *browser) sees(text string) {
	b.t.Helper()
	for deadline := time.Now().Add(timeout); !strings.Contains(b.text(), text); time.Sleep(50 * time.Millisecond) { // polling interval
		if time.Now().After(deadline) {
			b.picture("failed")
			b.t.Fatalf("%s does not show %q, but:\n%s", eval[string](b, "location.href"), text, b.text())
		}
	}
}

// focused returns the label or text of the focused element.
func (b *browser) focused() string {
	return eval[string](b, `(() => { const e = document.activeElement; return e.getAttribute("aria-label") || e.labels?.[0]?.innerText || e.innerText || e.id || e.tagName; })()`)
}

// tabTo presses Tab until the named element has focus, as a keyboard-only user would.
func (b *browser) tabTo(name string) {
	b.t.Helper()
	for range 200 {
		if strings.HasPrefix(strings.TrimSpace(b.focused()), name) {
			return
		}
		b.run(chromedp.KeyEvent(kb.Tab))
	}
	b.picture("failed")
	b.t.Fatalf("the keyboard does not reach %q on:\n%s", name, b.text())
}

// press tabs to an element and presses Enter.
func (b *browser) press(name string) {
	b.t.Helper()
	b.tabTo(name)
	b.run(chromedp.KeyEvent(kb.Enter))
}

// enter types into a field.
func (b *browser) enter(label, text string) {
	b.t.Helper()
	b.tabTo(label)
	b.run(chromedp.ActionFunc(func(ctx context.Context) error { return input.InsertText(text).Do(ctx) }))
}

// goes navigates to a URL.
func (b *browser) goes(url string) { b.t.Helper(); b.run(chromedp.Navigate(url)) }

// picture saves a screenshot, if screenshots are enabled.
func (b *browser) picture(name string) {
	if *pictures == "" {
		return
	}
	var png []byte
	b.run(chromedp.ActionFunc(func(ctx context.Context) (err error) {
		png, err = page.CaptureScreenshot().Do(ctx)
		return err
	}))
	if err := os.WriteFile(filepath.Join(*pictures, name+".png"), png, 0o644); err != nil {
		b.t.Fatal(err)
	}
}

// shot saves one of the README's screenshots, if screenshots are enabled.
func (b *browser) shot(name string, height int64) {
	if *pictures == "" {
		return
	}
	b.run(emulation.SetDeviceMetricsOverride(1180, height, 1, false), chromedp.Sleep(pause), chromedp.Evaluate("scrollTo(0, 0)", nil))
	b.picture(name)
	b.run(emulation.ClearDeviceMetricsOverride())
}

// each checks and captures the page at both widths, in light and dark mode.
func (b *browser) each(name string) {
	b.t.Helper()
	for _, scheme := range []string{"light", "dark"} {
		for _, width := range []int64{1280, 400} {
			b.run(emulation.SetDeviceMetricsOverride(width, 900, 1, width == 400),
				emulation.SetEmulatedMedia().WithFeatures([]*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}))
			b.settle()
			faults := eval[[]string](b, audit)
			for end := time.Now().Add(timeout); len(faults) > 0 && !b.t.Failed() && time.Now().Before(end); { // a busy browser draws late
				time.Sleep(pause)
				faults = eval[[]string](b, audit)
			}
			for _, fault := range faults {
				b.t.Errorf("%s, %s, %d pixels: %s", name, scheme, width, fault)
			}
			if *pictures != "" { // screenshots cover the whole page, up to a few screens
				height := eval[int64](b, "Math.min(4500, Math.max(900, document.documentElement.scrollHeight))")
				b.run(chromedp.Evaluate("scrollTo(0, 0)", nil), emulation.SetDeviceMetricsOverride(width, height, 1, width == 400))
				b.settle()
				b.picture(fmt.Sprintf("%s-%d-%s", name, width, scheme))
			}
		}
	}
	b.run(emulation.ClearDeviceMetricsOverride(), emulation.SetEmulatedMedia().WithFeatures(nil))
}

// settle waits for the page's charts to redraw after a resize. Only those of the statistics tab are late.
func (b *browser) settle() {
	b.t.Helper()
	if eval[bool](b, `document.querySelector("figure .dragged") !== null || `+fmt.Sprint(*pictures != "")) {
		b.run(chromedp.Sleep(pause))
	}
}

// drop drops a file on the drop zone.
func (b *browser) drop(name, content string) {
	b.t.Helper()
	b.run(chromedp.Evaluate(fmt.Sprintf(`(() => {
		const data = new DataTransfer();
		data.items.add(new File([atob(%q)], %q));
		document.querySelector(".drop").dispatchEvent(new DragEvent("drop", {dataTransfer: data, bubbles: true, cancelable: true}));
	})()`, base64.StdEncoding.EncodeToString([]byte(content)), name), nil))
}

// audit checks a page against WCAG 2.1 and returns the violations: 1.3.1 and 4.1.2 (names), 1.4.3 (contrast),
// 1.4.10 (reflow), 2.4.3 (no positive tab index) and 3.1.1 (language).
const audit = `(() => {
	const faults = [];
	const shown = (e) => e.getClientRects().length > 0 && e.checkVisibility({ visibilityProperty: true });
	for (const e of document.querySelectorAll("input, select, textarea")) {
		if (shown(e) && !e.labels.length && !e.getAttribute("aria-label")) faults.push("no label: " + e.outerHTML.slice(0, 80));
	}
	for (const e of document.querySelectorAll("button, a[href]")) {
		if (shown(e) && !(e.getAttribute("aria-label") || e.innerText).trim()) faults.push("no name: " + e.outerHTML.slice(0, 80));
	}
	for (const e of document.querySelectorAll("img")) if (!e.hasAttribute("alt")) faults.push("no alt");
	for (const e of document.querySelectorAll("[tabindex]")) if (e.tabIndex > 0) faults.push("tab index " + e.tabIndex);
	if (!document.documentElement.lang) faults.push("no language");
	if (document.querySelectorAll("h1").length !== 1) faults.push(document.querySelectorAll("h1").length + " first headings");
	const ids = [...document.querySelectorAll("[id]")].map((e) => e.id);
	for (const id of new Set(ids.filter((one, i) => ids.indexOf(one) !== i))) faults.push("two elements are " + id);
	if (document.documentElement.scrollWidth > innerWidth) faults.push("the page is " + document.documentElement.scrollWidth + " pixels wide");
	const parse = (color) => { const n = color.match(/[\d.]+/g).map(Number); return n.length > 3 && n[3] === 0 ? null : n; };
	const light = (rgb) => { const [r, g, b] = rgb.map((v) => { v /= 255; return v <= 0.03928 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4; }); return 0.2126 * r + 0.7152 * g + 0.0722 * b; };
	const walk = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
	while (walk.nextNode()) {
		const e = walk.currentNode.parentElement;
		if (!walk.currentNode.textContent.trim() || !shown(e) || e.closest(":disabled, .skip, svg, noscript, datalist")) continue;
		let ground = null;
		for (let at = e; at && !ground; at = at.parentElement) ground = parse(getComputedStyle(at).backgroundColor);
		const a = light(parse(getComputedStyle(e).color)), b = light(ground ?? [255, 255, 255]);
		const contrast = (Math.max(a, b) + 0.05) / (Math.min(a, b) + 0.05);
		if (contrast < 4.5) faults.push("contrast " + contrast.toFixed(1) + ": " + walk.currentNode.textContent.trim().slice(0, 40));
	}
	return faults;
})()`
