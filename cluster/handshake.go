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

// A connection between nodes begins with a greeting. The dialler says what the
// connection is for, which node of which cluster it is, and which node it wants. The
// other end says who it is and, in one byte, whether it accepts. s is a length in one
// byte and as many bytes.
//
//	greeting  "TGT2" purpose:byte cluster:s from:s to:s
//	answer    verdict:byte cluster:s id:s
//
// So Raft and RPC share one port, a connection is bound to the two nodes at its
// ends, and neither clusters nor nodes are mixed up where an address has changed
// hands: Raft itself counts any answer at a voter's address as that voter's. Where
// there is a cluster key, the certificates must say the same as the greeting.
//
// A node that belongs to no cluster yet is welcome everywhere and welcomes
// everybody. It takes part in Raft only once a leader that is about to make it a
// member has invited it. So a node that has lost its state, and with it its votes,
// does not vote again under its old name.
const handshakeMagic = "TGT2"

// handshake is what a connection begins with.
type handshake struct {
	purpose byte
	// cluster is the dialler's, empty while it belongs to none.
	cluster, from, to string
}

const (
	forRaft byte = 'R'
	forRPC  byte = 'G'
	forJoin byte = 'J' // invites, and is closed
)

// answer is what is said to a greeting.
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
	// errForeign: the other end belongs to another cluster.
	errForeign = errors.New("it belongs to another cluster")
	// errUninvited: the other end takes no part in Raft yet.
	errUninvited = errors.New("it has no state and was not asked to join")
	// errStranger: what answers is no node, or has another cluster key.
	errStranger = errors.New("no Tollgate node answers there, or one with another cluster key")
)

// otherError: another node answers than the one that is wanted.
type otherError struct{ id string }

func (e *otherError) Error() string { return "another node answers there, " + e.id }

// err is why a greeting was refused, nil if it was not.
func (a handshakeResponse) err() error {
	switch a.verdict {
	case responseWelcome:
		return nil
	case responseForeign:
		return fmt.Errorf("%w: it is %s of %s", errForeign, a.id, a.cluster)
	case responseUninvited:
		return errUninvited
	case responseOther:
		return &otherError{a.id}
	}
	return errStranger
}

// writeTo writes the greeting at once.
func (g handshake) writeTo(c net.Conn) error {
	b := append([]byte(handshakeMagic), g.purpose)
	_, err := c.Write(appendStrings(b, g.cluster, g.from, g.to))
	return err
}

func readHandshake(c net.Conn) (g handshake, err error) {
	head := make([]byte, len(handshakeMagic)+1)
	if _, err := io.ReadFull(c, head); err != nil {
		return g, err
	}
	if string(head[:len(handshakeMagic)]) != handshakeMagic {
		return g, errors.New("not a Tollgate node of this version")
	}
	g.purpose = head[len(handshakeMagic)]
	return g, readStrings(c, &g.cluster, &g.from, &g.to)
}

func (a handshakeResponse) writeTo(c net.Conn) error {
	_, err := c.Write(appendStrings([]byte{a.verdict}, a.cluster, a.id))
	return err
}

func readResponse(c net.Conn) (a handshakeResponse, err error) {
	var verdict [1]byte
	if _, err := io.ReadFull(c, verdict[:]); err != nil {
		return a, err
	}
	a.verdict = verdict[0]
	return a, readStrings(c, &a.cluster, &a.id)
}

// appendStrings appends strings of at most 255 bytes; IDs are shorter.
func appendStrings(b []byte, list ...string) []byte {
	for _, s := range list {
		b = append(append(b, byte(len(s))), s...)
	}
	return b
}

// readStrings takes no byte that is not the greeting's: what follows is Raft's or
// gRPC's.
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

// The first release, 2b1396f, greets in another way, and cannot take part in a cluster
// with later ones. This file only recognises its nodes, so that operators are told why
// an upgrade node by node does not work.

// errFirstRelease: a node of release 2b1396f answers.
var errFirstRelease = errors.New("a node of release 2b1396f answers there, which cannot run beside this release: stop all nodes, then start all with this release")

// firstHandshake asks a node of release 2b1396f for a connection as a node of a cluster
// "?" would. Such a node refuses with a byte of its own; nodes of later releases hang up.
const firstHandshake = "TGT1G\x01?"

// isFirstRelease asks what answers at addr over plain TCP.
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

// ofFirstRelease tells whether a certificate is one that release 2b1396f makes of its
// secret: later ones have no Ed25519 keys.
func ofFirstRelease(chain []*x509.Certificate) bool {
	if len(chain) == 0 || chain[0].Subject.CommonName != "tollgate" {
		return false
	}
	_, ok := chain[0].PublicKey.(ed25519.PublicKey)
	return ok
}

// conflictLife is how long a claim counts after it was last made. A cluster never
// stops dialling a member that it misses.
const conflictLife = time.Minute

// Conflict says that a member of another cluster takes this node for one of its own.
// A node makes it by dialling for Raft or RPC, with this node's ID, under the same
// cluster key: only the node of that ID, and its data, can have been meant.
type Conflict struct {
	// Cluster is the ID of the cluster that misses this node, By the member that
	// dialled.
	Cluster, By string
	at          time.Time
}

// conflicts remembers the newest claim.
type conflicts struct {
	mu     sync.Mutex
	latest Conflict
	count  uint64
}

func (c *conflicts) add(cluster, by string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.latest = Conflict{cluster, by, time.Now()}
	c.count++
}

// standing is the newest claim, if it still counts.
func (c *conflicts) standing() (Conflict, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.latest, c.latest.Cluster != "" && time.Since(c.latest.at) < conflictLife
}

func (c *conflicts) total() float64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return float64(c.count)
}

// Claimed is the newest claim on this node, if it still counts.
func (t *Transport) Claimed() (Conflict, bool) { return t.conflicts.standing() }
