// Package apierror defines the error responses that a node generates on both the client and admin ports. They
// are documented in docs/reference/errors.md.
package apierror

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/tollgate/tollgate/store/config"
)

// ContentType is the content type of the default error format.
const ContentType = "application/json;charset=UTF-8"

// Error is an error response. Clients depend on its exact JSON encoding.
type Error struct {
	// Status is the HTTP status.
	Status int
	// Code is the five-digit result code.
	Code int
	// Message is the result message without its code prefix.
	Message string
	// Details optionally lists individual problems.
	Details []config.Problem
}

// New returns an Error without details.
func New(status, code int, message string) *Error {
	return &Error{Status: status, Code: code, Message: message}
}

// Error returns the code and message.
func (e *Error) Error() string { return fmt.Sprintf("%d %s", e.Code, e.Message) }

// JSON encodes the error, with its fields in the order given in docs/reference/toast.md.
func (e *Error) JSON() []byte {
	type header struct {
		ResultCode    int    `json:"resultCode"`
		ResultMessage string `json:"resultMessage"`
		IsSuccessful  bool   `json:"isSuccessful"`
	}
	b, err := json.Marshal(struct {
		Header header           `json:"header"`
		Errors []config.Problem `json:"errors,omitempty"`
	}{header{e.Code, e.Error(), false}, e.Details})
	if err != nil { // strings and ints only: cannot happen
		panic(err)
	}
	return b
}

// Sealed is an Error that is encoded in advance for the request path. It is immutable.
type Sealed struct {
	// Status is the HTTP status, and Code is the five-digit result code.
	Status, Code int
	// Body is the JSON form.
	Body []byte
	// Closes is true if the connection must be closed after this error, either because the start of the next
	// request may be unknown or because further requests would fail in the same way.
	Closes bool
	// Detail optionally says more than the message, which can't change because clients depend on it. It is not part of
	// Body. Problem documents have it in the field "reason", since their "detail" is the message.
	Detail string

	// message is Error.Message, escaped for a JSON string.
	message []byte
	text    string
}

// Error returns the code and message.
func (s *Sealed) Error() string { return s.text }

// Seal encodes e.
func (e *Error) Seal() *Sealed {
	return &Sealed{Status: e.Status, Code: e.Code, Body: e.JSON(), message: escapeJSON(e.Message), text: e.Error()}
}

// Reason returns the message without the code.
func (s *Sealed) Reason() string {
	_, message, _ := strings.Cut(s.text, " ")
	return message
}

// Because returns the error with an explanation added to its message.
func (s *Sealed) Because(why string) *Sealed {
	explained := New(s.Status, s.Code, s.Reason()+" ("+why+")").Seal()
	explained.Closes = s.Closes
	explained.Detail = s.Detail
	return explained
}

// SealClosing is like Seal, for an error that closes the connection.
func (e *Error) SealClosing() *Sealed {
	s := e.Seal()
	s.Closes = true
	return s
}

// WithDetail returns a copy of s with the given Detail.
func (s *Sealed) WithDetail(detail string) *Sealed {
	detailed := *s
	detailed.Detail = detail
	return &detailed
}

// withDetailInBody is like WithDetail, for an error that belongs to no API and so has no other format.
func (s *Sealed) withDetailInBody(detail string) *Sealed {
	detailed := s.WithDetail(detail)
	detailed.Body = fmt.Appendf(nil, `%s,"detail":"%s"}`, s.Body[:len(s.Body)-len("}")], escapeJSON(detail))
	return detailed
}

// The client port's errors. Codes that start with the HTTP status are our own, and the rest match the TOAST
// gateway byte for byte (see docs/reference/toast.md). Error 40000 has several messages; see Malformed. Error
// 40300 covers both denied addresses and rejected preflights.
var (
	QuotaExceeded = New(403, 20004, "Usage quota exceeded").Seal()
	// InsufficientBalance rejects a request that a prepaid balance cannot pay for.
	InsufficientBalance = New(402, 40200, "Insufficient balance").Seal()
	// BudgetExhausted rejects a request that costs more than what is left of its API key's budget.
	BudgetExhausted = New(402, 40201, "API key budget exhausted").Seal()

	HMACTimestampEmpty     = hmac("The timestamp field is empty")
	HMACTimestampFormat    = hmac("Invalid timestamp format")
	HMACExpired            = hmac("Exceeded expiration time")
	HMACAuthorizationEmpty = hmac("The authorization field is empty")
	HMACInvalid            = hmac("Invalid authorization")

	JWTAuthorizationEmpty = jwt("The authorization field is empty")
	JWTExpired            = jwt("Exceeded expiration time")
	JWTInvalid            = jwt("Invalid authorization")

	// JWTNoKeys means that the node has never obtained the issuer's keys. Its status is 503 because a 401 would
	// make the client discard its token.
	JWTNoKeys = New(503, 50302, "Keys of the identity provider not available").Seal()

	// SecretUnavailable rejects every request to an API that refers to a secret which this node cannot use.
	SecretUnavailable = New(503, 50303, "A secret of this API is not available").Seal()

	PreAPIFailed   = New(502, 20008, "Pre api connection failed").Seal()
	RewritePattern = New(500, 20005, "URI Pattern's syntax is invalid").Seal()
	RewriteForm    = New(500, 20006, "Rewrite URI's syntax is invalid").Seal()

	AddressNotAllowed = New(403, 40300, "IP address not allowed").Seal()
	// HTTPSRequired rejects plain HTTP on an HTTPS-only API or port.
	HTTPSRequired = New(403, 40301, "HTTPS required").Seal()
	// ScopeMissing rejects a valid token that lacks the endpoint's scopes.
	ScopeMissing = New(403, 40302, "Token without the scopes that the endpoint needs").Seal()
	// KeyScopeMissing does the same for an API key. It has no challenge, because logging in again can't help.
	KeyScopeMissing = New(403, 40302, "API key without the scopes that the route needs").Seal()
	// ProductRequired rejects an API's own consumer if an exclusive product includes the API.
	ProductRequired = New(403, 40306, "This API only accepts the API keys of a product").Seal()
	// OutsideProduct rejects a key whose product doesn't include this API.
	OutsideProduct = New(403, 40303, "The product of this API key does not include this API").Seal()
	// Suspended rejects a suspended consumer.
	Suspended = New(403, 40304, "Consumer suspended").Seal()
	// ToolNotAllowed rejects a call of an MCP tool that the route doesn't serve.
	ToolNotAllowed = New(403, 40305, "Tool not allowed").Seal()
	// These say which part of a CORS preflight was disallowed.
	PreflightOrigin  = preflight("the origin is not in allowedOrigins")
	PreflightMethod  = preflight("the method is not in allowedMethods")
	PreflightHeaders = preflight("a header is not in allowedHeaders")

	// KeyUnknown rejects a missing or unknown API key.
	KeyUnknown = New(401, 40100, "API key missing or unknown").Seal()
	// KeyExpired rejects an API key that is past its expiry.
	KeyExpired = New(401, 40101, "API key expired").Seal()

	UnknownAPI = New(404, 40400, "No domain has this key").Seal()
	// NoAPI replaces UnknownAPI unless a TOAST document is live.
	NoAPI        = UnknownAPI.withDetailInBody("No API serves this URL")
	NoEndpoint   = New(404, 40401, "No endpoint matches").Seal()
	BodyLate     = New(408, 40800, "The request body did not come in time").SealClosing()
	BodyTooLarge = New(413, 41300, "Request body too large").SealClosing()
	// UnknownExpectation rejects any Expect other than 100-continue.
	UnknownExpectation = New(417, 41700, "Unknown expectation (only 100-continue is known)").SealClosing()
	// TooManyConns and TooManyCalls enforce the per-client limits.
	TooManyConns = New(429, 42900, "Too many connections of one client").SealClosing()
	TooManyCalls = New(429, 42900, "Too many calls in flight of one client").Seal()
	// TooManyUsageRequests protects the auth service behind a usagePath.
	TooManyUsageRequests = New(429, 42900, "Too many requests for usage").Seal()
	// These say which concurrency limit had no free slot.
	TooManyOfProduct  = tooMany("product")
	TooManyForAPI     = tooMany("domain")
	TooManyOfEndpoint = tooMany("endpoint")

	HeaderTooLarge = New(431, 43100, "Request header too large").SealClosing()
	Internal       = New(500, 50000, "Internal error").SealClosing()
	UnknownMethod  = New(501, 50100, "Unknown method (known are GET POST PUT DELETE HEAD PATCH OPTIONS)").SealClosing()
	Unreachable    = New(502, 50200, "Endpoint server unreachable or its answer broken").Seal()
	// NoTarget means that no backend was eligible.
	NoTarget       = New(502, 50201, "No healthy endpoint server").Seal()
	QuotaUndecided = New(503, 50300, "Usage quota cannot be decided now").Seal()
	NotReady       = New(503, 50301, "Node not ready or stopping").Seal()
	// Full rejects a connection over the node's limit.
	Full = New(503, 50301, "Node has too many client connections").SealClosing()
	// NoMemory means that the total or per-client budget for request bodies is exhausted.
	NoMemory = New(503, 50301, "Node holds too many request bodies").SealClosing()
	// ShareExhausted replaces NoMemory on native APIs if the node has memory left, but not for this client.
	ShareExhausted = NoMemory.WithDetail(
		"This client address has used up its share of the memory for request bodies, which is an eighth of " +
			"--body-memory. Retry when one of its requests has finished.")
	// ResponsesFull means that the budget for responses is exhausted.
	ResponsesFull = New(503, 50301, "Node has too many answers in memory").Seal()
	// Loop rejects a request that is in a forwarding loop.
	Loop     = New(508, 50800, "Call has passed through this cluster 10 times already").Seal()
	TimedOut = New(504, 50400, "Endpoint server timed out").Seal()

	// UnknownModel rejects a request for a model that no target serves.
	UnknownModel = New(404, 40402, "Unknown model").Seal()
	// Unpriced rejects an LLM request that uses a feature whose cost the gateway can't compute.
	Unpriced = New(400, 40002, "Request uses a feature that this API does not allow").Seal()
	// NoTargetLeft means that every target for the request is over its cap, backing off or unreachable.
	NoTargetLeft = New(429, 42902, "No provider has capacity for this request").Seal()
	// ProviderKeyRejected replaces a provider's complaint about the gateway's key or account, which the client can't fix.
	ProviderKeyRejected = New(502, 50202, "The provider rejected the gateway's credentials").Seal()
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

// CodeNoSlot is the code of a rejection by a concurrency limit.
const CodeNoSlot = 42901

func tooMany(scope string) *Sealed {
	return New(429, CodeNoSlot, "Too many calls in flight (limit of the "+scope+")").Seal()
}

// Malformed returns error 40000 with the given detail.
func Malformed(detail string) *Sealed {
	return New(400, 40000, "Malformed request ("+detail+")").SealClosing()
}

// InvalidRequest is the code of NotInDocument.
const InvalidRequest = 40001

// NotInDocument returns error 40001 with the given OpenAPI violation.
func NotInDocument(violation string) *Sealed {
	return New(400, InvalidRequest, "Request does not match the document ("+violation+")").Seal()
}

// Codes lists all the client port's error codes in ascending order.
var Codes = []int{
	20001, 20002, 20004, 20005, 20006, 20008,
	40000, 40001, 40002, 40100, 40101, 40200, 40201,
	40300, 40301, 40302, 40303, 40304, 40305, 40306,
	40400, 40401, 40402, 40800, 41300, 41700, 42900, 42901, 42902, 43100,
	50000, 50100, 50200, 50201, 50202, 50300, 50301, 50302, 50303, 50400, 50800,
}

// MaxCodes is an upper bound on len(Codes).
const MaxCodes = 48

var positions = func() map[int]int {
	positions := make(map[int]int)
	for i, code := range Codes {
		positions[code] = i
	}
	return positions
}()

// Position returns the index of a code in Codes.
func Position(code int) (position int, ok bool) {
	position, ok = positions[code]
	return position, ok
}

// CheckCode returns an error if an API cannot override the status for this code.
func CheckCode(code int) error {
	if _, ok := Position(code); !ok {
		return fmt.Errorf("refers to %d, which is not one of the gateway's error codes: see docs/reference/errors.md", code)
	}
	if code == UnknownAPI.Code {
		return fmt.Errorf("belongs to %d, which only requests without a domain get: remove it", code)
	}
	return nil
}
