package dev

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// petstore is the document of the demo API, for a backend at demoBackend.
//
//go:embed petstore.json
var petstore []byte

const demoBackend = "http://127.0.0.1:8100"

// demoDocument is the document of the demo API, for a backend at url.
func demoDocument(url string) []byte {
	return bytes.ReplaceAll(petstore, []byte(demoBackend), []byte(url))
}

// backend is the server behind the demo API. It tells callers which request has reached it.
type backend struct {
	server  *http.Server
	wg      sync.WaitGroup
	arrived atomic.Int64
}

// received is what the backend answers.
type received struct {
	// Request counts the requests that have reached the backend.
	Request int64             `json:"request"`
	Method  string            `json:"method"`
	Path    string            `json:"path"` // with the query, as on the request line
	Headers map[string]string `json:"headers"`
}

// serveBackend serves until close.
func serveBackend(ln net.Listener) *backend {
	b := &backend{}
	b.server = &http.Server{Handler: b, ReadTimeout: 10 * time.Second, WriteTimeout: 10 * time.Second, IdleTimeout: time.Minute}
	b.wg.Go(func() { _ = b.server.Serve(ln) }) // ends with close
	return b
}

// longestDelay bounds how long a request can have the backend wait.
const longestDelay = 5 * time.Second

// ServeHTTP answers any request with what has arrived of it. With a query such as delay=2s, it waits first, as
// a slow backend does.
func (b *backend) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if delay, err := time.ParseDuration(r.URL.Query().Get("delay")); err == nil {
		select {
		case <-time.After(min(delay, longestDelay)):
		case <-r.Context().Done():
			return
		}
	}
	headers := map[string]string{"Host": r.Host}
	for name, values := range r.Header {
		headers[name] = strings.Join(values, ", ")
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(received{b.arrived.Add(1), r.Method, r.RequestURI, headers}) // the caller may have gone
}

func (b *backend) close() {
	b.server.Close()
	b.wg.Wait()
}
