// Package errclass classifies the errors with which the cluster rejects a change.
//
// An error declares its class where it is defined. The class decides the admin API's status code, and unlike the
// error's identity, it survives the trip from the leader to the node that received the request.
package errclass

import "errors"

// Class is a reason for rejecting a change. The values are sent between nodes, so they must not change.
type Class string

const (
	// None is the class of an error that doesn't declare one.
	None Class = ""

	// Conflict means that a valid change conflicts with the current state. Use it unless a caller needs to know more.
	Conflict Class = "CONFLICT"
	// NameTaken is a conflict with an existing API or product.
	NameTaken Class = "NAME_TAKEN"
	// StaleWindow is a conflict in which the change refers to a quota window that isn't the current one.
	StaleWindow Class = "STALE_WINDOW"
	// Balance is a conflict with what is left of a prepaid balance. The message states that amount in units.
	Balance Class = "BALANCE"

	// UnknownLimit means that the change refers to a limit that doesn't exist.
	UnknownLimit Class = "UNKNOWN_LIMIT"
	// Unreachable means that the leader couldn't contact the node that asked to join.
	Unreachable Class = "UNREACHABLE"
)

// IsConflict reports whether the change conflicts with the current state, rather than being invalid.
func (c Class) IsConflict() bool {
	return c == Conflict || c == NameTaken || c == StaleWindow || c == Balance
}

// Error is an error that has a class.
type Error interface {
	error
	Class() Class
}

// Of returns the class of the outermost error in err's chain that has one.
func Of(err error) Class {
	if classified, ok := errors.AsType[Error](err); ok {
		return classified.Class()
	}
	return None
}

// New is like errors.New, for an error of this class.
func (c Class) New(message string) error { return &sentinel{class: c, message: message} }

type sentinel struct {
	class   Class
	message string
}

func (s *sentinel) Error() string { return s.message }
func (s *sentinel) Class() Class  { return s.class }
