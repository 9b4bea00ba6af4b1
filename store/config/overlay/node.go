package overlay

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// node is a value in the document, along with its source location. Values stay unparsed until they are opened,
// so a large document costs little more than its bytes.
type node struct {
	key  string // empty for array items and the root
	name string // the key as written, with quotes
	from *sourceFile
	at   int // offset of the key or item in from.JSON

	json    string // the value as read; the first byte gives its kind
	valueAt int

	parent *node
	list   []*node        // children, once opened; removed ones stay until node.parts is called
	index  map[string]int // positions in list by canonical key; only for large objects
	// decoded caches the result of the value method.
	decoded any
	grown   int   // how many bytes the value has grown since it was read
	dead    int32 // removed nodes in list
	opened  bool
	changed bool // json is out of date
}

// root returns the node for a whole file.
func root(from *sourceFile) *node { return &node{from: from, json: from.JSON} }

func (n *node) isObject() bool { return n.json[0] == '{' }
func (n *node) isArray() bool  { return n.json[0] == '[' }
func (n *node) isNull() bool   { return n.json == "null" }

// isContainer reports whether the value is an object or an array.
func (n *node) isContainer() bool { return n.isObject() || n.isArray() }

// text returns the decoded value of a string, or the JSON of any other value.
func (n *node) text() string {
	if n.json[0] != '"' {
		return n.json
	}
	if !strings.Contains(n.json, `\`) {
		return n.json[1 : len(n.json)-1]
	}
	var s string
	_ = json.Unmarshal([]byte(n.json), &s) // validated when the file was read
	return s
}

// size returns the length of the value as JSON.
func (n *node) size() int { return len(n.json) + n.grown }

// depth returns the number of objects and arrays that enclose the value.
func (n *node) depth() (levels int) {
	for ; n.parent != nil; n = n.parent {
		levels++
	}
	return levels
}

// height returns the number of nesting levels inside the value.
func (n *node) height() (levels int) {
	var b strings.Builder
	n.write(&b)
	text := b.String()

	depth := 0
	for i := 0; i < len(text); i = nextToken(text, i) {
		switch text[i] {
		case '{', '[':
			depth++
			levels = max(levels, depth)
		case '}', ']':
			depth--
		}
	}
	return levels
}

func (n *node) open() {
	if n.opened || !n.isContainer() {
		return
	}

	n.opened = true
	for p := range source.Parts(n.json, n.valueAt) {
		n.list = append(n.list, &node{
			key:     p.Key,
			name:    p.Name,
			from:    n.from,
			at:      p.At,
			json:    p.JSON,
			valueAt: p.ValueAt,
			parent:  n,
		})
	}
	n.from.opened += len(n.list)
}

// parts returns an object's fields or an array's items.
func (n *node) parts() []*node {
	n.open()
	if n.dead > 0 {
		n.list = slices.DeleteFunc(n.list, func(part *node) bool { return part.parent == nil })
		n.dead, n.index = 0, nil
	}
	return n.list
}

// items returns the items of an array, and nil for any other value.
func (n *node) items() []*node {
	if !n.isArray() {
		return nil
	}
	return n.parts()
}

// minIndexed is the number of fields at which an object gets an index.
const minIndexed = 16

// position returns the index in list of the field with the given key, or -1. It treats both spellings of the
// gateway extension as equal.
func (n *node) position(key string) int {
	if !n.isObject() {
		return -1
	}

	n.open()
	key = canonical(key)
	if len(n.list) < minIndexed {
		return slices.IndexFunc(n.list, func(m *node) bool { return m.parent != nil && canonical(m.key) == key })
	}

	if n.index == nil {
		n.index = make(map[string]int, len(n.list))
		for i, m := range slices.Backward(n.list) {
			if m.parent != nil {
				n.index[canonical(m.key)] = i
			}
		}
	}
	if i, ok := n.index[key]; ok && n.list[i].parent != nil {
		return i
	}
	return -1
}

// field returns the field with the given key, or nil.
func (n *node) field(key string) *node {
	if i := n.position(key); i >= 0 {
		return n.list[i]
	}
	return nil
}

// exactField is like field, but distinguishes the two spellings of the gateway extension.
func (n *node) exactField(key string) *node {
	m := n.field(key)
	if m == nil || m.key == key {
		return m
	}
	if i := slices.IndexFunc(n.parts(), func(m *node) bool { return m.key == key }); i >= 0 {
		return n.list[i]
	}
	return nil
}

func canonical(key string) string {
	if source.IsExtension(key) {
		return source.Extension
	}
	return key
}

// resize records that the value has changed, and by how many bytes it has grown.
func (n *node) resize(bytes int) {
	for ; n != nil; n = n.parent {
		n.grown += bytes
		n.changed = true
		n.decoded = nil
	}
}

// footprint returns the number of bytes by which n would grow if the given part were added. The part must not
// currently be a child of n.
func (n *node) footprint(part *node) int {
	bytes := part.size()
	if n.isObject() {
		bytes += len(part.name) + len(":")
	}
	if len(n.list) > int(n.dead) {
		bytes += len(",")
	}
	return bytes
}

// add appends an item, or a field with a new key.
func (n *node) add(part *node) {
	n.open()
	n.resize(n.footprint(part))
	if n.index != nil {
		n.index[canonical(part.key)] = len(n.list)
	}
	part.parent = n
	n.list = append(n.list, part)
}

// put adds a field to an object, replacing any field with the same key.
func (n *node) put(m *node) {
	if i := n.position(m.key); i >= 0 {
		old := n.list[i]
		m.key = old.key
		m.name = old.name
		m.parent = n
		old.parent = nil
		n.list[i] = m
		n.resize(m.size() - old.size())
	} else if n.isObject() {
		n.add(m)
	}
}

// remove deletes a field or item. It does nothing if m is nil.
func (n *node) remove(m *node) {
	if m != nil && m.parent == n {
		m.parent = nil
		n.dead++
		n.resize(-n.footprint(m))
	}
}

// assign replaces one scalar with another.
func (n *node) assign(scalar *node) {
	n.parent.resize(scalar.size() - n.size())
	n.from = scalar.from
	n.at = scalar.at
	n.json = scalar.json
	n.valueAt = scalar.valueAt
	n.decoded = nil
}

// copy returns an independent value with the same key. Unchanged values are copied as text, in a single node.
func (n *node) copy() *node {
	c := &node{key: n.key, name: n.name, from: n.from, at: n.at, json: n.json, valueAt: n.valueAt}
	if n.changed {
		c.opened = true
		c.changed = true
		c.grown = n.grown
		c.list = make([]*node, len(n.parts()))
		for i, part := range n.list {
			c.list[i] = part.copy()
			c.list[i].parent = c
		}
	}
	return c
}

// copyCost returns the number of nodes that n.copy would create.
func (n *node) copyCost() int {
	count := 1
	if n.changed {
		for _, part := range n.parts() {
			count += part.copyCost()
		}
	}
	return count
}

// write appends the value as JSON.
func (n *node) write(b *strings.Builder) {
	if !n.changed {
		b.WriteString(n.json)
		return
	}

	b.WriteByte(n.json[0])
	for i, part := range n.parts() {
		if i > 0 {
			b.WriteByte(',')
		}
		if n.isObject() {
			b.WriteString(part.name)
			b.WriteByte(':')
		}
		part.write(b)
	}
	b.WriteByte(n.json[len(n.json)-1])
}

// value returns the value as encoding/json would decode it, for the JSONPath library. The result is read-only.
func (n *node) value() any {
	switch {
	case n.decoded != nil || n.isNull():
	case n.isObject():
		fields := make(map[string]any, len(n.parts()))
		for _, m := range n.list {
			fields[m.key] = m.value()
		}
		n.decoded = fields
	case n.isArray():
		items := make([]any, len(n.parts()))
		for i, item := range n.list {
			items[i] = item.value()
		}
		n.decoded = items
	case n.json[0] == '"':
		n.decoded = n.text()
	case n.json == "true" || n.json == "false":
		n.decoded = n.json == "true"
	default:
		n.decoded = json.Number(n.json)
	}
	return n.decoded
}

// pointer resolves a reference such as "#/components/pathItems/a". It returns nil if the target does not exist.
func (n *node) pointer(ref string) *node {
	pointer, ok := strings.CutPrefix(ref, "#/")
	if !ok || strings.Count(pointer, "/") > config.MaxDepth {
		return nil
	}
	for name := range strings.SplitSeq(pointer, "/") {
		n = n.field(strings.NewReplacer("~1", "/", "~0", "~").Replace(name))
		if n == nil {
			return nil
		}
	}
	return n
}
