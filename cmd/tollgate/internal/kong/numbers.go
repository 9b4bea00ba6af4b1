package kong

import (
	"fmt"
	"slices"
	"strconv"

	"go.yaml.in/yaml/v3"
)

// credentials are fields of consumers whose text matters to the last character.
var credentials = []string{"key", "secret", "username", "custom_id", "group"}

// changedTexts lists credentials that YAML reads as a number with another text, such as 0123 or 0x1F. Other
// programs may read another text, so the key that Kong accepts is unknown.
func changedTexts(n *yaml.Node) (list []string) {
	for i, member := range n.Content {
		if n.Kind == yaml.MappingNode && i%2 == 1 && slices.Contains(credentials, n.Content[i-1].Value) && (member.Tag == "!!int" || member.Tag == "!!float") {
			if whole, err := strconv.ParseInt(member.Value, 10, 64); err != nil || strconv.FormatInt(whole, 10) != member.Value {
				list = append(list, fmt.Sprintf("line %d: %s is a number for YAML, which changes its text: write the value that Kong has in quotation marks", member.Line, n.Content[i-1].Value))
			}
		}
		list = append(list, changedTexts(member)...)
	}
	return list
}
