package ledger

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/tollgate/tollgate/store/quota"
)

// A node that stops may be unable to reach the log, for example because the other nodes are stopping too. It then saves
// its remaining batches, and its next process submits them under the old incarnation before sending any of its own. To
// the log, the old process has merely been paused, so the session applies each batch exactly once.

// Backlog holds the batches that a stopped ledger could not commit. It is not safe for concurrent use.
type Backlog struct {
	batches []*quota.Batch
	// unanswered is set if the first batch was in flight, until its result is known.
	unanswered *unanswered
}

// savedBacklog is the JSON form of a Backlog. The next release reads it after an upgrade.
type savedBacklog struct {
	Batches    [][]byte    `json:"batches"`
	Unanswered *unanswered `json:"unanswered,omitempty"`
}

// Encode returns the bytes to save, which are empty once all batches have been applied.
func (b *Backlog) Encode() []byte {
	if len(b.batches) == 0 {
		return []byte{}
	}

	saved := savedBacklog{Unanswered: b.unanswered}
	for _, batch := range b.batches {
		saved.Batches = append(saved.Batches, batch.Append(nil))
	}
	data, _ := json.Marshal(saved) // none of these types can fail
	return data
}

// DecodeBacklog reads a nonempty result of Backlog.Encode.
func DecodeBacklog(data []byte) (*Backlog, error) {
	var saved savedBacklog
	if err := json.Unmarshal(data, &saved); err != nil {
		return nil, err
	}
	if len(saved.Batches) == 0 {
		return nil, errors.New("the backlog has no batches")
	}

	b := &Backlog{unanswered: saved.Unanswered}
	for i, encoded := range saved.Batches {
		batch, err := quota.DecodeBatch(encoded, quota.VersionLatest)
		if err != nil {
			return nil, fmt.Errorf("batch %d: %w", i+1, err)
		}
		b.batches = append(b.batches, batch)
	}
	return b, nil
}

// Continues reports whether a replica that has caught up knows all batches before the backlog. If not, the node has
// been removed, its data directory is an old copy, or a recovery has lost entries. The backlog must then be discarded,
// because it could return units twice, or return units that the log never handed out.
func (b *Backlog) Continues(replica Replica) bool {
	first := b.batches[0]
	_, applied := replica.Progress(first.Node, first.Incarnation)
	return applied+1 >= first.Seq
}

// Submit sends the batches, and calls save to durably replace the saved backlog whenever that is necessary. After an
// error or a crash, it is safe to start over with whatever was saved last.
func (b *Backlog) Submit(ctx context.Context, sender BatchSender, save func([]byte) error) error {
	for len(b.batches) > 0 {
		res, err := sender.Send(ctx, b.batches[0].Append(nil), false)
		if err != nil { // keep the progress, or a slow log could make every attempt time out on repeated batches
			return errors.Join(err, save(b.Encode()))
		}
		if err := b.advance(res, save); err != nil {
			return err
		}
	}
	return nil
}

// advance removes the first batch, given its result. A stale result means that an earlier attempt got further.
func (b *Backlog) advance(res quota.Result, save func([]byte) error) error {
	answered := b.unanswered != nil
	if answered {
		b.unanswered.resolve(res, b)
		b.unanswered = nil
	}
	b.batches = b.batches[1:]

	// The log remembers only a node's latest result, so its consequences must be on disk before the next batch is sent.
	if answered || len(b.batches) == 0 {
		return save(b.Encode())
	}
	return nil
}

// add takes over a batch, and removes everything that asks for units. No request is left to use them.
func (b *Backlog) add(batch quota.Batch) {
	batch.Takes = nil
	batch.Signatures = nil

	for i := range batch.Reports {
		report := &batch.Reports[i]
		report.Want = 0
		report.Common = false
		report.Next = false
	}
	for i := range batch.Bulks {
		if report := &batch.Bulks[i]; report.Lease == 0 { // an existing lease must still cover the later reports
			report.Want = 0
		}
	}

	b.batches = append(b.batches, &batch)
}

// extend appends an empty batch and returns it.
func (b *Backlog) extend() *quota.Batch {
	last := b.batches[len(b.batches)-1]
	next := &quota.Batch{Node: last.Node, Incarnation: last.Incarnation, Seq: last.Seq + 1, Version: last.Version}
	b.batches = append(b.batches, next)
	return next
}
