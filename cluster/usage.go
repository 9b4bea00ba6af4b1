package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/usage"
)

const (
	// usageEvery is how often a node checks for usage records that it is missing.
	usageEvery = time.Minute
	// recordEvery is how often the leader checks for ended windows that have no usage record yet. It spends up
	// to recordFor on them each time.
	recordEvery = time.Second
	recordFor   = 100 * time.Millisecond
	// usageIdle is the idle timeout of a usage record stream. It keeps a paused member from blocking the
	// queries to the others.
	usageIdle = 30 * time.Second
	// usageWait is how long a backup waits for missing records, and usagePoll is how often it checks for them.
	usageWait = 3 * time.Second
	usagePoll = 250 * time.Millisecond
	// archivesTimeout limits how long an unresponsive member delays a backup.
	archivesTimeout = time.Second
	// usagePart is the size of one message in a usage record stream, in bytes.
	usagePart = 64 << 10
)

// watchUsage copies missing usage records from the other members, and deletes old ones.
func (c *Cluster) watchUsage(ctx context.Context) {
	pause := time.NewTimer(time.Second) // give a node that has just started time to catch up
	defer pause.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-pause.C:
		case <-c.usageWanted:
		}

		if err := c.copyUsage(ctx); err != nil && ctx.Err() == nil {
			c.cfg.Logger.Warn("cannot copy usage records from all members; retrying", "error", err)
		}
		if err := c.expireUsage(); err != nil {
			c.cfg.Logger.Warn("cannot delete old usage records", "error", err)
		}
		pause.Reset(usageEvery)
	}
}

// expireUsage deletes the records that are too old by both this node's clock and the log's time, so that a fast clock
// deletes nothing early.
func (c *Cluster) expireUsage() error {
	if c.cfg.UsageDays <= 0 {
		return nil
	}

	now := time.UnixMilli(min(c.cfg.Clock().UnixMilli(), c.store.LogTime()))
	return c.store.Usage().Expire(now.AddDate(0, 0, -c.cfg.UsageDays))
}

// copyUsage asks each member for every missing range. If all members have responded and none has the records,
// then the records do not exist. The entries may, for example, predate the first release that kept records.
func (c *Cluster) copyUsage(ctx context.Context) error {
	records := c.store.Usage()
	var missing usage.Span // gaps that open later wait for the next round, in which all members are asked for them
	for _, gap := range records.Gaps(usage.Span{To: math.MaxUint64}) {
		missing.To = gap.To
	}

	var failed error
	for _, s := range c.store.Servers().List {
		if s.ID == c.cfg.ID {
			continue
		}

		gaps := records.Gaps(missing)
		if len(gaps) == 0 {
			gaps = []usage.Span{{}} // the member may still have new archives
		}
		for _, gap := range gaps {
			if err := c.copyUsageOf(ctx, s, gap); err != nil {
				failed = errors.Join(failed, fmt.Errorf("%s: %w", s.ID, err))
			}
		}
	}

	if failed != nil || c.store.ClusterID() == "" {
		return failed
	}

	for _, gap := range records.Gaps(missing) {
		if err := records.GiveUp(gap); err != nil {
			return err
		}
	}
	return nil
}

// copyUsageOf copies missing records from one member.
func (c *Cluster) copyUsageOf(ctx context.Context, s store.Server, gap usage.Span) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	idle := time.AfterFunc(usageIdle, cancel)
	defer idle.Stop()

	stream, err := c.requestUsage(ctx, s, gap)
	if err != nil {
		return err
	}

	records := c.store.Usage()
	r := usageReader{stream: stream, idle: idle}
	for r.more() {
		if r.cluster == "" {
			_, err = records.Import(&r)
		} else {
			err = records.ImportArchive(r.cluster, &r)
		}
		if err != nil {
			return err
		}
	}

	if status.Code(r.err) == codes.Unimplemented { // older releases have no usage records
		return nil
	}
	if r.err != io.EOF {
		return fromWire(r.err)
	}
	return nil
}

// requestUsage asks a member for the records in a gap, and for the archives that this node lacks.
func (c *Cluster) requestUsage(
	ctx context.Context, s store.Server, gap usage.Span,
) (grpc.ServerStreamingClient[clusterpb.UsageResponse], error) {
	peer, err := c.peers.at(s.ID, s.Address)
	if err != nil {
		return nil, err
	}

	request := &clusterpb.UsageRequest{From: gap.From, To: gap.To}
	for _, a := range c.store.Usage().Archives() {
		request.Archives = append(request.Archives, &clusterpb.UsageArchive{Cluster: a.Cluster, To: a.To})
	}
	stream, err := peer.Usage(ctx, request)
	if err != nil {
		return nil, fromWire(err)
	}
	return stream, nil
}

// AwaitUsage waits briefly for this node to copy the usage records that it lacks. If that takes longer, it returns
// store.ErrUsageIncomplete while the copy continues.
func (c *Cluster) AwaitUsage(ctx context.Context) error {
	isComplete := func() bool { return c.store.Usage().Complete() && !c.lacksArchives(ctx) }
	if isComplete() {
		return nil
	}

	select {
	case c.usageWanted <- struct{}{}:
	default: // a round has already been requested
	}

	for end := time.Now().Add(usageWait); time.Now().Before(end); {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(usagePoll):
		}
		if isComplete() {
			return nil
		}
	}
	return store.ErrUsageIncomplete
}

// lacksArchives reports whether a responsive member has restored records that this node has yet to copy. They bypass the
// log, so they leave no gap.
func (c *Cluster) lacksArchives(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, archivesTimeout)
	defer cancel()

	var lacks atomic.Bool
	var wg sync.WaitGroup
	for _, s := range c.store.Servers().List {
		if s.ID == c.cfg.ID {
			continue
		}

		wg.Go(func() {
			stream, err := c.requestUsage(ctx, s, usage.Span{})
			if err != nil {
				return
			}
			if _, err := stream.Recv(); err == nil {
				lacks.Store(true)
			}
		})
	}

	wg.Wait()
	return lacks.Load()
}

// usageReader splits a stream into the records of each cluster. Read returns io.EOF at the end of each one.
type usageReader struct {
	stream  grpc.ServerStreamingClient[clusterpb.UsageResponse]
	idle    *time.Timer // cancels the stream
	cluster string
	part    []byte
	next    *clusterpb.UsageResponse
	err     error
}

// more advances to the next cluster's records. If there are none, it returns false and sets r.err.
func (r *usageReader) more() bool {
	for r.next == nil && r.err == nil { // the import may not have read everything
		r.receive()
	}
	if r.next == nil {
		return false
	}

	r.cluster = r.next.GetCluster()
	r.part = r.next.GetRecords()
	r.next = nil
	return true
}

// receive reads the next message. If the message starts another cluster's records, it is held in r.next.
func (r *usageReader) receive() {
	r.idle.Reset(usageIdle)
	m, err := r.stream.Recv()
	r.idle.Stop()

	switch {
	case err != nil:
		r.err = err
	case r.part != nil && m.GetCluster() == r.cluster:
		r.part = m.GetRecords()
	default:
		r.next = m
	}
}

// Read implements io.Reader.
func (r *usageReader) Read(b []byte) (int, error) {
	for len(r.part) == 0 {
		if r.next != nil || r.err == io.EOF {
			return 0, io.EOF
		}
		if r.err != nil {
			return 0, r.err
		}
		r.receive()
	}

	n := copy(b, r.part)
	r.part = r.part[n:]
	return n, nil
}

// Usage implements clusterpb.ClusterServer.
func (s *service) Usage(r *clusterpb.UsageRequest, stream grpc.ServerStreamingServer[clusterpb.UsageResponse]) error {
	records := s.c.store.Usage()
	if r.GetTo() > r.GetFrom() {
		if err := records.Export(&usageWriter{stream, ""}, usage.Span{From: r.GetFrom(), To: r.GetTo()}); err != nil {
			return toWire(err)
		}
	}

	peerHas := map[string]uint64{}
	for _, a := range r.GetArchives() {
		peerHas[a.GetCluster()] = a.GetTo()
	}
	for _, a := range records.Archives() {
		if a.To > peerHas[a.Cluster] {
			if err := records.ExportArchive(&usageWriter{stream, a.Cluster}, a.Cluster); err != nil {
				return toWire(err)
			}
		}
	}
	return nil
}

// usageWriter streams one cluster's records.
type usageWriter struct {
	stream  grpc.ServerStreamingServer[clusterpb.UsageResponse]
	cluster string
}

// Write implements io.Writer.
func (w *usageWriter) Write(b []byte) (int, error) {
	for at := 0; at < len(b); at += usagePart {
		part := b[at:min(at+usagePart, len(b))]
		if err := w.stream.Send(&clusterpb.UsageResponse{Records: part, Cluster: w.cluster}); err != nil {
			return at, err
		}
	}
	return len(b), nil
}

// watchRecords makes the leader write usage records for ended windows. Every batch entry does that too, but an
// idle cluster has no batches.
func (c *Cluster) watchRecords(ctx context.Context) {
	tick := time.NewTicker(recordEvery)
	defer tick.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}

		for begin := time.Now(); time.Since(begin) < recordFor && c.store.HasUnrecorded(); {
			if _, err := c.store.Apply(ctx, store.Command{Kind: store.KindBatches, Leases: c.cfg.Leases}); err != nil {
				break
			}
		}
	}
}
