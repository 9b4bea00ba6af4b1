package cluster

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/e2e"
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
	c.Deploy((&e2e.ChatProvider{Server: deaf}).API(`"limits":"$50/24h",`, "", ""))
	n := c.Nodes[0]

	huge := e2e.Chat{Model: "plain", Fields: strings.Repeat(" ", 12<<20)} // more than the sockets' buffers hold
	request := huge.Request(t.Context(), n, e2e.NewKey(t, n, "ai", "kim"))
	go func() { _, _ = e2e.Send(e2e.Client, request) }()
	<-arrived

	n.Stop()
	c.StartAll()
	awaitSpending(t, n, 0)
}
