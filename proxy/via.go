package proxy

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"

	"github.com/tollgate/tollgate/proxy/header"
)

// maxPasses is how often a call may have come through this cluster before. A
// domain whose backend is the gateway itself would go on until every
// connection is in use.
const maxPasses = 10

// viaOf is a cluster's entry in Via (RFC 9110 7.6.3).
func viaOf(cluster string) []byte {
	sum := sha256.Sum256([]byte(cluster))
	return []byte("1.1 tollgate-" + hex.EncodeToString(sum[:4]))
}

// name tells the call what this gateway calls itself.
func (c *exchange) name() {
	if via := c.proxy.via.Load(); via != nil {
		c.Via = *via
	}
}

// circles reports whether the call has come through this cluster too often.
func (c *exchange) circles() bool {
	passes := 0
	name := c.Via[min(len("1.1"), len(c.Via)):] // whatever version a call came with
	for i := range c.Request.Fields {
		f := &c.Request.Fields[i]
		if f.Traits&header.Via == 0 || len(c.Via) == 0 {
			continue
		}
		entry, rest, done := header.NextToken(f.Value)
		for ; !done; entry, rest, done = header.NextToken(rest) {
			if bytes.HasSuffix(entry, name) {
				passes++
			}
		}
	}
	return passes >= maxPasses
}
