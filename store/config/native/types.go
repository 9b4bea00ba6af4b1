package native

import (
	"fmt"
	"strings"
	"time"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quantity"
)

// Kind is the basic shape of a value.
type Kind uint8

// The kinds of values.
const (
	// Text is any scalar, taken as it is spelled.
	Text Kind = iota
	Integer
	// Decimal is a number with up to config.DecimalDigits decimal places.
	Decimal
	Boolean
	// Duration is an integer with a unit of time, and Size is one with a unit of bytes.
	Duration
	Size
	// Word is one of Type.Words and nothing else.
	Word
	// List is a list of Type.Elem, or a single one in its place.
	List
	// Map has arbitrary keys, and values of Type.Elem.
	Map
	// Object has Type.Fields, or takes one of the forms in Type.Short.
	Object
	// Data is text, a map or a list whose content the format doesn't define, such as a response body.
	Data
	// Spec is an OpenAPI document.
	Spec
)

// Type describes the values that a key accepts. The reader, its messages, the JSON Schema and the reference in
// the docs are all derived from it.
type Type struct {
	Kind Kind
	// Name identifies an Object in the schema and the docs.
	Name string
	// Want describes the accepted values in messages. If it is empty, Describe derives it.
	Want string
	// Words lists keywords, such as "none", that are accepted in addition to the values of Kind.
	Words []string
	// Min and Max bound a number, the bytes of a Size, the milliseconds of a Duration, or the entries of a List
	// or Map. A Max of 0 means that a List or Map is bounded only by the size of the document.
	Min, Max int64
	// WholeSeconds restricts a Duration.
	WholeSeconds bool
	// Dollars lets an Integer be written in dollars, as in $0.50, and lets a Decimal have a dollar sign.
	Dollars bool
	// Pattern is a regular expression for the schema. Every valid Text, or every valid key of a Map, matches it.
	Pattern string
	// Secret marks Text that exports and messages must not show.
	Secret bool
	// Credential allows ${secret:NAME} in all Text within the value. Clients must never see such a value, and
	// config.API.WithSecrets must resolve it.
	Credential bool
	// Blank allows the keys of a Map to have no value.
	Blank bool

	Elem   *Type
	Fields []Field
	// Short lists an Object's shorthands, and expand converts one to the fields that it stands for. It returns
	// nil if the value is not a shorthand. Without expand, the only shorthand stands for no field, and is bound
	// to its own type. The same goes for the shorthand of a Map.
	Short  []*Type
	expand func(source.Value) []source.Field
}

// Field is a key of an Object.
type Field struct {
	Name     string
	Type     *Type
	Required bool
	// Unless names a key that can take the place of this Required one.
	Unless string
	// Default and Help are Markdown for the docs, with links relative to the docs directory.
	Default, Help string
	// Level is the feature level that introduced the key, if that is later than the format's own.
	Level uint32
}

// field returns the Field with the given name, or nil.
func (t *Type) field(name string) *Field {
	for i := range t.Fields {
		if t.Fields[i].Name == name {
			return &t.Fields[i]
		}
	}
	return nil
}

// or returns a copy of t that also accepts the given keywords.
func (t Type) or(words ...string) *Type {
	t.Words = words
	return &t
}

// Describe returns the accepted values in words that can follow "must be".
func (t *Type) Describe() string {
	var forms []string
	if form := t.describeKind(); form != "" {
		forms = append(forms, form)
	}
	forms = append(forms, t.Words...)

	if last := len(forms) - 1; last > 0 {
		if t.Kind != Word {
			return forms[0] + ", or " + strings.Join(forms[1:], " or ")
		}
		return strings.Join(forms[:last], ", ") + " or " + forms[last]
	}
	return forms[0]
}

func (t *Type) describeKind() string {
	if t.Want != "" {
		return t.Want
	}

	switch t.Kind {
	case Text:
		return "a string"
	case Integer:
		if t.Dollars {
			return fmt.Sprintf("an integer from %s to %s, or dollars such as $0.50, up to $%s",
				FormatInteger(t.Min), FormatInteger(t.Max), FormatInteger(t.Max/config.UnitsPerDollar))
		}
		return fmt.Sprintf("an integer from %s to %s", FormatInteger(t.Min), FormatInteger(t.Max))
	case Decimal:
		return fmt.Sprintf("a number from %s to %s", FormatInteger(t.Min), FormatInteger(t.Max))
	case Boolean:
		return "true or false"
	case Duration:
		return fmt.Sprintf("a duration from %s to %s", FormatDuration(t.Min), FormatDuration(t.Max))
	case Size:
		return fmt.Sprintf("a size from %s to %s", FormatSize(t.Min), FormatSize(t.Max))
	case List:
		return t.Elem.Describe() + ", or a list of them"
	case Map, Object:
		return "a map"
	}
	return ""
}

// unit is a suffix of a Duration or Size, and its value in milliseconds or bytes.
type unit struct {
	suffix string
	value  int64
}

// Units are listed from largest to smallest.
var (
	timeUnits = []unit{{"d", 24 * hour}, {"h", hour}, {"m", 60 * second}, {"s", second}, {"ms", 1}}
	sizeUnits = []unit{{"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}, {"B", 1}}
)

const (
	second = int64(time.Second / time.Millisecond)
	hour   = 3600 * second
)

// FormatDuration spells a number of milliseconds in the largest unit that fits. A single day is written as 24h,
// which is harder to mistake for a calendar day.
func FormatDuration(millis int64) string {
	switch {
	case millis == 0:
		return "0s"
	case millis%second != 0:
		return fmt.Sprint(millis, "ms")
	}
	return quantity.Duration(millis / second)
}

// FormatSize spells a number of bytes in the largest unit that fits.
func FormatSize(bytes int64) string { return withUnit(bytes, sizeUnits) }

func withUnit(n int64, units []unit) string {
	for n%units[0].value != 0 {
		units = units[1:]
	}
	return fmt.Sprint(n/units[0].value, units[0].suffix)
}

// FormatInteger spells a number, grouping the digits if there are more than four.
func FormatInteger(n int64) string {
	if n < 0 {
		return "-" + FormatInteger(-n)
	}
	return quantity.WithUnderscores(uint64(n))
}
