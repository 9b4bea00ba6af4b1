package admin

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// windowError explains why a reset or an adjustment failed. The state machine only knows digests of callers, so it
// cannot distinguish a mistyped consumer from one that has not sent a request yet.
func (s *server) windowError(r *request, t quota.Target, caller []byte, err error) error {
	// The error may come from the leader, in which case only its text is left.
	var rejected *Rejection
	if !errors.As(err, &rejected) || !strings.HasPrefix(rejected.Message, quota.ErrWindow.Error()) {
		return noLimit(t.Domain, err)
	}
	subject := "this quota"
	switch _, isLabel := t.Name.By.Label(); {
	case t.Name.By == quota.ByConsumer:
		if err := s.unknownConsumer(r, t.Domain, string(caller)); err != nil {
			return err
		}
		subject = fmt.Sprintf("the consumer %q", printable(string(caller)))
	case isLabel:
		subject = fmt.Sprintf("the value %q of %s", printable(string(caller)), t.Name.By)
	case t.Name.By != quota.ByAll: // the value of a header may be a credential
		subject = "this caller"
	}
	if t.Window != 0 {
		return rejection(http.StatusConflict, "window %d is not the current window of %s: run tollgate quota --json to get the current ID", t.Window, subject)
	}
	return rejection(http.StatusConflict, "%s has no current window, so nothing was changed: a window opens with the first request that it counts", subject)
}

// unknownConsumer returns an error if the quotas of an API or product know no consumer by this name. It returns nil
// if they do, or if that cannot be determined.
func (s *server) unknownConsumer(r *request, key, name string) error {
	owner, id, qualified := strings.Cut(name, "/")
	if !qualified {
		owner, id = key, name
	}
	if _, err := s.Control.Consumer(r.Context(), owner, id); !errors.Is(err, catalog.ErrNoConsumer) && !errors.Is(err, ErrNotFound) {
		return nil
	}
	all, err := s.Control.Domains(r.Context())
	if err != nil {
		return nil
	}
	hint := fmt.Sprintf("run tollgate consumers %s to list them", printable(owner))
	for _, d := range all {
		if qualified || d.Offer == nil || !d.Offer.Takes(key) {
			continue
		}
		if c, err := s.Control.Consumer(r.Context(), d.Key, id); err == nil && c.Former == key {
			return nil // a consumer that has moved keeps its name
		} else if err == nil {
			hint = fmt.Sprintf("for the consumer of the product %q, use the caller %s/%s", d.Key, d.Key, id)
		}
	}
	return notFound("%q has no consumer %q: %s", printable(owner), printable(id), hint)
}
