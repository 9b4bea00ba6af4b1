package main

import (
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/tollgate/tollgate/store/testutil/needs"
)

// TestReferences checks that valid references are resolved, even across line breaks, and that broken ones are
// reported with their line.
func TestReferences(t *testing.T) {
	pages := map[string]string{
		"store/a.go":      "package store\n\nconst First = 1\n\ntype Store struct{ mu int }\n\nfunc (s *Store) Apply() {}\n",
		"docs/quotas.md":  "# Quotas\n\n## 1. Words\n\n## 12. More\n",
		"store/DESIGN.md": "# store\n",
	}
	for name, c := range map[string]struct {
		file, content string
		want          []string
	}{
		"all there":         {"store/a.go", "package a // See DESIGN.md, store/DESIGN.md and docs/quotas.md.\n", nil},
		"no file":           {"cluster/a.go", "package a // see DESIGN.md\n", []string{"cluster/a.go:1: there is no DESIGN.md"}},
		"no page":           {"cluster/a.go", "package a // see docs/seed.txt\n", []string{"cluster/a.go:1: there is no docs/seed.txt"}},
		"a string":          {"store/a.go", "package a\n\nconst x = \"NONE.md\"\n", nil},
		"elsewhere":         {"store/a.go", "package a // https://example.com/x/README.md\n", nil},
		"Makefile":          {"Makefile", "x: ## see docs/none.md\n", []string{"Makefile:1: there is no docs/none.md"}},
		"links":             {"docs/x.md", "[a](quotas.md) [b](../store/DESIGN.md#store) [c](#top) [d](https://e.example/x.md)\n\n# Top\n", nil},
		"broken link":       {"docs/x.md", "ok\n[a](design.md)\n", []string{"docs/x.md:2: there is no docs/design.md"}},
		"broken anchor":     {"docs/x.md", "[a](quotas.md#12-less)\n", []string{"docs/x.md:1: docs/quotas.md has no heading #12-less"}},
		"an anchor of many": {"docs/x.md", "[a](quotas.md#12-more)\n", nil},
		"a function":        {"docs/x.md", "[`Store.Apply`](../store/a.go) and `Store.Gone`\n", nil},
		"not in that file":  {"docs/x.md", "\n[`Store.Gone`](../store/a.go)\n", []string{"docs/x.md:2: store/a.go does not declare Store.Gone"}},
		"names of a design": {"store/DESIGN.md", "`Store.mu` `store.First` `raft.db` `clockSkew` `Store.Gone`\n", []string{"store/DESIGN.md:1: there is no Store.Gone"}},
		"names of a guide": {"ARCHITECTURE.md", "`store` `store/a.go` `Apply` `make run`\n```go\ngone\n```\n`store/gone.go`\n`gone`\n",
			[]string{"ARCHITECTURE.md:5: there is no store/gone.go", "ARCHITECTURE.md:6: there is no gone"}},
		"hidden statements": {"store/b.go", "package a\n\nfunc f() {\n\tif n++; n > 3 {\n\t}\n\tswitch p.n = g(); {\n\t}\n}\n", []string{
			"store/b.go:4: move the statement before the condition to a separate line",
			"store/b.go:6: move the statement before the condition to a separate line"}},
		"idiomatic statements": {"store/b.go", "package a\n\nfunc f() {\n\tif n := g(); n > 3 {\n\t} else if p.n, err = h(); err != nil {\n\t}\n}\n", nil},
		"made by a compiler":   {"store/a.pb.go", "package a // NONE.md\n", nil},
	} {
		files := fstest.MapFS{}
		for file, content := range pages {
			files[file] = &fstest.MapFile{Data: []byte(content)}
		}
		files[c.file] = &fstest.MapFile{Data: []byte(c.content)}
		got, err := check(files, []string{c.file, "gone.go", "store/a.go"})
		if err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s:\n got %s, %v\nwant %s", name, strings.Join(got, "\n"), err, strings.Join(c.want, "\n"))
		}
	}
}

// TestRepository checks that this repository has no broken references.
func TestRepository(t *testing.T) {
	bad, err := run("../../..")
	if err != nil {
		needs.Missing(t, "git cannot list the files here: %v", err)
	}
	for _, line := range bad {
		t.Error(line)
	}
}
