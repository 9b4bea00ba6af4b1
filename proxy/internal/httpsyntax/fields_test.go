package httpsyntax

import (
	"errors"
	"testing"
)

// TestField: one line has one meaning, or an error that names what is wrong with it.
func TestField(t *testing.T) {
	for line, want := range map[string]string{
		"Host: a": "Host=a", "X:": "X=", "X:\t a b \t": "X=a b", "x_y: 1": "x_y=1", "X: caf\xe9": "X=caf\xe9", "X: a:b": "X=a:b",
	} {
		f, err := Field([]byte(line))
		if got := string(f.Name) + "=" + string(f.Value); err != nil || got != want {
			t.Errorf("%q: %q, %v", line, got, err)
		}
	}
	for line, want := range map[string]error{
		" X: a": Folded, "\tX: a": Folded, "X": BadName, ": a": BadName, "X : a": BadName, "X\x00: a": BadName,
		"X: a\x00b": BadValue, "X: a\rb": BadValue, "X: a\x7f": BadValue,
	} {
		if f, err := Field([]byte(line)); !errors.Is(err, want) {
			t.Errorf("%q: %q, %v; want %v", line, f.Name, err, want)
		}
	}
}

// TestLengthValue: a length is digits alone, and fits an int64.
func TestLengthValue(t *testing.T) {
	for value, want := range map[string]int64{
		"0": 0, "007": 7, "1000000000000000000": 1e18, "9223372036854775808": -1, "99999999999999999999999": -1,
		"": -1, "+1": -1, "-1": -1, "1 ": -1, "0x1": -1, "1,1": -1, "1.0": -1,
	} {
		if got := Length([]byte(value)); got != want {
			t.Errorf("%q: %d, want %d", value, got, want)
		}
	}
}

// TestLine: only CR LF ends a line.
func TestLine(t *testing.T) {
	line, rest, err := Line([]byte("a\r\nb\r\n"))
	if string(line) != "a" || string(rest) != "b\r\n" || err != nil {
		t.Errorf("%q, %q, %v", line, rest, err)
	}
	for _, block := range []string{"a\nb\r\n", "\n", "a", ""} {
		if line, _, err := Line([]byte(block)); !errors.Is(err, BareLF) {
			t.Errorf("%q: %q, %v", block, line, err)
		}
	}
}
