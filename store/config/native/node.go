package native

import (
	"github.com/tollgate/tollgate/store/config/source"
)

// node is a value that has the shape its Type demands, with shorthands expanded. Its methods accept a nil
// receiver, which stands for a key that is not set.
type node struct {
	// Value locates the node in the document. Its Raw is normalized, so that it can be passed to package reader:
	// text is a JSON string without the $${ escape, and a number is a JSON number.
	source.Value
	// word is set if the value is one of Type.Words, in which case the fields below are not.
	word string
	text string
	// template is the text of a credential in the model's form, in which it can refer to secrets.
	template string
	// number is an Integer, the milliseconds of a Duration, the bytes of a Size, or 1 for true.
	number int64
	// dollars is set if an Integer was written in dollars. Its number is in units all the same.
	dollars bool
	// children holds the items of a List, or the values of a Map or Object in document order.
	children []*node
	// key is the node's key in its parent.
	key string
}

// get returns the value of a key.
func (n *node) get(key string) *node {
	for _, child := range n.all() {
		if child.key == key {
			return child
		}
	}
	return nil
}

func (n *node) all() []*node {
	if n == nil {
		return nil
	}
	return n.children
}

// is reports whether the value is the given keyword.
func (n *node) is(word string) bool { return n != nil && n.word == word }

// str returns the text or keyword.
func (n *node) str() string {
	if n == nil {
		return ""
	}
	return n.text + n.word
}

func (n *node) numberOr(unset int64) int64 {
	if n == nil {
		return unset
	}
	return n.number
}

func (n *node) isTrue() bool { return n != nil && n.number == 1 }

func (n *node) isFalse() bool { return n != nil && n.number == 0 && n.word == "" }

// flag returns a Boolean in the form that the model uses for settings that default to true.
func (n *node) flag() *bool {
	if n == nil {
		return nil
	}
	return new(n.isTrue())
}

// values and fields return the children in the forms that package reader takes.
func (n *node) values() (list []source.Value) {
	for _, child := range n.all() {
		list = append(list, child.Value)
	}
	return list
}

func (n *node) fields() (list []source.Field) {
	for _, child := range n.all() {
		list = append(list, source.Field{Key: child.key, Value: child.Value})
	}
	return list
}
