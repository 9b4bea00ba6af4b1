package assembly

import (
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/source"
)

func unescape(text string) string { return strings.ReplaceAll(text, "$${", "${") }

// expandAll appends an edit for each key and string in v that has references.
func (a *assembler) expandAll(v source.Value, edits []source.Edit) []source.Edit {
	if !strings.Contains(v.Raw, "${") {
		return edits
	}

	switch v.Kind() {
	case source.KindObject:
		for _, f := range a.fields(v) {
			edits = a.expandAll(f.Value, editKey(f, edits))
		}
	case source.KindArray:
		for _, item := range v.Items() {
			edits = a.expandAll(item, edits)
		}
	default:
		if a.measuring {
			a.substitute(v, false)
		} else if text, ok := a.expand(v); ok {
			edits = append(edits, replace(v, source.Quote(text)))
		}
	}
	return edits
}

// expand replaces the references in a string, except for secrets, which are the node's to resolve.
func (a *assembler) expand(v source.Value) (text string, ok bool) { return a.substitute(v, true) }

// substitute implements expand, but only counts the inserted text unless keep is true. It escapes each stretch of
// literal text as a whole, because a "${" can also form where inserted text meets its neighbor.
func (a *assembler) substitute(v source.Value, keep bool) (text string, ok bool) {
	var done, literal strings.Builder
	ok = true
	for rest := v.Text(); rest != ""; {
		before, after, found := strings.Cut(rest, "${")
		if escaped, afterDollar := strings.CutSuffix(before, "$"); afterDollar && found {
			literal.WriteString(escaped + "${")
			rest = after
			continue
		}
		literal.WriteString(before)
		if !found {
			break
		}

		reference, after, closed := strings.Cut(after, "}")
		rest = after
		switch {
		case !closed:
			a.fail(v, "has a ${ without a closing }; for a literal ${, write $${")
			return "", false
		case strings.Contains(reference, "${"):
			a.fail(v, "has a reference inside another reference, which is not supported")
			return "", false
		case !strings.HasPrefix(reference, "secret:"):
			inserted, resolved := a.resolve(v, reference)
			if !resolved {
				ok = false
			} else if ok {
				ok = a.insert(v, len(inserted))
			}
			if ok && keep {
				literal.WriteString(inserted)
			}
		case strings.HasSuffix(literal.String(), "$"):
			a.fail(v, "inserts a $ directly before ${secret:…}, which would turn that reference into literal text")
			return "", false
		default:
			done.WriteString(native.Escape(literal.String()) + "${" + reference + "}")
			literal.Reset()
		}
	}
	return done.String() + native.Escape(literal.String()), ok
}

// resolve returns the text for a reference, which is given without its braces.
func (a *assembler) resolve(v source.Value, reference string) (text string, ok bool) {
	switch kind, name, _ := strings.Cut(reference, ":"); {
	case kind == "env":
		return a.variable(v, name)
	case kind == "file" && name != "":
		return a.fileText(v, name)
	}

	shown := source.Shorten(reference, source.MaxShown)
	if variableName.MatchString(reference) {
		a.fail(v, "${%s} is not a reference; write ${env:%[1]s} for an environment variable, or $${ for a literal ${", shown)
	} else {
		a.fail(v, "${%s} is not a reference; write ${env:NAME}, ${env:NAME:-default} or ${file:NAME}, or $${ for a literal ${",
			shown)
	}
	return "", false
}

var variableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// ownPrefix begins the names of Tollgate's own environment variables.
const ownPrefix = "TOLLGATE_"

// variable resolves NAME or NAME:-default. As in a shell, the default also replaces an empty value.
func (a *assembler) variable(v source.Value, reference string) (text string, ok bool) {
	name, fallback, hasDefault := strings.Cut(reference, ":-")
	text, isSet := a.env[name]

	switch shown := source.Shorten(name, source.MaxShown); {
	case !variableName.MatchString(name):
		a.fail(v, "%q is not the name of an environment variable; write ${env:NAME} or ${env:NAME:-default}", shown)
	case strings.HasPrefix(strings.ToUpper(name), ownPrefix):
		a.fail(v, "cannot use the environment variable %s, because %s variables may hold the admin token; use another name",
			shown, ownPrefix)
	case text == "" && hasDefault:
		return fallback, true
	case !isSet:
		a.fail(v, "the environment variable %s is not set; set it, or give a default with ${env:%[1]s:-default}", shown)
	case !utf8.ValidString(text):
		a.fail(v, "the environment variable %s is not valid UTF-8", shown)
	default:
		return text, true
	}
	return "", false
}

// maxDecoded is the number of files whose text is kept. The limit avoids a second copy of every file.
const maxDecoded = 8

// fileText returns a file's text without one final newline.
func (a *assembler) fileText(v source.Value, name string) (text string, ok bool) {
	if a.isFull() {
		return "", a.insert(v, 0)
	}
	file, ok := a.read(v, fileRequest{name: name, confined: true})
	if !ok {
		return "", false
	}

	text, ok = a.decoded[file.Name]
	if !ok {
		text, ok = source.Text(file.Text)
	}
	if !ok {
		a.fail(v, "%s is not a text file in UTF-8", file.Name)
		return "", false
	}
	if len(a.decoded) < maxDecoded {
		a.decoded[file.Name] = text
	}

	if line, cut := strings.CutSuffix(text, "\n"); cut {
		text = strings.TrimSuffix(line, "\r")
	}
	return text, ok
}
