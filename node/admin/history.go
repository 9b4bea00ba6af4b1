package admin

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/node/admin/review"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/convert"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/toast"
)

// timeOf formats a cluster time in milliseconds, or returns "" for zero.
func timeOf(at int64) string {
	if at == 0 {
		return ""
	}
	return time.UnixMilli(at).UTC().Format(timeForm)
}

func (s *server) listRevisions(r *request) (any, error) {
	entry, err := s.entry(r)
	if err != nil {
		return nil, err
	}
	out := []api.Revision{}
	for _, p := range slices.Backward(entry.Revisions()) {
		out = append(out, api.Revision{
			Revision: p.Number,
			At:       timeOf(p.At),
			Name:     p.Name,
			Note:     p.Note,
			Files:    p.Files,
			Deployed: entry.Deployed.Number != 0 && p.Serial == entry.Deployed.Serial,
		})
	}
	return out, nil
}

// getRevision responds with a revision's spec.
func (s *server) getRevision(r *request) (any, error) {
	entry, err := s.entry(r)
	if err != nil {
		return nil, err
	}
	past, err := findRevision(&entry, r.PathValue("n"))
	if err != nil {
		return nil, err
	}
	return s.export(r, entry.Key, past.Revision)
}

// findRevision parses a revision number and looks it up in the API's history.
func findRevision(e *catalog.Entry, number string) (catalog.Past, error) {
	n, err := strconv.ParseUint(number, 10, 64)
	if err != nil || n == 0 {
		return catalog.Past{}, rejection(http.StatusUnprocessableEntity,
			"invalid revision %q: revisions are numbered from 1",
			printable(number))
	}
	past, ok := e.Past(n)
	if !ok {
		return past, noRevision(e, n)
	}
	return past, nil
}

func noRevision(e *catalog.Entry, n uint64) error {
	numbers := e.Revisions()
	return notFound("API %q has no revision %d; revisions %d to %d are available",
		e.Key, n, numbers[0].Number, numbers[len(numbers)-1].Number)
}

// diffRevisions compares two revisions. The "from" parameter defaults to the deployed revision, and "to"
// defaults to the draft.
func (s *server) diffRevisions(r *request, entry *catalog.Entry) (any, error) {
	from := catalog.Past{Revision: entry.Deployed}
	to := catalog.Past{Revision: entry.Draft}
	for name, rev := range map[string]*catalog.Past{"from": &from, "to": &to} {
		given, ok := r.query[name]
		if !ok {
			continue
		}
		var err error
		if *rev, err = findRevision(entry, given); err != nil {
			return nil, err
		}
	}
	if from.Number == 0 {
		return nil, notFound("API %q is not deployed: use ?from= to choose the revision to compare with", entry.Key)
	}

	if err := r.queueToReread(from.Revision, to.Revision); err != nil {
		return nil, err
	}
	diff, err := compareRevisions(entry.Key, to.Revision, from.Revision)
	if err != nil {
		return nil, err
	}
	out := api.RevisionDiff{
		Key:       entry.Key,
		From:      from.Number,
		To:        to.Number,
		Equal:     len(diff.changes) == 0,
		Changes:   []api.RevisionChange{},
		Truncated: diff.truncated,
	}

	document, err := to.JSON()
	if err != nil {
		return nil, err
	}
	if doc, err := formats.Parse(document, reader.Options{}); err == nil {
		out.Warnings = review.Removals(doc, to.Limits, from.Revision, s.Control.Units(r.Context()))
		if from.Number == entry.Deployed.Number {
			effects := s.effectsOfOne(r, entry.Key, doc.API)
			out.Warnings = append(out.Warnings, effects.At(review.DialectOf(doc).RootPath())...)
		}
	}

	for _, change := range diff.changes {
		out.Changes = append(out.Changes, api.RevisionChange{Path: change.Path, From: change.Deployed, To: change.Draft})
	}
	return out, nil
}

// note validates and returns the note parameter.
func (q query) note() (string, error) {
	note := q["note"]
	if !utf8.ValidString(note) || utf8.RuneCountInString(note) > catalog.MaxNoteRunes {
		return "", invalidParam("?note", "must be at most %d characters of UTF-8",
			catalog.MaxNoteRunes)
	}
	return note, nil
}

// maxChanges is the maximum number of changes in a diff.
const maxChanges = 1000

// diffAPI compares the draft with the deployed revision, or any two revisions.
func (s *server) diffAPI(r *request) (any, error) {
	entry, err := s.entry(r)
	if err != nil {
		return nil, err
	}
	if r.query["from"] != "" || r.query["to"] != "" {
		return s.diffRevisions(r, &entry)
	}
	if err := r.queueToReread(entry.Draft, entry.Deployed); err != nil {
		return nil, err
	}
	return diffDraft(entry)
}

// diffDraft compares an API's draft with its deployed revision.
func diffDraft(entry catalog.Entry) (api.Diff, error) {
	out := api.Diff{Key: entry.Key, DraftRevision: entry.Draft.Number, Changes: []api.Change{}}
	if entry.Deployed.Number == 0 {
		return out, nil
	}

	out.DeployedRevision = &entry.Deployed.Number
	diff, err := compareRevisions(entry.Key, entry.Draft, entry.Deployed)
	if err != nil {
		return out, err
	}
	out.Changes = diff.changes
	out.Truncated = diff.truncated
	out.Equal = len(diff.changes) == 0
	return out, nil
}

func compareRevisions(key string, draft, deployed catalog.Revision) (comparison, error) {
	c := comparison{changes: []api.Change{}}
	if bytes.Equal(draft.Document, deployed.Document) && draft.Size == deployed.Size {
		return c, nil
	}

	a, err := storedDocument(key, draft)
	if err != nil {
		return c, err
	}
	b, err := storedDocument(key, deployed)
	if err != nil {
		return c, err
	}
	for name, doc := range map[string][]byte{"draft": a, "deployed": b} {
		if !json.Valid(doc) {
			return c, fmt.Errorf("API %q: cannot read the stored document (%s)", key, name)
		}
	}

	if formats.IsNative(a) != formats.IsNative(b) {
		a, b = asNative(a), asNative(b)
	}
	c.compare("$", false, "", tagSecrets(a), tagSecrets(b))
	return c, nil
}

// secretTag begins each string that tagSecrets has marked.
const secretTag = "\x00secret:"

// tagSecrets marks the values that an export of a native document masks, so that a diff can compare them without
// showing them. A field's name is not enough to tell, because a target's headers can have any name.
func tagSecrets(stored []byte) []byte {
	if !formats.IsNative(stored) {
		return stored
	}
	if text, ok := native.ReplaceSecrets(stored, func(secret string) string { return secretTag + secret }); ok {
		return []byte(text)
	}
	return stored
}

// asNative converts a stored TOAST document, so that a diff across formats shows settings rather than two whole
// documents. It returns its input if that is native already, or cannot be converted.
func asNative(stored []byte) []byte {
	if formats.IsNative(stored) {
		return stored
	}
	doc, err := formats.Parse(stored, reader.Options{})
	if err == nil {
		doc, err = convert.Document(doc)
	}
	if err != nil {
		return stored
	}
	return doc.JSON
}

// comparison collects up to maxChanges changes.
type comparison struct {
	changes   []api.Change
	truncated bool
}

// compare walks two specs in parallel. A value is nil if only the other spec has it. Specs can be large, so
// byte-identical subtrees are skipped without decoding. The owner argument is the name of the field at path,
// and the secret argument is true if that field's value must be masked.
func (c *comparison) compare(path string, secret bool, owner string, draft, deployed json.RawMessage) {
	identical := draft != nil && bytes.Equal(draft, deployed)
	if c.truncated || identical {
		return
	}

	if !secret && draft != nil && deployed != nil {
		switch a, b := kindOf(draft), kindOf(deployed); {
		case a == "an object" && b == a:
			c.objects(path, owner, fieldsOf(draft), fieldsOf(deployed))
			return
		case a == "an array" && b == a:
			c.arrays(path, owner, itemsOf(draft), itemsOf(deployed))
			return
		}
	}

	switch {
	case equalJSON(draft, deployed):
	case len(c.changes) == maxChanges:
		c.truncated = true
	default:
		c.changes = append(c.changes, api.Change{
			Path:     path,
			Draft:    maskedJSON(secret, owner, draft),
			Deployed: maskedJSON(secret, owner, deployed),
		})
	}
}

func (c *comparison) objects(path, owner string, draft, deployed map[string]json.RawMessage) {
	names := slices.AppendSeq(slices.Collect(maps.Keys(draft)), maps.Keys(deployed))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		c.compare(path+describe.PathSegment(name), toast.IsSecret(owner, name), name, draft[name], deployed[name])
	}
}

func (c *comparison) arrays(path, owner string, draft, deployed []json.RawMessage) {
	for i := range max(len(draft), len(deployed)) {
		c.compare(path+"["+strconv.Itoa(i)+"]", false, owner, itemAt(draft, i), itemAt(deployed, i))
	}
}

func itemAt(list []json.RawMessage, i int) json.RawMessage {
	if i < len(list) {
		return list[i]
	}
	return nil
}

// fieldsOf and itemsOf split JSON that is known to be valid, so they cannot fail.
func fieldsOf(object json.RawMessage) (members map[string]json.RawMessage) {
	_ = json.Unmarshal(object, &members)
	return members
}

func itemsOf(array json.RawMessage) (items []json.RawMessage) {
	_ = json.Unmarshal(array, &items)
	return items
}

// goValue decodes JSON, preserving how numbers are written.
func goValue(raw json.RawMessage) (v any) {
	dec := json.NewDecoder(bytes.NewReader(raw))
	dec.UseNumber()
	_ = dec.Decode(&v)
	return v
}

// equalJSON reports whether two values are equal. It normally only sees values that compare could not descend into.
func equalJSON(a, b json.RawMessage) bool {
	if a == nil || b == nil {
		return false
	}
	x, errX := json.Marshal(goValue(a))
	y, errY := json.Marshal(goValue(b))
	return errX == nil && errY == nil && bytes.Equal(x, y)
}

// maskedJSON returns a value with its secrets masked, or nil if raw is nil.
func maskedJSON(secret bool, owner string, raw json.RawMessage) json.RawMessage {
	if raw == nil {
		return nil
	}

	v := goValue(raw)
	if secret {
		v = config.SecretPlaceholder
	}

	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)                      // match the enclosing response
	if enc.Encode(maskSecrets(owner, v)) != nil { // cannot fail: v was decoded from JSON
		return nil
	}
	return bytes.TrimSuffix(buf.Bytes(), []byte("\n"))
}

// maskSecrets replaces the secrets in v at any depth, modifying it in place.
func maskSecrets(owner string, v any) any {
	switch v := v.(type) {
	case string:
		if strings.HasPrefix(v, secretTag) {
			return config.SecretPlaceholder
		}
	case map[string]any:
		for name, value := range v {
			if toast.IsSecret(owner, name) {
				v[name] = config.SecretPlaceholder
			} else {
				v[name] = maskSecrets(name, value)
			}
		}
	case []any:
		for i := range v {
			v[i] = maskSecrets(owner, v[i])
		}
	}
	return v
}
