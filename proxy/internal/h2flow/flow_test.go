package h2flow

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"golang.org/x/net/http2"
)

type memory int

func (m *memory) Take(n int) bool { *m += memory(n); return true }
func (m *memory) Hold(n int)      { *m += memory(n) }
func (m *memory) Give(n int)      { *m -= memory(n) }

// TestUnread: what counts is what has come and was not read, however the frames are cut up.
func TestUnread(t *testing.T) {
	const window = 1 << 20
	var in, out bytes.Buffer
	in.WriteString(http2.ClientPreface)
	received, sent := http2.NewFramer(&in, nil), http2.NewFramer(&out, nil)
	for _, err := range []error{
		received.WriteSettings(), received.WriteData(1, false, make([]byte, 10_000)), received.WritePing(false, [8]byte{}),
		received.WriteData(3, false, make([]byte, 16384)), received.WriteData(1, true, make([]byte, 16384)), received.WriteWindowUpdate(0, 1000),
		sent.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: window}), sent.WriteWindowUpdate(0, window-65535),
		sent.WriteData(1, false, make([]byte, 5000)), sent.WriteWindowUpdate(1, 9000), sent.WriteWindowUpdate(0, 10_000),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	for range 100 {
		var m memory
		c := NewServer(window, 0, &m)
		pieces(in.Bytes(), c.Received)
		if m != 2*Step {
			t.Fatalf("%d bytes count, 42,768 have come", m)
		}
		pieces(out.Bytes(), func(p []byte) { c.Sent(p) })
		if c.unread != 2*16384 {
			t.Fatalf("%d bytes are unread, want 32,768", c.unread)
		}
		c.End()
		pieces(in.Bytes(), c.Received)
		c.End()
		if m != 0 {
			t.Fatalf("%d bytes count after the end", m)
		}
	}
}

func pieces(b []byte, give func([]byte)) {
	for len(b) > 0 {
		n := min(len(b), 1+rand.IntN(30))
		give(b[:n])
		b = b[n:]
	}
}

// TestWindows: a stream that is read quickly gets a large window, in a few round trips. All windows
// together never have more than there is, and ended streams give theirs back.
func TestWindows(t *testing.T) {
	const spare = 3 << 20
	var m memory
	c := NewServer(1<<25, spare, &m)
	c.Received([]byte(http2.ClientPreface))
	written := func(write func(*http2.Framer) error) http2.Frame {
		var b bytes.Buffer
		if err := write(http2.NewFramer(&b, nil)); err != nil {
			t.Fatal(err)
		}
		before := bytes.Clone(b.Bytes())
		sent := c.Sent(b.Bytes())
		if !bytes.Equal(before, b.Bytes()) {
			t.Fatal("the bytes of the caller are changed")
		}
		f, err := http2.NewFramer(nil, bytes.NewReader(sent)).ReadFrame()
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	first := written(func(f *http2.Framer) error {
		return f.WriteSettings(http2.Setting{ID: http2.SettingMaxFrameSize, Val: 1 << 20}, http2.Setting{ID: http2.SettingInitialWindowSize, Val: MaxWindow})
	})
	if n, _ := first.(*http2.SettingsFrame).Value(http2.SettingInitialWindowSize); n != FirstWindow {
		t.Errorf("the first window is %d", n)
	}
	receive := func(stream uint32) {
		var b bytes.Buffer
		_ = http2.NewFramer(&b, nil).WriteHeaders(http2.HeadersFrameParam{StreamID: stream, EndHeaders: true}) // into memory
		c.Received(b.Bytes())
	}
	for stream := uint32(1); stream < 11; stream += 2 {
		receive(stream)
		window, rounds := FirstWindow, 0
		for before := 0; window > before; rounds++ {
			before = window
			f := written(func(f *http2.Framer) error { return f.WriteWindowUpdate(stream, uint32(before)) })
			window += int(f.(*http2.WindowUpdateFrame).Increment) - before
		}
		if want := FirstWindow + min(MaxWindow-FirstWindow, max(0, spare-int(stream/2)*(MaxWindow-FirstWindow))); window != want || rounds > 6 {
			t.Errorf("stream %d has a window of %d after %d round trips, want %d", stream, window, rounds, want)
		}
	}
	for stream := uint32(1); stream < 11; stream += 2 {
		written(func(f *http2.Framer) error { return f.WriteRSTStream(stream, http2.ErrCodeNo) })
	}
	receive(9) // trailers that come too late
	if c.spare != spare || len(c.extra) != 0 {
		t.Errorf("%d bytes are spare, want %d", c.spare, spare)
	}
}
