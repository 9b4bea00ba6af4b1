package cluster

import (
	"errors"
	"fmt"
	"testing"

	"google.golang.org/grpc/status"

	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/quota"
)

// The admin API responds to these errors with HTTP 409, as every release has.
func TestConflictClasses(t *testing.T) {
	for _, err := range []error{
		catalog.ErrExists, catalog.ErrOtherKind, catalog.ErrNotOffered, catalog.ErrKeyTaken, catalog.ErrManyKeys,
		catalog.ErrClaimTaken, catalog.ErrManyLabels,
		&catalog.MovedError{}, &catalog.KeyOwnerError{}, &catalog.LimitsError{}, &catalog.URLTakenError{},
		&catalog.NameTakenError{}, &catalog.ConflictError{Err: quota.ErrNoLimit},
		quota.ErrWindow, quota.ErrShared, quota.ErrNotPrepaid, quota.ErrTopUpConflict, quota.ErrOverdraft,
		quota.ErrBalanceFull,
		store.ErrHasBalance, store.ErrNoRestore, store.ErrNoChangeSet, store.ErrDamaged, store.ErrManySecrets,
	} {
		if class := errclass.Of(fmt.Errorf("wrapped: %w", err)); !class.IsConflict() {
			t.Errorf("%v: got class %q, want a conflict", err, class)
		}
	}

	if class := errclass.Of(quota.ErrNoLimit); class == errclass.None || class.IsConflict() {
		t.Errorf("an unknown limit has class %q, want a rejection that is not a conflict", class)
	}
}

func TestClassReachesFollower(t *testing.T) {
	for _, sent := range []Rejection{
		{Conflict: true, Message: "any wording", Class: errclass.StaleWindow},
		{Conflict: true, Message: `the URL belongs to "load-balancer"`, Class: errclass.Conflict},
		{Message: `"load-balancer" is invalid`},
	} {
		got, ok := errors.AsType[*Rejection](fromWire(toWire(&sent)))
		if !ok || *got != sent {
			t.Errorf("got %#v, want %#v", got, sent)
		}
	}
}

// Our messages also stand in for those of 1.2.0 here, which checks that a node of that release still recognizes them.
func TestClassFromOlderLeader(t *testing.T) {
	for message, want := range map[string]errclass.Class{
		quota.ErrWindow.Error():     errclass.StaleWindow,
		quota.ErrOverdraft.Error():  errclass.Balance,
		store.ErrHasBalance.Error(): errclass.Balance,
		catalog.ErrManyKeys.Error(): errclass.None,

		"cluster address a:1 of n2 cannot be reached from the leader n1: timeout": errclass.Unreachable,
	} {
		got, ok := errors.AsType[*Rejection](fromWire(status.Error(codeConflict, message)))
		if !ok || got.Class != want {
			t.Errorf("%q: got %#v, want class %q", message, got, want)
		}
	}
}
