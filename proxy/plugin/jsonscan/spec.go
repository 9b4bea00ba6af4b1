// Package jsonscan finds numbers in JSON bodies, and in server-sent events with JSON, while they
// pass in pieces. It holds a few hundred bytes of a body of any length.
package jsonscan

import (
	"strconv"

	"github.com/tollgate/tollgate/store/config/jsonpointer"
)

// Bounds of a Spec.
const (
	MaxNumbers = 16
	MaxSteps   = 10
	MaxText    = 128
)

// Spec is what is looked for in a body. It is read-only.
type Spec struct {
	root node
	// largest is true if the largest integer at a pointer counts, rather than the last one.
	largest bool
}

// everyItem is the step of a pointer that selects all items of a list. The numbers found there are summed.
const everyItem = "*"

// node is a place in a body that a pointer leads to or through.
type node struct {
	step string
	// number is the index of the number that stands here, behind 1; 0: none is looked for.
	number int
	// sum is the same for a number that is added to a sum, because its pointer contains everyItem.
	sum  int
	text bool
	next []*node
	// every is the child for everyItem, and toText the child on the way to the text. Either may be nil.
	every, toText *node
}

// NewSpec looks for numbers: of each, the last one found at any of its pointers counts. text is
// the pointer to a text; empty: none is looked for. A pointer stands there once for numbers.
func NewSpec(numbers [][]string, text string) *Spec {
	s := &Spec{}
	if text != "" {
		n := &s.root
		for _, step := range jsonpointer.Steps(text) {
			n.toText = n.add(step)
			n = n.toText
		}
		n.text = true
	}
	for range 2 { // the second pass extends everyItem to the indexes that later pointers have named
		for i, at := range numbers {
			for _, p := range at {
				s.root.addNumber(jsonpointer.Steps(p), i+1, false)
			}
		}
	}
	return s
}

// NewRequestSpec is NewSpec for a body that the client controls. If a field is repeated, the largest integer
// counts, because backends differ in which one they use.
func NewRequestSpec(numbers [][]string, text string) *Spec {
	s := NewSpec(numbers, text)
	s.largest = true
	return s
}

// addNumber adds the rest of a pointer to a number.
func (n *node) addNumber(steps []string, number int, summed bool) {
	switch {
	case len(steps) == 0 && summed:
		n.sum = number
	case len(steps) == 0:
		n.number = number
	case steps[0] == everyItem:
		n.every = n.add(everyItem)
		for _, c := range n.next {
			if _, err := strconv.Atoi(c.step); err == nil || c == n.every {
				c.addNumber(steps[1:], number, true)
			}
		}
	default:
		n.add(steps[0]).addNumber(steps[1:], number, summed)
	}
}

// add returns the child for a step, and creates it if necessary.
func (n *node) add(step string) *node {
	child := n.child([]byte(step))
	if child == nil {
		child = &node{step: step}
		n.next = append(n.next, child)
	}
	return child
}

// wantsNumber reports whether a pointer to a number ends at n, which may be nil.
func (n *node) wantsNumber() bool { return n != nil && (n.number > 0 || n.sum > 0) }

// child is the node behind a step, nil if no pointer leads there.
func (n *node) child(step []byte) *node {
	for _, c := range n.next {
		if c.step == string(step) {
			return c
		}
	}
	return nil
}

// item is child for an index.
func (n *node) item(i int) *node {
	var room [20]byte
	if c := n.child(strconv.AppendInt(room[:0], int64(i), 10)); c != nil || n.every == nil {
		return c
	}
	return n.every
}
