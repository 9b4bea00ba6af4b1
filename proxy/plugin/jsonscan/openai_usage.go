package jsonscan

import (
	"bytes"
	"encoding/json"
)

// MaxEvent is the longest event, in bytes, that UsageFilter buffers. Longer ones pass through.
const MaxEvent = 64 << 10

// UsageFilter filters the usage event out of an OpenAI stream. It buffers each event until it is complete.
type UsageFilter struct {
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
func (x *UsageFilter) Pass(p []byte) []byte {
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
func (x *UsageFilter) endEvent() {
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
func (x *UsageFilter) All(body []byte) []byte {
	x.Pass(body)
	return x.held
}

// Rest returns the bytes still buffered at the end of the body.
func (x *UsageFilter) Rest() []byte { return x.held[x.sent:] }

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
