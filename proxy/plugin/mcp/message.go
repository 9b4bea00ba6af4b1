// Package mcp reads the JSON-RPC messages of the Model Context Protocol, and writes the responses that reject them. It
// rejects any message that a server might read differently. Package plugin decides what a message may do and costs.
package mcp

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin/jsonstrict"
)

// Message holds the parts of a JSON-RPC message that the gateway decides by.
type Message struct {
	// Method is empty for a client's reply to the server.
	Method string
	// ID is the ID exactly as the client wrote it, or nil if it is missing or null.
	ID []byte
	// Tool is the name in a tool call, and IsTask is set if that call expects a task instead of a tool result.
	Tool   string
	IsTask bool
}

// The methods that the gateway treats specially.
const (
	CallTool           = "tools/call"
	Listen             = "subscriptions/listen"
	NotificationPrefix = "notifications/"
)

const (
	// maxIDBytes limits an ID, because rejections echo it.
	maxIDBytes = 1024
	// firstWithHeaders is the first protocol version that requires Mcp-Method and Mcp-Name.
	firstWithHeaders = "2026-07-28"
)

// The indexes of the fields in Spec.
const (
	idField = iota
	methodField
	resultField
	errorField
	nameField
	uriField
	taskField
)

// Spec lists the fields that Parse needs from a body.
var Spec = jsonstrict.NewSpec("/id", "/method", "/result", "/error", "/params/name", "/params/uri", "/params/task")

// The errors that Parse returns.
var (
	errKind       = apierror.Malformed("a JSON-RPC message must have either a method, or a result or error")
	errID         = apierror.Malformed("id must be a number or a string of at most 1024 bytes")
	errMethodName = apierror.Malformed("method must be the exact name of a method")
	ErrToolName   = apierror.Malformed("params.name must be the name of a tool")

	ErrMethodHeader = headerMismatch("Mcp-Method")
	ErrNameHeader   = headerMismatch("Mcp-Name")
)

func headerMismatch(name string) *apierror.Sealed {
	return apierror.New(http.StatusBadRequest, 40000, "Malformed request ("+name+" is missing or doesn't match the body)").Seal()
}

// Parse returns the message in a body that Spec has read, and checks the request's headers against it. After an error,
// the message holds what was read so far, so that the rejection can carry its ID.
func Parse(body *jsonstrict.Body, fields header.List) (m Message, err error) {
	switch kind := body.Kind(idField); {
	case kind == jsonstrict.Missing || kind == jsonstrict.Null:
	case kind != jsonstrict.Number && kind != jsonstrict.String, body.Len(idField) > maxIDBytes:
		return m, errID
	default:
		m.ID = bytes.Clone(body.Raw(idField))
	}

	has := func(field int) bool { return body.Kind(field) != jsonstrict.Missing }
	isReply := has(resultField) || has(errorField)
	if has(methodField) == isReply {
		return m, errKind
	}
	if has(methodField) {
		m.Method, _ = body.Text(methodField)
		if !isExactMethod(m.Method) {
			return m, errMethodName
		}
	}

	if m.Method == CallTool {
		m.Tool, _ = body.Text(nameField)
		if m.Tool == "" {
			return m, ErrToolName
		}
		m.IsTask = has(taskField) && body.Kind(taskField) != jsonstrict.Null
	}
	return m, m.checkHeaders(fields, body)
}

// isExactMethod reports whether a method's name is unambiguous. A lenient server might take another spelling for a
// tool call.
func isExactMethod(method string) bool {
	isVisibleASCII := !strings.ContainsFunc(method, func(r rune) bool { return r <= ' ' || r > '~' })
	resemblesToolCall := method != CallTool && strings.EqualFold(method, CallTool)
	return method != "" && isVisibleASCII && !resemblesToolCall
}

// IsFree reports whether the message is one that a client needs in order to connect and stay connected, or to
// follow a task that it has already paid for.
func (m *Message) IsFree() bool {
	switch m.Method {
	case "", "initialize", "server/discover", "ping", Listen, "logging/setLevel",
		"tools/list", "prompts/list", "resources/list", "resources/templates/list",
		"tasks/list", "tasks/get", "tasks/result", "tasks/update", "tasks/cancel":
		return true
	}
	return m.ID == nil && strings.HasPrefix(m.Method, NotificationPrefix)
}

// Header names, which must not be modified.
var (
	versionHeader = []byte("Mcp-Protocol-Version")
	MethodHeader  = []byte("Mcp-Method")
	NameHeader    = []byte("Mcp-Name")
)

// checkHeaders compares Mcp-Method and Mcp-Name with the body. Older protocol versions and messages without an ID may
// omit them, but a header that is present must always match, since the backend might route by it.
func (m *Message) checkHeaders(fields header.List, body *jsonstrict.Body) error {
	version, _ := fields.Value(versionHeader)
	required := string(version) >= firstWithHeaders && m.ID != nil && m.Method != ""
	agrees := func(name []byte, matches func(value []byte) bool) bool {
		if _, sent := fields.Value(name); !sent {
			return !required
		}
		value, once := fields.Only(name)
		return once && matches(value)
	}

	if !agrees(MethodHeader, func(value []byte) bool { return string(value) == m.Method }) {
		return ErrMethodHeader
	}

	field := nameField
	switch m.Method {
	case CallTool, "prompts/get":
	case "resources/read":
		field = uriField
	default:
		return nil
	}
	if !agrees(NameHeader, func(value []byte) bool { return namesField(value, body, field) }) {
		return ErrNameHeader
	}
	return nil
}

// namesField reports whether an Mcp-Name value, which may have the form =?base64?…?=, equals a string in the body.
func namesField(value []byte, body *jsonstrict.Body, field int) bool {
	if rest, ok := bytes.CutPrefix(value, []byte("=?base64?")); ok && bytes.HasSuffix(rest, []byte("?=")) {
		var err error
		if value, err = base64.StdEncoding.AppendDecode(nil, rest[:len(rest)-len("?=")]); err != nil {
			return false
		}
	}

	// A URI may be too long for Body.Text. JSON needs at most six bytes per byte, plus the quotes.
	if body.Kind(field) != jsonstrict.String || body.Len(field) > 6*len(value)+2 {
		return false
	}
	var text string
	err := json.Unmarshal(body.Raw(field), &text)
	return err == nil && text == string(value)
}

// HeaderMismatchCode is the JSON-RPC error code that MCP defines for headers that don't match the body.
const HeaderMismatchCode = -32020

// ErrorResponse returns a JSON-RPC error in response to the message.
func (m *Message) ErrorResponse(code int, text string) []byte {
	id := m.ID
	if id == nil {
		id = []byte("null")
	}
	return fmt.Appendf(nil, `{"jsonrpc":"2.0","id":%s,"error":{"code":%d,"message":%s}}`, id, code, quoted(text))
}

// FailedToolResult returns a response to a tool call that shows the text to the model. The message must have an ID.
func (m *Message) FailedToolResult(text string) []byte {
	const result = `{"resultType":"complete","isError":true,"content":[{"type":"text","text":%s}]}`
	return fmt.Appendf(nil, `{"jsonrpc":"2.0","id":%s,"result":`+result+`}`, m.ID, quoted(text))
}

func quoted(text string) []byte {
	b, _ := json.Marshal(text) // a string can always be encoded
	return b
}
