package route

// Match reports whether the pattern matches the whole path.
func (p *Pattern) Match(path string) bool { return p.match(path, nil) }

// Variables returns the template variables if the path matches. As in Spring, an ambiguous match is resolved
// from left to right, with "**" matching as little as possible and each variable as much as possible.
func (p *Pattern) Variables(path string) (map[string]string, bool) {
	tokens := make([]string, len(p.segments))
	if !p.match(path, tokens) {
		return nil, false
	}
	variables := make(map[string]string)
	for i := range p.segments {
		p.segments[i].bind(tokens[i], variables)
	}
	return variables, true
}

// match also records the token that each segment matched, unless tokens is nil.
func (p *Pattern) match(path string, tokens []string) bool {
	if path == "" || path[0] != '/' {
		return false
	}
	if p.rest {
		return p.slashMatches(path) && p.matchRest(path, tokens)
	}

	end := 0
	for i := range p.segments {
		var start int
		start, end = nextToken(path, end)
		if start == end {
			// As in Spring, a final * matches the empty string after a trailing slash. /a/* and /a/*/ therefore
			// match /a/ but not /a.
			return p.lastStar && i == len(p.segments)-1 && endsWithSlash(path)
		}

		token := path[start:end]
		if !p.segments[i].match(token, false) {
			return false
		}
		if tokens != nil {
			tokens[i] = token
		}
	}

	if start, end := nextToken(path, end); start < end {
		return false
	}
	return p.slashMatches(path)
}

// slashMatches compares trailing slashes, which are significant unless a final "**" absorbs them. (Before 5.3,
// Spring ignored them in any pattern with a "**".)
func (p *Pattern) slashMatches(path string) bool {
	return p.restLast || endsWithSlash(p.text) == endsWithSlash(path)
}

// matchRest matches a pattern that contains "**".
//
// On a mismatch it only backtracks to the last "**", because extending an earlier one could not produce a new
// match. The cost is therefore at most tokens times segments, however many "**" there are.
func (p *Pattern) matchRest(path string, tokens []string) bool {
	at := 0         // the next segment
	end := 0        // the end of the last token
	afterRest := -1 // the segment after the last "**"
	restEnd := 0    // the end of that "**"'s match
	last := len(p.segments) - 1

	for start, stop := nextToken(path, end); start < stop; start, stop = nextToken(path, end) {
		switch {
		case at <= last && p.segments[at].kind == kindRest:
			if at == last {
				return true
			}
			at++
			afterRest = at
			restEnd = end
		case at <= last && p.segments[at].match(path[start:stop], false):
			if tokens != nil {
				tokens[at] = path[start:stop]
			}
			at++
			end = stop
		case afterRest < 0:
			return false
		default:
			_, restEnd = nextToken(path, restEnd)
			at = afterRest
			end = restEnd
		}
	}

	for at <= last && p.segments[at].kind == kindRest {
		at++
	}
	return at > last
}

// inlineNodes is how many nodes a list holds without allocating.
const inlineNodes = 32

// nodeList is a list of nodes. It embeds its array, because storing a slice of a local array in a struct would move
// that array to the heap.
type nodeList struct {
	n        int
	array    [inlineNodes]int32
	overflow []int32 // the nodes that don't fit into the array
}

func (l *nodeList) add(at int32) {
	if l.n < inlineNodes {
		l.array[l.n] = at
	} else {
		l.overflow = append(l.overflow, at)
	}
	l.n++
}

func (l *nodeList) get(i int) int32 {
	if i < inlineNodes {
		return l.array[i]
	}
	return l.overflow[i-inlineNodes]
}

func (l *nodeList) clear() {
	l.n = 0
	l.overflow = l.overflow[:0]
}

// search walks all branches of the trie in parallel, one token at a time. No node sees a token twice, so the
// cost is at most tokens times nodes for any set of patterns.
type search struct {
	ix *index
	// fronts[next] collects the nodes reached after the current token, and the other list holds the nodes
	// reached before that token. There are no duplicates, because each node has only one incoming edge.
	fronts [2]nodeList
	next   int
	// rests holds the "**" nodes reached so far, which stay active.
	rests nodeList
	// seen is a bitmap of the nodes in rests. It is used once there are too many of them for a linear search.
	seen []uint64
	best found
}

// find returns the best entry for a path that starts with "/", or the constant none if nothing matches.
func (ix *index) find(path string) int32 {
	if at, ok := ix.byText[path]; ok && at != ix.catchAll {
		// An exact textual match wins, even if the pattern has wildcards.
		if p := ix.entries[at].pattern; p.literal || p.Match(path) {
			return at
		}
	}

	tokens, plain := countTokens(path)
	s := search{ix: ix, best: foundNothing}
	s.run(path, tokens, plain)
	// /** is not in the trie, because it matches everything and always ranks last.
	return min(ix.best(s.best), ix.catchAll)
}

// countTokens counts the tokens and checks that the path has no Java line terminators.
func countTokens(path string) (tokens int32, plain bool) {
	plain = true
	before := byte('/')
	for i := 0; i < len(path); i++ {
		c := path[i]
		if before == '/' && c != '/' {
			tokens++
		}
		if c < 0x20 || c >= 0x80 {
			plain = false
		}
		before = c
	}
	return tokens, plain || !hasLineEnd(path)
}

func (s *search) run(path string, left int32, plain bool) {
	s.enter(0, left)
	for end := 0; left > 0 && s.fronts[s.next].n+s.rests.n > 0; {
		var start int
		start, end = nextToken(path, end)
		token := path[start:end]
		left--

		front := &s.fronts[s.next]
		s.next = 1 - s.next
		s.fronts[s.next].clear()
		rests := s.rests.n // exclude those added by this token
		for i := range front.n {
			s.step(&s.ix.nodes[front.get(i)], token, left, plain)
		}
		for i := range rests {
			s.step(&s.ix.nodes[s.rests.get(i)], token, left, plain)
		}
	}
	if left > 0 {
		return
	}

	slash := 0
	if endsWithSlash(path) {
		slash = 1
	}
	last := &s.fronts[s.next]
	for i := range last.n {
		s.best.merge(s.ix.nodes[last.get(i)].accept[slash])
	}
}

// step follows a node's edges for one token. The left argument is the number of tokens that remain after this
// one.
func (s *search) step(n *node, token string, left int32, plain bool) {
	if left < n.childMin || left > n.childMax {
		return
	}

	if n.literals != nil {
		if to := n.literals[token]; to != 0 {
			s.enter(to, left)
		}
	}
	if n.any != 0 && (plain || !hasLineEnd(token)) {
		s.enter(n.any, left)
	}
	for i := range n.globs {
		e := &n.globs[i]
		if to := &s.ix.nodes[e.to]; left >= to.min && left <= to.max && e.segment.match(token, plain) {
			s.enter(e.to, left)
		}
	}
}

func (s *search) enter(at, left int32) {
	n := &s.ix.nodes[at]
	if left < n.min || left > n.max {
		return
	}
	s.fronts[s.next].add(at)
	if n.rest == 0 {
		return
	}

	rest := &s.ix.nodes[n.rest]
	s.best.merge(rest.accept[0]) // matches whatever follows
	if left > rest.childMin && !s.reached(n.rest) {
		s.rests.add(n.rest)
	}
}

// reached reports whether a node is in s.rests. If it is not, the caller must add it.
func (s *search) reached(at int32) bool {
	if s.seen == nil {
		for i := range s.rests.n {
			if s.rests.get(i) == at {
				return true
			}
		}
		if s.rests.n < inlineNodes {
			return false
		}

		s.seen = make([]uint64, len(s.ix.nodes)/64+1)
		for i := range s.rests.n {
			r := s.rests.get(i)
			s.seen[r/64] |= 1 << (r % 64)
		}
	}

	word := &s.seen[at/64]
	bit := uint64(1) << (at % 64)
	old := *word&bit != 0
	*word |= bit
	return old
}
