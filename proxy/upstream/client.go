package upstream

import (
	"errors"
	"time"
)

// Client is the client that waits for the response to a Request. A backend may be silent for a long
// time. If the client has disconnected, the work of the backend is useless.
type Client interface {
	// Look reports whether the client has disconnected. again is the time after which Look can say
	// more; 0 means that no check is in progress. The goroutine that calls Do or reads the Body
	// calls Look when the backend has been silent for a while.
	Look() (left bool, again time.Duration)
}

// ErrLeft is the error of a call whose client has disconnected. The backend is not at fault.
var ErrLeft = errors.New("the client has left")

// firstLook is how long a backend is silent before the first call of Client.Look. Most responses
// arrive earlier and cost no such call. The pauses between the calls double up to longestInterval,
// because thousands of streams may be silent most of the time.
const (
	firstLook       = 500 * time.Millisecond
	longestInterval = 5 * time.Second
)
