package proxy

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"
)

// TestRejectedUploadIsDrained uses a client that, like Python's urllib, sends its whole body before it reads.
func TestRejectedUploadIsDrained(t *testing.T) {
	t.Parallel()
	url := requestLineBackend(t)
	g := startGateway(t, nil, nativeAPI(t, "shop", fmt.Sprintf("{url: %q, maxRequestBody: 4KiB}", url), "routes: {/closed: {serve: false}}"))
	body := strings.Repeat("x", 10<<20)
	sized, chunked := fmt.Sprintf("Content-Length: %d\r\n\r\n", len(body)), fmt.Sprintf("Transfer-Encoding: chunked\r\n\r\n%x\r\n", len(body))
	for _, c := range []struct {
		path, framing string
		code          int
	}{{"/a", sized, 41300}, {"/a", chunked, 41300}, {"/closed", sized, 40401}, {"/closed", chunked, 40401}, {"/a/../b", sized, 40000}} {
		client := dial(t, g.addr)
		if _, err := io.WriteString(client, "POST /shop"+c.path+" HTTP/1.1\r\nHost: h\r\n"+c.framing+body); err != nil {
			t.Errorf("%s with %.14s: %v", c.path, c.framing, err)
		} else if a := client.read(); a == nil || a.code() != c.code {
			t.Errorf("%s with %.14s: got %+v, want error %d", c.path, c.framing, a, c.code)
		}
		client.Close()
	}
}

func TestShutdownEndsDraining(t *testing.T) {
	t.Parallel()
	g := startGateway(t, nil)
	client := dial(t, g.addr)
	client.send("POST /none HTTP/1.1\r\nHost: h\r\nContent-Length: 1000000000000\r\n\r\n")
	client.read()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		for err := error(nil); err == nil; time.Sleep(time.Millisecond) {
			_, err = io.WriteString(client, "x")
		}
	}()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second) // less than draining may take
	defer cancel()
	if err := g.Shutdown(ctx); err != nil {
		t.Error(err)
	}
	client.Close()
	<-sent
}
