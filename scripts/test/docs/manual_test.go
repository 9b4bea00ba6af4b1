package docs

import (
	"regexp"
	"strings"
	"testing"
)

// generatedTable matches a table that package reference writes.
var generatedTable = regexp.MustCompile(`(?s)<!-- generated:.*?<!-- end -->`)

// TestWords keeps the README and each guide short enough to read in one sitting. A guide should have about 1,200
// words. If it outgrows that, move a topic to another page rather than compressing its sentences.
func TestWords(t *testing.T) {
	const readmeWords, guideWords = 600, 1400
	if n := len(strings.Fields(readPage(t, "README.md"))); n > readmeWords {
		t.Errorf("README.md has %d words, want at most %d", n, readmeWords)
	}
	for _, page := range manual(t) {
		if strings.HasPrefix(page, "docs/reference/") {
			continue // these pages are for looking things up
		}
		n := len(strings.Fields(generatedTable.ReplaceAllString(readPage(t, page), "")))
		if n > guideWords {
			t.Errorf("%s has %d words without its generated tables, want at most %d", page, n, guideWords)
		}
	}
}

// TestIndex checks that the index links to every page.
func TestIndex(t *testing.T) {
	const index = "docs/README.md"
	links := readPage(t, index)
	for _, page := range manual(t) {
		if page != index && !strings.Contains(links, "]("+strings.TrimPrefix(page, "docs/")+")") {
			t.Errorf("%s has no link to %s", index, page)
		}
	}
}

// TestSearchTerms checks that common searches match a heading on the right page, and on no other.
func TestSearchTerms(t *testing.T) {
	for term, want := range map[string]string{
		"rate limit":    "docs/guides/rate-limits.md",
		"429":           "docs/guides/rate-limits.md",
		"LLM":           "docs/guides/llm-budgets.md",
		"Let's Encrypt": "docs/operations/tls.md",
		"trusted proxy": "docs/operations/load-balancer.md",
		"quorum":        "docs/operations/backup.md",
		"backup":        "docs/operations/backup.md",
	} {
		heading := regexp.MustCompile(`(?im)^#+ .*\b` + term)
		for _, page := range manual(t) {
			if strings.HasPrefix(page, "docs/reference/") {
				continue // these pages list every command and setting
			}
			if found := heading.MatchString(readPage(t, page)); found != (page == want) {
				t.Errorf("%s: has a heading with %q = %v, want %v", page, term, found, !found)
			}
		}
	}
}

// TestOneTOASTPage checks that the guides show the native format.
func TestOneTOASTPage(t *testing.T) {
	for _, page := range append(manual(t), "README.md") {
		if page != "docs/reference/toast.md" && strings.Contains(readPage(t, page), "x-toastcloud-apigw") {
			t.Errorf("%s shows x-toastcloud-apigw, which belongs on the TOAST page", page)
		}
	}
}
