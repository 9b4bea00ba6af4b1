package docs

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// root is the relative path to the module root.
const root = "../../.."

// block is a fenced block of a page.
type block struct {
	page string
	line int // where its text begins
	// language and note are the words after the fence, as in "sh" or "sh by hand".
	language, note string
	// heading is the nearest heading above the block.
	heading string
	text    string
}

// file returns the name under which the reader is told to save the block, as in "yaml file=shop.yaml".
func (b block) file() string {
	name, ok := strings.CutPrefix(b.note, "file=")
	if !ok {
		return ""
	}
	return name
}

// manual returns the manual's pages, relative to the repository.
func manual(t *testing.T) []string {
	t.Helper()
	var pages []string
	for _, pattern := range []string{"docs/*.md", "docs/*/*.md"} {
		found, err := fs.Glob(os.DirFS(root), pattern)
		if err != nil {
			t.Fatal(err)
		}
		pages = append(pages, found...)
	}
	if len(pages) == 0 {
		t.Fatal("found no pages in docs")
	}
	return pages
}

// userPages returns all pages that are written for users.
func userPages(t *testing.T) []string {
	t.Helper()
	return append(manual(t), "README.md", "bench/README.md")
}

// readPage reads a page from the repository.
func readPage(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// blocks returns a page's fenced blocks.
func blocks(t *testing.T, name string) []block {
	t.Helper()
	var all []block
	var open *block
	heading := ""
	number := 0
	for line := range strings.Lines(readPage(t, name)) {
		number++
		fence, isFence := strings.CutPrefix(strings.TrimRight(line, "\n"), "```")
		switch {
		case isFence && open == nil:
			language, note, _ := strings.Cut(fence, " ")
			open = &block{page: name, line: number + 1, language: language, note: note, heading: heading}
		case isFence:
			all = append(all, *open)
			open = nil
		case open != nil:
			open.text += line
		case strings.HasPrefix(line, "#"):
			heading = strings.TrimSpace(strings.TrimLeft(line, "#"))
		}
	}
	if open != nil {
		t.Fatalf("%s:%d: the fence is never closed", name, open.line)
	}
	return all
}

// code matches inline code.
var code = regexp.MustCompile("`([^`\n]+)`")

// inlineCode returns a page's inline code, excluding fenced blocks.
func inlineCode(t *testing.T, name string) []string {
	t.Helper()
	fenced := false
	var all []string
	for line := range strings.Lines(readPage(t, name)) {
		if strings.HasPrefix(line, "```") {
			fenced = !fenced
			continue
		}
		if fenced {
			continue
		}
		for _, m := range code.FindAllStringSubmatch(line, -1) {
			all = append(all, m[1])
		}
	}
	return all
}
