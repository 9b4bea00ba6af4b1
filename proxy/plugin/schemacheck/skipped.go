package schemacheck

import (
	"errors"
	"net/url"
	"regexp"
	"regexp/syntax"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
)

// This file skips patterns that Go cannot match in a time in proportion to a text, such as those
// with a look-ahead. They are right in a document, so they do not keep it out.

// everything is the pattern that stands for those that are skipped.
var everything = regexp.MustCompile("")

// isSkipped tells whether a pattern can be right although Go cannot read it.
func isSkipped(err error) bool {
	var wrong *syntax.Error
	if !errors.As(err, &wrong) {
		return false
	}
	return wrong.Code == syntax.ErrInvalidPerlOp || wrong.Code == syntax.ErrInvalidEscape ||
		wrong.Code == syntax.ErrInvalidCharRange && strings.HasPrefix(strings.ToLower(wrong.Expr), `\p`)
}

// skip notes a keyword whose pattern is skipped. location is that of its schema.
func (c *compiler) skip(location, keyword, expression string) {
	_, fragment, _ := strings.Cut(location, "#")
	if plain, err := url.PathUnescape(fragment); err == nil {
		fragment = plain
	}
	var pointer []string
	for _, step := range strings.Split(fragment, "/")[1:] {
		pointer = append(pointer, strings.NewReplacer("~1", "/", "~0", "~").Replace(step))
	}
	c.skipped = append(c.skipped, catalog.SchemaFault{Pointer: append(pointer, keyword), Skipped: true,
		Message: "the pattern " + expression + " is not checked: it has a look-ahead, or something else that RE2 does not have"})
}

// settle removes what a skipped pattern would turn into a mistake: a pattern that lets everything
// pass must not decide what is forbidden.
func settle(validators []*validator) {
	users := map[*validator][]*validator{} // of each rule
	var open []*validator                  // those that a skipped pattern decides
	next, seen := append([]*validator(nil), validators...), map[*validator]bool{}
	for len(next) > 0 {
		r := next[len(next)-1]
		next = next[:len(next)-1]
		if r == nil || seen[r] {
			continue
		}
		seen[r] = true
		if r.texts != nil && r.texts.pattern != nil && r.texts.pattern.skipped {
			open = append(open, r)
		}
		for _, other := range r.others() {
			if other != nil {
				users[other] = append(users[other], r)
				next = append(next, other)
			}
		}
	}
	unsure := map[*validator]bool{}
	for len(open) > 0 {
		r := open[len(open)-1]
		open = open[:len(open)-1]
		if !unsure[r] {
			unsure[r] = true
			open = append(open, users[r]...)
		}
	}
	for r := range unsure {
		if unsure[r.not] {
			r.not = nil
		}
		if unsure[r.when] {
			r.when, r.then, r.without = nil, nil, nil
		}
		for _, one := range r.one {
			if unsure[one] {
				r.all, r.one = append(r.all, &validator{types: every, any: r.one}), nil
				break
			}
		}
		if r.arrays != nil && unsure[r.contains] {
			r.atMost = -1
		}
	}
}

// others are the rules that a rule refers to.
func (r *validator) others() (list []*validator) {
	for _, some := range [...][]*validator{r.all, r.any, r.one, {r.not, r.when, r.then, r.without}} {
		list = append(list, some...)
	}
	if o := r.objects; o != nil {
		for _, other := range o.dependentValidators {
			list = append(list, other)
		}
		for _, p := range o.properties {
			list = append(list, p.validator)
		}
		for _, p := range o.patterns {
			list = append(list, p.validator)
		}
		list = append(list, o.additional, o.unevaluated, o.names)
	}
	if a := r.arrays; a != nil {
		list = append(append(list, a.prefix...), a.items, a.unevaluatedItems, a.contains)
	}
	return list
}
