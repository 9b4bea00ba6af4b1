package api_test

import "github.com/tollgate/tollgate/node/admin/api"

// Programs written against a release may compare these types, so they can't gain a slice or a map.
var (
	_ map[api.NewKey]bool
	_ map[api.DeletedKey]bool
	_ map[api.DeletedConsumer]bool
)
