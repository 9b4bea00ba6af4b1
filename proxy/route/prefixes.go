package route

import "strings"

// Prefixes finds the longest literal prefix of a path. It compares whole segments, which it splits in the same
// way as Table. The zero value is empty, and Add must not be called after Find.
type Prefixes struct {
	nodes  []prefixNode // nodes[0] is the root
	nested bool         // one prefix starts with another
}

// prefixNode is a trie node. As an edge target, 0 means no node.
type prefixNode struct {
	next  map[string]int
	index int // the prefix's Index plus 1, or 0 if none ends here
}

// Prefix is the result of Find.
type Prefix struct {
	// Index is the value that was passed to Add.
	Index int
	// Length is the length of the prefix in bytes, 0 for the path "".
	Length int
	// Unclear is true if the path has an empty segment or a semicolon that could make other programs choose a
	// different prefix, where one prefix is nested in another.
	Unclear bool
}

// Add adds a prefix, which is empty or starts with a slash. It returns false if the prefix already exists.
func (p *Prefixes) Add(path string, index int) bool {
	if p.nodes == nil {
		p.nodes = []prefixNode{{}}
	}

	at := 0
	hasAncestor := false
	for start, end := nextToken(path, 0); start < end; start, end = nextToken(path, end) {
		hasAncestor = hasAncestor || p.nodes[at].index != 0
		next := p.nodes[at].next[path[start:end]]
		if next == 0 {
			next = len(p.nodes)
			if p.nodes[at].next == nil {
				p.nodes[at].next = map[string]int{}
			}
			p.nodes[at].next[path[start:end]] = next
			p.nodes = append(p.nodes, prefixNode{})
		}
		at = next
	}

	if p.nodes[at].index != 0 {
		return false
	}
	p.nodes[at].index = index + 1
	p.nested = p.nested || hasAncestor || p.nodes[at].next != nil
	return true
}

// Find returns the longest prefix of path, which must start with a slash. It does not allocate.
func (p *Prefixes) Find(path string) (found Prefix, ok bool) {
	for at, end := 0, 0; len(p.nodes) > 0; {
		n := &p.nodes[at]
		if n.index != 0 {
			found.Index = n.index - 1
			found.Length = end
			ok = true
		}
		if n.next == nil {
			break
		}

		start, stop := nextToken(path, end)
		token := path[start:stop]
		if start > end+1 || strings.IndexByte(token, ';') >= 0 {
			found.Unclear = p.nested
			break
		}

		at = n.next[token]
		if at == 0 {
			break
		}
		end = stop
	}
	return found, ok
}
