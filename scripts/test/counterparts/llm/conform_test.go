package llm

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
)

// conform checks JSON against an SDK's type. The SDKs themselves accept nearly anything, so they wouldn't notice if
// the stand-in provider and the gateway agreed on a misspelled field.
func conform[T any](t *testing.T, text string) {
	t.Helper()
	for _, problem := range mismatches(reflect.TypeFor[T](), json.RawMessage(text), reflect.TypeFor[T]().Name()) {
		t.Errorf("%s in %.300s", problem, text)
	}
}

// mismatches lists the fields that a type doesn't have, the required ones that are missing, and values of the wrong type.
func mismatches(typ reflect.Type, value json.RawMessage, path string) (problems []string) {
	for typ.Kind() == reflect.Pointer {
		typ = typ.Elem()
	}
	var fields map[string]json.RawMessage
	var items []json.RawMessage
	switch {
	case string(value) == "null":
	case typ.Kind() == reflect.Struct && json.Unmarshal(value, &fields) == nil:
		for field := range typ.Fields() {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if v, present := fields[name]; present {
				problems = append(problems, mismatches(field.Type, v, path+"."+name)...)
			} else if strings.Contains(field.Tag.Get("api"), "required") {
				problems = append(problems, path+"."+name+" is missing")
			}
			delete(fields, name)
		}
		for name := range fields {
			problems = append(problems, path+"."+name+" is unknown")
		}
	case typ.Kind() == reflect.Slice && json.Unmarshal(value, &items) == nil:
		for _, item := range items {
			problems = append(problems, mismatches(typ.Elem(), item, path)...)
		}
	default:
		if err := json.Unmarshal(value, reflect.New(typ).Interface()); err != nil {
			problems = append(problems, fmt.Sprintf("%s: %v", path, err))
		}
	}
	return problems
}

func TestConformNoticesMistakes(t *testing.T) {
	type counts struct {
		Input  int `json:"input" api:"required"`
		Output int `json:"output"`
	}
	got := mismatches(reflect.TypeFor[[]*counts](), json.RawMessage(`[{"inputs":1,"output":"2"}]`), "")
	if len(got) != 3 {
		t.Errorf("want a missing, a mistyped and an unknown field, got %q", got)
	}
}
