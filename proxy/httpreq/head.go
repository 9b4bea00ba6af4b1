package httpreq

import (
	"bytes"

	"github.com/tollgate/tollgate/proxy/header"
)

// Head is what a client says before the body of its request, whatever protocol it speaks. The front
// of that protocol fills it, and knows by it where the body ends. Nothing else in it has been checked.
type Head struct {
	// Method and Target are as the client spells them.
	Method, Target []byte
	// Authority is the host that the client names beside Host, as HTTP/2 has it; nil: it names none.
	Authority []byte
	// Fields are the header fields, without trailers. Their Rules are those of header.Lookup, and
	// Hop for fields that concern the connection only.
	Fields header.List
	// Length is that of the body in bytes, Chunked where only its end will tell.
	Length int64
	// Announced are the names of the fields that the client says follow the body.
	Announced header.List
	// Upgrade is what the client would go on with on its connection, such as "websocket".
	Upgrade []byte
	// Old is true for HTTP/1.0, which needs no Host.
	Old bool
}

// Reset makes a Head ready for the next request. Its lists keep their arrays.
func (h *Head) Reset() {
	clear(h.Fields)
	clear(h.Announced)
	*h = Head{Fields: h.Fields[:0], Announced: h.Announced[:0], Upgrade: h.Upgrade[:0]}
}

// Salvage reads from the head of a request that is refused what the answer's header fields depend
// on: the path, Host, Origin and X-Request-Id; and for the log the method, the target behind its
// authority, and the trace. The head may be incomplete, and is believed in nothing else.
func (r *Request) Salvage(h *Head) {
	r.Reset()
	r.Method = method(h.Method)
	target := h.Target
	if _, after, absolute := bytes.Cut(target, []byte("://")); absolute && target[0] != '/' {
		target = after[max(0, bytes.IndexByte(after, '/')):]
	}
	if len(target) == 0 || target[0] != '/' {
		return
	}
	r.Target = target
	r.Path, _, _ = bytes.Cut(target, []byte{'?'})
	r.Route = r.Path
	if len(h.Authority) > 0 && IsHost(h.Authority) {
		r.Host = h.Authority
	}
	kept := h.Fields[:0]
	for _, f := range h.Fields {
		if checkField(&f) != nil {
			continue
		}
		if f.Traits&header.Host != 0 && IsHost(f.Value) {
			r.Host = f.Value
		}
		if f.Traits&(header.Origin|header.RequestID|header.Trace) != 0 && len(kept) < maxSalvaged {
			kept = append(kept, f)
		}
	}
	r.Fields = kept
}

// maxSalvaged bounds the fields that Salvage keeps.
const maxSalvaged = 8
