package jsonscan

import (
	"bytes"
	"math/big"
	"strings"
)

// scanner incrementally scans a sequence of JSON values. Invalid JSON is never an error, although it may
// produce missing or wrong results.
type scanner struct {
	spec *Spec
	// The values found so far.
	numbers [MaxNumbers]Number
	found   [MaxNumbers]bool
	text    stringDecoder
	// sums holds the totals over lists, and lists counts the outermost lists that have been summed.
	sums  [MaxNumbers]listSum
	lists uint64
	// namedDepths has one bit per depth, which is set once the field that leads to the wanted string has appeared at
	// that depth. ambiguous is true if a backend might read a different string than the scanner did.
	namedDepths uint16
	ambiguous   bool
	// foreign is true if a request body has bytes outside its strings that JSON doesn't allow.
	foreign bool

	state state
	// skipped is the nesting depth within a value that no pointer refers to.
	skipped int
	// frames is the stack of open objects and lists that some pointer leads into. The first frame is the top
	// level.
	frames [MaxSteps + 2]frame
	depth  int
	// word is the string being decoded. escaped is true after a backslash in a skipped string.
	word    stringDecoder
	escaped bool
	// digits holds the number being read.
	digits [maxDigits]byte
	length int
}

// listSum is the total of one number over the items of a list.
type listSum struct {
	total Number
	list  uint64 // the value of scanner.lists; 0 if nothing has been found
}

type state uint8

const (
	between  state = iota // between tokens
	inName                // in a field name
	inText                // in the wanted string
	inQuoted              // in a quoted number, as used by protobuf
	inString              // in any other string
	inNumber              // in a wanted number
)

// frame is an open object or list.
type frame struct {
	node *node
	// value is the node for the next value, or nil if no pointer refers to it.
	value         *node
	index         int // in a list
	list          bool
	expectsName   bool // in an object: the next string is a name
	itemsAreRoots bool // a top-level list whose items count as top-level values
	sums          bool // this list or one around it is being summed
}

func (s *scanner) start(spec *Spec) {
	*s = scanner{spec: spec}
	s.endValue()
}

// endValue resets the scanner to the top level.
func (s *scanner) endValue() {
	s.state = between
	s.skipped = 0
	s.depth = 0
	s.escaped = false
	s.frames[0] = frame{value: &s.spec.root}
}

func (s *scanner) write(p []byte) {
	for len(p) > 0 {
		n := 1
		switch s.state {
		case inString:
			n = s.skipString(p)
		case inName, inText, inQuoted:
			n = s.readString(p)
		case inNumber:
			if !isNumeric(p[0]) {
				s.endNumber()
				continue
			}
			if s.length < maxDigits {
				s.digits[s.length] = p[0]
				s.length++
			} else if p[0]|0x20 == 'e' || bytes.ContainsAny(s.digits[:], "eE") {
				s.length = maxDigits + 1 // further digits can be dropped, but not a part of the exponent
			}
		default:
			if s.skipped > 0 {
				n = s.skipValue(p)
			} else {
				s.token(p[0])
			}
		}
		p = p[n:]
	}
}

// skipValue skips an unwanted value, stopping at a string or at the value's end.
func (s *scanner) skipValue(p []byte) int {
	for i, c := range p {
		switch c {
		case '"':
			s.state = inString
			return i + 1
		case '{', '[':
			s.skipped++
		case '}', ']':
			s.skipped--
			if s.skipped == 0 {
				return i + 1
			}
		default:
			if !s.foreign && s.spec.largest {
				s.foreign = !isSpace(c) && c != ':' && c != ',' && !isLiteral(c)
			}
		}
	}
	return len(p)
}

// skipString skips to the end of a string.
func (s *scanner) skipString(p []byte) int {
	i := 0
	if s.escaped {
		i = 1
		s.escaped = false
	}

	for quote := -1; ; {
		if quote < i {
			quote = bytes.IndexByte(p[i:], '"')
			if quote < 0 {
				quote = len(p)
			} else {
				quote += i
			}
		}

		backslash := bytes.IndexByte(p[i:quote], '\\')
		switch {
		case backslash >= 0 && i+backslash+1 == len(p):
			s.escaped = true
			return len(p)
		case backslash >= 0:
			i += backslash + 2
		case quote == len(p):
			return len(p)
		default:
			s.state = between
			return quote + 1
		}
	}
}

// readString decodes a string up to its end.
func (s *scanner) readString(p []byte) int {
	for i, c := range p {
		if !s.word.add(c) {
			continue
		}

		f := &s.frames[s.depth]
		switch word := s.word.bytes(); {
		case s.state == inName:
			f.value = f.node.child(word)
			s.noteName(f.node.toText, word)
		case s.state == inQuoted:
			s.recordNumber(word)
		case len(word) > 0:
			s.text = s.word
		default: // empty, or too long to compare
			s.ambiguous = true
		}

		s.state = between
		return i + 1
	}
	return len(p)
}

// noteName checks whether a field name makes the wanted string ambiguous. When two fields have the same name,
// backends differ in which one they use, and some backends ignore case.
func (s *scanner) noteName(toText *node, name []byte) {
	if toText == nil || !strings.EqualFold(toText.step, string(name)) {
		return
	}

	depth := s.depth
	if s.frames[1].itemsAreRoots {
		depth--
	}

	s.ambiguous = s.ambiguous || s.namedDepths&(1<<depth) != 0 || toText.step != string(name)
	s.namedDepths |= 1 << depth
}

// token handles a structural byte within a value that a pointer refers to.
func (s *scanner) token(c byte) {
	f := &s.frames[s.depth]
	switch c {
	case '"':
		s.word.reset()
		switch {
		case f.expectsName:
			s.state = inName
		case f.value != nil && f.value.text:
			s.state = inText
		case f.value.wantsNumber():
			s.state = inQuoted
		default:
			s.state = inString
		}

	case ':':
		f.expectsName = false
	case ',':
		f.next()

	case '{', '[':
		if f.value != nil && f.value.text {
			s.ambiguous = true
		}
		s.open(f.value, c == '[')
	case '}', ']':
		s.depth = max(0, s.depth-1)

	case ' ', '\t', '\r', '\n':
	default:
		s.noteLiteral(f, c)
		if !f.expectsName && f.value.wantsNumber() && isNumeric(c) {
			s.state = inNumber
			s.length = 1
			s.digits[0] = c
		}
	}
}

// noteLiteral checks a byte that should be part of a number, true, false or null.
func (s *scanner) noteLiteral(f *frame, c byte) {
	switch {
	case s.depth == 0: // a request is an object or a list, which may follow a byte order mark
		s.foreign = s.foreign || strings.IndexByte(orderMark, c) < 0
	case f.expectsName || !isLiteral(c):
		s.foreign = true
	case f.value != nil && f.value.text:
		s.ambiguous = true
	}
}

// open begins an object or a list. The items of a top-level list also count as top-level values, because some
// streams take that form.
func (s *scanner) open(n *node, list bool) {
	if n == nil || len(n.children) == 0 || s.depth+1 == len(s.frames) {
		s.skipped = 1
		return
	}

	each := list && s.depth == 0
	sums := s.frames[s.depth].sums
	if n.every != nil && !sums { // a later list replaces an earlier one, as later numbers do
		sums = true
		s.lists++
	}

	s.depth++
	f := &s.frames[s.depth]
	*f = frame{node: n, list: list, expectsName: !list, itemsAreRoots: each, sums: sums, index: -1}
	if list {
		f.next()
	}
}

// next advances to the next field or item.
func (f *frame) next() {
	if f.node == nil {
		return // at the top level
	}

	f.value = nil
	f.expectsName = !f.list
	if f.list {
		f.index++
		f.value = f.node.item(f.index)
		if f.value == nil && f.itemsAreRoots {
			f.value = f.node
		}
	}
}

func (s *scanner) endNumber() {
	s.state = between
	if s.length <= maxDigits {
		s.recordNumber(s.digits[:s.length])
	}
}

// recordNumber records a wanted number.
func (s *scanner) recordNumber(text []byte) {
	n, ok := parseNumber(text)
	if !ok {
		return
	}

	target := s.frames[s.depth].value
	if i := target.number - 1; i >= 0 {
		replaces := !s.spec.largest || (n.IsWhole() && n >= s.numbers[i])
		if replaces {
			s.numbers[i] = n
			s.found[i] = true
		}
	}

	if target.sum > 0 {
		sum := &s.sums[target.sum-1]
		if sum.list != s.lists {
			*sum = listSum{list: s.lists}
		}
		sum.total = min(sum.total+n, maxNumber)
	}
}

// isLiteral reports whether c can be part of a number, true, false or null.
func isLiteral(c byte) bool { return isNumeric(c) || strings.IndexByte("truefalsn", c) >= 0 }

func isSpace(c byte) bool { return c == ' ' || c == '\t' || c == '\r' || c == '\n' }

func isNumeric(c byte) bool {
	return ('0' <= c && c <= '9') || c == '-' || c == '+' || c == '.' || c == 'e' || c == 'E'
}

// Number is a fixed-point number from 0 to 10^9, in billionths.
type Number uint64

const (
	billion = 1_000_000_000
	// maxNumber is the largest Number.
	maxNumber = billion * billion
	// maxDigits is how many bytes of a number are kept.
	maxDigits = 40
)

// Whole converts an integer from 0 to 10^9 to a Number.
func Whole(n int64) Number { return Number(n) * billion }

// IsWhole reports whether the number has no fraction.
func (n Number) IsWhole() bool { return n%billion == 0 }

// parseNumber parses a JSON number, truncating it to billionths and capping it at maxNumber.
func parseNumber(text []byte) (n Number, ok bool) {
	// The value is digits * 10^exponent, in billionths.
	digits := uint64(0)
	exponent := 9
	i := 0
	afterPoint := false
	hasDigits := false

	for ; i < len(text); i++ {
		c := text[i]
		switch {
		case c == '.' && !afterPoint:
			afterPoint = true
			continue
		case c < '0' || c > '9':
			if !hasDigits || c|0x20 != 'e' {
				return 0, false
			}
			e, ok := parseExponent(text[i+1:])
			if !ok {
				return 0, false
			}
			return scale(digits, exponent+e), true
		}

		hasDigits = true
		if digits < maxNumber {
			digits = digits*10 + uint64(c-'0')
		} else {
			exponent++ // drop an insignificant digit
		}
		if afterPoint {
			exponent--
		}
	}

	if !hasDigits {
		return 0, false
	}
	return scale(digits, exponent), true
}

func parseExponent(text []byte) (e int, ok bool) {
	sign := 1
	if len(text) > 0 && (text[0] == '-' || text[0] == '+') {
		if text[0] == '-' {
			sign = -1
		}
		text = text[1:]
	}

	for _, c := range text {
		if c < '0' || c > '9' {
			return 0, false
		}
		e = min(e*10+int(c-'0'), 1000)
	}
	return sign * e, len(text) > 0
}

func scale(digits uint64, exponent int) Number {
	for ; exponent < 0 && digits > 0; exponent++ {
		digits /= 10
	}
	for ; exponent > 0 && digits > 0; exponent-- {
		if digits > maxNumber/10 {
			return maxNumber
		}
		digits *= 10
	}
	return Number(min(digits, maxNumber))
}

// MaxUnits is the largest result of Sum.Units.
const MaxUnits = 1_000_000_000_000

// Weight is a factor, in millionths.
type Weight int64

// Sum is an exact weighted sum.
type Sum struct{ total big.Int }

// Add adds n times weight.
func (s *Sum) Add(n Number, weight Weight) {
	var term big.Int
	s.total.Add(&s.total, term.Mul(term.SetUint64(uint64(n)), big.NewInt(int64(weight))))
}

// Units returns the sum multiplied by a weight, rounded up and clamped to between 0 and MaxUnits.
func (s *Sum) Units(times Weight) int64 {
	const million = 1_000_000
	scale := new(big.Int).Mul(big.NewInt(billion*million), big.NewInt(million))
	total := new(big.Int).Mul(&s.total, big.NewInt(int64(times)))
	if total.Sign() <= 0 {
		return 0
	}

	total.Add(total, scale).Sub(total, big.NewInt(1)).Quo(total, scale)
	if !total.IsInt64() {
		return MaxUnits
	}
	return min(total.Int64(), MaxUnits)
}
