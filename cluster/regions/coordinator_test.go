package regions

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// fixedState is a state machine that gives every region the same statement.
type fixedState struct{ quota.Statement }

func (f fixedState) StatementFor(string) (quota.Statement, uint64, uint64) {
	return f.Statement, f.Epoch, 1
}
func (f fixedState) IsNews(st *quota.Statement) bool            { return st.Number > 1 }
func (f fixedState) Held([]quota.Want) ([]quota.Target, bool)   { return nil, false }
func (f fixedState) Unsettled([]quota.Want) []quota.Target      { return nil }
func (f fixedState) Unconfirmed(string) *quota.TransferResponse { return nil }
func (f fixedState) Reachable() ([]string, bool)                { return nil, false }

func statement(from string, number uint64) quota.Statement {
	return quota.Statement{From: from, Epoch: 5, Number: number}
}

// emptyReply returns the reply of a region that has no units to give.
func emptyReply(from string, q *Outgoing) []byte {
	st := statement(from, 1)
	m := quota.RegionEntry{Self: from, Heard: &st, Response: &quota.TransferResponse{From: from, Epoch: 5, Number: 1, Sum: q.sum}}
	return m.Append(nil)
}

func callerWant(caller byte, last bool) quota.Want {
	return quota.Want{Target: quota.Target{Owner: "d", Caller: quota.Digest{caller}, Window: 9}, LimitValue: 10, Last: last}
}

// TestTransferRequest checks that a counter is settled once all regions have responded, and that a region is
// asked again if nothing is left.
func TestTransferRequest(t *testing.T) {
	now := time.Unix(1000, 0)
	d := NewCoordinator("eu", []string{"ap", "us"}, fixedState{statement("eu", 1)})
	d.Want([]quota.Want{callerWant(1, false)}, now)
	ap, us := d.Next("ap", now), d.Next("us", now)
	if len(ap.wants) != 1 || len(us.wants) != 1 || d.Next("ap", now) != nil {
		t.Fatalf("a want makes the questions %+v and %+v, and one at a time", ap, us)
	}
	if e, err := d.Responded(ap, emptyReply("ap", ap), nil, now); err != nil || len(e.Settled) != 0 || e.Response == nil {
		t.Errorf("one of two responses gives the entry %+v, %v", e, err)
	}
	d.Want([]quota.Want{callerWant(1, true)}, now) // requests wait meanwhile
	if e, _ := d.Responded(us, emptyReply("us", us), nil, now); len(e.Settled) != 0 {
		t.Errorf("the responses to an earlier transfer request settle %+v", e.Settled)
	}
	ap, us = d.Next("ap", now), d.Next("us", now)
	if !reflect.DeepEqual(ap.wants, []quota.Want{callerWant(1, true)}) || len(us.wants) != 1 {
		t.Fatalf("without units, the regions are asked %+v and %+v", ap, us)
	}
	if _, err := d.Responded(ap, nil, errors.New("cut"), now); err == nil {
		t.Error("an error is lost")
	}
	if e, _ := d.Responded(us, emptyReply("us", us), nil, now); !reflect.DeepEqual(e.Settled, []quota.Settled{{Target: callerWant(1, true).Target}}) {
		t.Errorf("when no region is left to wait for, the entry settles %+v", e.Settled)
	}
	d.Want([]quota.Want{callerWant(1, false)}, now)
	if d.Next("us", now) != nil {
		t.Error("a counter is asked for again before the log has the responses")
	}
	d.Want([]quota.Want{callerWant(2, true)}, now)
	if q := d.Next("ap", now); q != nil {
		t.Errorf("a region that does not respond is asked %+v", q)
	}
	if q := d.Next("ap", now.Add(downInterval)); q == nil || len(q.wants) != 0 {
		t.Errorf("a region that has not responded gets %+v, want a heartbeat", q)
	}
}

// TestRepeatedResponse checks that a lost response is resent for the next transfer request, even if that has
// different wants, which then stay open.
func TestRepeatedResponse(t *testing.T) {
	now := time.Unix(1000, 0)
	d := NewCoordinator("eu", []string{"us"}, fixedState{statement("eu", 1)})
	d.Want([]quota.Want{callerWant(1, true)}, now)
	lost := d.Next("us", now)
	d = NewCoordinator("eu", []string{"us"}, fixedState{statement("eu", 1)}) // another leader
	d.Want([]quota.Want{callerWant(2, true)}, now)
	if e, _ := d.Responded(d.Next("us", now), emptyReply("us", lost), nil, now); e.Response == nil || len(e.Settled) != 0 {
		t.Errorf("the response to another transfer request gives the entry %+v", e)
	}
	q := d.Next("us", now)
	if q == nil || len(q.wants) != 1 {
		t.Fatalf("then, the region asks %+v", q)
	}
	if e, _ := d.Responded(q, emptyReply("us", q), nil, now); len(e.Settled) != 1 {
		t.Errorf("the response to this transfer request settles %+v", e.Settled)
	}
}

// TestNobodyThere checks that requests do not wait if no other region responds.
func TestNobodyThere(t *testing.T) {
	now := time.Unix(1000, 0)
	d := NewCoordinator("eu", []string{"us"}, fixedState{statement("eu", 1)})
	_, _ = d.Responded(d.Next("us", now), nil, errors.New("cut"), now)
	d.Want([]quota.Want{callerWant(1, true)}, now)
	if d.Settled(now) == nil || d.Settled(now) != nil {
		t.Error("a counter is not settled, or twice")
	}
}

// unconfirmedState is a state machine with a transfer that the other region has not confirmed.
type unconfirmedState struct{ fixedState }

func (unconfirmedState) Unconfirmed(string) *quota.TransferResponse {
	return &quota.TransferResponse{From: "eu", Epoch: 5, Number: 1, Given: []quota.Given{{Target: callerWant(1, true).Target, Units: 7}}}
}

// TestResentUnits checks that unconfirmed units reach the other region's log although it does not ask again.
func TestResentUnits(t *testing.T) {
	eu, us := NewCoordinator("eu", []string{"us"}, unconfirmedState{fixedState{statement("eu", 1)}}), NewCoordinator("us", []string{"eu"}, fixedState{statement("us", 1)})
	e, err := us.Asked("eu", eu.Next("us", time.Unix(1000, 0)).Message)
	if err != nil || e == nil || !reflect.DeepEqual(e.Response, unconfirmedState{}.Unconfirmed("us")) {
		t.Errorf("the message gives the entry %+v, %v", e, err)
	}
}

// TestOtherSender checks that a region cannot speak for another.
func TestOtherSender(t *testing.T) {
	d := NewCoordinator("eu", []string{"ap", "us"}, fixedState{statement("eu", 1)})
	for _, bad := range [][]byte{emptyReply("us", &Outgoing{}), nil, []byte("GET / HTTP/1.1")} {
		if _, err := d.Asked("ap", bad); err == nil {
			t.Errorf("region ap may say %q", bad)
		}
	}
}
