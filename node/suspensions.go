package node

import "github.com/tollgate/tollgate/store"

// SuspensionChanges implements admin.Backups.
func (c control) SuspensionChanges(b *store.Restorable) store.SuspensionChanges {
	return c.n.store.SuspensionChanges(b)
}
