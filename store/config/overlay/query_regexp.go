package overlay

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"

	"github.com/theory/jsonpath"
	"github.com/theory/jsonpath/registry"
	"github.com/theory/jsonpath/spec"
)

// This file replaces the library's match and search functions, which recompile their pattern for every value and
// whose work cannot be counted against the budget.

const (
	maxPatternBytes = 16 << 10
	// instructionSteps is the cost of compiling one instruction. It also bounds the memory of the cached patterns.
	instructionSteps = 50
	// lastFolded is the highest code point with a letter case. Package syntax visits each code point of a character
	// class up to this one when it prints the class or makes it case-insensitive.
	lastFolded = 0x1e943
)

// matcher evaluates the regular expressions of one JSONPath, and charges them to the current evaluation.
type matcher struct {
	*evaluation
	patterns map[patternKey]pattern
}

type patternKey struct {
	text     string
	anchored bool
}

type pattern struct {
	re           *regexp.Regexp // nil if the pattern is invalid, in which case it matches nothing (RFC 9535)
	instructions int
}

// parser returns a parser whose queries use m.
func (m *matcher) parser() *jsonpath.Parser {
	functions := registry.New()
	for _, name := range []string{"match", "search"} {
		f := functions.Get(name) // Register does not replace standard functions
		standard := *f
		*f = *spec.Extension(name, spec.FuncLogical, standard.Validate, func(args []spec.PathValue) spec.PathValue {
			return spec.Logical(m.matches(args[0], args[1], name == "match"))
		})
	}
	return jsonpath.NewParser(jsonpath.WithRegistry(functions))
}

func stringArgument(arg spec.PathValue) (s string, ok bool) {
	if v := spec.ValueFrom(arg); v != nil {
		s, ok = v.Value().(string)
	}
	return s, ok
}

func (m *matcher) matches(value, expression spec.PathValue, anchored bool) bool {
	subject, isString := stringArgument(value)
	text, isPattern := stringArgument(expression)
	if !isString || !isPattern || m.err != nil {
		return false
	}

	key := patternKey{text, anchored}
	p, known := m.patterns[key]
	if !known {
		p = m.compile(key)
		m.patterns[key] = p
	}
	if p.re == nil {
		return false
	}

	// At worst, every instruction runs for every byte.
	steps := min(int64(p.instructions)*int64(len(subject))/16, maxSteps+1)
	return m.spend(int(steps)) && p.re.MatchString(subject)
}

func (m *matcher) compile(key patternKey) pattern {
	text := key.text
	if len(text) > maxPatternBytes {
		m.err = limitError(fmt.Sprintf("uses a regular expression that is too long: it can have at most %d KiB",
			maxPatternBytes>>10))
		return pattern{}
	}

	steps := (10 + len(text)) * instructionSteps
	if strings.Contains(strings.ReplaceAll(text, "(?:", ""), "(?") { // may ignore case
		steps += (strings.Count(text, "-") + strings.Count(strings.ToLower(text), `\p`)) * (lastFolded / 4)
	}
	if !m.spend(steps) {
		return pattern{}
	}

	if key.anchored {
		text = `\A` + text + `\z`
	}
	tree, err := syntax.Parse(text, syntax.Perl|syntax.DotNL)
	if err != nil {
		return pattern{}
	}
	instructions, classSteps := prepare(tree)
	if !m.spend(instructions*instructionSteps + classSteps) {
		return pattern{}
	}
	re, _ := regexp.Compile(tree.String())
	return pattern{re, instructions}
}

// prepare makes dots exclude line breaks, as RFC 9485 requires. It returns the approximate size of the compiled
// expression, and the cost of its character classes.
func prepare(re *syntax.Regexp) (instructions, classSteps int) {
	if re.Op == syntax.OpAnyChar {
		*re = syntax.Regexp{Op: syntax.OpCharClass, Rune: []rune{0, '\n' - 1, '\n' + 1, '\r' - 1, '\r' + 1, '\U0010ffff'}}
	}

	instructions = 1
	switch re.Op {
	case syntax.OpLiteral:
		instructions = len(re.Rune)
	case syntax.OpCharClass:
		for i := 0; i < len(re.Rune); i += 2 {
			classSteps += 10 + int(max(0, min(re.Rune[i+1], lastFolded)-re.Rune[i]))/4
		}
	}

	for _, sub := range re.Sub {
		n, steps := prepare(sub)
		instructions = instructions + n
		classSteps = min(classSteps+steps, maxSteps+1)
	}
	if re.Op == syntax.OpRepeat {
		instructions *= max(1, re.Min, re.Max)
	}
	return instructions, classSteps
}
