package llm

import (
	"cmp"
	"math"
	"strconv"

	"github.com/tollgate/tollgate/proxy/plugin/jsonstrict"
	"github.com/tollgate/tollgate/store/config"
)

// Providers charge a fee for each web search. This file finds how many a request may run, and how many it did run.

// addSearchTool accounts for a web search tool with a limit on its uses, or 0. It reserves nothing if the response
// won't show the searches, because they could never be charged.
func (w *walk) addSearchTool(uses int64) {
	if r := w.endpoint.response; r != nil && r.showsSearches {
		w.searches = min(w.searches+cmp.Or(uses, config.DefaultWebSearches), maxTokens)
	}
}

// callLimit returns a limit on tool calls, or 0 unless it is a positive number. It rejects nothing, because the limit
// only sizes the reservation, and every search is charged regardless.
func (w *walk) callLimit() int64 {
	if kind := w.cursor.Kind(); kind != jsonstrict.Number && kind != jsonstrict.String {
		return 0
	}
	n, err := strconv.ParseFloat(w.word(), 64)
	if err != nil || !(n > 0) {
		return 0
	}
	return int64(math.Ceil(min(n, maxTokens)))
}

// maxSearches returns the number of web searches to reserve.
func (d *demand) maxSearches() int64 {
	if d.searches == 0 {
		return 0
	}
	return cmp.Or(d.toolCalls, d.searches)
}

// outputItem is what the scanner has found so far in one of OpenAI's output items or Anthropic's content blocks.
type outputItem struct {
	// search is true if the item belongs to the web search tool, and free if the provider doesn't bill it.
	search, free bool
}

func isSearch(itemType *word) bool {
	return itemType.is("web_search_call") || itemType.is("web_search_tool_result")
}

func isFreeAction(action *word) bool {
	return action.is("open_page") || action.is("find_in_page") || action.is("web_search_tool_result_error")
}

// searchTally counts a response's web searches. It prefers the provider's final count, and otherwise goes by the
// output items, because a stream may end early and not every server reports a count.
type searchTally struct {
	// reported is the provider's count, which is final if it came with the final usage.
	reported int64
	final    bool
	// streamed counts the items that arrived one by one, and listed those in a whole response, which repeats them.
	streamed, listed int64
}

// observe takes an event. last is true if it has the final usage.
func (t *searchTally) observe(e *event, last bool) {
	t.reported = max(t.reported, e.searchCount)
	if last && e.hasSearchCount {
		t.final = true
	}

	switch {
	case e.kind.is("response.output_item.added"): // its action is unknown until it is done
	case e.kind.is("response.output_item.done"), e.kind.is("content_block_start"):
		t.streamed = min(t.streamed+e.searchItems, maxTokens)
	default:
		t.listed = max(t.listed, min(e.searchItems, maxTokens))
	}
}

func (t *searchTally) count() int64 {
	if t.final {
		return t.reported
	}
	return max(t.reported, t.streamed, t.listed)
}
