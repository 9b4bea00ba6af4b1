package proxy

import (
	"bytes"
	"errors"
	"strconv"
	"unsafe"

	"github.com/valyala/fasthttp"
)

var maxForwards = []byte("Max-Forwards")

// countForward counts Max-Forwards down, which says of an OPTIONS how many
// gateways may still pass it on (RFC 9110 7.6.2). After the last one, the call is
// answered here, with the methods of the endpoints that its path has.
func (c *exchange) countForward() {
	for i := range c.Upstream.Fields {
		f := &c.Upstream.Fields[i]
		if !bytes.EqualFold(f.Name, maxForwards) {
			continue
		}
		left, err := strconv.ParseUint(string(f.Value), 10, 32) // a larger number becomes the largest
		if errors.Is(err, strconv.ErrSyntax) {
			continue
		}
		if left > 0 {
			f.Value = strconv.AppendUint(nil, left-1, 10)
			continue
		}
		c.Response.Make(fasthttp.StatusOK, nil)
		c.Response.Add(allow, c.methods())
		c.responded = true
		return
	}
}

// methods lists those of the endpoints that match the call's path.
func (c *exchange) methods() (list []byte) {
	path := unsafe.String(unsafe.SliceData(c.Request.Route), len(c.Request.Route)) // as in route
	for _, method := range bytes.Split(allMethods, []byte(", ")) {
		if _, ok := c.domain.routes.Find(string(method), path); ok {
			list = append(append(list, ", "...), method...)
		}
	}
	return bytes.TrimPrefix(list, []byte(", "))
}

// options answers OPTIONS *, which asks about the gateway as such.
func (c *exchange) options() {
	c.Response.Make(fasthttp.StatusOK, nil)
	c.Response.Add(allow, allMethods)
	c.responded = true
}
