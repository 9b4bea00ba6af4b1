package rig

import (
	"io"
	"net"
	"strings"
	"testing"
	"time"
)

// TestRelay checks that bytes arrive complete and in order, that each direction is delayed, and that EOF is
// forwarded.
func TestRelay(t *testing.T) {
	const delay = 30 * time.Millisecond
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	go func() {
		for {
			c, err := server.Accept()
			if err != nil {
				return
			}
			_, _ = io.Copy(c, c)
			c.Close()
		}
	}()
	r, err := OpenRelay(server.Addr().String(), delay)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	c, err := net.Dial("tcp", r.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	sent, began := strings.Repeat("0123456789abcdef", 1<<14), time.Now()
	go func() {
		_, _ = io.WriteString(c, sent)
		_ = c.(*net.TCPConn).CloseWrite()
	}()
	first := make([]byte, 1)
	if _, err := io.ReadFull(c, first); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(began); took < 2*delay {
		t.Errorf("the first byte was back after %v, want %v or more", took, 2*delay)
	}
	rest, err := io.ReadAll(c)
	if err != nil || string(first)+string(rest) != sent {
		t.Errorf("%d of %d bytes came back as they were sent, %v", 1+len(rest), len(sent), err)
	}

	// If the server is gone, the relay closes connections as the server would.
	server.Close()
	gone, err := net.Dial("tcp", r.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer gone.Close()
	if n, err := gone.Read(first); err == nil {
		t.Errorf("read %d bytes of a server that is gone", n)
	}

	r.Close()
	if _, err := net.Dial("tcp", r.Addr()); err == nil {
		t.Error("the relay still listens")
	}
}
