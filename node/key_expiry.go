package node

import (
	"context"
	"errors"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/webhook"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
)

// The leader warns about an expiring key in two stages, and records each in the log. The first makes every node
// publish the event, which therefore happens once per key. The second follows the webhook's acknowledgment, so an
// outage or a leader change can delay or repeat a delivery, but not lose it.

const (
	// noticeInterval is how often the leader checks whether warnings are due, and maxNoticeBackoff is the longest it
	// waits after failures.
	noticeInterval   = time.Second
	maxNoticeBackoff = time.Minute
	// noticeBatch limits the warnings per interval, so that a million keys with the same expiry don't flood the log and
	// the event queues.
	noticeBatch = 200
	// noticeIdleFactor is how many times as long as a search took the leader rests afterwards.
	noticeIdleFactor = 100
)

// advanceNotices passes the keys whose warning is due and at the given stage to advance, for as long as this node
// leads and until ctx is canceled.
func (n *Node) advanceNotices(ctx context.Context, stage catalog.Notice, advance func([]catalog.ExpiringKey) error) {
	var seen catalog.ExpiryVersion
	var next catalog.Expiry
	wait := noticeInterval
	backoff := noticeInterval

	for sleep(ctx, wait) {
		wait = noticeInterval
		stamp, err := n.store.Stamp() // fails on a follower
		if err != nil {
			continue
		}

		version := n.store.ExpiryVersion()
		now := time.UnixMilli(stamp.Time)
		nothingNew := version == seen && !next.Passed(now.Add(catalog.NoticePeriod))
		if n.currentPhase() != serving || nothingNew {
			continue
		}

		began := time.Now()
		var due []catalog.ExpiringKey
		due, next = n.store.ExpiringKeys(stage, now, noticeBatch)
		if len(due) == 0 {
			seen = version
			wait = min(max(wait, noticeIdleFactor*time.Since(began)), maxNoticeBackoff)
			continue
		}

		seen = catalog.ExpiryVersion{} // look again, whatever becomes of these keys
		if err := advance(due); err == nil {
			backoff = noticeInterval
		} else if ctx.Err() == nil {
			n.cfg.Logger.Warn("cannot send a warning about an expiring API key; will retry", "error", err, "after", backoff)
			wait = backoff
			backoff = min(2*backoff, maxNoticeBackoff)
		}
	}
}

// noteKeys records that the warnings about some keys have reached a stage. The state machine ignores keys that have
// been deleted, or that an earlier leader has already recorded.
func (n *Node) noteKeys(ctx context.Context, stage catalog.Notice, keys []catalog.ExpiringKey) error {
	proposals := make([]*store.Proposal, len(keys))
	for i, k := range keys {
		note := catalog.ConsumerCommand{Op: catalog.NoteKey, Owner: k.Owner, ID: k.Consumer, Prefix: k.Prefix, Notice: stage}
		proposals[i] = n.store.Propose(store.Command{Kind: store.KindConsumer, Consumer: note})
	}

	for _, p := range proposals {
		if _, err := p.Wait(ctx); err != nil {
			return err
		}
	}
	return nil
}

// publishKeyWarnings runs the first stage until ctx is canceled.
func (n *Node) publishKeyWarnings(ctx context.Context) {
	n.advanceNotices(ctx, catalog.NoticeNone, func(due []catalog.ExpiringKey) error {
		return n.noteKeys(ctx, catalog.NoticePublished, due)
	})
}

// deliverKeyWarnings runs the second stage until ctx is canceled.
func (n *Node) deliverKeyWarnings(ctx context.Context, hook *webhook.EventSender) {
	n.advanceNotices(ctx, catalog.NoticePublished, func(due []catalog.ExpiringKey) error {
		for i, k := range due {
			err := hook.Send(ctx, keyEvent(k))
			if errors.Is(err, webhook.ErrUnwanted) { // retrying would hold up all other keys
				n.cfg.Logger.Error("cannot deliver an event to the webhook",
					"error", err, "domain", k.Owner, "consumer", k.Consumer, "keyPrefix", k.Prefix)
			} else if err != nil {
				return err
			}

			if err := n.noteKeys(ctx, catalog.NoticeDelivered, due[i:i+1]); err != nil {
				return err
			}
		}
		return nil
	})
}

// publishKey publishes the warning about a key on this node.
func (e *events) publishKey(k catalog.ExpiringKey) {
	e.broadcast(keyEvent(k))
	if e.isLeader() && e.mayLog() {
		e.logger.Warn("an API key expires soon",
			"domain", k.Owner, "consumer", k.Consumer, "keyPrefix", k.Prefix, "expiresAt", k.Expires.String())
	}
}

func keyEvent(k catalog.ExpiringKey) api.Event {
	return api.Event{
		Type:      api.EventKeyExpiring,
		Domain:    k.Owner,
		Consumer:  k.Consumer,
		KeyPrefix: k.Prefix,
		ExpiresAt: k.Expires.String(),
	}
}
