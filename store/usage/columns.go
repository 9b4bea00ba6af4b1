package usage

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// Columns selects the attributes of consumers that Sum reports beside their usage.
type Columns struct {
	Plan bool
	// Labels names some labels, and AllLabels adds all others.
	Labels    []string
	AllLabels bool
}

// ParseColumns parses a comma-separated list of columns from user input.
func ParseColumns(text string) (c Columns, _ error) {
	if text == "" {
		return c, nil
	}

	for column := range strings.SplitSeq(text, ",") {
		column = strings.ToLower(strings.TrimSpace(column))
		name, isLabel := strings.CutPrefix(column, groupLabel)
		switch {
		case column == string(GroupPlan):
			c.Plan = true
		case column == "labels":
			c.AllLabels = true
		case !isLabel || config.LabelFault(name) != "":
			return Columns{}, fmt.Errorf("unknown column %q: use plan, labels or label:NAME", column)
		case !slices.Contains(c.Labels, name):
			c.Labels = append(c.Labels, name)
		}
	}
	return c, nil
}

// IsZero reports whether no column is selected.
func (c Columns) IsZero() bool { return !c.Plan && !c.AllLabels && len(c.Labels) == 0 }

// Names lists the columns of some sums, as "plan" and "label:NAME". The labels that were named come first.
func (c Columns) Names(sums []Sum) (names []string) {
	if c.Plan {
		names = append(names, string(GroupPlan))
	}

	var others []string
	for i := range sums {
		if sums[i].Columns == nil {
			continue
		}
		for _, l := range sums[i].Columns.Labels {
			if at, known := slices.BinarySearch(others, l.Name); !known && !slices.Contains(c.Labels, l.Name) {
				others = slices.Insert(others, at, l.Name)
			}
		}
	}

	for _, name := range slices.Concat(c.Labels, others) {
		names = append(names, groupLabel+name)
	}
	return names
}

// Attributes holds a consumer's values for the selected Columns.
type Attributes struct {
	Plan   string
	Labels []catalog.Label
}

// valuesOf returns a consumer's values, or nil if there is no consumer or no column.
func (c Columns) valuesOf(consumer *catalog.Consumer) *Attributes {
	if consumer == nil || c.IsZero() {
		return nil
	}

	a := &Attributes{}
	if c.Plan {
		a.Plan = consumer.Plan
	}
	for _, l := range consumer.Labels {
		if c.AllLabels || slices.Contains(c.Labels, l.Name) {
			a.Labels = append(a.Labels, l)
		}
	}
	return a
}

// id returns a string that is equal for equal attributes.
func (a *Attributes) id() string {
	if a == nil {
		return ""
	}
	if len(a.Labels) == 0 { // the same result, but faster for a statement's many rows
		return strconv.Quote(a.Plan) + "[]"
	}
	return fmt.Sprintf("%q%q", a.Plan, a.Labels)
}

// groups returns the groupings that correspond to the columns of two versions of a consumer.
func (c Columns) groups(a, b *catalog.Consumer) (list []Group) {
	for _, name := range c.Names([]Sum{{Columns: c.valuesOf(a)}, {Columns: c.valuesOf(b)}}) {
		list = append(list, Group(name))
	}
	return list
}

// row identifies one Sum. A consumer has several if its usage is split by API key, or if a column changed between two
// windows.
type row struct{ key, prefix, counter, columns string }
