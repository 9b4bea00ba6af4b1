package cluster

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"errors"
	"io"
)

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
