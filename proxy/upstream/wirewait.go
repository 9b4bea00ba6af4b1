package upstream

import "time"

// start sets the deadline for reads and writes. The connection is new, or has just left the pool.
func (c *backendConn) start(client Client, by time.Time) error {
	c.client, c.by, c.pause = client, by, firstLook
	return c.SetDeadline(c.wake(c.lastUse, by, firstLook))
}

// await sets the deadline for the next reads.
func (c *backendConn) await(now, by time.Time) error {
	c.by, c.pause = by, firstLook
	return c.SetReadDeadline(c.wake(now, by, firstLook))
}

// wake returns the time at which a waiting Read must stop: at by, or earlier for a call of
// Client.Look.
func (c *backendConn) wake(now, by time.Time, after time.Duration) time.Time {
	if c.client == nil {
		return by
	}
	if look := now.Add(after); by.IsZero() || look.Before(by) {
		return look
	}
	return by
}

// Read implements net.Conn. Read fails with ErrLeft if the client has disconnected.
func (c *backendConn) Read(p []byte) (int, error) {
	for {
		n, err := c.receive(p)
		if err == nil || c.client == nil || !isTimeout(err) {
			return n, err
		}
		if err = c.goOn(err); err != nil {
			return n, err
		}
	}
}

// goOn decides whether a Read continues after its deadline. If the final deadline has passed, goOn
// returns late.
func (c *backendConn) goOn(late error) error {
	if c.upload != nil {
		return c.upload.goOn(late)
	}
	if !c.by.IsZero() && !time.Now().Before(c.by) {
		return late
	}
	again, err := c.look()
	if err != nil {
		return err
	}
	return c.SetReadDeadline(c.wake(time.Now(), c.by, again))
}

// look calls Client.Look, and returns the pause until the next call.
func (c *backendConn) look() (again time.Duration, err error) {
	left, again := c.client.Look()
	if left {
		return 0, ErrLeft
	}
	if again == 0 {
		c.pause = min(2*c.pause, longestInterval)
		again = c.pause
	}
	return again, nil
}
