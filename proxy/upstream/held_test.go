package upstream

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// granting is a Memory that grants all requests or none.
type granting bool

func (g *granting) Take(int) bool { return bool(*g) }
func (*granting) Hold(int)        {}
func (*granting) Give(int)        {}

// TestRefusedMemoryIsNotShared: a response that got no memory must not keep a buffer that a later
// response to another client uses.
func TestRefusedMemoryIsNotShared(t *testing.T) {
	memory := new(granting)
	s, err := New("http://h", Config{
		MaxConns: 1, IdleTimeout: time.Hour, MaxConnAge: time.Hour, Timeout: time.Hour, ConnWait: time.Second,
		MaxHeader: 4 << 10, BodyBuffer: 64 << 10, MaxBody: 1 << 20, Memory: memory,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer s.CloseIdle()
	s.transport.(*wire).pool.fits = func(*backendConn) bool { return true }
	get := func(a *Response, body string) error {
		say := fmt.Sprintf("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
		s.transport.(*wire).pool.dial = func(time.Time) (*backendConn, error) {
			return newConn(tape{nil, strings.NewReader(say)}, netip.Addr{}), nil
		}
		_, err := s.Do(&Request{Method: "GET", Path: []byte("/"), Once: true}, a)
		return err
	}
	for range 20 { // sync.Pool may drop its entries
		var one, other Response
		if *memory = false; get(&one, strings.Repeat("x", 2*freeBytes)) == nil {
			t.Fatal("an answer is held in memory that was refused")
		}
		if err := get(&one, "mine"); err != nil {
			t.Fatal(err)
		}
		*memory = true
		if err := get(&other, strings.Repeat("y", 2*freeBytes)); err != nil {
			t.Fatal(err)
		}
		if string(one.Body) != "mine" {
			t.Fatalf("the answer became %q, which is another client's", one.Body)
		}
		one.DropBody()
		other.DropBody()
	}
}
