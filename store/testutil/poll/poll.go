// Package poll lets a test wait for a state, and reports what it last saw if that state never arrives:
//
//	poll.Until(t, "the connection is closed", func() error { return poll.Equal(backend.open(), 0) })
package poll

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

// Timeout is how long a test waits for a state. It only guards against hangs, and is not a performance target.
const Timeout = 3 * time.Minute

// The interval grows with the time spent waiting, so that long waits leave the CPU to other tests.
const (
	minInterval = time.Millisecond
	maxInterval = 20 * time.Millisecond
)

// Until calls check until it returns nil. After Timeout, it fails the test with the last error.
func Until(t testing.TB, what string, check func() error) {
	t.Helper()
	start := time.Now()

	for err := check(); err != nil; err = check() {
		waited := time.Since(start)
		if waited > Timeout {
			t.Fatalf("timed out after %v waiting until %s: %v", Timeout, what, err)
			return
		}
		time.Sleep(min(minInterval+waited/50, maxInterval))
	}
}

// Equal returns an error unless got equals want.
func Equal[T comparable](got, want T) error {
	if got == want {
		return nil
	}
	return fmt.Errorf("got %s, want %s", format(got), format(want))
}

// AtLeast returns an error if got is less than want.
func AtLeast[T cmp.Ordered](got, want T) error {
	if got >= want {
		return nil
	}
	return fmt.Errorf("got %v, want at least %v", got, want)
}

// Above returns an error unless got is greater than bound.
func Above[T cmp.Ordered](got, bound T) error {
	if got > bound {
		return nil
	}
	return fmt.Errorf("got %v, want more than %v", got, bound)
}

// Contains returns an error unless got contains want.
func Contains(got, want string) error {
	if strings.Contains(got, want) {
		return nil
	}
	return fmt.Errorf("%q is missing from:\n%s", want, got)
}

// That returns an error unless ok is true. Pass it the values from which ok was computed.
func That(ok bool, observed ...any) error {
	if ok {
		return nil
	}
	if len(observed) == 0 {
		return errors.New("got false")
	}
	return Got(observed...)
}

// Got returns an error that lists the observed values.
func Got(observed ...any) error { return observation(observed) }

// observation is formatted only if the wait fails, because the values may be large.
type observation []any

func (o observation) Error() string {
	var values []string
	for _, value := range o {
		values = append(values, format(value))
	}
	return "got " + strings.Join(values, ", ")
}

func format(value any) string {
	switch value.(type) {
	case string, []byte:
		return fmt.Sprintf("%q", value)
	default:
		return fmt.Sprintf("%+v", value)
	}
}
