// Package cpubench compares the CPU cost of different kinds of requests. The kinds alternate within one
// process, so that background load affects them equally.
//
// Its client and backend implement just enough HTTP to run without allocating.
package cpubench

import (
	"bytes"
	"fmt"
	"net"
	"testing"
)

// Client sends requests sequentially on one connection.
type Client struct {
	net.Conn
	buf []byte
}

// Dial connects to an address.
func Dial(t testing.TB, addr string) *Client {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	return &Client{c, make([]byte, 16<<10)}
}

// Ask sends a request and reads a response of at most 16 KiB, which must end with the given suffix.
func (c *Client) Ask(t testing.TB, request, end []byte) {
	if _, err := c.Write(request); err != nil {
		t.Fatal(err)
	}

	for n := 0; ; {
		m, err := c.Read(c.buf[n:])
		if err != nil {
			t.Fatal(err)
		}
		n += m
		if bytes.HasSuffix(c.buf[:n], end) {
			return
		}
	}
}

// Serve starts a backend that returns status 200 and body for every request, and returns its address. Each
// request must arrive in a single read.
func Serve(t testing.TB, body string) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ServeOn(t, ln, body)
	return ln.Addr().String()
}

// ServeOn is Serve on a listener, which it closes when the test ends.
func ServeOn(t testing.TB, ln net.Listener, body string) {
	t.Cleanup(func() { _ = ln.Close() })
	response := fmt.Appendf(nil, "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\n"+
		"Date: Mon, 02 Jan 2006 15:04:05 GMT\r\nContent-Length: %d\r\n\r\n%s", len(body), body)

	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go serveConn(c, response)
		}
	}()
}

// serveConn writes the response after every read, until the connection fails.
func serveConn(c net.Conn, response []byte) {
	defer c.Close()

	buf := make([]byte, 4<<10)
	for {
		if _, err := c.Read(buf); err != nil {
			return
		}
		if _, err := c.Write(response); err != nil {
			return
		}
	}
}
