// Package apierror is the body of every answer that a node itself makes as an
// error, on the client port as on the admin port: docs/errors.md.
package apierror

import (
	"encoding/json"
	"fmt"

	"github.com/tollgate/tollgate/store/catalog"
)

// ContentType goes with every envelope.
const ContentType = "application/json;charset=UTF-8"

// Error is an answer that refuses. Clients rely on its JSON form to the byte.
type Error struct {
	// Status is the HTTP status.
	Status int
	// Code is the five-digit result code.
	Code int
	// Message is the result message without the code that prefixes it.
	Message string
	// Details lists the single problems, where there is a list of them.
	Details []catalog.Problem
}

// New is an Error without details.
func New(status, code int, message string) *Error {
	return &Error{Status: status, Code: code, Message: message}
}

// Error makes the envelope usable as a Go error.
func (e *Error) Error() string { return fmt.Sprintf("%d %s", e.Code, e.Message) }

// JSON is the envelope's bytes, keys in the order of docs/compatibility.md.
func (e *Error) JSON() []byte {
	type header struct {
		ResultCode    int    `json:"resultCode"`
		ResultMessage string `json:"resultMessage"`
		IsSuccessful  bool   `json:"isSuccessful"`
	}
	b, err := json.Marshal(struct {
		Header header            `json:"header"`
		Errors []catalog.Problem `json:"errors,omitempty"`
	}{header{e.Code, e.Error(), false}, e.Details})
	if err != nil { // strings and ints only: cannot happen
		panic(err)
	}
	return b
}

// Sealed is an Error whose bytes are built, for answers made at the rate of
// requests. It is read-only and safe for concurrent use.
type Sealed struct {
	// Status is the HTTP status, Code the five-digit result code.
	Status, Code int
	// Body is the JSON form.
	Body []byte
	// Closes is true where the connection cannot be trusted to be at the start
	// of a next request, or would only be used to send more of the same.
	Closes bool

	// message is Error.Message as it stands in a JSON text.
	message []byte
	text    string
}

// Error makes the envelope usable as a Go error.
func (s *Sealed) Error() string { return s.text }

// Seal builds the bytes of e.
func (e *Error) Seal() *Sealed {
	return &Sealed{Status: e.Status, Code: e.Code, Body: e.JSON(), message: inText(e.Message), text: e.Error()}
}

// SealClosing is Seal for an answer after which the connection is closed.
func (e *Error) SealClosing() *Sealed {
	s := e.Seal()
	s.Closes = true
	return s
}

// The refusals of the client port. Those with five digits that begin with the status
// are ours, the others the TOAST gateway's to the byte: docs/compatibility.md.
// 40000 comes in several texts, one for each thing that can be malformed: see
// Malformed. 40300 has two occasions, the client's address and a preflight.
var (
	QuotaExceeded = New(403, 20004, "Usage quota exceeded").Seal()

	HMACTimestampEmpty     = hmac("The timestamp field is empty")
	HMACTimestampFormat    = hmac("Invalid timestamp format")
	HMACExpired            = hmac("Exceeded expiration time")
	HMACAuthorizationEmpty = hmac("The authorization field is empty")
	HMACInvalid            = hmac("Invalid authorization")

	JWTAuthorizationEmpty = jwt("The authorization field is empty")
	JWTExpired            = jwt("Exceeded expiration time")
	JWTInvalid            = jwt("Invalid authorization")

	// JWTNoKeys is what a call gets while the node has never had the keys of its issuer: a 401
	// would make the client throw its token away.
	JWTNoKeys = New(503, 50302, "Keys of the identity provider not available").Seal()

	PreAPIFailed   = New(502, 20008, "Pre api connection failed").Seal()
	RewritePattern = New(500, 20005, "URI Pattern's syntax is invalid").Seal()
	RewriteForm    = New(500, 20006, "Rewrite URI's syntax is invalid").Seal()

	AddressNotAllowed = New(403, 40300, "IP address not allowed").Seal()
	// HTTPSRequired is what a call gets that came without TLS to a domain of
	// https alone, or to a port that speaks nothing else.
	HTTPSRequired = New(403, 40301, "HTTPS required").Seal()
	// ScopeMissing is what a call gets whose token is good and not meant for the endpoint.
	ScopeMissing = New(403, 40302, "Token without the scopes that the endpoint needs").Seal()
	// OutsideProduct is what a call gets whose key belongs to a product without this API.
	OutsideProduct = New(403, 40303, "The product of this API key does not include this API").Seal()
	// Suspended is what the calls of a suspended consumer get.
	Suspended = New(403, 40304, "Consumer suspended").Seal()
	// The three of a preflight say which of its questions was answered no.
	PreflightOrigin  = preflight("the origin is not in allowedOrigins")
	PreflightMethod  = preflight("the method is not in allowedMethods")
	PreflightHeaders = preflight("a header is not in allowedHeaders")

	// KeyUnknown is what a call gets without the API key of a consumer.
	KeyUnknown = New(401, 40100, "API key missing or unknown").Seal()

	UnknownDomain = New(404, 40400, "No domain has this key").Seal()
	NoEndpoint    = New(404, 40401, "No endpoint matches").Seal()
	BodyLate      = New(408, 40800, "The request body did not come in time").SealClosing()
	BodyTooLarge  = New(413, 41300, "Request body too large").SealClosing()
	// UnknownExpectation: Expect is not 100-continue.
	UnknownExpectation = New(417, 41700, "Unknown expectation (only 100-continue is known)").SealClosing()
	// TooManyConns and TooManyCalls are said to one client, by its address.
	TooManyConns = New(429, 42900, "Too many connections of one client").SealClosing()
	TooManyCalls = New(429, 42900, "Too many calls in flight of one client").Seal()
	// The three say which limit has no place for a call.
	TooManyOfProduct  = tooMany("product")
	TooManyOfDomain   = tooMany("domain")
	TooManyOfEndpoint = tooMany("endpoint")

	HeaderTooLarge = New(431, 43100, "Request header too large").SealClosing()
	Internal       = New(500, 50000, "Internal error").SealClosing()
	UnknownMethod  = New(501, 50100, "Unknown method (known are GET POST PUT DELETE HEAD PATCH OPTIONS)").SealClosing()
	Unreachable    = New(502, 50200, "Endpoint server unreachable or its answer broken").Seal()
	// NoTarget is what a call gets for which no backend was tried.
	NoTarget       = New(502, 50201, "No healthy endpoint server").Seal()
	QuotaUndecided = New(503, 50300, "Usage quota cannot be decided now").Seal()
	NotReady       = New(503, 50301, "Node not ready or stopping").Seal()
	// Full is what a connection gets that is one too many.
	Full = New(503, 50301, "Node has too many client connections").SealClosing()
	// NoMemory: the bodies of all clients, or of this one, hold as much as they may.
	NoMemory = New(503, 50301, "Node holds too many request bodies").SealClosing()
	// ResponsesFull is what a call gets whose answer has no room.
	ResponsesFull = New(503, 50301, "Node has too many answers in memory").Seal()
	// Loop is what a call gets that comes back for the tenth time.
	Loop     = New(508, 50800, "Call has passed through this cluster 10 times already").Seal()
	TimedOut = New(504, 50400, "Endpoint server timed out").Seal()
)

func hmac(why string) *Sealed {
	return New(401, 20001, "HMAC authentication failed ("+why+")").Seal()
}

func jwt(why string) *Sealed {
	return New(401, 20002, "JWT authentication failed ("+why+")").Seal()
}

func preflight(why string) *Sealed {
	return New(403, 40300, "CORS preflight refused ("+why+")").Seal()
}

func tooMany(whose string) *Sealed {
	return New(429, 42901, "Too many calls in flight (limit of the "+whose+")").Seal()
}

// Malformed is a 40000 that says what is malformed.
func Malformed(what string) *Sealed {
	return New(400, 40000, "Malformed request ("+what+")").SealClosing()
}

// InvalidRequest is the code of NotInDocument.
const InvalidRequest = 40001

// NotInDocument is a 40001 that says what of a request does not match the document.
func NotInDocument(what string) *Sealed {
	return New(400, InvalidRequest, "Request does not match the document ("+what+")").Seal()
}

// Codes are all the codes above, 40000 and 40001, in ascending order.
var Codes = []int{
	20001, 20002, 20004, 20005, 20006, 20008,
	40000, 40001, 40100, 40300, 40301, 40302, 40303, 40304, 40400, 40401, 40800, 41300, 41700, 42900, 42901, 43100, 50000, 50100, 50200, 50201, 50300, 50301, 50302, 50400, 50800,
}

// MaxCodes is at least how many Codes there are.
const MaxCodes = 32

var positions = func() map[int]int {
	positions := make(map[int]int)
	for i, code := range Codes {
		positions[code] = i
	}
	return positions
}()

// Position is where a code stands in Codes; ok is false if it does not.
func Position(code int) (position int, ok bool) {
	position, ok = positions[code]
	return position, ok
}

// CheckCode says why a domain cannot have a status of its own for an error code.
func CheckCode(code int) error {
	if _, ok := Position(code); !ok {
		return fmt.Errorf("belongs to %d, which no error of the gateway has: docs/errors.md lists the codes", code)
	}
	if code == UnknownDomain.Code {
		return fmt.Errorf("belongs to %d, which only requests without a domain get: remove it", code)
	}
	return nil
}
