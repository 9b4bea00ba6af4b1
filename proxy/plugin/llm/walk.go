package llm

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/proxy/plugin/jsonstrict"
	"github.com/tollgate/tollgate/store/config"
)

// walk is a single pass over a request body that fills in a Request. The formats descend only into the fields that
// their provider interprets, so a tool's schema or arguments can contain any name.
type walk struct {
	*Request
	cursor *jsonstrict.Cursor
	allow  []string
	// err is the first reason to reject the request.
	err error
	// path leads to the current value, as in tools[0].type.
	path []byte
	// name is the current field's name until its value is read, and folded is the form that isField compares.
	name, folded []byte
	// seen lists the known fields of all open objects. Those of the innermost one start at index first.
	seen  []string
	first int
}

// each calls visit for every item of a list. Any other value counts as a list of one, as it does for Gemini.
func (w *walk) each(visit func()) {
	if w.cursor.Kind() != jsonstrict.Array {
		visit()
		return
	}

	parent := len(w.path)
	w.cursor.Items(func(i int) {
		if w.err == nil {
			w.path = append(w.path, '[')
			w.path = strconv.AppendInt(w.path, int64(i), 10)
			w.path = append(w.path, ']')
			w.each(visit)
			w.path = w.path[:parent]
		}
	})
}

// object calls visit for every field of an object, or of each object in a list. It ignores other values.
func (w *walk) object(visit func()) {
	w.each(func() {
		if w.cursor.Kind() != jsonstrict.Object {
			return
		}

		parent := len(w.path)
		outer := w.first
		w.first = len(w.seen)
		w.cursor.Fields(func(name []byte) {
			if w.err != nil {
				return
			}

			if parent > 0 {
				w.path = append(w.path, '.')
			}
			w.path = append(w.path, name...)
			w.name = name
			w.folded = jsonstrict.AppendFolded(w.folded[:0], name)
			visit()
			w.path = w.path[:parent]
		})

		w.seen = w.seen[:w.first]
		w.first = outer
	})
}

// isField reports whether the current field has one of the names, which are in snake case. It rejects the request if
// the provider might read its value differently, because the field is repeated or spelled in another case.
func (w *walk) isField(names ...string) bool {
	for _, name := range names {
		camel := w.provider == config.Gemini && equalWithoutUnderscores(w.folded, name)
		switch {
		case !camel && string(w.folded) != name:
			continue
		case string(w.name) != name && !(camel && isCamelCase(w.name, name)):
			w.fail("could be mistaken for " + name)
		case slices.Contains(w.seen[w.first:], name):
			w.fail("appears twice")
		}
		w.seen = append(w.seen, name)
		return true
	}
	return false
}

func equalWithoutUnderscores(folded []byte, name string) bool {
	for {
		for len(folded) > 0 && folded[0] == '_' {
			folded = folded[1:]
		}
		name = strings.TrimPrefix(name, "_")
		if len(folded) == 0 || name == "" || folded[0] != name[0] {
			return len(folded) == 0 && name == ""
		}
		folded, name = folded[1:], name[1:]
	}
}

// isCamelCase reports whether spelled is the lower camel case form of a name in snake case.
func isCamelCase(spelled []byte, name string) bool {
	camel := make([]byte, 0, 64)
	for i := 0; i < len(name); i++ {
		c := name[i]
		if c == '_' {
			i++
			c = name[i] - 'a' + 'A'
		}
		camel = append(camel, c)
	}
	return bytes.Equal(spelled, camel)
}

// fail rejects the request as malformed because of the current field.
func (w *walk) fail(problem string) {
	if w.err == nil {
		w.err = fmt.Errorf("the field %s %s", w.field(), problem)
	}
}

// field returns the path to the current value, shortened from the left if the client has made it long.
func (w *walk) field() string {
	return strings.ToValidUTF8(string(w.path[max(0, len(w.path)-jsonstrict.MaxPrefix):]), "")
}

// scalar returns the start of a string, number or Boolean as text, and its size. Null is empty.
func (w *walk) scalar() (prefix []byte, size int) {
	switch w.cursor.Kind() {
	case jsonstrict.Object, jsonstrict.Array:
		w.fail("must not be an object or a list")
	case jsonstrict.Null:
	default:
		return w.cursor.Scalar()
	}
	return nil, 0
}

// word returns a short value such as a type or a tier.
func (w *walk) word() string {
	prefix, _ := w.scalar()
	return string(prefix)
}

// count returns a number, which some providers also accept in quotes or with a fraction. Null is 0.
func (w *walk) count() int64 {
	prefix, size := w.scalar()
	if size == 0 {
		return 0
	}

	n, err := strconv.ParseFloat(string(prefix), 64)
	if err != nil || size > len(prefix) || math.IsNaN(n) {
		w.fail("must be a number")
		return 0
	}
	return int64(math.Ceil(min(max(n, 0), maxTokens)))
}

// isSet consumes a value and reports whether it is anything but null, false, "" or [].
func (w *walk) isSet() (set bool) {
	switch kind := w.cursor.Kind(); kind {
	case jsonstrict.Object:
		return true
	case jsonstrict.Array:
		w.cursor.Items(func(int) { set = true })
		return set
	default:
		prefix, size := w.scalar()
		return size > 0 && (kind != jsonstrict.Bool || prefix[0] == 't')
	}
}

// readStream reads the field that selects a stream. Some providers take "true" or 1 for true and others don't, so
// only a Boolean is safe.
func (w *walk) readStream() {
	if kind := w.cursor.Kind(); kind != jsonstrict.Bool && kind != jsonstrict.Null {
		w.fail("must be true or false")
	}
	w.Stream = w.isSet()
}

// readLimit reads a token limit. Some servers take one that isn't positive to mean none, whatever the other fields say.
func (w *walk) readLimit() {
	isNull := w.cursor.Kind() == jsonstrict.Null
	limit := w.count()
	w.limit = max(w.limit, limit)
	if limit == 0 && !isNull {
		w.unlimited = true
	}
}

func (w *walk) readChoices() { w.choices = max(w.choices, w.count()) }

// readCacheControl reads a marker that asks the provider to cache the prompt.
func (w *walk) readCacheControl() {
	w.cacheWrite = w.cacheWrite || w.cursor.Kind() != jsonstrict.Null
	w.object(func() {
		if w.isField("ttl") {
			ttl := w.word()
			if ttl != "" && ttl != "5m" && ttl != "30m" {
				w.longCacheWrite = true
			}
		}
	})
}

// readText adds a value that the model reads, including any names within it, to the input estimate.
func (w *walk) readText() {
	switch w.cursor.Kind() {
	case jsonstrict.Object:
		w.cursor.Fields(func(name []byte) {
			w.text += int64(len(name))
			w.readText()
		})
	case jsonstrict.Array:
		w.cursor.Items(func(int) { w.readText() })
	default:
		_, size := w.scalar()
		w.text += int64(size)
	}
}

// readEncrypted adds text that is encrypted and in base64 to the input estimate, and reports whether there is any.
func (w *walk) readEncrypted() bool {
	if w.cursor.Kind() != jsonstrict.String {
		return w.isSet()
	}
	_, size := w.scalar()
	w.text += int64(size) * 3 / 4
	return size > 0
}

// readContent reads a value that is a string, a block or a list of either.
func (w *walk) readContent(block func(*walk)) {
	w.each(func() {
		if w.cursor.Kind() == jsonstrict.Object {
			block(w)
		} else {
			w.readText()
		}
	})
}

// addMessage accounts for the tokens that frame a message.
func (w *walk) addMessage() { w.text += messageTokens * bytesPerToken }

// addImage accounts for an inline image of the given encoded size, which says little about its tokens.
func (w *walk) addImage(size int) {
	w.size += max(0, maxImageTokens-int64(size))
	w.text += imageTokens * bytesPerToken
}

// addImageURL accounts for an image that the provider downloads.
func (w *walk) addImageURL() {
	w.unbounded = true
	w.addImage(0)
}

// addDocument accounts for an inline document of the given encoded size.
func (w *walk) addDocument(size int) {
	w.unbounded = true
	w.text += int64(size)
}

// addUnseen accounts for input that isn't in the body, so that nothing hints at its size.
func (w *walk) addUnseen() {
	w.unbounded = true
	w.unseen = true
}
