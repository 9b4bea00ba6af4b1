// Package jsonscan extracts numbers from streaming JSON bodies and server-sent events. It uses a few hundred
// bytes of buffer regardless of the body's size.
package jsonscan

import (
	"bytes"
	"encoding/json"
	"strconv"

	"github.com/tollgate/tollgate/store/config/jsonpointer"
)

// Limits on a Spec.
const (
	MaxNumbers = 16
	MaxSteps   = 10
	MaxText    = 128
)

// Spec describes the values to extract from a body. It is immutable.
type Spec struct {
	root node
	// largest is true if the largest integer found at a pointer is used, rather than the last one.
	largest bool
}

// everyItem is the wildcard segment in a JSON Pointer. It selects all items of a list, and the numbers found in
// them are summed.
const everyItem = "*"

// node is one step in the tree of JSON Pointers.
type node struct {
	step string
	// number is 1 plus the index of the number that this node supplies, or 0 if it supplies none.
	number int
	// sum is like number, but is used if the pointer contains everyItem, which means that the values are added
	// up.
	sum      int
	text     bool
	children []*node
	// every is the child for the everyItem wildcard, and toText is the child that leads to the wanted string.
	// Either may be nil.
	every, toText *node
}

// NewSpec returns a Spec for the given JSON Pointers. Each number has a list of pointers, and the last value
// found at any of them is used. No pointer may appear twice. The text argument is an optional pointer to a
// string to extract.
func NewSpec(numbers [][]string, text string) *Spec {
	s := &Spec{}
	if text != "" {
		n := &s.root
		for _, step := range jsonpointer.Steps(text) {
			n.toText = n.add(step)
			n = n.toText
		}
		n.text = true
	}

	for range 2 { // the second pass extends everyItem to the indexes that later pointers have named
		for i, pointers := range numbers {
			for _, p := range pointers {
				s.root.addNumber(jsonpointer.Steps(p), i+1, false)
			}
		}
	}
	return s
}

// NewRequestSpec is like NewSpec, but for a body that the client controls. If a field is repeated, the largest
// integer is used, because backends differ in which occurrence they read.
func NewRequestSpec(numbers [][]string, text string) *Spec {
	s := NewSpec(numbers, text)
	s.largest = true
	return s
}

// addNumber adds the remaining steps of a number's pointer.
func (n *node) addNumber(steps []string, number int, summed bool) {
	switch {
	case len(steps) == 0 && summed:
		n.sum = number
	case len(steps) == 0:
		n.number = number
	case steps[0] == everyItem:
		n.every = n.add(everyItem)
		for _, c := range n.children {
			if _, err := strconv.Atoi(c.step); err == nil || c == n.every {
				c.addNumber(steps[1:], number, true)
			}
		}
	default:
		n.add(steps[0]).addNumber(steps[1:], number, summed)
	}
}

// add returns the child for a step, and creates it if necessary.
func (n *node) add(step string) *node {
	child := n.child([]byte(step))
	if child == nil {
		child = &node{step: step}
		n.children = append(n.children, child)
	}
	return child
}

// wantsNumber reports whether a pointer to a number ends at n, which may be nil.
func (n *node) wantsNumber() bool { return n != nil && (n.number > 0 || n.sum > 0) }

// child returns the node for a step, or nil.
func (n *node) child(step []byte) *node {
	for _, c := range n.children {
		if c.step == string(step) {
			return c
		}
	}
	return nil
}

// item returns the node for a list index, or nil.
func (n *node) item(i int) *node {
	var buf [20]byte
	if c := n.child(strconv.AppendInt(buf[:0], int64(i), 10)); c != nil || n.every == nil {
		return c
	}
	return n.every
}

// MaxEvent is the longest event, in bytes, that Extra buffers. Longer ones pass through.
const MaxEvent = 64 << 10

// Extra filters the usage event out of an OpenAI stream. It buffers each event until it is complete.
type Extra struct {
	// held buffers the input, of which held[:sent] has already been returned.
	held []byte
	sent int
	// seen is how many bytes of held have been scanned. event and line are the offsets at which the current
	// event and line start.
	seen, event, line int
	// afterCR is set after a CR, so that a following LF is treated as part of the same line ending.
	afterCR bool
	// passing is true for the rest of an event that is too long.
	passing bool
}

// Pass takes the next bytes and returns those to forward, which are valid until the next call.
func (x *Extra) Pass(p []byte) []byte {
	n := copy(x.held, x.held[x.sent:])
	x.seen -= x.sent
	x.event -= x.sent
	x.line -= x.sent
	x.sent = 0
	x.held = append(x.held[:n], p...)

	for x.seen < len(x.held) {
		c := x.held[x.seen]
		endsCRLF := c == '\n' && x.afterCR
		x.afterCR = c == '\r'
		x.seen++
		if c != '\n' && c != '\r' {
			continue
		}

		blank := x.line == x.seen-1 && !endsCRLF
		x.line = x.seen
		if blank {
			x.endEvent()
		}
	}

	if x.passing || len(x.held)-x.event > MaxEvent {
		x.passing = true
		x.event = len(x.held)
	}
	x.sent = x.event
	return x.held[:x.sent]
}

// endEvent keeps or removes the event that ends at offset x.seen.
func (x *Extra) endEvent() {
	if !x.passing && isExtra(x.held[x.event:x.seen]) {
		begin := x.event
		if x.held[begin] == '\n' { // part of the previous event's CRLF
			begin++
		}
		x.held = append(x.held[:begin], x.held[x.seen:]...)
		x.seen = begin
		x.line = begin
	}

	x.event = x.seen
	x.passing = false
}

// All filters a complete body. It must not be combined with the other methods.
func (x *Extra) All(body []byte) []byte {
	x.Pass(body)
	return x.held
}

// Rest returns the bytes still buffered at the end of the body.
func (x *Extra) Rest() []byte { return x.held[x.sent:] }

var (
	emptyList = []byte("[]")
	dataField = []byte("data:")
)

// isExtra reports whether an event has usage but no choices.
func isExtra(event []byte) bool {
	if !bytes.Contains(event, emptyList) { // fast path for nearly all events
		return false
	}

	var data []byte
	for line := range bytes.FieldsFuncSeq(event, func(r rune) bool { return r == '\n' || r == '\r' }) {
		if text, ok := bytes.CutPrefix(line, dataField); ok {
			data = append(append(data, text...), '\n')
		}
	}

	var chunk struct {
		Choices []json.RawMessage          `json:"choices"`
		Usage   map[string]json.RawMessage `json:"usage"`
	}
	return json.Unmarshal(data, &chunk) == nil && chunk.Choices != nil && len(chunk.Choices) == 0 && chunk.Usage != nil
}

const (
	streamOptions = "stream_options"
	includeUsage  = "include_usage"
)

// AskForUsage sets include_usage in a streaming OpenAI request, and returns the new body in pieces. It returns
// nil if the request is not streaming or already sets that option.
func AskForUsage(body []byte) [][]byte {
	d := json.NewDecoder(bytes.NewReader(body))
	if t, err := d.Token(); err != nil || t != json.Delim('{') {
		return nil
	}

	begin := int(d.InputOffset())
	streams := false
	var options json.RawMessage
	end := 0 // of options

	for d.More() {
		name, err := d.Token()
		if err != nil {
			return nil
		}
		var value json.RawMessage
		if d.Decode(&value) != nil {
			return nil
		}
		switch name {
		case "stream":
			streams = string(value) == "true"
		case streamOptions:
			options = value
			end = int(d.InputOffset())
		}
	}
	if _, err := d.Token(); err != nil || !streams { // the end of the object
		return nil
	}

	if options == nil {
		return [][]byte{body[:begin], []byte(`"` + streamOptions + `":{"` + includeUsage + `":true},`), body[begin:]}
	}
	text := WithUsage(options)
	if text == nil {
		return nil
	}
	return [][]byte{body[:end-len(options)], text, body[end:]}
}

// WithUsage returns a value of stream_options, which may be empty, with include_usage set. It returns nil if
// the value already has that option or is not an object.
func WithUsage(options []byte) []byte {
	fields := map[string]json.RawMessage{}
	if len(options) > 0 && json.Unmarshal(options, &fields) != nil {
		return nil
	}
	if set, ok := fields[includeUsage]; ok && string(set) != "null" {
		return nil
	}

	if fields == nil { // it was null
		fields = map[string]json.RawMessage{}
	}
	fields[includeUsage] = json.RawMessage("true")
	text, err := json.Marshal(fields)
	if err != nil {
		return nil
	}
	return text
}
