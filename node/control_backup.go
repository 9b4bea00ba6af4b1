package node

import "github.com/tollgate/tollgate/store/usage"

// NewUsageSpool implements admin.Backups.
func (c control) NewUsageSpool() *usage.Spool { return c.n.store.Usage().NewSpool() }
