package kong

import (
	"regexp"
	"regexp/syntax"
	"strings"
)

// pathMatcher matches the beginning of a path, as a Kong route's path does.
type pathMatcher struct {
	// literal is the text with which every match begins.
	literal string
	// regex is nil for a prefix.
	regex *regexp.Regexp
	// unsupported holds the original if the matcher is only a wider approximation of it.
	unsupported string
	// selective is true if a class accepts a reserved character only in its encoded form, as [\w%] accepts %40.
	selective bool
	// patterns holds native patterns that together match at least about the same paths. Nothing relies on their
	// accuracy, because probes decide what each pattern does.
	patterns []pattern
	program  *syntax.Prog
	// segmentGroups lists the groups of regex that replace.uri may insert.
	segmentGroups []int
}

// match returns the length of the matching part of a path that begins with the literal text.
func (p *pathMatcher) match(path string) (length int, ok bool) {
	if p.regex == nil {
		return len(p.literal), true
	}
	at := p.regex.FindStringIndex(path)
	if at == nil {
		return -1, false
	}
	return at[1], at[0] == 0
}

func prefixPath(text string) *pathMatcher {
	literal := normalize(text)
	if at := strings.IndexAny(literal, "%?#"); at >= 0 || strings.ToValidUTF8(literal, "") != literal {
		p := unknownPath(literal[:max(at, 0)])
		p.unsupported = text
		return p
	}
	tree := &syntax.Regexp{Op: syntax.OpLiteral, Rune: []rune(literal)}
	return &pathMatcher{literal: literal, patterns: patternsOf(tree), program: prefixProgram(tree)}
}

// unknownPath returns a matcher for a path of which only the beginning is known.
func unknownPath(beginning string) *pathMatcher {
	p := prefixPath(beginning[:len(plainBeginning.FindString(beginning))])
	p.unsupported = beginning + "…"
	return p
}

var (
	plainBeginning = regexp.MustCompile(`^(/[\w~-][\w.~-]*)*/?`)
	// untranslatable matches what Go would read differently from Kong, or what the probes don't cover.
	untranslatable = regexp.MustCompile(`%[0-9a-fA-F]{2}|\\[bB]|&&|--|\[[^\]\\]*\[[^:]|\(\?[a-zA-Z]*m`)
	parentheses    = regexp.MustCompile(`\([^()]*\)`)
	escapeOrClass  = regexp.MustCompile(`\\.|\[\^?\]?(?:\[:\^?\w+:\]|\\.|[^\]\\])*\]`)
)

// regexPath compiles a regular expression, or the longest part of it that can be translated.
func regexPath(expr string, unicodeClasses bool) *pathMatcher {
	// Kong 2 anchors every alternative, and Kong 3 only the first, so the others can match anywhere.
	outside := escapeOrClass.ReplaceAllString(expr, "x")
	for parentheses.MatchString(outside) {
		outside = parentheses.ReplaceAllString(outside, "x")
	}
	alternatives := strings.Contains(outside, "|")
	if p := compilePath(expr, unicodeClasses); p != nil && !(alternatives && unicodeClasses) {
		return p
	}

	p := prefixPath("")
	for i := min(len(expr), 1024) - 1; i > 0 && !alternatives; i-- {
		// Cutting before a slash or a group keeps every quantifier with its operand.
		if expr[i] == '/' || expr[i] == '(' {
			if part := compilePath(expr[:i], unicodeClasses); part != nil {
				p = part
				break
			}
		}
	}
	p.unsupported = "~" + expr
	return p
}

func compilePath(expr string, unicodeClasses bool) *pathMatcher {
	if untranslatable.MatchString(expr) {
		return nil
	}
	if unicodeClasses {
		expr = widenClasses(expr)
	}

	tree, err := syntax.Parse(expr, syntax.Perl)
	re, tooLarge := regexp.Compile("^(?:" + expr + ")")
	if err != nil || tooLarge != nil {
		return nil
	}

	p := &pathMatcher{
		regex:         re,
		patterns:      patternsOf(tree),
		program:       prefixProgram(tree),
		segmentGroups: segmentGroups(tree),
	}

	wide, err := syntax.Parse(escapeOrClass.ReplaceAllStringFunc(expr, withReserved), syntax.Perl)
	if err == nil && !wide.Equal(tree) {
		// Tollgate can't tell the two forms apart, so these paths get patterns of a lower rank, to be closed.
		for _, q := range patternsOf(wide) {
			p.selective = true
			p.patterns = append(p.patterns, q.demoted())
		}
	}

	if unanchored, err := regexp.Compile(strings.TrimPrefix(expr, "^")); err == nil {
		p.literal, _ = unanchored.LiteralPrefix()
	}
	return p
}

// reserved lists the characters that a client may send either encoded or not, and that Kong doesn't decode.
const reserved = "!$&'()*+,:;=@[]"

// withReserved adds the reserved characters to a class that accepts a percent sign.
func withReserved(class string) string {
	if re, err := regexp.Compile("^" + class + "$"); err != nil || !re.MatchString("%") {
		return class
	}
	return "(?:" + class + "|[" + regexp.QuoteMeta(reserved) + "])"
}

// widenClasses makes \d match the digits of all scripts, and \w any non-ASCII character, much as in Kong 3.
func widenClasses(expr string) string {
	inside := strings.NewReplacer(`\\`, `\\`, `\d`, `\pN`, `\D`, `\PN`, `\w`, `\w[:^ascii:]`, `\W`, `\x00-/:-@\[-^\x60{-\x7F`)
	return escapeOrClass.ReplaceAllStringFunc(expr, func(text string) string {
		wide := inside.Replace(text)
		if text[0] != '[' && wide != text {
			return "[" + wide + "]"
		}
		return wide
	})
}

// prefixProgram compiles an automaton that accepts every path whose beginning matches re.
func prefixProgram(re *syntax.Regexp) *syntax.Prog {
	rest := &syntax.Regexp{Op: syntax.OpStar, Sub: []*syntax.Regexp{{Op: syntax.OpAnyChar}}}
	whole := &syntax.Regexp{Op: syntax.OpConcat, Sub: []*syntax.Regexp{re, rest}}
	program, _ := syntax.Compile(whole.Simplify()) // never fails
	return program
}
