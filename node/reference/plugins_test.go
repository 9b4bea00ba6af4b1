package reference

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/config/toast"
)

// describe looks up a plugin's description.
func describe(name string) (toast.Description, bool) {
	all := toast.Descriptions()
	i := slices.IndexFunc(all, func(d toast.Description) bool { return d.Name == name })
	if i < 0 {
		return toast.Description{}, false
	}
	return all[i], true
}

// pluginOrder generates the table of pipeline steps.
func pluginOrder(t *testing.T, _ []string) string {
	var rows [][]string
	seen := map[string]bool{}
	for i, names := range plugin.Order() {
		var links, levels []string
		again := false
		for _, name := range names {
			again = seen[name]
			seen[name] = true
			links = append(links, fmt.Sprintf("[%s](#%s)", name, strings.ToLower(name)))
			d, _ := describe(name)
			if d.API {
				levels = append(levels, "API")
			}
			if d.Endpoint {
				levels = append(levels, "route")
			}
		}
		step := strings.Join(links, ", ")
		if again {
			step += " (limits checked after authentication)"
		}
		rows = append(rows, []string{strconv.Itoa(i + 1), step, strings.Join(levels, ", ")})
	}
	for _, d := range toast.Descriptions() {
		// Cost is part of the quota step, and ERRORS applies to all steps.
		if !seen[d.Name] && d.Name != config.PluginUsageCost && d.Name != config.PluginErrors {
			t.Errorf("%s is not in the plugin order", d.Name)
		}
	}
	return table([]string{"Step", "Plugin", "Can be set on"}, rows)
}

// pluginFields generates a plugin's summary and field table.
func pluginFields(t *testing.T, names []string) string {
	d, ok := describe(strings.Join(names, " "))
	if !ok {
		t.Errorf("there is no plugin %v", names)
		return ""
	}
	if d.As != "" {
		return fmt.Sprintf("%s It has the same fields as [%s](#%s).\n", d.Help, d.As, strings.ToLower(d.As))
	}
	text := d.Help + "\n\n" + fieldTable(t, d.Name, d.Fields)
	for _, f := range d.Fields {
		if isLong(f) {
			text += "\nEach item of `" + f.Name + "` has these fields:\n\n" + fieldTable(t, d.Name+"."+f.Name, f.Fields)
		}
	}
	return text
}

// productFields generates the table of product fields.
func productFields(t *testing.T, _ []string) string {
	return fieldTable(t, productFile, toast.ProductFields)
}

// isLong reports whether a list's objects get a separate table.
func isLong(f toast.Field) bool { return f.Kind == toast.List && len(f.Fields) > 3 }

// fieldTable formats the fields of owner, which is a plugin, a list inside one, or productFile.
func fieldTable(t *testing.T, owner string, fields []toast.Field) string {
	return table([]string{"Field", "Value", "Default", "Description", "In tollgate.yaml"}, fieldRows(t, owner, fields, ""))
}

// fieldRows returns a row for each field, including nested ones.
func fieldRows(t *testing.T, owner string, fields []toast.Field, in string) [][]string {
	var rows [][]string
	for _, f := range fields {
		byDefault := f.Default
		switch {
		case f.Required && f.Default != "":
			byDefault = "required unless you set `" + f.Default + "`"
		case f.Required:
			byDefault = "required"
		case f.Kind == toast.Word && f.Default != "":
			byDefault = "`" + f.Default + "`"
		}
		path := in + f.Name
		rows = append(rows, []string{"`" + path + "`", valueOf(f), thousands(byDefault), sentence(f.Help), equivalentCell(t, owner, path)})
		if f.Kind == toast.List {
			path += "[]"
		}
		if !isLong(f) {
			rows = append(rows, fieldRows(t, owner, f.Fields, path+".")...)
		}
	}
	return rows
}

// valueOf describes a field's allowed values.
func valueOf(f toast.Field) string {
	bounds := thousands(fmt.Sprintf("%d to %d", f.Low, f.High))
	switch {
	case f.Kind == toast.Number:
		return bounds
	case f.Kind == toast.Fraction:
		return bounds + ", decimals allowed"
	case f.Kind == toast.Word:
		return "`" + strings.Join(f.Words, "`, `") + "`"
	case f.Kind == toast.List && f.High > 0:
		return "list of " + strings.Replace(bounds, "0 to", "up to", 1)
	case f.Kind == toast.Map:
		return "object"
	}
	return string(f.Kind)
}

var longNumber = regexp.MustCompile(`\d{4,}`)

// thousands adds thousands separators.
func thousands(s string) string {
	return longNumber.ReplaceAllStringFunc(s, func(digits string) string {
		for i := len(digits) - 3; i > 0; i -= 3 {
			digits = digits[:i] + "," + digits[i:]
		}
		return digits
	})
}

var jsonBlock = regexp.MustCompile("(?s)```json\n(.*?)```")

// TestExamples checks that docs/reference/toast.md has an example of each plugin, and that all examples in the docs
// import without warnings.
func TestExamples(t *testing.T) {
	pages := manual(t)
	missing := map[string]bool{}
	for _, d := range toast.Descriptions() {
		missing[d.Name] = true
	}
	for _, page := range pages {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range jsonBlock.FindAllStringSubmatch(string(text), -1) {
			if strings.HasPrefix(m[1], "[") && json.Valid([]byte(m[1])) {
				continue // not a plugin example
			}
			var example map[string]json.RawMessage
			if err := json.Unmarshal([]byte(m[1]), &example); err != nil {
				t.Errorf("%s: %v\n%s", page, err, m[1])
				continue
			}
			for name, object := range example {
				d, ok := describe(name)
				if !ok {
					continue // not a plugin example
				}
				document := documentWith(t, d, object)
				if doc, err := formats.Parse(document, reader.Options{New: true, Advise: true}); err != nil || len(doc.Warnings) > 0 {
					t.Errorf("%s: the example of %s: %v, %v\n%s", page, name, err, doc, document)
				}
				if filepath.Base(page) == "toast.md" {
					delete(missing, name)
				}
			}
		}
	}
	for name := range missing {
		t.Errorf("docs/reference/toast.md has no example of %s", name)
	}
}

// documentWith returns a spec that contains the plugin and its prerequisites.
func documentWith(t *testing.T, d toast.Description, object json.RawMessage) []byte {
	t.Helper()
	domain, endpoint := map[string]any{config.PluginHTTPProxy: json.RawMessage(`{"url":"http://10.0.0.5"}`)}, map[string]any{}
	if strings.Contains(string(object), `"claim:`) {
		domain[config.PluginJWT] = json.RawMessage(`{"secretKey":"k"}`)
	}
	if strings.Contains(string(object), `"consumer"`) {
		domain[config.PluginAPIKey] = json.RawMessage(`{}`)
	}
	if d.API {
		domain[d.Name] = object
	} else {
		endpoint[d.Name] = object
	}
	document, err := json.Marshal(map[string]any{
		"swagger": "2.0", "info": map[string]any{"title": "x", "version": "1"}, "basePath": "/x",
		"paths":          map[string]any{"/x": map[string]any{"get": map[string]any{source.Extension: map[string]any{"plugins": endpoint}}}},
		source.Extension: map[string]any{"plugins": domain},
	})
	if err != nil {
		t.Fatal(err)
	}
	return document
}
