package jsonpointer

import (
	"slices"
	"testing"
)

// TestSteps covers the examples in RFC 6901, section 5, and some invalid pointers.
func TestSteps(t *testing.T) {
	t.Parallel()
	for text, want := range map[string][]string{
		"": nil, "/": {""}, "/foo/0": {"foo", "0"}, "/a~1b": {"a/b"}, "/m~0n": {"m~n"}, "/~01": {"~1"}, "/a//b": {"a", "", "b"}, "/c%d": {"c%d"},
	} {
		if got := Steps(text); !Valid(text) || !slices.Equal(got, want) {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
	for _, text := range []string{"a", "a/b", "/~", "/~2", "/a~0~"} {
		if Valid(text) {
			t.Errorf("%q counts as a pointer", text)
		}
	}
}
