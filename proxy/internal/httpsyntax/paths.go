package httpsyntax

// Segment recognises "." and "..", also with ;parameters behind them, which
// Java servers cut off before they resolve the dots.
type Segment struct {
	dots          int
	other, params bool
}

// Add takes the next byte of the segment, decoded.
func (s *Segment) Add(c byte) {
	switch {
	case s.params:
	case c == ';':
		s.params = true
	case c == '.':
		s.dots++
	default:
		s.other = true
	}
}

// IsDots reports whether the segment is "." or "..".
func (s *Segment) IsDots() bool { return !s.other && (s.dots == 1 || s.dots == 2) }

// Unhex reads the %XX at the start of b.
func Unhex[T []byte | string](b T) (c byte, ok bool) {
	if len(b) < 3 || b[0] != '%' {
		return 0, false
	}
	hi, lo := hexValue[b[1]], hexValue[b[2]]
	if hi < 0 || lo < 0 {
		return 0, false
	}
	return byte(hi)<<4 | byte(lo), true
}

// hexValue is the value of a hexadecimal digit; -1: it is none.
var hexValue = func() (t [256]int8) {
	for i := range t {
		t[i] = -1
	}
	for i := range 10 {
		t['0'+i] = int8(i)
	}
	for i := range 6 {
		t['a'+i], t['A'+i] = int8(10+i), int8(10+i)
	}
	return t
}()
