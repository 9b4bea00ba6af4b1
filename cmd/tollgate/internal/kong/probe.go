package kong

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"
)

// Whether Kong and Tollgate route a path alike depends only on which of Kong's paths and which native patterns
// match it. So instead of guessing at interesting paths, we run all their automata in lockstep, and keep one
// probe for each combination of matches that any path can produce.

// letter is one character of a path. Kong matches it in normalized form, and Tollgate matches it decoded.
type letter struct {
	normalized string
	decoded    rune
}

// alphabet has a letter for each kind of character that a regular expression is likely to tell apart, with the
// most ordinary ones first.
var alphabet = func() (list []letter) {
	for _, r := range "qabcdefghijklmnoprstuvwxyz7012345689-_./~QABCDEFGHIJKLMNOPRSTUVWXYZ!$&'()*+,=:@[]{}|^\"<> é٣€;" {
		list = append(list, letter{string(r), r})
	}
	return append(list, letter{"%3F", '?'}, letter{"%23", '#'}, letter{"%25", '%'})
}()

// encodedReserved extends the alphabet where a selective path applies. Elsewhere, an encoded reserved character
// can only fail to match, and is rightly treated like the plain one that the client could have sent instead.
var encodedReserved = mapped([]rune(reserved), func(r rune) letter { return letter{fmt.Sprintf("%%%02X", r), r} })

// explorer is a set of automata that run in lockstep.
type explorer struct {
	programs []*syntax.Prog
	// kong is the number of programs, at the start of the list, that read normalized paths.
	kong int
	// seen marks the instructions that follow has visited in the current round.
	seen  [][]int
	round int
}

// thread is a position in one of the programs.
type thread struct{ program, pc uint32 }

// follow appends the threads that are reachable from t without reading a character.
func (e *explorer) follow(list []thread, t thread, context syntax.EmptyOp) []thread {
	if e.seen[t.program][t.pc] == e.round {
		return list
	}
	e.seen[t.program][t.pc] = e.round

	inst := &e.programs[t.program].Inst[t.pc]
	switch inst.Op {
	case syntax.InstFail:
		return list
	case syntax.InstAlt, syntax.InstAltMatch:
		return e.follow(e.follow(list, thread{t.program, inst.Arg}, context), thread{t.program, inst.Out}, context)
	case syntax.InstEmptyWidth:
		if syntax.EmptyOp(inst.Arg)&^context != 0 {
			break // keep it, since the path may end here
		}
		fallthrough
	case syntax.InstCapture, syntax.InstNop:
		return e.follow(list, thread{t.program, inst.Out}, context)
	}
	return append(list, t)
}

// step advances the threads over one letter.
func (e *explorer) step(threads []thread, l letter) []thread {
	for i, r := range l.normalized {
		var next []thread
		e.round++
		for _, t := range threads {
			inst := &e.programs[t.program].Inst[t.pc]
			c := r
			if int(t.program) >= e.kong {
				c = l.decoded
				if i > 0 {
					next = append(next, t)
					continue
				}
			}

			if inst.Op >= syntax.InstRune && inst.MatchRune(c) {
				next = e.follow(next, thread{t.program, inst.Out}, 0)
			}
		}
		threads = next
	}
	return threads
}

// accepting returns the programs that match if the path ends here.
func (e *explorer) accepting(threads []thread) (programs []thread) {
	e.round++
	for _, t := range threads {
		for _, end := range e.follow(nil, t, syntax.EmptyEndText) {
			if e.programs[end.program].Inst[end.pc].Op == syntax.InstMatch {
				programs = append(programs, thread{program: end.program})
			}
		}
	}
	return programs
}

// fingerprint identifies a set of threads, together with the last segment if that is empty or only dots.
func fingerprint(threads []thread, path string) string {
	slices.SortFunc(threads, func(a, b thread) int {
		return cmp.Or(cmp.Compare(a.program, b.program), cmp.Compare(a.pc, b.pc))
	})

	key := []byte{'x'}
	if last := path[strings.LastIndexByte(path, '/')+1:]; last == "" || last == "." || last == ".." {
		key[0] = byte(len(last))
	}
	for _, t := range threads {
		key = binary.AppendUvarint(binary.AppendUvarint(key, uint64(t.program)), uint64(t.pc))
	}
	return string(key)
}

// probe is a normalized path, and the patterns that match it.
type probe struct {
	path     string
	patterns []int
}

// newProbe returns the probe for a path, given the programs that accept it.
func (e *explorer) newProbe(path string, accepting []thread) probe {
	p := probe{path: path}
	for _, t := range accepting {
		if int(t.program) >= e.kong {
			p.patterns = append(p.patterns, int(t.program)-e.kong)
		}
	}
	return p
}

// appendLetters extends an alphabet with the non-ASCII characters that a program matches literally.
func appendLetters(letters []letter, p *syntax.Prog) []letter {
	for _, inst := range p.Inst {
		if len(inst.Rune) == 1 && inst.Rune[0] > unicode.MaxASCII && unicode.IsPrint(inst.Rune[0]) {
			l := letter{string(inst.Rune), inst.Rune[0]}
			if !slices.Contains(letters, l) {
				letters = append(letters, l)
			}
		}
	}
	return letters
}

// explore returns the probes below a prefix, except for paths that skip rejects, and everything below those. It
// returns false if the automata are too complex to explore in time proportional to their size.
func explore(
	prefix string, letters []letter, kong, native []*syntax.Prog, skip func(path string) bool,
) (probes []probe, ok bool) {
	e := &explorer{programs: slices.Concat(kong, native), kong: len(kong), round: 1}
	budget := 5_000
	var threads []thread
	for i, p := range e.programs {
		e.seen = append(e.seen, make([]int, len(p.Inst)))
		budget = budget + 10*len(p.Inst)
		threads = e.follow(threads, thread{uint32(i), uint32(p.Start)}, syntax.EmptyBeginText)
		letters = appendLetters(letters, p)
	}
	for _, r := range prefix + "/" {
		threads = e.step(threads, letter{string(r), r})
	}

	// Search breadth-first, so that each combination of matches gets its shortest path.
	type state struct {
		path    string
		threads []thread
	}
	queue := []state{{prefix + "/", threads}}
	visited := map[string]bool{}
	found := map[string]bool{}
	for ; len(queue) > 0 && len(visited) < budget; queue = queue[1:] {
		s := queue[0]
		dots := strings.HasSuffix(s.path, "/.") || strings.HasSuffix(s.path, "/..") // Tollgate rejects such segments
		accepting := e.accepting(s.threads)
		if !dots && !skip(s.path) {
			if key := fingerprint(accepting, s.path); !found[key] {
				found[key] = true
				probes = append(probes, e.newProbe(s.path, accepting))
			}
		}

		for _, l := range letters {
			if l.decoded == '/' && (dots || strings.HasSuffix(s.path, "/") || skip(s.path+"/")) {
				continue
			}
			next := state{s.path + l.normalized, e.step(s.threads, l)}
			if key := fingerprint(next.threads, next.path); !visited[key] {
				visited[key] = true
				queue = append(queue, next)
			}
		}
	}
	return probes, len(queue) == 0
}
