package upstream

import (
	"bytes"

	"github.com/tollgate/tollgate/proxy/header"
)

// Forwarded is the origin of a request, for the fields X-Forwarded-* and Forwarded. Empty values
// are not sent.
type Forwarded struct {
	// Client is the client's address. Forwarded (RFC 7239) contains only this address. Peer is the
	// address that is connected to the gateway: the client, or a proxy between client and gateway.
	// X-Forwarded-For ends with Peer.
	Client, Peer []byte
	// Chain is true if Peer is trusted. X-Forwarded-For then begins with the addresses that the
	// request already has in this field.
	Chain bool
	// Scheme is the scheme that the client used, "http" or "https". Host is the host that the
	// client called.
	Scheme string
	Host   []byte
	// Prefix is the part of the path that proxies before the gateway have removed. Mounted is the
	// part that the gateway has removed. Mounted is empty if the backend gets the path that the
	// client sent.
	Prefix, Mounted []byte
}

// AppendForwarded appends the lines of X-Forwarded-* and Forwarded, except the fields whose
// header.Rules are in r.Without.
func (r *Request) AppendForwarded(dst []byte) []byte {
	f := &r.Forwarded
	if len(f.Peer) > 0 && r.Without&header.ForwardedFor == 0 {
		dst = append(dst, "X-Forwarded-For: "...)
		if f.Chain {
			dst = r.appendChain(dst)
		}
		dst = append(append(dst, f.Peer...), "\r\n"...)
	}
	if f.Scheme != "" && r.Without&header.ForwardedProto == 0 {
		dst = append(append(append(dst, "X-Forwarded-Proto: "...), f.Scheme...), "\r\n"...)
	}
	if len(f.Host) > 0 && r.Without&header.ForwardedHost == 0 {
		dst = append(append(append(dst, "X-Forwarded-Host: "...), f.Host...), "\r\n"...)
	}
	if len(f.Prefix)+len(f.Mounted) > 0 && r.Without&header.ForwardedPrefix == 0 {
		dst = append(append(dst, "X-Forwarded-Prefix: "...), f.Prefix...)
		dst = append(append(dst, f.Mounted...), "\r\n"...)
	}
	if len(f.Client) > 0 && r.Without&header.Forwarded == 0 {
		dst = f.appendRFC7239(dst)
	}
	return dst
}

// appendChain appends the values of X-Forwarded-For that the request has. Each value ends with a
// comma, so that another value can follow.
func (r *Request) appendChain(dst []byte) []byte {
	for i := range r.Fields {
		if f := &r.Fields[i]; f.Traits&header.ForwardedFor != 0 && len(f.Value) > 0 {
			dst = append(append(dst, f.Value...), ", "...)
		}
	}
	return dst
}

// appendRFC7239 appends the line of Forwarded. A value that is not a token is quoted. Quotes and
// backslashes need no escape, because addresses and hosts never contain them.
func (f *Forwarded) appendRFC7239(dst []byte) []byte {
	dst = append(dst, "Forwarded: for="...)
	if bytes.IndexByte(f.Client, ':') >= 0 {
		dst = append(append(append(dst, `"[`...), f.Client...), `]"`...)
	} else {
		dst = append(dst, f.Client...)
	}
	if len(f.Host) > 0 {
		dst = append(dst, ";host="...)
		if bytes.IndexByte(f.Host, ':') >= 0 {
			dst = append(append(append(dst, '"'), f.Host...), '"')
		} else {
			dst = append(dst, f.Host...)
		}
	}
	if f.Scheme != "" {
		dst = append(append(dst, ";proto="...), f.Scheme...)
	}
	return append(dst, "\r\n"...)
}
