package source

import (
	"fmt"
	"math/big"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// OpenAPI recommends YAML 1.2 with the scalars that JSON has (its "core schema"). The
// library resolves scalars as YAML 1.1 does, where 0100 is 64, so plain ones are
// resolved here.

var (
	// jsonNumber is RFC 8259's number.
	jsonNumber = regexp.MustCompile(`^-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][+-]?[0-9]+)?$`)
	// yamlNumber and yamlBased are the numbers of the core schema.
	yamlNumber = regexp.MustCompile(`^([-+]?)(\.[0-9]+|[0-9]+(?:\.[0-9]*)?)([eE][-+]?[0-9]+)?$`)
	yamlBased  = regexp.MustCompile(`^0(o[0-7]+|x[0-9a-fA-F]+)$`)
	// yamlCode is a postcode, a phone number or an account more often than a number:
	// without its zeros or its plus it is another one.
	yamlCode = regexp.MustCompile(`^(\+[0-9]+|[-+]?0[0-9].*)$`)
)

// maxBased bounds the digits of a hexadecimal or octal number: longer ones are texts.
const maxBased = 64

// scalarJSON is a scalar as JSON has it. own tells that it stands in the gateway's own
// extension, whose fields know of numbers alone. Elsewhere the document is its author's:
// a date is a text, and so is a number that would lose digits in JSON.
func scalarJSON(n *yaml.Node, own bool) string {
	const quoted = yaml.DoubleQuotedStyle | yaml.SingleQuotedStyle | yaml.LiteralStyle | yaml.FoldedStyle
	tag := ""
	if n.Style&yaml.TaggedStyle != 0 {
		tag = n.ShortTag()
	} else if n.Style&quoted != 0 {
		tag = "!!str"
	}
	switch tag {
	case "", "!!null", "!!bool", "!!int", "!!float":
	default:
		return Quote(n.Value)
	}
	switch n.Value {
	case "", "~", "null", "Null", "NULL":
		return "null"
	case "true", "True", "TRUE":
		return "true"
	case "false", "False", "FALSE":
		return "false"
	}
	if jsonNumber.MatchString(n.Value) {
		return n.Value
	}
	if own || tag != "" || !yamlCode.MatchString(n.Value) {
		if number, ok := plainNumber(n.Value); ok {
			return number
		}
	}
	// Digits with underscores are a text in YAML 1.2. The fields of plugins take them
	// for numbers all the same.
	if own && strings.Contains(n.Value, "_") && (n.ShortTag() == "!!int" || n.ShortTag() == "!!float") {
		if number, ok := plainNumber(strings.ReplaceAll(n.Value, "_", "")); ok {
			return number
		}
	}
	return Quote(n.Value)
}

// plainNumber is a number of the core schema as JSON spells it.
func plainNumber(text string) (json string, ok bool) {
	if yamlBased.MatchString(text) && len(text) <= maxBased {
		n, ok := new(big.Int).SetString(text, 0)
		return fmt.Sprint(n), ok
	}
	parts := yamlNumber.FindStringSubmatch(text)
	if parts == nil {
		return "", false
	}
	whole, fraction, _ := strings.Cut(parts[2], ".")
	if whole = strings.TrimLeft(whole, "0"); whole == "" {
		whole = "0"
	}
	if fraction != "" {
		fraction = "." + fraction
	}
	return strings.TrimPrefix(parts[1], "+") + whole + fraction + parts[3], true
}
