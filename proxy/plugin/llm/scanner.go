package llm

import (
	"bytes"
	"math"
	"strconv"
	"strings"
)

// role is the meaning of a value in a response.
type role uint8

const (
	ignored role = iota
	// The token counts, as the provider defines them.
	inputCount
	cachedCount
	writeCount
	shortWriteCount
	longWriteCount
	toolInputCount
	outputCount
	reasoningCount
	totalCount
	// iteration is an object whose counts are added to those of its siblings.
	iteration
	// outputText is generated text. In an object, all strings count.
	outputText
	eventType
	// searchCount is the provider's count of billable web searches.
	searchCount
	// item is an object in the output, whose itemType and itemAction show whether it is a billable web search.
	item
	itemType
	itemAction
	// The remaining roles only depend on whether there is a value other than null or "".
	choice
	finishReason
	failure
)

// counts is indexed by the roles of token counts.
type counts [totalCount + 1]int64

// raise sets each count to the larger of two, so that a later zero never erases an earlier count.
func (c *counts) raise(other *counts) {
	for i, n := range other {
		c[i] = max(c[i], n)
	}
}

// node is a step in a tree of paths into a response. A list has the same node as its items.
type node struct {
	role   role
	fields map[string]*node
}

// paths maps dot-separated paths to their roles.
type paths map[string]role

// add puts paths into the tree below each of the prefixes, and returns n.
func (n *node) add(p paths, prefixes ...string) *node {
	for _, prefix := range prefixes {
		for path, role := range p {
			at := n
			for step := range strings.SplitSeq(prefix+path, ".") {
				if at.fields == nil {
					at.fields = map[string]*node{}
				}
				if at.fields[step] == nil {
					at.fields[step] = &node{}
				}
				at = at.fields[step]
			}
			at.role = role
		}
	}
	return n
}

func newTree(p paths) *node { return new(node).add(p, "") }

// event is what the scanner found in one top-level object, which is a whole response or one event of a stream.
type event struct {
	usage, iterations counts
	kind              word
	// text is the size of the output in bytes.
	text     int64
	finished int64 // the number of choices that ended
	choices  bool
	failed   bool
	// searchCount is valid if hasSearchCount is true. searchItems is the number of items that are billable searches.
	searchCount, searchItems int64
	hasSearchCount           bool
}

func (e *event) hasUsage() bool { return e.usage != counts{} || e.iterations != counts{} }

// word is the start of a name or a value.
type word struct {
	bytes [48]byte
	size  int
}

func (w *word) add(p []byte)     { w.size += copy(w.bytes[w.size:], p) }
func (w *word) text() []byte     { return w.bytes[:w.size] }
func (w *word) is(s string) bool { return string(w.text()) == s }

// scanner finds the values that a tree names in a sequence of JSON objects, using constant memory. Invalid JSON is
// never an error, although values in it may be missed.
type scanner struct {
	root *node
	// emit is called at the end of each top-level object.
	emit  func(*event)
	event event
	item  outputItem
	// open holds the containers that the tree leads into, and skipped is the depth within any other.
	open           [12]container
	depth, skipped int
	// next is the node of the upcoming value, or nil.
	next *node
	// word and size describe the string or literal being read.
	word word
	size int64
	// quoted is true within a string, and escaped after a backslash in it.
	quoted, escaped bool
	// expectsName is true if the next string is a field's name.
	expectsName bool
}

type container struct {
	node *node
	list bool
}

// reset abandons an incomplete value, and keeps nothing but the amount of its output.
func (s *scanner) reset() {
	*s = scanner{root: s.root, emit: s.emit, next: s.root, event: event{text: s.pendingText()}}
}

// pendingText returns the size of the output that hasn't been emitted.
func (s *scanner) pendingText() int64 {
	if s.quoted && s.role() == outputText {
		return s.event.text + s.size
	}
	return s.event.text
}

func (s *scanner) role() role {
	if s.next == nil {
		return ignored
	}
	return s.next.role
}

func (s *scanner) write(p []byte) {
	for len(p) > 0 {
		if s.quoted {
			p = p[s.readString(p):]
			continue
		}

		switch c := p[0]; c {
		case '"':
			s.endLiteral()
			s.quoted = s.depth > 0
		case '{', '[':
			s.endLiteral()
			s.enter(c == '[')
		case '}', ']':
			s.endLiteral()
			s.leave()
		case ',':
			s.endLiteral()
			if s.skipped == 0 && s.depth > 0 {
				s.expectItem()
			}
		case ':', ' ', '\t', '\r', '\n':
			s.endLiteral()
		default:
			if s.next != nil {
				s.word.add(p[:1])
			}
		}
		p = p[1:]
	}
}

// readString consumes part of a string and returns its length. An escape counts as about the bytes it stands for.
func (s *scanner) readString(p []byte) int {
	if s.escaped {
		s.escaped = false
		s.size++
		if p[0] == 'u' {
			s.size -= 2 // with the four digits, this makes three bytes
		}
		return 1
	}

	n := 0
	for n < len(p) && p[n] != '"' && p[n] != '\\' {
		n++
	}
	s.word.add(p[:n])
	s.size += int64(n)

	switch {
	case n == len(p):
		return n
	case p[n] == '\\':
		s.escaped = true
	default:
		s.endString()
	}
	return n + 1
}

func (s *scanner) endString() {
	switch {
	case s.expectsName:
		s.expectsName = false
		s.next = s.open[s.depth-1].node.fields[string(s.word.text())]
	case s.size > 0:
		s.recordValue()
	}
	s.quoted = false
	s.word.size = 0
	s.size = 0
}

func (s *scanner) endLiteral() {
	if s.word.size > 0 && !s.word.is("null") && !s.word.is("false") {
		s.size = int64(s.word.size)
		s.recordValue()
	}
	s.word.size = 0
	s.size = 0
}

// recordValue records the value in s.word.
func (s *scanner) recordValue() {
	switch role := s.role(); role {
	case ignored, iteration, choice, item:
	case itemType:
		s.item.search = isSearch(&s.word)
	case itemAction:
		s.item.free = isFreeAction(&s.word)
	case searchCount:
		n, ok := s.count()
		s.event.searchCount = max(s.event.searchCount, n)
		s.event.hasSearchCount = s.event.hasSearchCount || ok
	case outputText:
		s.event.text += s.size
	case eventType:
		s.event.kind = s.word
	case finishReason:
		s.event.finished++
	case failure:
		s.event.failed = true
	default:
		tokens, _ := s.count()
		if s.inIteration() {
			s.event.iterations[role] = min(s.event.iterations[role]+tokens, maxTokens)
		} else {
			s.event.usage[role] = max(s.event.usage[role], tokens)
		}
	}
}

// count returns the number in s.word, or 0 and false if it isn't a valid count.
func (s *scanner) count() (_ int64, ok bool) {
	n, err := strconv.ParseFloat(string(s.word.text()), 64)
	if err != nil || !(n >= 0) {
		return 0, false
	}
	return int64(math.Ceil(min(n, maxTokens))), true
}

func (s *scanner) inIteration() bool {
	for _, c := range s.open[:s.depth] {
		if c.node.role == iteration {
			return true
		}
	}
	return false
}

func (s *scanner) enter(list bool) {
	role := s.role()
	if !list {
		s.event.failed = s.event.failed || role == failure
		s.event.choices = s.event.choices || role == choice
	}

	if s.skipped > 0 || s.next == nil || s.next.fields == nil || s.depth == len(s.open) {
		if role != outputText {
			s.next = nil
		}
		s.skipped++
		s.expectsName = false
		return
	}

	s.open[s.depth] = container{node: s.next, list: list}
	s.depth++
	s.expectItem()
}

// expectItem prepares for the next field or item of the innermost open container.
func (s *scanner) expectItem() {
	s.next = nil
	s.expectsName = true
	if c := s.open[s.depth-1]; c.list {
		s.next = c.node
		s.expectsName = false
	}
}

func (s *scanner) leave() {
	if s.skipped > 0 {
		s.skipped--
		return
	}
	if s.depth == 0 {
		return
	}

	s.depth--
	s.next = nil
	s.expectsName = false
	switch c := s.open[s.depth]; {
	case c.list:
	case c.node.role == item:
		if s.item.search && !s.item.free {
			s.event.searchItems++
		}
		s.item = outputItem{}
	case c.node == s.root:
		s.emit(&s.event)
		s.event = event{}
	}

	if s.depth == 0 {
		s.next = s.root
	}
}

// eventStream passes the data of server-sent events to a scanner.
type eventStream struct {
	scanner
	// plain is true once the body has turned out to be plain JSON.
	plain bool
	// line is the start of the current line, and data is true once that has turned out to be a data field.
	line word
	data bool
	// afterCR is true if an LF would belong to the previous line.
	afterCR bool
	// done is true once the event that ends an OpenAI stream has arrived.
	done bool
}

const (
	dataField     = "data:"
	byteOrderMark = "\xef\xbb\xbf"
)

func (s *eventStream) write(p []byte) {
	for len(p) > 0 && !s.plain {
		n := 1
		switch c := p[0]; {
		case c == '\n' && s.afterCR:
		case c == '\n' || c == '\r':
			s.endLine()
		case s.data:
			n = lineLength(p)
			s.line.add(p[:n])
			s.scanner.write(p[:n])
		case s.line.size == 0 && (c == '{' || c == '['): // Gemini reports an error within a stream like this
			s.reset()
			s.plain = true
			n = 0
		default:
			s.line.add(p[:1])
			s.data = s.line.is(dataField) || s.line.is(byteOrderMark+dataField)
		}

		s.afterCR = p[0] == '\r'
		p = p[n:]
	}
	s.scanner.write(p)
}

func (s *eventStream) endLine() {
	if s.line.size == 0 {
		s.reset()
	}
	s.done = s.done || s.line.is("data: [DONE]") || s.line.is("data:[DONE]")
	s.line.size = 0
	s.data = false
}

func lineLength(p []byte) int {
	if n := bytes.IndexAny(p, "\r\n"); n >= 0 {
		return n
	}
	return len(p)
}
