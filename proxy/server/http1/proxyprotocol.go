package http1

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"

	"github.com/pires/go-proxyproto"

	"github.com/tollgate/tollgate/proxy/server/subnet"
)

// proxyProtocolConn is a connection that begins with a PROXY header, version 1 or 2
// (https://www.haproxy.org/download/3.4/doc/proxy-protocol.txt). The library limits the length of
// the header: 107 bytes in version 1, and 16 bytes plus 4 KiB in version 2.
type proxyProtocolConn struct {
	net.Conn
	// r holds the bytes that arrived along with the header. It is nil before readHeader and after those bytes
	// are consumed.
	r *bufio.Reader
}

const (
	// proxyBuffer is the buffer size in bytes, which fits a header without extensions.
	proxyBuffer = 256
	// longestLine is the maximum length of a version 1 header, in bytes.
	longestLine = 107
)

var errNoHeader = errors.New("the connection does not begin with a PROXY header, which --proxy-protocol requires of trusted proxies")

// readHeader reads the PROXY header and returns the client's address. It returns the zero Addr if the header
// names no TCP client, as with LOCAL, UNKNOWN and UNSPEC.
func (p *proxyProtocolConn) readHeader() (netip.Addr, error) {
	p.r = bufio.NewReaderSize(p.Conn, proxyBuffer)
	if err := p.awaitLine(); err != nil {
		return netip.Addr{}, err
	}
	if done, err := p.skipUnspecified(); done || err != nil {
		return netip.Addr{}, err
	}

	h, err := proxyproto.Read(p.r)
	if errors.Is(err, proxyproto.ErrNoProxyProtocol) {
		return netip.Addr{}, errNoHeader
	}
	if err != nil || h.Command.IsLocal() {
		return netip.Addr{}, err
	}

	source, _, ok := h.TCPAddrs()
	if !ok {
		return netip.Addr{}, nil
	}
	addr, _ := netip.AddrFromSlice(source.IP)
	return subnet.Plain(addr), nil
}

// awaitLine buffers the whole line of a version 1 header. The library expects it in one read, which the
// protocol does not guarantee.
func (p *proxyProtocolConn) awaitLine() error {
	for n := 1; n <= longestLine; n++ {
		if _, err := p.r.Peek(n); err != nil {
			return unlessEOF(err)
		}
		n = p.r.Buffered()
		have, _ := p.r.Peek(n) // cannot fail: the bytes are in the buffer
		begun := min(len(proxyproto.SIGV1), n)
		if !bytes.Equal(have[:begun], proxyproto.SIGV1[:begun]) || bytes.IndexByte(have, '\n') >= 0 {
			return nil
		}
	}
	return nil
}

// skipUnspecified skips a version 2 header with command PROXY and family UNSPEC. The library rejects such a
// header, although it is valid and equivalent to UNKNOWN in version 1.
func (p *proxyProtocolConn) skipUnspecified() (done bool, err error) {
	first, err := p.r.Peek(1)
	if err != nil || first[0] != proxyproto.SIGV2[0] {
		return false, unlessEOF(err)
	}

	const fixed = 16
	head, err := p.r.Peek(fixed)
	if err != nil {
		return false, unlessEOF(err)
	}
	command, family := head[12], head[13]
	isUnspecified := command == byte(proxyproto.PROXY) && family == byte(proxyproto.UNSPEC)
	if !bytes.HasPrefix(head, proxyproto.SIGV2) || !isUnspecified {
		return false, nil
	}

	length := binary.BigEndian.Uint16(head[14:])
	if length > proxyproto.MaxV2HeaderSize {
		return false, proxyproto.ErrInvalidLength
	}
	_, err = p.r.Discard(fixed + int(length))
	return true, err
}

// unlessEOF ignores io.EOF, so that the library reports the missing header.
func unlessEOF(err error) error {
	if err == io.EOF {
		return nil
	}
	return err
}

// Read implements net.Conn.
func (p *proxyProtocolConn) Read(b []byte) (int, error) {
	if p.r != nil {
		if p.r.Buffered() > 0 {
			return p.r.Read(b)
		}
		p.r = nil
	}
	return p.Conn.Read(b)
}

// NetConn returns the underlying connection.
func (p *proxyProtocolConn) NetConn() net.Conn { return p.Conn }

// CloseWrite half-closes the connection.
func (p *proxyProtocolConn) CloseWrite() error { return closeWrite(p.Conn) }
