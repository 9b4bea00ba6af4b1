package node_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest"
)

func TestStopSettlesAPromptThatIsStillBeingSent(t *testing.T) {
	// Not parallel, because the aborted request has only a moment to settle.
	arrived := make(chan struct{})
	deaf := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		close(arrived)
		<-t.Context().Done()
	}))
	t.Cleanup(deaf.Close)

	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.DrainTimeout = 100 * time.Millisecond })
	c.Raised()
	c.Deploy((&chatProvider{Server: deaf}).api(`"limits":"$50/24h",`, "", ""))
	n := c.Nodes[0]

	huge := chat{model: "plain", fields: strings.Repeat(" ", 12<<20)} // more than the sockets' buffers hold
	request := huge.request(t.Context(), n, newKey(t, n, "ai", "kim"))
	go func() { _, _ = send(web, request) }()
	<-arrived

	n.Stop()
	c.StartAll()
	awaitSpending(t, n, 0)
}
