package http1

import "time"

// A connection implements body.Owner for the upload that reads a body from the connection.

// Contain implements body.Owner.
func (c *clientConn) Contain(err *error) { c.contained(recover(), err, nil) }

// Halt implements body.Owner.
func (c *clientConn) Halt() {
	_ = c.Conn.SetReadDeadline(time.Unix(1, 0)) // if the connection is closed, Read fails anyway
}

// Trailers implements body.Owner.
func (c *clientConn) Trailers() []byte { return c.body.Trailers() }

// underWay reports whether the upload is still reading the body.
func (c *clientConn) underWay() bool { return c.upload.UnderWay() }

// endUpload waits until the upload has stopped reading the body.
func (c *clientConn) endUpload() {
	c.upload.End()
	c.upload = nil
}
