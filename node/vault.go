package node

import (
	"context"
	"errors"
	"time"

	"github.com/tollgate/tollgate/node/vault"
	"github.com/tollgate/tollgate/store"
)

// vault returns the means to encrypt and decrypt the secrets that APIs refer to.
func (n *Node) vault() vault.Vault {
	if n.secrets.authority != nil {
		return vault.Vault{Keys: n.secrets.authority}
	}
	return vault.Vault{Keys: n.cfg.SecretKeys}
}

const (
	// resealInterval is how often a node checks whether it must re-encrypt anything, and resealTimeout limits
	// one attempt.
	resealInterval = 250 * time.Millisecond
	resealTimeout  = 10 * time.Second
)

// keepSealed re-encrypts the secrets whenever this node leads and they are not sealed for exactly its cluster keys.
// Followers leave them alone, or nodes with different keys would undo each other's work during a key rotation.
func (n *Node) keepSealed(ctx context.Context) {
	if n.secrets.authority == nil {
		return
	}

	tick := time.NewTicker(resealInterval)
	defer tick.Stop()

	done := false
	var doneAt uint64 // the secrets have not changed unless DeployedIndex has
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}

		index := n.store.DeployedIndex()
		upToDate := done && index == doneAt
		if n.store.IsLeader() && !upToDate {
			done = n.reseal(ctx)
			doneAt = index
		}
	}
}

// reseal makes one attempt to re-encrypt the stored values, and reports whether none is left. It skips the values
// that this node cannot decrypt.
func (n *Node) reseal(ctx context.Context) (done bool) {
	if n.secrets.authority == nil || !n.store.IsLeader() {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, resealTimeout)
	defer cancel()
	if err := errors.Join(n.resealSecrets(ctx), n.resealCertificates(ctx)); err != nil {
		if ctx.Err() == nil {
			n.cfg.Logger.Warn("cannot re-encrypt the secrets with the new cluster key yet", "error", err)
		}
		return false
	}
	return true
}

func (n *Node) resealSecrets(ctx context.Context) error {
	count := 0
	for _, s := range n.store.Secrets().Sorted() {
		value, upToDate, err := n.vault().Open(s)
		if err != nil || upToDate {
			continue
		}

		change := store.SecretCommand{Op: store.ResealSecret, Secret: store.Secret{Name: s.Name}, Replaces: s.Sealed}
		if change.Sealed, err = n.vault().Seal(s.Name, value); err != nil {
			return err
		}
		if _, err := n.store.Apply(ctx, store.Command{Kind: store.KindSecret, Secret: change}); err != nil {
			return err
		}
		count++
	}

	if count > 0 {
		n.cfg.Logger.Info("re-encrypted the secrets with the current cluster keys", "secrets", count)
	}
	return nil
}

// resealCertificates preserves the stored certificates while ACME is disabled. Otherwise package acme does that.
func (n *Node) resealCertificates(ctx context.Context) error {
	if n.cfg.ACME.Email != "" {
		return nil
	}

	for _, v := range n.store.SealedUnder("") {
		value, upToDate, err := n.secrets.authority.Open(v.Key, v.Value)
		if err != nil || upToDate {
			continue
		}

		if v.Value, err = n.secrets.authority.Seal(v.Key, value); err != nil {
			return err
		}
		if _, err := n.store.Apply(ctx, store.Command{Kind: store.KindSealed, Sealed: []store.Sealed{v}}); err != nil {
			return err
		}
	}
	return nil
}
