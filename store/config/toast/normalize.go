package toast

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/openapi"
	"github.com/tollgate/tollgate/store/config/source"
)

// This file rewrites constructs that are accepted on import but cannot be stored. Every release parses the
// stored documents at startup, and does not serve an API whose document it cannot understand. The replaced
// values are kept under names that all releases ignore, so that an export can restore them (see denormalize).

// kept is the prefix of the fields that hold replaced values.
const kept = source.Extension + "-"

const (
	// keptVersion holds the author's openapi version, which storedVersion replaces.
	keptVersion   = kept + "openapi"
	storedVersion = `"3.1.2"`
	// keptItem holds a path item as it was before its $ref was inlined.
	keptItem = kept + "pathItem"
	// keptQuery and keptMethods hold the additional methods of OpenAPI 3.2.
	keptQuery   = kept + "query"
	keptMethods = kept + "additionalOperations"
	// keptURL holds a server URL that starts with a placeholder. The url field keeps only the path.
	keptURL = kept + "url"
)

// normalizer rewrites one document.
type normalizer struct {
	p     *parser
	refs  openapi.References
	edits []source.Edit
	added int  // bytes added by inlining references
	newer bool // the document is OpenAPI 3.2
}

// normalize converts an imported document to its stored form.
func (p *parser) normalize(text string) string {
	root := source.Value{Raw: text}
	if root.Kind() != source.KindObject {
		return text
	}

	a := normalizer{p: p, refs: openapi.References{Root: root}}
	fields := root.Fields()
	for _, m := range fields {
		switch m.Key {
		case "openapi":
			a.version(m)
		case "info":
			a.title(m.Value)
		case "servers":
			a.server(m.Value)
		}
	}

	for _, m := range fields {
		if m.Key != "paths" || m.Kind() != source.KindObject {
			continue
		}
		for _, item := range m.Fields() {
			if item.Kind() == source.KindObject && strings.HasPrefix(item.Key, "/") {
				a.pathItem(item.Value)
			}
		}
	}

	if a.edits == nil {
		return text
	}
	return string(source.Apply(text, a.edits))
}

func (a *normalizer) version(m source.Field) {
	version := strings.Trim(m.Raw, `"`)
	a.newer = strings.HasPrefix(version+".", "3.2.")
	if a.newer {
		a.edits = append(a.edits, source.Replace(m.Value, storedVersion+","+source.Quote(keptVersion)+":"+m.Raw))
	}
}

// title converts the title to a string if YAML parsed it as another type, as happens with a year.
func (a *normalizer) title(info source.Value) {
	for _, v := range info.Find([]string{"title"}) {
		switch v.Kind() {
		case source.KindNumber, source.KindBoolean:
			a.edits = append(a.edits, source.Replace(v, source.Quote(v.Raw)))
		case source.KindNull:
			a.edits = append(a.edits, source.Replace(v, `""`))
		case source.KindString: // YAML block scalars end with a newline
			if s := v.Text(); strings.TrimSpace(s) != "" && s != strings.TrimRight(s, "\r\n") {
				a.edits = append(a.edits, source.Replace(v, source.Quote(strings.TrimRight(s, "\r\n"))))
			}
		}
	}
}

// placeholder matches a URL that starts with a Postman variable, which represents the backend.
var placeholder = regexp.MustCompile(`^\{\{[^{}]*\}\}(/.*)?$`)

// server strips a placeholder from the first server's URL, which determines the base path.
func (a *normalizer) server(servers source.Value) {
	if servers.Kind() != source.KindArray || len(servers.Items()) == 0 {
		return
	}
	for _, v := range source.Find(servers.Items()[:1], []string{"url"}) {
		if v.Kind() != source.KindString {
			continue
		}
		if found := placeholder.FindStringSubmatch(v.Text()); found != nil {
			path := "/" + strings.Trim(found[1], "/")
			a.edits = append(a.edits, source.Replace(v, source.Quote(path)+","+source.Quote(keptURL)+":"+v.Raw))
		}
	}
}

func (a *normalizer) pathItem(item source.Value) {
	fields := item.Fields()
	for i, m := range fields {
		switch {
		case m.Key == keptItem: // left over from an export by an older release
			a.edits = append(a.edits, source.Cut(fields, i))
			return
		case m.Key == "$ref":
			a.reference(item, fields)
			return
		case a.newer && (m.Key == "query" || m.Key == "additionalOperations"):
			a.edits = append(a.edits, source.Edit{From: m.KeyAt, To: m.KeyAt + len(m.RawKey), With: source.Quote(kept + m.Key)})
		}
	}
}

// reference inlines a path item's $ref. The item's own fields take precedence. External and dangling references
// are left alone.
func (a *normalizer) reference(item source.Value, fields []source.Field) {
	if a.added > config.MaxDocumentBytes {
		return
	}

	list := []string{source.Quote(keptItem) + ":" + item.Raw}
	seen := map[string]bool{}
	ownFields := 0 // number of fields in the item itself
	for hop := range openapi.MaxReferences {
		next := source.Value{}
		for _, m := range fields {
			switch {
			case m.Key == "$ref" && m.Kind() == source.KindString:
				next, _ = a.refs.Find(m.Text())
			case m.Key == "$ref" || seen[m.Key]:
			case a.newer && (m.Key == "query" || m.Key == "additionalOperations"):
				seen[m.Key] = true
				list = append(list, source.Quote(kept+m.Key)+":"+m.Raw)
			default:
				seen[m.Key] = true
				list = append(list, m.RawKey+":"+m.Raw)
			}
		}
		if hop == 0 {
			ownFields = len(list)
		}

		if next.Raw == "" || next.Kind() != source.KindObject {
			break
		}
		a.added += len(next.Raw)
		if a.added > config.MaxDocumentBytes {
			a.p.Fail(item, "the document exceeds %d bytes once its $ref path items are expanded; the limit is %d",
				config.MaxDocumentBytes, config.MaxDocumentBytes)
			return
		}
		fields = next.Fields()
	}

	if len(list) > ownFields {
		a.edits = append(a.edits, source.Replace(item, "{"+strings.Join(list, ",")+"}"))
	}
}

// denormalize returns the edits that undo normalize for an export.
func denormalize(root source.Value) []source.Edit {
	if !strings.Contains(root.Raw, `"`+kept) {
		return nil
	}
	return slices.Concat(restoreVersion(root), restoreServers(root), restorePathItems(root))
}

func restoreVersion(root source.Value) (edits []source.Edit) {
	fields := root.Fields()
	for i, m := range fields {
		if m.Key == keptVersion {
			edits = append(edits, source.Cut(fields, i))
			for _, v := range root.Find([]string{"openapi"}) {
				edits = append(edits, source.Replace(v, m.Raw))
			}
		}
	}
	return edits
}

func restoreServers(root source.Value) (edits []source.Edit) {
	for _, servers := range root.Find([]string{"servers"}) {
		if servers.Kind() != source.KindArray {
			continue
		}
		for _, server := range servers.Items() {
			for _, original := range server.Find([]string{keptURL}) {
				fields := server.Fields()
				i := slices.IndexFunc(fields, func(m source.Field) bool { return m.Key == keptURL })
				edits = append(edits, source.Cut(fields, i))
				for _, v := range server.Find([]string{"url"}) {
					edits = append(edits, source.Replace(v, original.Raw))
				}
			}
		}
	}
	return edits
}

func restorePathItems(root source.Value) (edits []source.Edit) {
	for _, item := range root.Find([]string{"paths"}, nil) {
		if item.Kind() != source.KindObject {
			continue
		}
		fields := item.Fields()
		if i := slices.IndexFunc(fields, func(m source.Field) bool { return m.Key == keptItem }); i >= 0 {
			edits = append(edits, source.Replace(item, fields[i].Raw))
			continue
		}
		for _, m := range fields {
			if m.Key == keptQuery || m.Key == keptMethods {
				edits = append(edits, source.Edit{
					From: m.KeyAt,
					To:   m.KeyAt + len(m.RawKey),
					With: source.Quote(strings.TrimPrefix(m.Key, kept)),
				})
			}
		}
	}
	return edits
}

// notServed reports whether a path item field was created by normalize. For unsupported methods, it adds a
// warning under the field's original name.
func (p *parser) notServed(m source.Field) (ok bool) {
	message := ""
	switch m.Key {
	case keptQuery:
		message = "the QUERY method is not served: such requests fail with HTTP 501 (error 50100)"
	case keptMethods:
		message = fmt.Sprintf("these methods are not served: such requests fail with HTTP 501 (error 50100); "+
			"the gateway supports %s", methodNames)
	case keptItem:
	default:
		return false
	}
	if message != "" {
		p.Warnings.Add(m.At, m.Path.Parent.Field(strings.TrimPrefix(m.Key, kept)), message)
	}
	return true
}
