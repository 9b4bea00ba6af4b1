package mutate

import (
	"path/filepath"
	"slices"
	"testing"
)

func TestDigest(t *testing.T) {
	const code = "package p\n\nfunc f(n int) bool {\n\treturn n > 0\n}\n\nconst most = 1\n"
	m := Mutant{Changes: []Change{{"p.go", "n > 0", "true"}}, Search: Search{Test: "TestP", From: 1, Seeds: 10}}
	otherChange, otherSeed := m, m
	otherChange.Changes = []Change{{"p.go", "n > 0", "false"}}
	otherSeed.Search.From = 2
	for _, c := range []struct {
		name   string
		mutant Mutant
		code   string
		same   bool
	}{
		{"comments and blank lines", m, "// Package p is small.\n" + code + "\n\n", true},
		{"other code in the file", m, code + "const least = 0\n", false},
		{"another change", otherChange, code, false},
		{"another seed", otherSeed, code, false},
	} {
		file := filepath.Join(t.TempDir(), "p.go")
		digest := func(m Mutant, code string) string {
			write(t, file, []byte(code))
			m.Changes = []Change{{file, m.Changes[0].Is, m.Changes[0].Becomes}}
			sources, err := m.sources()
			if err != nil {
				t.Fatal(err)
			}
			return m.digest(sources)
		}
		if same := digest(m, code) == digest(c.mutant, c.code); same != c.same {
			t.Errorf("%s: same digest = %t, want %t", c.name, same, c.same)
		}
	}
}

func TestPatternMustMatchOnce(t *testing.T) {
	file := filepath.Join(t.TempDir(), "p.go")
	write(t, file, []byte("one two two"))
	for pattern, valid := range map[string]bool{"one": true, "two": false, "three": false} {
		if _, err := (Mutant{Changes: []Change{{file, pattern, ""}}}).sources(); (err == nil) != valid {
			t.Errorf("pattern %q: got error %v, want valid = %t", pattern, err, valid)
		}
	}
}

func TestRecord(t *testing.T) {
	file := filepath.Join(t.TempDir(), "mutants", "TestP.txt")
	mutants := []Mutant{{Name: "a rule that stays"}, {Name: "a rule that goes"}}
	r, err := readRecord(file, mutants)
	if err != nil {
		t.Fatal(err)
	}
	r.add(mutants[0].Name, "01")
	r.add(mutants[1].Name, "02")
	if err := r.write(); err != nil {
		t.Fatal(err)
	}
	r, err = readRecord(file, mutants[:1])
	if err != nil {
		t.Fatal(err)
	}
	if !r.has(mutants[0].Name, "01") || r.has(mutants[0].Name, "02") || r.has(mutants[1].Name, "02") {
		t.Errorf("got %v, want only the first mutant with its digest", r.digests)
	}
	if _, err := readRecord(file, slices.Repeat(mutants, 2)); err == nil {
		t.Error("two mutants may share a name")
	}
}

func TestViolation(t *testing.T) {
	s := Search{From: 1, Seeds: 100}
	for out, want := range map[string][2]uint64{
		"sim_test.go:9: seed 42: too many\n":  {42, 1},
		"sim_test.go:9: all seeds: too few\n": {1, 100},
	} {
		if _, culprit, found := s.violation(out); !found || [2]uint64{culprit.From, culprit.Seeds} != want {
			t.Errorf("%q: got %+v, want first seed and count %v", out, culprit, want)
		}
	}
	if line, _, found := s.violation("panic: index out of range\n"); found {
		t.Errorf("a crash counts as the violation %q", line)
	}
}
