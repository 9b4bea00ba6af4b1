package jsonscan

import (
	"bytes"
	"encoding/json"
)

// MaxEvent is the longest event, in bytes, that an Extra holds. Longer ones pass.
const MaxEvent = 64 << 10

// Extra takes the event with the usage out of a stream in OpenAI's format. It holds each event
// until it is complete.
type Extra struct {
	// held are the bytes that have come and not gone on; those before sent have gone on.
	held []byte
	sent int
	// seen is how much of held has been looked at, event and line where the present ones begin.
	seen, event, line int
	// after is true behind a CR: an LF belongs to it.
	after bool
	// passing is true for the rest of an event that is too long.
	passing bool
}

// Pass takes the next bytes, and returns those that go on, which are good until the next call.
func (x *Extra) Pass(p []byte) []byte {
	n := copy(x.held, x.held[x.sent:])
	x.seen, x.event, x.line, x.sent = x.seen-x.sent, x.event-x.sent, x.line-x.sent, 0
	x.held = append(x.held[:n], p...)
	for x.seen < len(x.held) {
		c := x.held[x.seen]
		belongs := c == '\n' && x.after
		x.after = c == '\r'
		x.seen++
		if c != '\n' && c != '\r' {
			continue
		}
		blank := x.line == x.seen-1 && !belongs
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

// endEvent lets the event that ends at seen go on, or takes it out.
func (x *Extra) endEvent() {
	if !x.passing && isExtra(x.held[x.event:x.seen]) {
		begin := x.event
		if x.held[begin] == '\n' { // of the CR before
			begin++
		}
		x.held = append(x.held[:begin], x.held[x.seen:]...)
		x.seen, x.line = begin, begin
	}
	x.event, x.passing = x.seen, false
}

// All is a whole body without the event. It is not used together with the other methods.
func (x *Extra) All(body []byte) []byte {
	x.Pass(body)
	return x.held
}

// Rest is what is held at the end of the body.
func (x *Extra) Rest() []byte { return x.held[x.sent:] }

var (
	emptyList = []byte("[]")
	dataField = []byte("data:")
)

// isExtra reports whether an event has a usage and no choices.
func isExtra(event []byte) bool {
	if !bytes.Contains(event, emptyList) { // nearly all others end here, without being parsed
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
