package admin

import (
	"errors"

	"github.com/tollgate/tollgate/node/admin/memory"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// lacksMemory reports whether an error is about the node's memory, rather than about one part of the request.
func lacksMemory(err error) bool {
	_, tooLarge := errors.AsType[*memory.TooLargeError](err)
	return tooLarge || errors.Is(err, memory.ErrBusy)
}

// parseDocument is formats.Parse for a client's document. It reserves memory before each stage, because only the previous
// stage reveals how far aliases, schemas and regular expressions expand.
func (r *request) parseDocument(raw []byte, opts reader.Options) (*reader.Document, error) {
	before := r.memory.Bytes()
	release := func() { r.memory.Release(r.memory.Bytes() - before) }
	defer release()

	var failure error
	reserve := func(bytes int64) error {
		if failure == nil {
			failure = r.reserve(bytes)
		}
		return failure
	}

	opts.Converted = func(text string) error {
		release()
		return reserve(memory.ToParse(text))
	}
	if check := opts.Pattern; check != nil {
		opts.Pattern = func(pattern string) error {
			if err := reserve(memory.ToCompilePath(pattern)); err != nil {
				return err
			}
			return check(pattern)
		}
	}
	if check := opts.Schemas; check != nil {
		opts.Schemas = func(schemas []string) []config.SchemaFault {
			if reserve(memory.ToCompileSchemas(schemas)) != nil {
				return nil
			}
			return check(schemas)
		}
	}

	if err := reserve(memory.ToConvert(raw)); err != nil {
		return nil, err
	}
	doc, err := formats.Parse(raw, opts)
	if failure != nil {
		return nil, failure
	}
	return doc, err
}

// At most maxRereads requests at a time may decompress or parse a stored revision that needs more than largeReread bytes.
const (
	maxRereads  = 2
	largeReread = 1 << 20
)

// beginReread waits until a request may look something up in a stored revision. Unlike queueToReread, it suits frequent
// requests such as sign-ups, because their turn ends before they wait for the cluster. Calls must not be nested.
func (s *server) beginReread(rev *catalog.Revision) (end func()) {
	if memory.ToReread(*rev) <= largeReread {
		return func() {}
	}
	s.rereads.slots <- struct{}{}
	return func() { <-s.rereads.slots }
}
