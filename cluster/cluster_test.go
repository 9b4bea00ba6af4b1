package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
)

// TestErrorsOnTheWire checks that the caller gets the peer's error, with the same message.
func TestErrorsOnTheWire(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ sent, want error }{
		{store.ErrNotLeader, store.ErrNotLeader},
		{store.ErrUnknownOutcome, store.ErrUnknownOutcome},
		{catalog.ErrNotFound, catalog.ErrNotFound},
		{catalog.ErrPrecondition, catalog.ErrPrecondition},
		{ErrNotMember, ErrNotMember},
		{ErrNoMember, ErrNoMember},
		// A peer without a leader is simply not the leader. A peer that is closing leaves the outcome unknown.
		{store.ErrNoLeader, store.ErrNotLeader},
		{store.ErrClosed, store.ErrUnknownOutcome},
	} {
		if got := fromWire(toWire(c.sent)); !errors.Is(got, c.want) {
			t.Errorf("%v came as %v, want %v", c.sent, got, c.want)
		} else if c.sent == c.want && got != c.want {
			t.Errorf("%v came as %v, with more than was sent", c.sent, got)
		}
		wrapped := fmt.Errorf("members are n1, n2: %w", c.sent)
		if got := fromWire(toWire(wrapped)); !errors.Is(got, c.want) || !strings.Contains(got.Error(), "members are n1, n2") {
			t.Errorf("%v came as %v, want %v with what it says", wrapped, got, c.want)
		}
	}
	// These share a code.
	for _, sent := range []error{catalog.ErrNoConsumer, catalog.ErrNoKey, catalog.ErrNoRevision} {
		if got := fromWire(toWire(sent)); got != sent {
			t.Errorf("%v came as %v", sent, got)
		}
	}
	for _, sent := range []*Rejection{{Conflict: true, Message: "n1 is a member"}, {Message: "cannot be reached"}, {Conflict: true}} {
		for _, err := range []error{sent, fmt.Errorf("joining: %w", sent)} {
			var got *Rejection
			if came := fromWire(toWire(err)); !errors.As(came, &got) || *got != *sent {
				t.Errorf("%+v came as %+v", sent, came)
			}
		}
	}
	if toWire(nil) != nil || fromWire(nil) != nil {
		t.Error("no error became one")
	}
	// An error without a code must not match any of the others, or it could be mistaken for a reason to retry.
	got := fromWire(toWire(errors.New("the disk burns")))
	if got == nil || got.Error() != "the disk burns" {
		t.Errorf("an error without a code came as %v", got)
	}
	for _, known := range []error{store.ErrNotLeader, store.ErrUnknownOutcome, catalog.ErrNotFound, ErrNotMember, ErrNoMember, errUnreachable} {
		if errors.Is(got, known) {
			t.Errorf("an error without a code came as %v", known)
		}
	}
}

// TestErrorsOfTheWire checks that gRPC's own errors are not mistaken for a peer's response.
func TestErrorsOfTheWire(t *testing.T) {
	t.Parallel()
	for _, code := range []codes.Code{codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.Unknown, codes.Unimplemented, codes.ResourceExhausted} {
		if got := fromWire(status.Error(code, "transport is closing")); !errors.Is(got, errUnreachable) || !strings.Contains(got.Error(), "transport is closing") {
			t.Errorf("%v came as %v", code, got)
		}
	}
	for _, err := range []error{context.DeadlineExceeded, errors.New("dial tcp: refused")} {
		if got := fromWire(err); !errors.Is(got, errUnreachable) {
			t.Errorf("%v came as %v", err, got)
		}
	}
}

// TestCallsOfStrangers checks that RPCs from a non-member or a misbehaving member are rejected and count
// nothing.
func TestCallsOfStrangers(t *testing.T) {
	t.Parallel()
	c := testCluster(t)
	raised(t, c)
	deploy(t, c.store, 10)
	peers := newPeers(portOf(t, "n2", c.store.ClusterID(), ""))
	defer func() {
		if err := peers.close(); err != nil {
			t.Error(err)
		}
	}()
	leader, err := peers.at("n1", c.cfg.Transport.Addr())
	if err != nil {
		t.Fatal(err)
	}
	batch := func(raw []byte) error {
		_, err := leader.SubmitFrame(t.Context(), &clusterpb.SubmitFrameRequest{Frame: raw})
		return fromWire(err)
	}
	apply := func(raw []byte) error {
		_, err := leader.Apply(t.Context(), &clusterpb.ApplyRequest{Command: raw})
		return fromWire(err)
	}
	if err := batch(takes("n1", 1<<40, 3)); err != nil {
		t.Fatalf("a member's frame: %v", err)
	}
	index, digest := c.store.Digest()
	if err := batch(takes("n9", 1, 3)); !errors.Is(err, ErrNotMember) {
		t.Errorf("a batch from a non-member: %v", err)
	}
	var refused *Rejection
	for name, err := range map[string]error{
		"no frame":          batch(nil),
		"a frame cut off":   batch(takes("n1", 1<<41, 3)[:5]),
		"a frame of nobody": batch(takes("", 1, 3)),
		"no command":        apply(nil),
		"no known command":  apply([]byte{1, 99, 0}),
		"a newer command":   apply([]byte{2, 1, 0, 0}),
	} {
		if !errors.As(err, &refused) || refused.Conflict {
			t.Errorf("%s: %v, want a rejection", name, err)
		}
	}
	if i, d := c.store.Digest(); i != index || d != digest {
		t.Error("a rejected command changed the state")
	}
	if used := c.store.Readings("d", 0)[0].Used; used != 3 {
		t.Errorf("%d requests are counted, want the member's 3", used)
	}

	// A node that is not the leader says so in response to each RPC.
	idle, _ := testStore(t, false)
	follower := &service{c: &Cluster{store: idle, changes: make(chan struct{}, 1)}}
	for name, err := range map[string]error{
		"frame": errorOf(follower.SubmitFrame(t.Context(), &clusterpb.SubmitFrameRequest{Frame: takes("n1", 1, 3)})),
		"apply": errorOf(follower.Apply(t.Context(), &clusterpb.ApplyRequest{Command: (&store.Command{Kind: store.KindBatches}).Append(nil)})),
		"read":  errorOf(follower.ReadIndex(t.Context(), &clusterpb.ReadIndexRequest{})),
		"join":  errorOf(follower.Join(t.Context(), &clusterpb.JoinRequest{Id: "n2"})),
		"leave": errorOf(follower.Leave(t.Context(), &clusterpb.LeaveRequest{Id: "n2"})),
		"hand":  errorOf(follower.Transfer(t.Context(), &clusterpb.TransferRequest{})),
	} {
		if err := fromWire(err); !errors.Is(err, store.ErrNotLeader) {
			t.Errorf("%s at a node that does not lead: %v", name, err)
		}
	}
}

func errorOf[T any](_ T, err error) error { return err }
