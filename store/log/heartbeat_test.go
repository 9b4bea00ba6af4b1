package log

import (
	"testing"

	"github.com/hashicorp/raft"
)

// TestHeartbeatOfLaterTerm: raft gets only heartbeats that change neither the term nor the role of a node. Otherwise, a leader
// that was suspended could write an entry with the term of the next leader.
func TestHeartbeatOfLaterTerm(t *testing.T) {
	const term = 3
	for role, follower := range map[string]bool{"a follower": true, "a former leader": false} {
		r := &replication{follows: func(t uint64) bool { return follower && t == term }}
		for _, at := range []uint64{term - 1, term, term + 1} {
			handled := false
			response := make(chan raft.RPCResponse, 1)
			r.guarded(func(rpc raft.RPC) {
				handled = true
				rpc.Respond(nil, nil)
			})(raft.RPC{Command: &raft.AppendEntriesRequest{Term: at}, RespChan: response})
			if want := follower && at == term; handled != want || ((<-response).Error == nil) != want {
				t.Errorf("%s in term %d handles a heartbeat of term %d: %v, want %v", role, term, at, handled, want)
			}
		}
	}
}
