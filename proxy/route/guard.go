package route

import (
	"regexp/syntax"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"
	"unsafe"
)

// Many backends serve /login, /LOGIN and /login;a alike. A guarded table therefore repeats its lookup with both
// the path and the patterns "folded", which means reduced to what such a backend would see.

// Folding is a set of differences in spelling that a backend might ignore.
type Folding uint8

const (
	// FoldCase ignores letter case.
	FoldCase Folding = 1 << iota
	// FoldSeparators ignores repeated slashes, and everything from a semicolon to the end of its segment.
	FoldSeparators
	// FoldAll ignores both.
	FoldAll = FoldCase | FoldSeparators
)

// Foldable returns the foldings that may change a decoded path.
func Foldable(path string) (f Folding) {
	for i := 0; i < len(path); i++ {
		switch c := path[i]; {
		case 'A' <= c && c <= 'Z', c >= utf8.RuneSelf:
			f |= FoldCase
		case c == ';', c == '/' && i > 0 && path[i-1] == '/':
			f |= FoldSeparators
		}
	}
	return f
}

// Apply returns the folded form of a decoded path.
func (f Folding) Apply(path string) string { return string(f.append(nil, path)) }

// With calls use with the folded form of a decoded path, without allocating. The string is only valid during
// the call.
func (f Folding) With(path string, use func(folded string)) {
	buf := foldBuffers.Get().(*[]byte)
	*buf = f.append((*buf)[:0], path)
	use(unsafe.String(unsafe.SliceData(*buf), len(*buf)))
	foldBuffers.Put(buf)
}

var foldBuffers = sync.Pool{New: func() any { return new([]byte) }}

func (f Folding) append(dst []byte, path string) []byte {
	inParameter := false
	for _, r := range path {
		if f&FoldSeparators != 0 {
			inParameter = r == ';' || (inParameter && r != '/')
			if inParameter {
				continue
			}
			if r == '/' && len(dst) > 0 && dst[len(dst)-1] == '/' { // a repeated slash
				continue
			}
		}
		if f&FoldCase != 0 {
			r = foldRune(r)
		}
		dst = utf8.AppendRune(dst, r)
	}
	return dst
}

// foldRune goes through upper case, so that letters such as ſ and ı meet the ASCII letters that some backends
// equate them with.
func foldRune(r rune) rune { return unicode.ToLower(unicode.ToUpper(r)) }

// views holds the indexes of one method.
type views struct {
	exact *index
	// folded has one view per Folding. It is nil if no request can be ambiguous.
	folded *[FoldAll + 1]view
	// changes lists the foldings that change some pattern.
	changes Folding
}

// view is an index of folded patterns.
type view struct {
	*index
	// merged maps the Index of a route to that of the route that represents it in this view, because their
	// patterns fold to the same one. Whoever declares both /a and /A has a backend that tells them apart.
	merged map[int]int
}

// addFolded builds the folded views. A folding that changes no pattern shares the index without it.
func (v *views) addFolded(cache foldCache) {
	entries := v.exact.entries
	if len(entries) < 2 {
		return
	}

	for _, e := range entries {
		v.changes |= e.pattern.foldable()
	}

	v.folded = &[FoldAll + 1]view{{index: v.exact}}
	for f := FoldCase; f <= FoldAll; f++ {
		if f&v.changes != f {
			v.folded[f] = v.folded[f&v.changes]
			continue
		}
		v.folded[f] = newView(entries, f, cache)
	}
}

// newView indexes the folded patterns of entries, and merges those that become equal.
func newView(entries []entry, f Folding, cache foldCache) view {
	list := slices.Clone(entries)
	for i := range list {
		list[i].pattern = cache.fold(list[i].pattern, f)
	}

	first := map[shape]int{}
	merged := map[int]int{}
	list = slices.DeleteFunc(withoutWorseFits(list), func(e entry) bool {
		k := e.pattern.shape()
		other, duplicate := first[k]
		if duplicate {
			merged[e.index] = other
		} else {
			first[k] = e.index
		}
		return duplicate
	})
	return view{newIndex(list, true), merged}
}

// Ambiguous reports whether a route other than the one that Find returned would win if letter case, ";"
// parameters or repeated slashes were ignored. It is always false unless the table is guarded.
func (t *Table) Ambiguous(method, path string, found int) (ambiguous bool) {
	v := t.views(method)
	if v == nil || v.folded == nil {
		return false
	}

	// Each combination needs a lookup, because a backend may ignore only one of the two. For example,
	// /a;.JSON matches /*.json only if the semicolon is kept.
	relevant := v.changes | Foldable(path)
	for f := FoldCase; f <= relevant && !ambiguous; f++ {
		if f&relevant != f {
			continue
		}

		view := &v.folded[f]
		f.With(path, func(folded string) {
			if at := view.find(folded); at != none && view.entries[at].index != found {
				representative, ok := view.merged[found]
				ambiguous = !ok || representative != view.entries[at].index
			}
		})
	}
	return ambiguous
}

// outline identifies the paths that a pattern matches, regardless of how it spells its variables.
type outline struct {
	segments string
	slash    bool
}

func (p *Pattern) outline() outline {
	var b strings.Builder
	for i := range p.segments {
		b.WriteByte(byte(p.segments[i].kind)) // patterns have no control characters
		b.WriteString(p.segments[i].text)
	}
	return outline{b.String(), endsWithSlash(p.text)}
}

func (o outline) twin() outline { return outline{o.segments, !o.slash} }

// twinText adds or removes a trailing slash.
func twinText(text string) string {
	if endsWithSlash(text) {
		return strings.TrimRight(text, "/")
	}
	return text + "/"
}

// shape is the same for equal patterns, which differ at most in the names of their variables.
type shape struct {
	outline
	singles int
}

func (p *Pattern) shape() shape { return shape{p.outline(), p.weight.singles} }

// foldable returns the foldings that may change the pattern.
func (p *Pattern) foldable() (f Folding) {
	f = Foldable(p.text) & FoldSeparators
	for i := range p.segments {
		if s := &p.segments[i]; s.kind == kindRegex || Foldable(s.text)&FoldCase != 0 {
			f |= FoldCase
		}
	}
	return f
}

// foldCache avoids folding a pattern again for each method that it serves.
type foldCache map[foldKey]*Pattern

type foldKey struct {
	pattern *Pattern
	folding Folding
}

func (c foldCache) fold(p *Pattern, f Folding) *Pattern {
	k := foldKey{p, f & p.foldable()}
	if k.folding == 0 {
		return p
	}
	if c[k] == nil {
		c[k] = p.fold(k.folding)
	}
	return c[k]
}

// fold returns a pattern that matches the folded forms of the paths that p matches. It keeps the rank of p.
func (p *Pattern) fold(f Folding) *Pattern {
	q := *p
	q.segments = nil
	if p.literal {
		q.text = f.Apply(p.text)
	}

	for start, end := nextToken(p.text, 0); start < end; start, end = nextToken(p.text, end) {
		if s, ok := foldSegment(p.text[start:end], f); ok {
			q.segments = append(q.segments, s)
		}
	}
	return &q
}

// foldSegment folds one token of a valid pattern. It returns false if nothing is left.
func foldSegment(token string, f Folding) (segment, bool) {
	if token == "**" {
		return segment{kind: kindRest}, true
	}

	parts, _ := splitParts(token, 0)
	var kept []part
	for _, p := range parts {
		startsParameter := p.kind == partText && f&FoldSeparators != 0 && strings.Contains(p.text, ";")
		switch {
		case p.kind == partText:
			p.text = f.Apply(p.text)
		case p.kind == partRegex && f&FoldCase != 0:
			if tree, err := syntax.Parse(p.text, syntax.Perl); err == nil {
				p.text = foldRegex(tree).String()
			}
		}
		if p.kind != partText || p.text != "" {
			kept = append(kept, p)
		}
		if startsParameter {
			break
		}
	}

	s, err := newSegment(kept)
	if err != nil { // the folded regex is too large, so assume that it matches
		return segment{kind: kindAny, text: "*"}, true
	}
	return s, len(kept) > 0
}

// foldRegex makes an expression match the folded form of everything that it matches. The flag (?i) cannot do
// that, because it makes a negated class match less.
func foldRegex(re *syntax.Regexp) *syntax.Regexp {
	for i, sub := range re.Sub {
		re.Sub[i] = foldRegex(sub)
	}

	switch re.Op {
	case syntax.OpLiteral:
		re.Flags &^= syntax.FoldCase
		for i, r := range re.Rune {
			re.Rune[i] = foldRune(r)
		}
	case syntax.OpCharClass:
		class := syntax.Inst{Op: syntax.InstRune, Rune: re.Rune}
		missing := &syntax.Regexp{Op: syntax.OpCharClass}
		for _, cased := range unicode.CaseRanges {
			for r := rune(cased.Lo); len(re.Rune) > 0 && r <= min(rune(cased.Hi), re.Rune[len(re.Rune)-1]); r++ {
				if !class.MatchRune(r) {
					continue
				}
				if to := foldRune(r); !class.MatchRune(to) {
					missing.Rune = append(missing.Rune, to, to)
				}
			}
		}
		if len(missing.Rune) > 0 {
			return &syntax.Regexp{Op: syntax.OpAlternate, Sub: []*syntax.Regexp{re, missing}}
		}
	}
	return re
}
