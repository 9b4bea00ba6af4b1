package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/quantity"
	"github.com/tollgate/tollgate/store/quota"
)

// target parses the body of a reset or an adjustment.
func (r *request) target(more ...field) (t quota.Target, value []byte, problems []config.Problem, err error) {
	if t.Owner, err = r.apiName(); err != nil {
		return t, nil, nil, err
	}

	var endpoint, target, by, caller *string
	var shadow, bucket *bool
	var window, windowID json.RawMessage
	fields := append([]field{
		{"endpoint", &endpoint},
		{"target", &target},
		{"window", (*rawValue)(&window)},
		{"by", &by},
		{"shadow", &shadow},
		{"bucket", &bucket},
		{"caller", &caller},
		{"windowId", (*rawValue)(&windowID)},
	}, more...)
	if problems, err = r.command(fields...); err != nil {
		return t, nil, nil, err
	}

	bad := func(path, message string) { problems = append(problems, config.Problem{Path: path, Message: message}) }
	switch {
	case endpoint != nil && target != nil:
		bad("$.target", "cannot be combined with a route, because a spending cap covers all of them")
	case endpoint != nil:
		t.Name.Endpoint = *endpoint
	case target != nil:
		t.Name.Endpoint = quota.TargetEndpoint(*target)
	}

	if by != nil {
		t.Name.By = quota.By(*by).Stored()
	}
	if t.Name.By == quota.ByConsumer || t.Name.By == quota.ByKey {
		if err := r.checkConsumerScope(valueOf(caller)); err != nil {
			return t, nil, nil, err
		}
	}

	t.Name.Shadow = shadow != nil && *shadow
	t.Name.Bucket = bucket != nil && *bucket
	if fault := readWindow(window, &t.Name); fault != "" {
		bad("$.window", fault)
	}
	if len(windowID) > 0 && string(windowID) != "null" {
		if t.Window, err = strconv.ParseInt(string(windowID), 10, 64); err != nil || t.Window < 1 {
			bad("$.windowId", "must be an integer: the windowId from the quota status")
		}
	}

	switch {
	case t.Name.By == quota.ByAll && caller != nil:
		bad("$.caller", "requires by: a limit without it is shared by all callers")
	case t.Name.By != quota.ByAll && caller == nil:
		bad("$.caller", "is missing: must be the caller whose window to change")
	case caller != nil:
		var ok bool
		if value, ok = callerValue(t.Name.By, *caller); !ok {
			bad("$.caller", "must be an IP address")
		}
	}
	return t, value, problems, nil
}

// readWindow parses a window, given in seconds or as a config file spells it.
func readWindow(raw json.RawMessage, name *quota.LimitName) (fault string) {
	const want = "must be the limit's window in seconds, or its calendar unit, or a duration such as 15m"
	if len(raw) == 0 || string(raw) == "null" {
		return "is missing: " + want
	}

	var text string
	if json.Unmarshal(raw, &text) != nil {
		text = string(raw)
	}
	window, ok := quantity.ParseWindow(text)
	if !ok {
		return want
	}

	name.ResetSeconds = window.ResetSeconds
	name.Period.Unit = window.Period.Unit
	return ""
}

func (s *server) resetQuota(r *request) (any, error) {
	t, value, problems, err := r.target()
	if err != nil {
		return nil, err
	}
	if problems != nil {
		return nil, invalidInput("the reset request", problems)
	}

	counter, err := s.counterToChange(r, t, value)
	if err != nil {
		return nil, err
	}
	if err := s.Control.ResetQuota(r.Context(), t, counter); err != nil {
		return nil, s.windowError(r, t, value, err)
	}
	return api.QuotaChanged{Key: t.Owner, Reset: true}, nil
}

func (s *server) adjustQuota(r *request) (any, error) {
	var add json.RawMessage
	var unit statedUnit
	t, value, problems, err := r.target(field{"add", (*rawValue)(&add)}, unit.field())
	if err != nil {
		return nil, err
	}

	n, err := strconv.ParseInt(string(add), 10, 64)
	if err != nil || n == 0 || n > config.MaxQuota || n < -config.MaxQuota {
		problems = append(problems, problemf("$.add",
			"must be the amount to add to the limit: a non-zero integer from -1000000000000 to 1000000000000"))
	}
	if problems != nil {
		return nil, invalidInput("the adjust request", problems)
	}
	if err := s.checkAdjustmentUnit(r, unit, t, n); err != nil {
		return nil, err
	}

	counter, err := s.counterToChange(r, t, value)
	if err != nil {
		return nil, err
	}
	if err := s.Control.AdjustQuota(r.Context(), t, counter, n); err != nil {
		return nil, s.windowError(r, t, value, err)
	}
	return api.QuotaChanged{Key: t.Owner, Added: n}, nil
}

func noLimit(key string, err error) error {
	if errors.Is(err, quota.ErrNoLimit) {
		return notFound("API %q has no quota with this route, window, by and shadow", key)
	}
	return noSuchAPI(key, err)
}

// windowError explains why a reset or an adjustment failed. The state machine only knows digests of callers, so it
// cannot distinguish a mistyped consumer from one that has not sent a request yet.
func (s *server) windowError(r *request, t quota.Target, caller []byte, err error) error {
	if errors.Is(err, quota.ErrNoLimit) && s.isNative(r, t.Owner) {
		if target := quota.TargetOf(t.Name.Endpoint); target != "" {
			return notFound(
				"%q has no spending cap on the target %q with this window: run tollgate quota %[1]s to list them",
				t.Owner, printable(target))
		}
		return notFound("%q has no limit with this route, window, by and shadow: run tollgate quota %s to list them",
			t.Owner, t.Owner)
	}

	// The error may come from the leader, in which case only its class and text are left.
	var rejected *Rejection
	if !errors.As(err, &rejected) || rejected.Class != errclass.StaleWindow {
		return noLimit(t.Owner, err)
	}

	subject := "this quota"
	switch _, isLabel := t.Name.By.Label(); {
	case t.Name.By == quota.ByConsumer:
		if err := s.unknownConsumer(r, t.Owner, string(caller)); err != nil {
			return err
		}
		subject = fmt.Sprintf("the consumer %q", printable(string(caller)))
	case isLabel:
		subject = fmt.Sprintf("the value %q of %s", printable(string(caller)), t.Name.By)
	case t.Name.By != quota.ByAll: // a header value may be a credential
		subject = "this caller"
	}

	if t.Window != 0 {
		return rejection(http.StatusConflict,
			"window %d is not the current window of %s: run tollgate quota --json to get the current ID",
			t.Window, subject)
	}
	return rejection(http.StatusConflict,
		"%s has no current window, so nothing was changed: a window opens with the first request that it counts",
		subject)
}

// unknownConsumer returns an error if the quotas of an API or product have no consumer with this name. It
// returns nil if the consumer exists, or if that cannot be determined.
func (s *server) unknownConsumer(r *request, key, name string) error {
	owner, id, qualified := strings.Cut(name, "/")
	if !qualified {
		owner, id = key, name
	}
	_, err := s.Control.Consumer(r.Context(), owner, id)
	if !errors.Is(err, catalog.ErrNoConsumer) && !errors.Is(err, ErrNotFound) {
		return nil
	}

	all, err := s.Control.APIs(r.Context())
	if err != nil {
		return nil
	}
	hint := fmt.Sprintf("run tollgate consumers %s to list them", printable(owner))
	for _, product := range all {
		if qualified || product.Offer == nil || !product.Offer.Includes(key) {
			continue
		}
		if c, err := s.Control.Consumer(r.Context(), product.Key, id); err == nil && c.Former == key {
			return nil // a consumer that has moved keeps its name
		} else if err == nil {
			hint = fmt.Sprintf("for the consumer of the product %q, use the caller %s/%s", product.Key, product.Key, id)
		}
	}
	return notFound("%q has no consumer %q: %s", printable(owner), printable(id), hint)
}
