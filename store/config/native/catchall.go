package native

// needsCatchAll reports an API that leaves the route /** implicit, although the key at n makes it dangerous to forward
// every path. The risk argument completes the sentence "otherwise requests to any other path would …". An API with an
// OpenAPI document has no implicit route.
func (p *parser) needsCatchAll(api, n *node, risk string) {
	if api.get("openapi") == nil && api.get("routes").get(catchAll) == nil {
		p.conflict(n.Value, "needs an explicit %[1]s route, because otherwise requests to any other path would %[2]s; "+
			`add "%[1]s: {serve: false}" to routes, or "%[1]s: {}" if that is intended`, catchAll, risk)
	}
}
