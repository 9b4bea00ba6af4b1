package cluster

import (
	"errors"
	"fmt"
	"unicode/utf8"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/errclass"
)

var (
	// ErrNotMember means that the calling node has left the cluster or never joined it.
	ErrNotMember = errors.New("the node is not a member of the cluster")
	// ErrNoMember means that a change refers to a node that is not a member.
	ErrNoMember = errors.New("no such member")
	// ErrStarting means that the node is still starting up.
	ErrStarting = errors.New("the node is still starting")
	// errUnreachable means that the peer did not respond, so the operation may or may not have taken effect.
	errUnreachable = errors.New("the node did not respond")
)

// Rejection is the error for a change that the cluster has rejected. Nothing was modified.
type Rejection struct {
	// Conflict is true if the change conflicts with the cluster's current state, and false if it is invalid in
	// any state.
	Conflict bool
	// Message explains the problem and how to fix it.
	Message string
	// Class identifies the reason, for callers that treat some rejections specially.
	Class errclass.Class
}

func (r *Rejection) Error() string { return r.Message }

func reject(format string, args ...any) error {
	return &Rejection{Message: fmt.Sprintf(format, args...)}
}

func conflict(format string, args ...any) error {
	return &Rejection{Conflict: true, Message: fmt.Sprintf(format, args...)}
}

// rejectionOf turns an error from the state machine into a rejection of its class.
func rejectionOf(err error, class errclass.Class) *Rejection {
	message := err.Error()
	if advice := adviceByClass[class]; advice != "" {
		message += ": " + advice
	}
	return &Rejection{Conflict: class.IsConflict(), Message: message, Class: class}
}

// adviceByClass completes the messages that don't say how to fix the problem.
var adviceByClass = map[errclass.Class]string{
	errclass.NameTaken:    "choose another",
	errclass.StaleWindow:  "fetch the quota status again",
	errclass.UnknownLimit: "check the quota status",
}

// wireCodes maps errors to and from gRPC status codes. It avoids the codes that gRPC generates itself, such as
// Unavailable and DeadlineExceeded. The texts of these errors are compared between nodes, which may run different
// releases, so they must not change.
var wireCodes = []struct {
	err  error
	code codes.Code
}{
	{store.ErrNotLeader, codes.FailedPrecondition},
	{store.ErrUnknownOutcome, codes.Aborted},
	// ErrNoLeader is sent like ErrNotLeader, since a peer that knows no leader is not the leader itself. An
	// operation on a peer that is shutting down may have taken effect. When two errors share a code, the
	// receiver sees the first.
	{store.ErrNoLeader, codes.FailedPrecondition},
	{store.ErrClosed, codes.Aborted},
	{catalog.ErrNotFound, codes.NotFound},
	{catalog.ErrPrecondition, codes.OutOfRange},
	{catalog.ErrNoConsumer, codes.NotFound}, // distinguished by their messages
	{catalog.ErrNoKey, codes.NotFound},
	{catalog.ErrNoRevision, codes.NotFound},
	{ErrNotMember, codes.PermissionDenied},
	{ErrNoMember, codes.DataLoss}, // an otherwise unused code
}

// A Rejection is sent as one of these codes, along with its message.
const (
	codeRejected = codes.InvalidArgument
	codeConflict = codes.AlreadyExists
)

// toWire converts an error to a gRPC status.
func toWire(err error) error {
	if err == nil {
		return nil
	}
	if rejection, ok := errors.AsType[*Rejection](err); ok {
		return rejectionToWire(rejection)
	}

	for _, w := range wireCodes {
		if errors.Is(err, w.err) {
			return status.Error(w.code, err.Error())
		}
	}
	return status.Error(codes.Internal, err.Error())
}

// fromWire is the inverse of toWire. Any status that toWire doesn't produce becomes errUnreachable.
func fromWire(err error) error {
	if err == nil {
		return nil
	}

	st := status.Convert(err)
	switch st.Code() {
	case codeConflict, codeRejected:
		return rejectionFromWire(st)
	case codes.Internal:
		return errors.New(st.Message())
	}

	for _, w := range wireCodes {
		if st.Code() == codes.NotFound && w.code == codes.NotFound && st.Message() == w.err.Error() {
			return w.err
		}
	}

	for _, w := range wireCodes {
		if st.Code() == w.code {
			if st.Message() == w.err.Error() {
				return w.err
			}
			return fmt.Errorf("%w (%s)", w.err, st.Message())
		}
	}
	return fmt.Errorf("%w: %s", errUnreachable, st.Message())
}

// rejectionToWire sends the class as a status detail, which releases up to 1.2.0 ignore.
func rejectionToWire(r *Rejection) error {
	code := codeRejected
	if r.Conflict {
		code = codeConflict
	}

	st := status.New(code, r.Message)
	if !utf8.ValidString(r.Message) {
		return st.Err() // gRPC could not encode the details, which repeat the message
	}
	if detailed, err := st.WithDetails(&errdetails.ErrorInfo{Reason: string(r.Class)}); err == nil {
		st = detailed
	}
	return st.Err()
}

func rejectionFromWire(st *status.Status) *Rejection {
	r := &Rejection{Conflict: st.Code() == codeConflict, Message: st.Message()}
	for _, detail := range st.Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			r.Class = errclass.Class(info.GetReason())
			return r
		}
	}

	r.Class = classFromText(r.Message)
	return r
}
