package jsonscan

import (
	"bytes"
	"encoding/json"
)

const (
	streamOptions = "stream_options"
	includeUsage  = "include_usage"
)

// AskForUsage has a request in OpenAI's format ask for the usage of its stream. It returns the
// new body in pieces; nil if the request wants no stream, or says itself whether it wants the
// usage.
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
			options, end = value, int(d.InputOffset())
		}
	}
	if _, err := d.Token(); err != nil || !streams { // the end of the object
		return nil
	}
	if options == nil {
		return [][]byte{body[:begin], []byte(`"` + streamOptions + `":{"` + includeUsage + `":true},`), body[begin:]}
	}
	fields := map[string]json.RawMessage{}
	if json.Unmarshal(options, &fields) != nil {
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
	return [][]byte{body[:end-len(options)], text, body[end:]}
}
