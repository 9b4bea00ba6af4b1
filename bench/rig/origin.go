package rig

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/valyala/fasthttp"
)

// Bounds of the backend.
const (
	// MostPayload is the largest body that it takes and sends back, bytes: the
	// gateway's own default.
	MostPayload = 10 << 20
	// originTimeout is how long its connections get when it closes.
	originTimeout = time.Minute
)

// originResponse is what a call without a body is answered.
var originResponse = []byte(`{"id":42,"name":"an item of the backend","tags":["bench","json"],"price":"9.90"}`)

// Origin is the backend behind the gateways. It runs in the
// benchmark's own process, and costs as little as one can.
type Origin struct {
	server *fasthttp.Server
	addr   string
	served chan error
}

// OpenOrigin starts a backend on a free port of loopback. It answers
// 200 to everything: the body that it was sent, if it was sent one or the method
// is POST, N bytes for /bytes/N, else a small JSON.
func OpenOrigin() (*Origin, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("the backend: %w", err)
	}
	o := &Origin{
		server: &fasthttp.Server{
			Handler:               respond,
			NoDefaultServerHeader: true,
			MaxRequestBodySize:    MostPayload,
			CloseOnShutdown:       true,
		},
		addr:   ln.Addr().String(),
		served: make(chan error, 1),
	}
	go func() { o.served <- o.server.Serve(ln) }() // Close waits for it
	return o, nil
}

func respond(ctx *fasthttp.RequestCtx) {
	if body := ctx.Request.Body(); len(body) > 0 || ctx.IsPost() {
		ctx.SetContentType("application/octet-stream")
		ctx.SetBody(body)
		return
	}
	if n, ok := bytes.CutPrefix(ctx.Path(), []byte("/bytes/")); ok {
		if size, err := strconv.Atoi(string(n)); err == nil && size >= 0 && size <= MostPayload {
			ctx.SetContentType("application/octet-stream")
			ctx.SetBody(make([]byte, size))
			return
		}
	}
	ctx.SetContentType("application/json")
	ctx.SetBody(originResponse)
}

// Addr is its host:port.
func (o *Origin) Addr() string { return o.addr }

// URL is its base URL, without a slash at the end.
func (o *Origin) URL() string { return "http://" + o.addr }

// Close stops the server. Connections that do not end within a minute are an
// error, and left to the end of the process.
func (o *Origin) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), originTimeout)
	defer cancel()
	if err := o.server.ShutdownWithContext(ctx); err != nil {
		return fmt.Errorf("the backend does not stop within %v: %w", originTimeout, err)
	}
	return <-o.served
}
