package admin

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
)

// maxImportValueBytes bounds the JSON of one consumer, far above what its fields can hold. Without it, a single
// consumer with millions of labels would be decoded before anything could count them.
const maxImportValueBytes = 1 << 20

// importReader decodes an api.ConsumerRows one consumer at a time, so that the rows are never all in memory.
type importReader struct {
	dec      *json.Decoder
	source   *io.LimitedReader
	list     []catalog.ConsumerImport
	problems []catalog.Problem
	cleared  map[string]bool
}

// longestList returns the length of the longest list among the fields of a JSON object, without decoding or
// validating anything. An empty list counts as 1.
func longestList(raw []byte) (longest int) {
	depth, length, inString := 0, 0, false
	for i := 0; i < len(raw); i++ {
		switch c := raw[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '[' || c == '{':
			if depth++; depth == 2 {
				length = 1
			}
		case c == ']' || c == '}':
			depth--
		case c == ',' && depth == 2:
			length++
		}
		longest = max(longest, length)
	}
	return longest
}

// readImport reads the body of an import. It returns problems with individual consumers, or an error if the body as
// a whole is unusable.
func readImport(raw []byte) ([]catalog.ConsumerImport, []catalog.Problem, error) {
	longest := longestList(raw)
	if longest > api.MaxImportConsumers {
		return nil, nil, rejection(http.StatusRequestEntityTooLarge, "an import can have at most %d consumers: split the list", api.MaxImportConsumers)
	}
	ir := importReader{list: make([]catalog.ConsumerImport, 0, longest), source: &io.LimitedReader{R: bytes.NewReader(raw), N: maxImportValueBytes}}
	ir.dec = json.NewDecoder(ir.source)
	ir.dec.DisallowUnknownFields()
	switch err := ir.body(); {
	case err != nil && ir.source.N == 0:
		return nil, nil, rejection(http.StatusRequestEntityTooLarge, "a consumer can take at most %d bytes of JSON, and $.consumers[%d] is larger", maxImportValueBytes, len(ir.list))
	case err != nil:
		if err := checkJSON(raw); err != nil {
			return nil, nil, err
		}
		return nil, nil, wrong("the list of consumers", []catalog.Problem{{Path: "$", Message: strings.TrimPrefix(err.Error(), "json: ")}})
	case len(ir.list) == 0:
		return nil, []catalog.Problem{{Path: "$.consumers", Message: "must be a list of at least one consumer"}}, nil
	}
	for i := range ir.list {
		ir.list[i].ClearLabels = ir.cleared
	}
	return ir.list, ir.problems, nil
}

func (ir *importReader) body() error {
	if token, err := ir.dec.Token(); err != nil || token != json.Delim('{') {
		return errors.New("must be an object with the field consumers")
	}
	for ir.dec.More() {
		token, err := ir.dec.Token()
		switch name, _ := token.(string); {
		case err != nil:
		case strings.EqualFold(name, "consumers"):
			err = ir.consumers()
		case name == "clearLabels":
			err = ir.clearLabels()
		default:
			err = fmt.Errorf("unknown field %q", printable(name))
		}
		if err != nil {
			return err
		}
	}
	_, err := ir.dec.Token() // the closing brace
	return err
}

func (ir *importReader) consumers() error {
	if token, err := ir.dec.Token(); err != nil || token != json.Delim('[') {
		return errors.New("consumers must be a list")
	}
	ir.list, ir.problems = ir.list[:0], nil // if the field is repeated, the last one counts
	bad := func(field, message string) {
		ir.problems = append(ir.problems, catalog.Problem{Path: fmt.Sprintf("$.consumers[%d].%s", len(ir.list), field), Message: message})
	}
	var row api.ConsumerRow
	for ir.dec.More() {
		row, ir.source.N = api.ConsumerRow{}, maxImportValueBytes
		if err := ir.dec.Decode(&row); err != nil {
			return fmt.Errorf("consumers[%d]: %s", len(ir.list), strings.TrimPrefix(err.Error(), "json: "))
		}
		in := catalog.ConsumerImport{ID: row.ID}
		if len(ir.problems) < maxTold { // beyond that, the import fails and further problems are not reported
			in = consumerImport(&row, bad)
		}
		ir.list = append(ir.list, in)
	}
	_, err := ir.dec.Token() // the closing bracket
	return err
}

func (ir *importReader) clearLabels() error {
	var names []string
	ir.source.N = maxImportValueBytes
	if err := ir.dec.Decode(&names); err != nil {
		return err
	}
	if len(names) > api.MaxImportLabels {
		return fmt.Errorf("clearLabels can have at most %d names", api.MaxImportLabels)
	}
	ir.cleared = make(map[string]bool, len(names))
	for _, name := range names {
		name = strings.ToLower(name)
		if fault := catalog.LabelFault(name); fault != "" {
			return errors.New("clearLabels: " + fault)
		}
		ir.cleared[name] = true
	}
	return nil
}
