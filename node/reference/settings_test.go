package reference

import (
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node"
)

// flagName matches a flag in help text.
var flagName = regexp.MustCompile(`--[a-z][a-z-]*[a-z]`)

// shortened abbreviates durations and bounds.
var shortened = strings.NewReplacer("h0m0s", "h", "m0s", "m", "more than 0 and at most", "up to")

// settings generates the table for the named settings.
func settings(t *testing.T, names []string) string {
	var rows [][]string
	for _, name := range names {
		s, ok := node.SettingNamed(name)
		if !ok {
			t.Errorf("there is no setting %s", name)
			continue
		}
		flag := "--" + s.Name
		if kind := string(s.Kind); kind == strings.ToUpper(kind) { // other kinds are evident from the later columns
			flag += " " + kind
		}
		byDefault := ""
		if s.Default != nil && s.Default != false {
			byDefault = fmt.Sprint(s.Default)
		}
		meaning := flagName.ReplaceAllString(sentence(s.Help), "`$0`")
		if s.Note != "" {
			meaning += " " + s.Note
		}
		rows = append(rows, []string{"`" + flag + "`", shortened.Replace(byDefault), shortened.Replace(s.Bounds()), meaning})
	}
	return table([]string{"Setting", "Default", "Allowed values", "Description"}, rows)
}

// TestSettingGroups checks that the help and docs/reference/settings.md use the same groups.
func TestSettingGroups(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/settings.md")
	if err != nil {
		t.Fatal(err)
	}
	var groups []node.SettingGroup
	for _, section := range strings.Split(string(page), "\n## ")[1:] {
		title, text, _ := strings.Cut(section, "\n")
		if m := place.FindStringSubmatch(text); m != nil && m[1] == "settings" {
			groups = append(groups, node.SettingGroup{Title: title, Names: strings.Fields(m[2])})
		}
	}
	if !reflect.DeepEqual(groups, node.SettingGroups) {
		t.Errorf("the page has the groups\n%v\nand the program\n%v", groups, node.SettingGroups)
	}
}

// TestSettings checks that docs/reference/settings.md lists each setting once.
func TestSettings(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/settings.md")
	if err != nil {
		t.Fatal(err)
	}
	var named []string
	for _, m := range place.FindAllStringSubmatch(string(page), -1) {
		if m[1] == "settings" {
			named = append(named, strings.Fields(m[2])...)
		}
	}
	all := node.SettingNames()
	slices.Sort(named)
	slices.Sort(all)
	if !slices.Equal(named, all) {
		t.Errorf("docs/reference/settings.md has\n%s\nand the settings are\n%s", named, all)
	}
}
