package llm

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

// Unpriced is the error for a request feature whose cost the gateway can't compute.
type Unpriced struct {
	// Field is the feature's location as the request spells it, followed by its value in parentheses if that matters.
	Field string
	// Allow is the entry of llm.allow that admits the feature.
	Allow string
}

func (e *Unpriced) Error() string {
	return fmt.Sprintf("the gateway can't price %s; remove it, or ask the operator to add %s to llm.allow",
		e.Field, e.Allow)
}

// synonyms maps the providers' names for a feature to the one entry of llm.allow that admits it everywhere.
var synonyms = map[string]string{
	"web_search_options":      "web_search",
	"search_parameters":       "web_search",
	"openrouter:web_search":   "web_search",
	"google_search":           "web_search",
	"google_search_retrieval": "web_search",
	"enterprise_web_search":   "web_search",
	"tool_search_tool_regex":  "tool_search",
	"tool_search_tool_bm25":   "tool_search",
	"mcp":                     "mcp_servers",
	"mcp_toolset":             "mcp_servers",
	"models":                  "fallbacks",
	"route":                   "fallbacks",
	"input_audio":             "audio",
	"audio_url":               "audio",
	"speech_config":           "audio",
	"video_url":               "video",
	"input_video":             "video",
	"image":                   "image_generation",
	"image_config":            "image_generation",
	"file_ids":                "file_id",
	"file_data":               "file_id",
	"file_uri":                "file_id",
	"container_id":            "container",
}

// admit rejects the request unless llm.allow lists a feature. The feature's synonyms, the current field's name and the
// value that selects the feature, if any, are accepted as well.
func (w *walk) admit(feature, value string) {
	if synonym, ok := synonyms[feature]; ok {
		if w.allows(feature) {
			return
		}
		feature = synonym
	}
	if w.err != nil || w.allows(feature) || w.allows(value) {
		return
	}

	field := w.field()
	name, _, _ := strings.Cut(field[strings.LastIndexByte(field, '.')+1:], "[")
	if name != "tools" && w.allows(name) {
		return
	}
	if feature == "mcp_servers" && w.allows("mcp") {
		return
	}

	if value != "" {
		field += " (" + value + ")"
	}
	w.err = &Unpriced{Field: field, Allow: feature}
}

// allows reports whether an entry of llm.allow matches a name. Case and underscores don't matter, so that one entry
// covers both of Gemini's spellings.
func (w *walk) allows(name string) bool {
	plain := func(s string) string { return strings.ToLower(strings.ReplaceAll(s, "_", "")) }
	return name != "" && slices.ContainsFunc(w.allow, func(entry string) bool {
		matched, _ := path.Match(plain(entry), plain(name)) // a malformed pattern matches nothing
		return matched
	})
}

// surcharge notes a feature that costs more than the model's token prices. Counting its tokens is still free.
func (w *walk) surcharge(feature, value string) {
	if w.endpoint.kind == Generate {
		w.admit(feature, value)
	}
}

// hosted notes a feature that the provider runs, which can add any amount of input.
func (w *walk) hosted(feature, value string) {
	w.unbounded = true
	w.surcharge(feature, value)
}

// stored notes a reference to something in the provider account, which all customers share.
func (w *walk) stored(feature string) {
	w.Pinned = true
	w.addUnseen()
	w.admit(feature, "")
}

// matched returns the name that the last call of isField matched. It is valid until the field's value is read as an
// object.
func (w *walk) matched() string { return w.seen[len(w.seen)-1] }

// readSurcharge, readHosted and readStored read a field whose presence turns on the feature of the same name.
func (w *walk) readSurcharge() {
	if w.isSet() {
		w.surcharge(w.matched(), "")
	}
}

func (w *walk) readHosted() {
	if w.isSet() {
		w.hosted(w.matched(), "")
	}
}

func (w *walk) readStored() {
	if w.isSet() {
		w.stored(w.matched())
	}
}

// readOption reads a field that raises the price unless it has one of the standard values.
func (w *walk) readOption(standard ...string) {
	value := w.word()
	w.flex = w.flex || strings.EqualFold(value, "flex")
	if value != "" && !slices.Contains(standard, strings.ToLower(value)) {
		w.surcharge(w.matched(), value)
	}
}

// readModalities reads the kinds of output that a request asks for.
func (w *walk) readModalities() {
	w.each(func() {
		value := w.word()
		if kind := strings.ToLower(value); kind != "" && kind != "text" && kind != "modality_unspecified" {
			w.surcharge(kind, value)
		}
	})
}

var toolVersion = regexp.MustCompile(`(_preview)?(_\d{4}_?\d\d_?\d\d)?$`)

// toolName returns a tool's type without its version, such as web_search for web_search_preview_2025_03_11.
func toolName(toolType string) string { return toolType[:toolVersion.FindStringIndex(toolType)[0]] }
