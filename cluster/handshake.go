package cluster

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"
)

// Every connection between nodes starts with a handshake. The dialer states the connection's purpose,
// its own cluster and ID, and the ID it expects to reach. The listener responds with a verdict and its own
// identity. Below, s is a string with a one-byte length prefix.
//
//	handshake  "TGT2" purpose:byte cluster:s from:s to:s
//	response   verdict:byte cluster:s id:s
//
// The handshake lets Raft and RPC share one port. It also prevents mix-ups when an address is reassigned,
// because Raft on its own treats any response from a voter's address as that voter's. With a cluster key,
// the TLS certificates must match the handshake.
//
// A node without a cluster can connect to any node and accepts any node, but it takes part in Raft only
// after a leader has invited it to join. That keeps a node that has lost its state, including its votes,
// from voting again under its old ID.
const handshakeMagic = "TGT2"

// handshake is the first message on a connection.
type handshake struct {
	purpose byte
	// cluster is the dialer's cluster, or empty if it has none yet.
	cluster, from, to string
}

const (
	forRaft byte = 'R'
	forRPC  byte = 'G'
	forJoin byte = 'J' // invites the node to join, then closes
)

// handshakeResponse is the response to a handshake.
type handshakeResponse struct {
	verdict     byte
	cluster, id string
}

const (
	responseWelcome byte = iota
	responseForeign
	responseUninvited
	responseOther
)

var (
	// errForeign means that the peer belongs to another cluster.
	errForeign = errors.New("it belongs to another cluster")
	// errUninvited means that the peer is not taking part in Raft yet.
	errUninvited = errors.New("it has no state and was not asked to join")
	// errStranger means that the peer is not a Tollgate node, or has a different cluster key.
	errStranger = errors.New("the address is not a Tollgate node, or the node has a different cluster key")
	// errSilent means that the peer accepted the connection but did not complete the handshake in time, which
	// says nothing about its identity or its key.
	errSilent = errors.New("the handshake timed out; the node may be paused or overloaded, or another program may be using its port")
)

// wrongNodeError means that a different node is listening at the address.
type wrongNodeError struct{ id string }

func (e *wrongNodeError) Error() string { return "a different node is at this address, " + e.id }

// err returns the reason the handshake was rejected, or nil if it was accepted.
func (r handshakeResponse) err() error {
	switch r.verdict {
	case responseWelcome:
		return nil
	case responseForeign:
		return fmt.Errorf("%w: it is %s of %s", errForeign, r.id, r.cluster)
	case responseUninvited:
		return errUninvited
	case responseOther:
		return &wrongNodeError{r.id}
	}
	return errStranger
}

// writeTo sends the handshake in a single write.
func (h handshake) writeTo(c net.Conn) error {
	b := append([]byte(handshakeMagic), h.purpose)
	_, err := c.Write(appendStrings(b, h.cluster, h.from, h.to))
	return err
}

func readHandshake(c net.Conn) (h handshake, err error) {
	head := make([]byte, len(handshakeMagic)+1)
	if _, err := io.ReadFull(c, head); err != nil {
		return h, err
	}
	if string(head[:len(handshakeMagic)]) != handshakeMagic {
		return h, errors.New("not a Tollgate node of this version")
	}

	h.purpose = head[len(handshakeMagic)]
	err = readStrings(c, &h.cluster, &h.from, &h.to)
	return h, err
}

func (r handshakeResponse) writeTo(c net.Conn) error {
	_, err := c.Write(appendStrings([]byte{r.verdict}, r.cluster, r.id))
	return err
}

func readResponse(c net.Conn) (r handshakeResponse, err error) {
	var verdict [1]byte
	if _, err := io.ReadFull(c, verdict[:]); err != nil {
		return r, err
	}

	r.verdict = verdict[0]
	err = readStrings(c, &r.cluster, &r.id)
	return r, err
}

// appendStrings appends length-prefixed strings of at most 255 bytes, which is enough for any ID.
func appendStrings(b []byte, list ...string) []byte {
	for _, s := range list {
		b = append(append(b, byte(len(s))), s...)
	}
	return b
}

// readStrings reads without buffering, because the bytes after the handshake belong to Raft or gRPC.
func readStrings(r io.Reader, list ...*string) error {
	for _, s := range list {
		var n [1]byte
		if _, err := io.ReadFull(r, n[:]); err != nil {
			return err
		}

		b := make([]byte, n[0])
		if _, err := io.ReadFull(r, b); err != nil {
			return err
		}
		*s = string(b)
	}
	return nil
}

// The first release, 2b1396f, uses a different handshake and cannot form a cluster with later releases. The
// code below recognizes its nodes only to tell operators why a rolling upgrade doesn't work.

// errFirstRelease means that the peer runs release 2b1396f.
var errFirstRelease = errors.New("the node at this address runs release 2b1396f, which cannot run alongside this " +
	"release: stop all nodes, then start them all with this release")

// firstHandshake is a handshake in the format of release 2b1396f, from a cluster named "?". A node of that
// release rejects it with a one-byte response, while later releases just close the connection.
const firstHandshake = "TGT1G\x01?"

// isFirstRelease probes addr over plain TCP for a node of release 2b1396f.
func (t *Transport) isFirstRelease(ctx context.Context, addr string) bool {
	c, err := t.network.Dial(ctx, addr)
	if err != nil {
		return false
	}
	defer c.Close()

	if deadline, ok := ctx.Deadline(); ok {
		if err := c.SetDeadline(deadline); err != nil {
			return false
		}
	}

	var response [1]byte
	if _, err := io.WriteString(c, firstHandshake); err != nil {
		return false
	}
	_, err = io.ReadFull(c, response[:])
	return err == nil && response[0] <= responseUninvited
}

// isFirstReleaseChain reports whether a certificate comes from release 2b1396f, the only release that uses Ed25519
// keys.
func isFirstReleaseChain(chain []*x509.Certificate) bool {
	if len(chain) == 0 || chain[0].Subject.CommonName != "tollgate" {
		return false
	}
	_, ok := chain[0].PublicKey.(ed25519.PublicKey)
	return ok
}

// conflictLife is how long a membership conflict stays active after it was last seen. A real conflict never
// expires, because the other cluster keeps dialing its missing member.
const conflictLife = time.Minute

// Conflict records that another cluster considers this node one of its members. It is detected when a node from
// that cluster has the same cluster key and dials this node's ID for Raft or RPC. That can't be a coincidence.
type Conflict struct {
	// Cluster is the other cluster's ID, and By is the member that dialed.
	Cluster, By string
	at          time.Time
}

// conflicts remembers the latest membership conflict.
type conflicts struct {
	mu     sync.Mutex
	latest Conflict
	count  uint64
}

func (c *conflicts) add(cluster, dialer string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.latest = Conflict{cluster, dialer, time.Now()}
	c.count++
}

// active returns the latest conflict if it is still active.
func (c *conflicts) active() (Conflict, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.latest, c.latest.Cluster != "" && time.Since(c.latest.at) < conflictLife
}

func (c *conflicts) total() float64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return float64(c.count)
}

// MembershipConflict returns the latest membership conflict if it is still active.
func (t *Transport) MembershipConflict() (Conflict, bool) { return t.conflicts.active() }
