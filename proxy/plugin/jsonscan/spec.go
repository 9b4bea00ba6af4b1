// Package jsonscan extracts numbers from streaming JSON bodies and server-sent events, with a few hundred bytes of
// buffer regardless of the body's size. It also asks OpenAI backends for a stream's usage, and hides the resulting event.
package jsonscan

import (
	"strconv"

	"github.com/tollgate/tollgate/store/config/jsonpointer"
)

// Limits on a Spec.
const (
	MaxNumbers = 16
	MaxSteps   = 10
	MaxText    = 128
)

// Spec describes the values to extract from a body. It is immutable.
type Spec struct {
	root node
	// largest is true if the largest integer found at a pointer is used, rather than the last one.
	largest bool
}

// everyItem is the wildcard segment in a JSON Pointer. It selects all items of a list, and the numbers found in
// them are summed.
const everyItem = "*"

// node is one step in the tree of JSON Pointers.
type node struct {
	step string
	// number is 1 plus the index of the number that this node supplies, or 0 if it supplies none.
	number int
	// sum is like number, but is used if the pointer contains everyItem, which means that the values are added
	// up.
	sum      int
	text     bool
	children []*node
	// every is the child for the everyItem wildcard, and toText is the child that leads to the wanted string.
	// Either may be nil.
	every, toText *node
}

// NewSpec returns a Spec for the given JSON Pointers. Each number has a list of pointers, and the last value
// found at any of them is used. No pointer may appear twice. The text argument is an optional pointer to a
// string to extract.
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
		for i, pointers := range numbers {
			for _, p := range pointers {
				s.root.addNumber(jsonpointer.Steps(p), i+1, false)
			}
		}
	}
	return s
}

// NewRequestSpec is like NewSpec, but for a body that the client controls. If a field is repeated, the largest
// integer is used, because backends differ in which occurrence they read.
func NewRequestSpec(numbers [][]string, text string) *Spec {
	s := NewSpec(numbers, text)
	s.largest = true
	return s
}

// addNumber adds the remaining steps of a number's pointer.
func (n *node) addNumber(steps []string, number int, summed bool) {
	switch {
	case len(steps) == 0 && summed:
		n.sum = number
	case len(steps) == 0:
		n.number = number
	case steps[0] == everyItem:
		n.every = n.add(everyItem)
		for _, c := range n.children {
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
		n.children = append(n.children, child)
	}
	return child
}

// wantsNumber reports whether a pointer to a number ends at n, which may be nil.
func (n *node) wantsNumber() bool { return n != nil && (n.number > 0 || n.sum > 0) }

// child returns the node for a step, or nil.
func (n *node) child(step []byte) *node {
	for _, c := range n.children {
		if c.step == string(step) {
			return c
		}
	}
	return nil
}

// item returns the node for a list index, or nil.
func (n *node) item(i int) *node {
	var buf [20]byte
	if c := n.child(strconv.AppendInt(buf[:0], int64(i), 10)); c != nil || n.every == nil {
		return c
	}
	return n.every
}
