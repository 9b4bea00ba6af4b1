package concurrency

// simLink is a node's idle connection to another node.
type simLink struct {
	Witness
	// to is the incarnation at the other end, or 0 without a connection. known is the same once the log has named it.
	to, known uint64
	// exiting is an incarnation that has just closed the connection, and sawExit one whose port was then found
	// closed. The checker uses these, so that it does not depend on the Witness.
	exiting, sawExit uint64
}

// watch tells the node's witnesses what has happened to their connections.
func (n *simNode) watch() {
	w := n.w
	for _, peer := range w.nodes {
		if peer == n {
			continue
		}
		l := n.links[peer]
		if l == nil {
			l = &simLink{}
			n.links[peer] = l
		}
		partitioned, down := w.now < max(n.cut, peer.cut), peer.down > 0
		exiting := l.exiting
		l.exiting = 0
		switch {
		case l.to > 0 && partitioned:
			l.to = 0
			l.Closed(false)
		case l.to > 0 && (down || l.to != peer.incarnation):
			l.to, l.exiting = 0, l.known
			l.Closed(true)
		case partitioned:
			l.DialFailed(w.rejects)
		case down:
			l.sawExit = max(l.sawExit, exiting)
			l.DialFailed(true)
		case l.to == 0 && w.now < peer.stopped: // the handshake times out
			l.DialFailed(false)
		default:
			l.to, l.known = peer.incarnation, n.state.Incarnation(peer.id)
			l.Open(l.known)
		}
	}
}
