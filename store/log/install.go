package log

import (
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// installTimeout is how long a member may accept no data from a snapshot.
	installTimeout = 30 * time.Second
	// installRate is the slowest rate at which a member may then store and decode the snapshot, in bytes per second.
	installRate = 1 << 20
)

// InstallSnapshot implements raft.Transport. It gives up only if the member stops making progress. Raft's own deadline
// allows just one second for a small snapshot, so a member with a slow disk would receive it over and over.
func (r *replication) InstallSnapshot(
	id raft.ServerID, target raft.ServerAddress,
	args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	timeout := time.NewTimer(installTimeout)
	defer timeout.Stop()

	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() { r.abortInstall(id, timeout.C, done) })
	defer wg.Wait()
	defer close(done)

	r.update(id, args.Term, func(p *peerProgress) { p.installing = true })
	err := r.NetworkTransport.InstallSnapshot(id, target, args, resp, &installReader{data, args.Size, timeout})

	r.update(id, args.Term, func(p *peerProgress) {
		p.installing = false
		if err == nil && resp.Success {
			p.matched = max(p.matched, args.LastLogIndex)
		}
	})
	return err
}

// abortInstall disconnects from a member if its snapshot times out or the log closes before done does.
func (r *replication) abortInstall(id raft.ServerID, timeout <-chan time.Time, done <-chan struct{}) {
	select {
	case <-done:
		return
	case <-timeout:
	case <-r.closed:
	}

	for { // repeat, because the sender may still have been dialing
		r.disconnect(string(id))
		select {
		case <-done:
			return
		case <-time.After(retryInterval):
		}
	}
}

// installReader restarts a timeout whenever the transport is ready for more of a snapshot.
type installReader struct {
	data    io.Reader
	size    int64
	timeout *time.Timer
}

func (r *installReader) Read(b []byte) (int, error) {
	n, err := r.data.Read(b)

	allowed := installTimeout
	if err == io.EOF {
		allowed += time.Duration(r.size/installRate) * time.Second
	}
	r.timeout.Reset(allowed)
	return n, err
}
