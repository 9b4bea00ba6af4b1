package catalog

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/wire"
)

// Label says something about a consumer, such as organisation=acme-inc.
type Label struct{ Name, Value string }

// Label is the value of a label; empty if the consumer does not have it.
func (c *Consumer) Label(name string) string {
	for i := range c.Labels {
		if c.Labels[i].Name == name {
			return c.Labels[i].Value
		}
	}
	return ""
}

// checkLabels checks labels that rise. removes: one without a value takes a label away.
func checkLabels(list []Label, removes bool) error {
	if len(list) > config.MaxLabels {
		return fmt.Errorf("%d labels, at most %d are allowed", len(list), config.MaxLabels)
	}
	for i, l := range list {
		fault := config.LabelFault(l.Name)
		if fault == "" && !(removes && l.Value == "") {
			fault = config.LabelValueFault(l.Value)
		}
		if fault != "" {
			return errors.New(fault)
		}
		if i > 0 && l.Name <= list[i-1].Name {
			return errors.New("labels are not in the order of their names")
		}
	}
	return nil
}

// SortLabels brings labels into the order that a ConsumerCommand needs.
func SortLabels(list []Label) {
	slices.SortFunc(list, func(a, b Label) int { return strings.Compare(a.Name, b.Name) })
}

// changedLabels are labels with others added. One without a value takes a label away.
func changedLabels(old, changes []Label) (list []Label) {
	if len(changes) == 0 {
		return old
	}
	list = slices.Clone(old)
	for _, l := range changes {
		i, has := slices.BinarySearchFunc(list, l.Name, func(l Label, name string) int { return strings.Compare(l.Name, name) })
		switch {
		case has && l.Value == "":
			list = slices.Delete(list, i, i+1)
		case has:
			list[i] = l
		case l.Value != "":
			list = slices.Insert(list, i, l)
		}
	}
	return list
}

func appendLabels(b []byte, list []Label) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for _, l := range list {
		b = wire.AppendString(wire.AppendString(b, l.Name), l.Value)
	}
	return b
}

func (d *decoder) labels() []Label {
	return wire.List(d.Reader, "labels", config.MaxLabels, func() Label {
		return Label{d.common("label", 1, config.MaxLabelNameBytes), d.String("label's value", 0, config.MaxLabelValueBytes)}
	})
}
