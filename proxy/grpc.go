package proxy

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/internal/revocation"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// Headers of gRPC over HTTP/2 (see github.com/grpc/grpc), in which each call is a POST that returns its status
// in trailers.

var (
	grpcType    = []byte("application/grpc")
	grpcTimeout = []byte("Grpc-Timeout")
	grpcStatus  = []byte("Grpc-Status")
	grpcMessage = []byte("Grpc-Message")
)

// isGRPC reports whether the request is a gRPC call, judging by its content type, which may name a codec.
// gRPC-Web is treated as ordinary HTTP.
func (e *exchange) isGRPC() bool {
	if !e.downstream.Peer().HTTP2 {
		return false
	}
	value, _ := e.Request.Fields.First(header.ContentType)
	if len(value) < len(grpcType) || !bytes.EqualFold(value[:len(grpcType)], grpcType) {
		return false
	}
	rest := value[len(grpcType):]
	return len(rest) == 0 || rest[0] == '+' || rest[0] == ';' || rest[0] == ' '
}

// prepareGRPC takes a gRPC call's timeout from its grpc-timeout header.
func (e *exchange) prepareGRPC() {
	if !e.isGRPC() {
		return
	}
	e.Upstream.ResponseTimeout = upstream.Forever
	if value, ok := e.Request.Fields.Value(grpcTimeout); ok {
		e.Upstream.Timeout = readGRPCTimeout(value)
	}
}

var grpcTimeoutUnits = map[byte]time.Duration{
	'H': time.Hour,
	'M': time.Minute,
	'S': time.Second,
	'm': time.Millisecond,
	'u': time.Microsecond,
	'n': time.Nanosecond,
}

// readGRPCTimeout parses up to eight digits and a unit. It returns 0 for invalid input.
func readGRPCTimeout(value []byte) time.Duration {
	if len(value) < 2 || len(value) > 9 {
		return 0
	}
	n, err := strconv.ParseUint(string(value[:len(value)-1]), 10, 32)
	unit, ok := grpcTimeoutUnits[value[len(value)-1]]
	if err != nil || !ok {
		return 0
	}
	return min(time.Duration(n), upstream.Forever/unit) * unit
}

// rejectGRPC reports an error as a gRPC status, because gRPC clients ignore error bodies.
func (e *exchange) rejectGRPC(rejection *apierror.Sealed) {
	resp := &e.Response
	resp.Make(http.StatusOK, nil)
	resp.Add(contentType, grpcType)
	resp.Add(grpcStatus, strconv.AppendInt(nil, int64(grpcCode(rejection)), 10))
	resp.Add(grpcMessage, escapeGRPC(rejection.Error()))
	if rejection.Closes {
		e.sending.Close = true
		e.sending.Linger = true
	}
	e.Rejected = true
}

// endGRPC returns the trailers for a backend failure or a revocation in mid-response, and nil for any other error.
// Clients retry calls that end with status 14 (UNAVAILABLE).
func endGRPC(err error) header.List {
	e := apierror.Unreachable
	revoked, isRevoked := errors.AsType[*revocation.Error](err)
	switch failed, isFailure := err.(*upstream.Error); {
	case isRevoked:
		e = revoked.Rejection
	case !isFailure:
		return nil
	case failed.Reason == upstream.Timeout:
		e = apierror.TimedOut
	}

	return header.List{
		{Name: grpcStatus, Value: strconv.AppendInt(nil, int64(grpcCode(e)), 10)},
		{Name: grpcMessage, Value: escapeGRPC(e.Error())},
	}
}

// grpcCode maps a gateway error to a gRPC status code.
func grpcCode(e *apierror.Sealed) int {
	const (
		invalidArgument   = 3
		deadlineExceeded  = 4
		permissionDenied  = 7
		resourceExhausted = 8
		unimplemented     = 12
		internal          = 13
		unavailable       = 14
		unauthenticated   = 16
	)

	if e.Code == apierror.QuotaExceeded.Code {
		return resourceExhausted
	}
	if e.Code == apierror.InvalidRequest {
		return invalidArgument
	}

	switch e.Status {
	case http.StatusUnauthorized:
		return unauthenticated
	case http.StatusForbidden:
		return permissionDenied
	case http.StatusNotFound, http.StatusNotImplemented:
		return unimplemented
	case http.StatusPaymentRequired, http.StatusRequestEntityTooLarge, http.StatusTooManyRequests:
		return resourceExhausted
	case http.StatusRequestTimeout, http.StatusGatewayTimeout:
		return deadlineExceeded
	case http.StatusBadGateway, http.StatusServiceUnavailable:
		return unavailable
	}
	return internal
}

// escapeGRPC percent-encodes a message for the grpc-message header.
func escapeGRPC(message string) (escaped []byte) {
	for _, b := range []byte(message) {
		if b < ' ' || b >= 0x7f || b == '%' {
			escaped = fmt.Appendf(escaped, "%%%02X", b)
		} else {
			escaped = append(escaped, b)
		}
	}
	return escaped
}
