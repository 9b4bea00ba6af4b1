package console

import (
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/tollgate/tollgate/node/nodetest"
)

// TestNativeFile pastes a native file, and then finds its routes and keys on the other pages.
func TestNativeFile(t *testing.T) {
	b := open(t)
	c := nodetest.Start(t, 1)
	c.Raised()
	base := c.Nodes[0].AdminURL()
	b.goes(base + "/console/#/domains")
	b.sees("There are no APIs yet.")
	b.tabTo("Deploy immediately")
	b.run(chromedp.KeyEvent(" "))
	b.enter("Or paste the file", "apis:\n  shop:\n    backend: http://127.0.0.1:1\n    limits: 100/m\n    routes:\n      /admin/**: {serve: false}\n")
	b.press("Import the text")
	b.sees("Make shop live?")
	b.press("Make it live")
	b.sees("shop: revision 1 is live.")
	b.goes(base + "/console/#/domains/shop/endpoints")
	b.sees("/admin/**")
	b.sees("serve: false")
	b.goes(base + "/console/#/explain?method=GET&url=/shop/items")
	b.sees("API shop, route /**")
	b.sees("100 per minute, shared by all callers")
	b.sound(host(base))
}
