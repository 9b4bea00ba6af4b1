package rewrite

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"unicode/utf8"
)

const (
	// maxProgram limits the compiled size of an expression, because matching time is proportional to it. A
	// literal needs one instruction per byte, {name} needs 4, and \d{1,100} about 200. The worst patterns take
	// about 10 ns per instruction per byte of the path.
	maxProgram = 600
	// maxMarks limits the bitmap of visited positions to 32 KiB. Paths that would need more fall back to
	// package regexp, which allocates. For a pattern with n variables or stars, that happens at a path length
	// of about 260,000/n bytes.
	maxMarks = 1 << 18
)

// matcher matches a whole string like package regexp does with \A(?:…)\z. It runs the same program with the
// same preferences, but doesn't allocate.
//
// It backtracks, but never visits an instruction twice at the same position, so it runs in linear time. Only
// the instructions where branches join need to be marked as visited.
type matcher struct {
	program *syntax.Prog
	// marked maps each instruction where branches join to its mark number, and every other instruction to -1.
	marked []int32
	marks  int
	slow   *regexp.Regexp
}

// job is a branch to try later, starting from instruction j.pc at position j.at. If j.pc is negative, the job
// instead resets bounds[^j.pc] to j.at.
type job struct{ pc, at int32 }

func newMatcher(expr string) (*matcher, error) {
	tree, err := syntax.Parse(expr, syntax.Perl)
	if err != nil {
		return nil, err
	}
	program, err := syntax.Compile(tree.Simplify())
	if err != nil {
		return nil, err
	}
	if n := len(program.Inst); n > maxProgram {
		return nil, fmt.Errorf("compiles to %d instructions, but the limit is %d: use smaller repetitions", n, maxProgram)
	}

	slow, err := regexp.Compile(`\A(?:` + expr + `)\z`)
	if err != nil {
		return nil, err
	}
	m := &matcher{program: program, slow: slow}
	m.mark()
	return m, nil
}

// mark numbers the instructions where branches join.
func (m *matcher) mark() {
	inDegree := make([]int, len(m.program.Inst)) // incoming edges per instruction
	inDegree[m.program.Start]++
	for i := range m.program.Inst {
		switch inst := &m.program.Inst[i]; inst.Op {
		case syntax.InstMatch, syntax.InstFail:
		case syntax.InstAlt, syntax.InstAltMatch:
			inDegree[inst.Arg]++
			fallthrough
		default:
			inDegree[inst.Out]++
		}
	}

	m.marked = make([]int32, len(inDegree))
	for i, n := range inDegree {
		m.marked[i] = -1
		if n > 1 {
			m.marked[i] = int32(m.marks)
			m.marks++
		}
	}
}

// match reports whether the whole of s.text matches, and leaves the groups in
// s.bounds.
func (m *matcher) match(s *scratch) bool {
	bits := m.marks * (len(s.text) + 1)
	if bits > maxMarks {
		return m.matchSlowly(s)
	}

	words := (bits + 63) / 64
	s.marks = slices.Grow(s.marks[:0], words)[:words]
	clear(s.marks)
	s.bounds = s.bounds[:0]
	for range m.program.NumCap {
		s.bounds = append(s.bounds, -1)
	}

	s.jobs = append(s.jobs[:0], job{int32(m.program.Start), 0})
	for len(s.jobs) > 0 {
		j := s.jobs[len(s.jobs)-1]
		s.jobs = s.jobs[:len(s.jobs)-1]
		if j.pc < 0 {
			s.bounds[^j.pc] = j.at
			continue
		}
		if m.follow(s, j) {
			return true
		}
	}
	return false
}

// follow runs one branch and reports whether it matches the whole text. It pushes the alternatives onto s.jobs,
// with the preferred ones on top.
func (m *matcher) follow(s *scratch, j job) bool {
	pc, at := j.pc, int(j.at)
	for {
		if n := m.marked[pc]; n >= 0 {
			bit := int(n)*(len(s.text)+1) + at
			if s.marks[bit/64]&(1<<(bit%64)) != 0 {
				return false
			}
			s.marks[bit/64] |= 1 << (bit % 64)
		}

		inst := &m.program.Inst[pc]
		switch inst.Op {
		case syntax.InstAlt, syntax.InstAltMatch:
			s.jobs = append(s.jobs, job{int32(inst.Arg), int32(at)})
		case syntax.InstCapture:
			s.jobs = append(s.jobs, job{^int32(inst.Arg), s.bounds[inst.Arg]})
			s.bounds[inst.Arg] = int32(at)
		case syntax.InstEmptyWidth:
			if syntax.EmptyOp(inst.Arg)&^assertionsAt(s.text, at) != 0 {
				return false
			}
		case syntax.InstNop:
		case syntax.InstMatch:
			return at == len(s.text)
		case syntax.InstFail:
			return false
		default: // a character
			if at == len(s.text) {
				return false
			}
			r, n := rune(s.text[at]), 1
			if r >= utf8.RuneSelf {
				r, n = utf8.DecodeRune(s.text[at:])
			}
			if !inst.MatchRune(r) {
				return false
			}
			at += n
		}
		pc = int32(inst.Out)
	}
}

// assertionsAt returns the empty-width assertions that hold at a position. They only depend on ASCII characters, so
// there is no need to decode runes.
func assertionsAt(text []byte, at int) syntax.EmptyOp {
	before, after := rune(-1), rune(-1)
	if at > 0 {
		before = rune(text[at-1])
	}
	if at < len(text) {
		after = rune(text[at])
	}
	return syntax.EmptyOpContext(before, after)
}

func (m *matcher) matchSlowly(s *scratch) bool {
	bounds := m.slow.FindSubmatchIndex(s.text)
	s.bounds = s.bounds[:0]
	for _, at := range bounds {
		s.bounds = append(s.bounds, int32(at))
	}
	return bounds != nil
}
