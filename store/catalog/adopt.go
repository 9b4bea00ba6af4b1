package catalog

import (
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file rewrites what new documents have and stored ones cannot: every release
// reads the stored documents again at each start, and serves no domain whose document it
// does not understand. What was rewritten is kept beside it under a name that all
// releases pass over, so that an export has the document as it came (asItCame).

// kept is in front of the names of what was rewritten.
const kept = Extension + "-"

const (
	// keptVersion is the author's openapi; the document says adoptedVersion.
	keptVersion    = kept + "openapi"
	adoptedVersion = `"3.1.2"`
	// keptItem is a path item as it came; its $ref is written out beside it.
	keptItem = kept + "pathItem"
	// keptQuery and keptMethods are what OpenAPI 3.2 has for other methods.
	keptQuery   = kept + "query"
	keptMethods = kept + "additionalOperations"
	// keptURL is the URL of a server that begins with a placeholder; url has its path.
	keptURL = kept + "url"
)

// adopter rewrites one document.
type adopter struct {
	p     *parser
	refs  references
	edits []edit
	added int // bytes that references brought in
	newer bool
}

// adopt is a new document as it is stored.
func (p *parser) adopt(text string) string {
	root := value{raw: text}
	if root.kind() != kindObject {
		return text
	}
	a := adopter{p: p, refs: references{root: root}}
	fields := root.fields()
	for _, m := range fields {
		switch m.key {
		case "openapi":
			a.version(m)
		case "info":
			a.title(m.value)
		case "servers":
			a.server(m.value)
		}
	}
	for _, m := range fields {
		if m.key != "paths" || m.kind() != kindObject {
			continue
		}
		for _, item := range m.fields() {
			if item.kind() == kindObject && strings.HasPrefix(item.key, "/") {
				a.pathItem(item.value)
			}
		}
	}
	if a.edits == nil {
		return text
	}
	return string(apply(text, a.edits))
}

func (a *adopter) version(m field) {
	version := strings.Trim(m.raw, `"`)
	if a.newer = strings.HasPrefix(version+".", "3.2."); a.newer {
		a.edits = append(a.edits, edit{m.at, m.at + len(m.raw), adoptedVersion + "," + quote(keptVersion) + ":" + m.raw})
	}
}

// title makes a text of a title that YAML took for something else, such as a year.
func (a *adopter) title(info value) {
	for _, v := range find([]value{info}, []string{"title"}) {
		switch v.kind() {
		case kindNumber, kindBoolean:
			a.edits = append(a.edits, edit{v.at, v.at + len(v.raw), quote(v.raw)})
		case kindNull:
			a.edits = append(a.edits, edit{v.at, v.at + len(v.raw), `""`})
		case kindString: // a block of YAML ends with a line end
			if s := v.text(); strings.TrimSpace(s) != "" && s != strings.TrimRight(s, "\r\n") {
				a.edits = append(a.edits, edit{v.at, v.at + len(v.raw), quote(strings.TrimRight(s, "\r\n"))})
			}
		}
	}
}

// placeholder is a variable of Postman at the beginning of a URL. It stands for the backend.
var placeholder = regexp.MustCompile(`^\{\{[^{}]*\}\}(/.*)?$`)

// server leaves a placeholder out of the URL of the first server, whose path counts.
func (a *adopter) server(servers value) {
	if servers.kind() != kindArray || len(servers.items()) == 0 {
		return
	}
	for _, v := range find(servers.items()[:1], []string{"url"}) {
		if v.kind() != kindString {
			continue
		}
		if found := placeholder.FindStringSubmatch(v.text()); found != nil {
			a.edits = append(a.edits, edit{v.at, v.at + len(v.raw), quote("/"+strings.Trim(found[1], "/")) + "," + quote(keptURL) + ":" + v.raw})
		}
	}
}

func (a *adopter) pathItem(item value) {
	fields := item.fields()
	for i, m := range fields {
		switch {
		case m.key == keptItem: // of a document that an older release exported
			a.edits = append(a.edits, cut(fields, i))
			return
		case m.key == "$ref":
			a.reference(item, fields)
			return
		case a.newer && (m.key == "query" || m.key == "additionalOperations"):
			a.edits = append(a.edits, edit{m.keyAt, m.keyAt + len(m.rawKey), quote(kept + m.key)})
		}
	}
}

// maxReferences bounds how many references follow one another.
const maxReferences = 20

// reference writes out a path item that stands elsewhere in the document. What stands in
// the item itself goes before. One that leads to another file, or nowhere, stays.
func (a *adopter) reference(item value, fields []field) {
	if a.added > MaxDocumentBytes {
		return
	}
	list := []string{quote(keptItem) + ":" + item.raw}
	seen := map[string]bool{}
	own := 0 // members that stand in the item itself
	for hop := range maxReferences {
		next := value{}
		for _, m := range fields {
			switch {
			case m.key == "$ref" && m.kind() == kindString:
				next, _ = a.refs.find(m.text())
			case m.key == "$ref" || seen[m.key]:
			case a.newer && (m.key == "query" || m.key == "additionalOperations"):
				seen[m.key] = true
				list = append(list, quote(kept+m.key)+":"+m.raw)
			default:
				seen[m.key] = true
				list = append(list, m.rawKey+":"+m.raw)
			}
		}
		if hop == 0 {
			own = len(list)
		}
		if next.raw == "" || next.kind() != kindObject {
			break
		}
		if a.added += len(next.raw); a.added > MaxDocumentBytes {
			a.p.fail(item, "the document has more than %d bytes with the path items written out that $ref leads to: at most %d are allowed", MaxDocumentBytes, MaxDocumentBytes)
			return
		}
		fields = next.fields()
	}
	if len(list) > own {
		a.edits = append(a.edits, edit{item.at, item.at + len(item.raw), "{" + strings.Join(list, ",") + "}"})
	}
}

// references finds what stands elsewhere in a document.
type references struct {
	root value
	// objects are the members of those that were looked into, by their pointer.
	objects map[string]map[string]value
}

// find is the value that a reference such as "#/components/pathItems/a" leads to.
func (r *references) find(reference string) (value, bool) {
	pointer, local := strings.CutPrefix(reference, "#")
	if plain, err := url.PathUnescape(pointer); err == nil {
		pointer = plain
	}
	if !local || pointer != "" && pointer[0] != '/' || strings.Count(pointer, "/") > MaxDepth {
		return value{}, false
	}
	return r.at(pointer)
}

func (r *references) at(pointer string) (value, bool) {
	i := strings.LastIndexByte(pointer, '/')
	if i < 0 {
		return r.root, true
	}
	in, known := r.objects[pointer[:i]]
	if !known {
		parent, ok := r.at(pointer[:i])
		if !ok {
			return value{}, false
		}
		in = map[string]value{}
		switch parent.kind() {
		case kindObject:
			for _, m := range parent.fields() {
				in[m.key] = m.value
			}
		case kindArray:
			for i, item := range parent.items() {
				in[strconv.Itoa(i)] = item
			}
		}
		if r.objects == nil {
			r.objects = map[string]map[string]value{}
		}
		r.objects[pointer[:i]] = in
	}
	v, ok := in[strings.NewReplacer("~1", "/", "~0", "~").Replace(pointer[i+1:])]
	return v, ok
}

// asItCame undoes adopt in an export.
func asItCame(root value) (edits []edit) {
	if !strings.Contains(root.raw, `"`+kept) {
		return nil
	}
	fields := root.fields()
	for i, m := range fields {
		if m.key == keptVersion {
			edits = append(edits, cut(fields, i))
			for _, v := range find([]value{root}, []string{"openapi"}) {
				edits = append(edits, edit{v.at, v.at + len(v.raw), m.raw})
			}
		}
	}
	for _, servers := range find([]value{root}, []string{"servers"}) {
		if servers.kind() != kindArray {
			continue
		}
		for _, server := range servers.items() {
			for _, original := range find([]value{server}, []string{keptURL}) {
				fields := server.fields()
				edits = append(edits, cut(fields, slices.IndexFunc(fields, func(m field) bool { return m.key == keptURL })))
				for _, v := range find([]value{server}, []string{"url"}) {
					edits = append(edits, edit{v.at, v.at + len(v.raw), original.raw})
				}
			}
		}
	}
	for _, item := range find([]value{root}, []string{"paths"}, nil) {
		if item.kind() != kindObject {
			continue
		}
		fields := item.fields()
		if i := slices.IndexFunc(fields, func(m field) bool { return m.key == keptItem }); i >= 0 {
			edits = append(edits, edit{item.at, item.at + len(item.raw), fields[i].raw})
			continue
		}
		for _, m := range fields {
			if m.key == keptQuery || m.key == keptMethods {
				edits = append(edits, edit{m.keyAt, m.keyAt + len(m.rawKey), quote(strings.TrimPrefix(m.key, kept))})
			}
		}
	}
	return edits
}

// cut takes a member out of an object, with a comma.
func cut(list []field, i int) edit {
	m := list[i]
	switch {
	case i+1 < len(list): // the comma behind it
		return edit{m.keyAt, list[i+1].keyAt, ""}
	case i > 0: // the comma before it
		return edit{list[i-1].at + len(list[i-1].raw), m.at + len(m.raw), ""}
	}
	return edit{m.keyAt, m.at + len(m.raw), ""}
}

// notServed warns of a member of a path item that was rewritten, at the place where its
// author has it. ok is false for any other member.
func (p *parser) notServed(m field) (ok bool) {
	message := ""
	switch m.key {
	case keptQuery:
		message = "the method QUERY is not served: a call of it is answered 50100"
	case keptMethods:
		message = fmt.Sprintf("these methods are not served: a call of one is answered 50100; the gateway has %s", methodNames)
	case keptItem:
	default:
		return false
	}
	if message != "" {
		p.warnings.add(m.at, m.path.parent.field(strings.TrimPrefix(m.key, kept)), message)
	}
	return true
}
