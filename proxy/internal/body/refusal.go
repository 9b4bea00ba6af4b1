package body

import (
	"errors"
	"io"
	"os"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

var cutBody = apierror.Malformed("the connection ended in the body")

// Rejection is the answer to a request whose body could not be read.
func Rejection(err error) *apierror.Sealed {
	switch {
	case errors.Is(err, httpsyntax.ErrTooLarge):
		return apierror.BodyTooLarge
	case errors.Is(err, httpsyntax.ErrTrailers):
		return apierror.HeaderTooLarge
	case errors.Is(err, ErrNoMemory):
		return apierror.NoMemory
	case errors.Is(err, os.ErrDeadlineExceeded):
		return apierror.BodyLate
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return cutBody
	}
	var m httpsyntax.Malformed
	if errors.As(err, &m) {
		return malformedBodies[m]
	}
	return cutBody // reset: nobody reads it
}

// malformedBodies are the answers to httpsyntax.MalformedBodies.
var malformedBodies = func() map[httpsyntax.Malformed]*apierror.Sealed {
	m := make(map[httpsyntax.Malformed]*apierror.Sealed)
	for _, what := range httpsyntax.MalformedBodies {
		m[what] = apierror.Malformed(string(what))
	}
	return m
}()
