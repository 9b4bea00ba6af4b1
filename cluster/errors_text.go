package cluster

import (
	"strings"

	"github.com/tollgate/tollgate/store/errclass"
)

// Releases up to 1.2.0 send a rejection without its class, and recognize ours by their text. These strings are theirs,
// so our messages must contain them for as long as such a node can be a member.
const (
	unreachableText = "cannot be reached from the leader"
	staleWindowText = "that window does not run"
	balanceText     = "balance"
)

// classFromText infers the class of a rejection from such a release, if it is one that callers treat specially.
func classFromText(message string) errclass.Class {
	switch {
	case strings.Contains(message, unreachableText):
		return errclass.Unreachable
	case strings.HasPrefix(message, staleWindowText):
		return errclass.StaleWindow
	case strings.Contains(message, balanceText):
		return errclass.Balance
	}
	return errclass.None
}
