package assembly

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/source"
)

// fields returns an object's fields with the references in their keys resolved. RawKey keeps the original spelling.
func (a *assembler) fields(v source.Value) []source.Field {
	list := v.Fields()
	if !slices.ContainsFunc(list, func(f source.Field) bool { return strings.Contains(f.Key, "${") }) {
		return list
	}

	written := make(map[string]string, len(list)) // by resolved key
	for i, f := range list {
		key := a.expandKey(f)
		if other, taken := written[key]; taken {
			a.fail(f.Value, "is a duplicate key: once references are resolved, it is the same as %s",
				source.Shorten(other, source.MaxShown))
		}
		if key != f.Key && !a.measuring {
			a.whole.ResolveKey(f.KeyAt, key)
		}
		written[key] = f.Key
		list[i].Key = key
	}
	return list
}

// expandKey returns a field's key with its references resolved, or unchanged if that fails. Escapes are left for
// the node to remove, so that an exported document can be applied again.
func (a *assembler) expandKey(f source.Field) string {
	failures := a.failures
	key := native.KeyReference.ReplaceAllStringFunc(f.Key, func(reference string) string {
		switch {
		case isEscaped(reference):
			return reference
		case strings.HasPrefix(reference, "${secret:"):
			a.fail(f.Value, native.SecretInKey)
			return reference
		}
		text, _ := a.expand(source.Value{Raw: source.Quote(reference), At: f.At, Path: f.Path})
		return unescape(text)
	})

	if a.failures == failures && !a.measuring && hasReference(key) {
		a.fail(f.Value, "has a reference in its key whose value is another reference, which is not supported")
	}
	if a.failures > failures {
		return f.Key
	}
	return key
}

func hasReference(key string) bool {
	return slices.ContainsFunc(native.KeyReference.FindAllString(key, -1), func(reference string) bool {
		return !isEscaped(reference)
	})
}

func isEscaped(reference string) bool { return strings.HasPrefix(reference, "$$") }

// editKey appends an edit if a field's key had references.
func editKey(f source.Field, edits []source.Edit) []source.Edit {
	if !strings.Contains(f.RawKey, "${") {
		return edits
	}
	return append(edits, source.Edit{From: f.KeyAt, To: f.KeyAt + len(f.RawKey), With: source.Quote(f.Key)})
}
