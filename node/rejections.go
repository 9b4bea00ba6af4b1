package node

import (
	"context"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/rejections"
	"github.com/tollgate/tollgate/proxy"
)

// openRejections starts recording the rejection history.
func (n *Node) openRejections() (stopFunc, error) {
	n.rejections = rejections.Open(rejections.Config{Dir: n.cfg.DataDir, Clock: n.cfg.Clock, Logger: n.cfg.Logger})
	return func(context.Context) error { // Node.Close abandons it if the disk hangs
		n.rejections.Close()
		return nil
	}, nil
}

// recordRejection implements proxy.Config.Rejected.
func (n *Node) recordRejection(r proxy.Rejection) {
	n.rejections.Record(rejections.Caller{Owner: r.Consumer.Owner, ID: r.Consumer.ID}, r.API, r.Code, r.Limit)
}

// Rejections implements cluster.Local.
func (l local) Rejections(_ context.Context, q cluster.RejectionsQuery) ([]byte, error) {
	if !l.n.isPrepared() {
		return nil, cluster.ErrStarting
	}
	return l.n.rejections.Query(rejections.Query(q)), nil
}
