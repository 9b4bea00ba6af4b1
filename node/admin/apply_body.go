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
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
)

const (
	// maxApplyItems limits each list in an apply.
	maxApplyItems = 100_000
	// maxApplyValueBytes caps one document's JSON, and each other field. It leaves room for base64 and for escapes.
	maxApplyValueBytes = 32 << 20
	// memoryPerApplyItem is what an item takes besides its text.
	memoryPerApplyItem = 256
)

// applyBody reads and validates the body of an apply.
func (r *request) applyBody() (api.Apply, error) {
	source, err := r.openBody(api.MaxApplyBytes)
	if err != nil {
		return api.Apply{}, err
	}

	ar := &applyReader{r: r, source: &io.LimitedReader{R: source, N: maxApplyValueBytes}}
	ar.dec = json.NewDecoder(ar.source)
	err = ar.object()
	if source.err != nil && !errors.Is(source.err, io.EOF) {
		err = source.err
	}
	if err != nil {
		return api.Apply{}, err
	}

	var problems []config.Problem
	for i, key := range ar.body.Delete {
		if !keyPattern.MatchString(key) && len(problems) < maxListed {
			path := fmt.Sprintf("$.delete[%d]", i)
			problems = append(problems, problemf(path, "must be the name of an API or product, %s", keyForm))
		}
	}
	if problems != nil {
		return api.Apply{}, invalidInput("the apply request", problems)
	}
	return ar.body, nil
}

// applyReader decodes an api.Apply one document at a time, so that it can stop as soon as a limit is exceeded.
type applyReader struct {
	r      *request
	source *io.LimitedReader
	dec    *json.Decoder
	body   api.Apply
}

func malformedApply(reason any) error {
	return rejection(http.StatusBadRequest,
		`the body must be JSON such as {"documents": [{"content": "BASE64"}], "delete": ["old"]}: %.200s`, reason)
}

func tooManyApplyItems() error {
	return rejection(http.StatusRequestEntityTooLarge, "each list in an apply can have at most %d entries: split the apply",
		maxApplyItems)
}

func (ar *applyReader) object() error {
	err := ar.each('{', func() error {
		token, err := ar.dec.Token()
		if err != nil {
			return malformedApply(err)
		}

		name, _ := token.(string)
		if strings.EqualFold(name, "documents") {
			ar.body.Documents = nil // if the field is repeated, the last one wins
			return ar.each('[', ar.document)
		}
		return ar.field(printable(name))
	})
	if err == nil && ar.dec.More() {
		return malformedApply("more follows the object")
	}
	return err
}

// each calls read for each child of the next value, which must open with the delimiter or be null.
func (ar *applyReader) each(open json.Delim, read func() error) error {
	switch token, err := ar.dec.Token(); {
	case err != nil:
		return malformedApply(err)
	case token == nil:
		return nil
	case token != open:
		return malformedApply(fmt.Sprintf("expected %v before byte %d", open, ar.dec.InputOffset()))
	}

	for n := 0; ar.dec.More(); n++ {
		if n == maxApplyItems {
			return tooManyApplyItems()
		}
		ar.source.N = maxApplyValueBytes
		if err := read(); err != nil {
			return err
		}
	}

	if _, err := ar.dec.Token(); err != nil {
		return malformedApply(err)
	}
	return nil
}

func (ar *applyReader) document() error {
	var raw json.RawMessage
	err := ar.dec.Decode(&raw)
	switch {
	case err != nil && ar.source.N == 0:
		return ar.rejectDocument(rejection(http.StatusRequestEntityTooLarge,
			"the document is too large: at most %d bytes are allowed", config.MaxDocumentBytes))
	case err != nil:
		return malformedApply(err)
	}

	var d api.ApplyDocument
	if err := ar.decode(raw, &d); err != nil {
		return err
	}
	d.Files = storableFiles(d.Files)
	ar.body.Documents = append(ar.body.Documents, d)
	ar.r.memory.Release(int64(len(raw))) // only the decoded copy remains
	return nil
}

// rejectDocument attributes an error to the document that is being read.
func (ar *applyReader) rejectDocument(reason *apierror.Error) error {
	a := &applyAttempt{r: ar.r}
	a.rejectDocumentOnError(len(ar.body.Documents), reason)
	return a.failure()
}

// field reads the value of any field other than the documents.
func (ar *applyReader) field(name string) error {
	var raw json.RawMessage
	err := ar.dec.Decode(&raw)
	switch {
	case err != nil && ar.source.N == 0:
		return rejection(http.StatusRequestEntityTooLarge, "the field %q can have at most %d bytes", name, maxApplyValueBytes)
	case err != nil:
		return malformedApply(err)
	}
	return ar.decode(fmt.Appendf(nil, "{%q:%s}", name, raw), &ar.body)
}

// decode decodes an object, unless one of its lists is too long.
func (ar *applyReader) decode(object []byte, into any) error {
	items := longestList(object)
	if items > maxApplyItems {
		return tooManyApplyItems()
	}
	if err := ar.r.reserve(memoryPerApplyItem * int64(items+1)); err != nil {
		return err
	}

	dec := json.NewDecoder(bytes.NewReader(object))
	dec.DisallowUnknownFields()
	if err := dec.Decode(into); err != nil {
		return malformedApply(err)
	}
	return nil
}
