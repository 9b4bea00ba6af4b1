// Command references finds broken references in comments and documentation. It checks file names, such as
// store/DESIGN.md, and in Markdown also relative links and Go identifiers. Since it parses every Go file anyway, it
// also rejects statements that are hidden before the condition of an if or a switch.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
)

func main() {
	bad, err := run(".")
	if err != nil {
		fmt.Fprintln(os.Stderr, "references:", err)
		os.Exit(1)
	}
	for _, line := range bad {
		fmt.Fprintln(os.Stderr, line)
	}
	if len(bad) > 0 {
		os.Exit(1)
	}
}

// run checks every file under root that git tracks or does not ignore.
func run(root string) ([]string, error) {
	cmd := exec.Command("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
	cmd.Dir = root
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("git ls-files: %w", err)
	}
	return check(os.DirFS(root), strings.Split(strings.TrimRight(string(out), "\x00"), "\x00"))
}

// texts returns the parts of a file that can contain references.
func (c *checker) texts(name string, content []byte) ([]text, error) {
	switch {
	case strings.Contains(name, "/testdata/"):
		return nil, nil
	case strings.HasSuffix(name, ".pb.go"):
		return nil, nil // its comments are copied from the .proto file
	case strings.HasSuffix(name, ".go"):
		return c.parseGo(name, content)
	case path.Ext(name) == ".md":
		return []text{{1, string(content)}}, nil
	case path.Ext(name) == ".proto" || path.Ext(name) == ".yaml" || path.Base(name) == "Makefile" || path.Base(name) == "Dockerfile":
		return []text{{1, string(content)}}, nil
	}
	return nil, nil
}

// text is an excerpt from a file, with its starting line number.
type text struct {
	line int
	text string
}

// parseGo checks a Go file's statements, and returns one text per comment group, because a reference may span lines.
func (c *checker) parseGo(name string, source []byte) ([]text, error) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, name, source, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	if !strings.HasSuffix(name, "_test.go") {
		c.bad = append(c.bad, hiddenStatements(files, file)...)
	}
	var all []text
	for _, group := range file.Comments {
		all = append(all, text{files.Position(group.Pos()).Line, group.Text()})
	}
	return all, nil
}

var (
	document = regexp.MustCompile(`(?:[\w.-]+/)*[\w.-]+\.md\b|\bdocs/[\w./-]*\w`)
	link     = regexp.MustCompile(`\]\(([^)\s]+)\)`)
)

// checker collects broken references.
type checker struct {
	files fs.FS
	names []string
	bad   []string
	// declared holds the declarations from all Go files. It is loaded on first use.
	declared declarations
}

// check returns the broken references in the named files.
func check(files fs.FS, names []string) ([]string, error) {
	c := &checker{files: files, names: names}
	for _, name := range names {
		content, err := fs.ReadFile(files, name)
		if err != nil {
			continue // deleted, but still in git's index
		}
		pieces, err := c.texts(name, content)
		if err != nil {
			return nil, err
		}
		for _, piece := range pieces {
			if err := c.checkExcerpt(name, piece); err != nil {
				return nil, err
			}
		}
	}
	return c.bad, nil
}

// checkExcerpt checks one excerpt.
func (c *checker) checkExcerpt(name string, piece text) error {
	fail := func(at int, format string, args ...any) {
		line := piece.line + strings.Count(piece.text[:at], "\n")
		c.bad = append(c.bad, fmt.Sprintf("%s:%d: ", name, line)+fmt.Sprintf(format, args...))
	}
	if path.Ext(name) == ".md" {
		c.checkLinks(name, piece.text, fail)
		return c.checkNames(name, piece.text, fail)
	}

	// Replacing newlines with spaces preserves offsets.
	flat := strings.ReplaceAll(piece.text, "\n", " ")
	for _, m := range document.FindAllStringIndex(flat, -1) {
		file := flat[m[0]:m[1]]
		if m[0] > 0 && (strings.ContainsRune("/*$", rune(flat[m[0]-1])) || strings.Contains(flat[max(0, m[0]-8):m[0]], "://")) {
			continue // part of a URL or a pattern
		}
		if !c.exists(path.Join(path.Dir(name), file)) && !c.exists(file) {
			fail(m[0], "there is no %s", file)
		}
	}
	return nil
}

// checkLinks checks a page's relative links.
func (c *checker) checkLinks(name, page string, fail func(int, string, ...any)) {
	for _, m := range link.FindAllStringSubmatchIndex(page, -1) {
		target, anchor, _ := strings.Cut(page[m[2]:m[3]], "#")
		if strings.Contains(target, "://") || strings.HasPrefix(target, "mailto:") {
			continue
		}

		file := name
		if target != "" {
			file = path.Join(path.Dir(name), target)
		}
		if !c.exists(file) {
			fail(m[0], "there is no %s", file)
			continue
		}

		if anchor == "" || path.Ext(file) != ".md" {
			continue
		}
		if content, err := fs.ReadFile(c.files, file); err != nil || !anchorsOf(string(content))[anchor] {
			fail(m[0], "%s has no heading #%s", file, anchor)
		}
	}
}

func (c *checker) exists(name string) bool {
	_, err := fs.Stat(c.files, path.Clean(name))
	return err == nil
}

// declarations is a set of declared Go names, such as "Open", "Method", "Type.Method" and "Type.field". Each
// also appears with its package prefix.
type declarations map[string]bool

// declaredIn returns the declarations in the named Go files.
func declaredIn(files fs.FS, names []string) (declarations, error) {
	all := declarations{}
	for _, name := range names {
		if path.Ext(name) != ".go" || strings.Contains(name, "/testdata/") {
			continue
		}
		source, err := fs.ReadFile(files, name)
		if err != nil {
			continue // deleted, but still in git's index
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		all.addFile(file)
	}
	return all, nil
}

func (d declarations) addFile(file *ast.File) {
	add := func(name string) {
		d[name] = true
		d[file.Name.Name+"."+name] = true
	}

	for _, decl := range file.Decls {
		switch decl := decl.(type) {
		case *ast.FuncDecl:
			add(decl.Name.Name)
			add(receiver(decl) + decl.Name.Name)
		case *ast.GenDecl:
			for _, spec := range decl.Specs {
				switch spec := spec.(type) {
				case *ast.ValueSpec:
					for _, name := range spec.Names {
						add(name.Name)
					}
				case *ast.TypeSpec:
					add(spec.Name.Name)
					for _, member := range members(spec.Type) {
						add(spec.Name.Name + "." + member)
					}
				}
			}
		}
	}
}

// receiver returns a method's receiver type followed by a dot, or "" for a function.
func receiver(f *ast.FuncDecl) string {
	if f.Recv == nil {
		return ""
	}
	typ := f.Recv.List[0].Type
	for {
		switch t := typ.(type) {
		case *ast.StarExpr:
			typ = t.X
		case *ast.IndexExpr: // a generic type
			typ = t.X
		case *ast.IndexListExpr:
			typ = t.X
		case *ast.Ident:
			return t.Name + "."
		default:
			return ""
		}
	}
}

// members returns the fields of a struct, or the methods of an interface.
func members(typ ast.Expr) (names []string) {
	var list *ast.FieldList
	switch t := typ.(type) {
	case *ast.StructType:
		list = t.Fields
	case *ast.InterfaceType:
		list = t.Methods
	default:
		return nil
	}

	for _, field := range list.List {
		for _, name := range field.Names {
			names = append(names, name.Name)
		}
	}
	return names
}

var (
	heading = regexp.MustCompile(`^#{1,6} +(.*?) *$`)
	noSlug  = regexp.MustCompile(`[^\p{L}\p{N} _-]`)
)

// anchorsOf returns the link anchors that GitHub generates for a page's headings.
func anchorsOf(page string) map[string]bool {
	anchors := map[string]bool{}
	for line := range strings.Lines(page) {
		if h := heading.FindStringSubmatch(strings.TrimRight(line, "\n")); h != nil {
			slug := strings.ToLower(noSlug.ReplaceAllString(h[1], ""))
			anchors[strings.ReplaceAll(slug, " ", "-")] = true
		}
	}
	return anchors
}

// guides are the pages that explain the code, so every name in them must exist.
var guides = []string{"ARCHITECTURE.md", "CONTRIBUTING.md"}

var (
	// code matches an inline code span or a fenced code block.
	code = regexp.MustCompile("(?s)```.*?```|`[^`]+`")
	// linkedCode matches a code span that links to a Go file.
	linkedCode = regexp.MustCompile("\\[`([^`]+)`\\]\\(([^)\\s]+\\.go)\\)")
	identifier = regexp.MustCompile(`^[A-Za-z_]\w*$`)
	// qualified matches a name with a type or package prefix, such as Store.Apply or quota.State.
	qualified = regexp.MustCompile(`^[A-Za-z_]\w*(\.[A-Za-z_]\w*)+$`)
	filePath  = regexp.MustCompile(`^[\w.-]+(/[\w.-]+)+/?$`)
)

// checkNames checks the Go identifiers, files and packages that a page mentions. In a guide, every name must
// exist. Design documents also mention data files and protocol terms, so in those it only checks names that are
// clearly Go identifiers.
func (c *checker) checkNames(name, page string, fail func(int, string, ...any)) error {
	for _, m := range linkedCode.FindAllStringSubmatchIndex(page, -1) {
		file := path.Join(path.Dir(name), page[m[4]:m[5]])
		declared, err := declaredIn(c.files, []string{file})
		if err != nil {
			return err
		}
		if symbol := page[m[2]:m[3]]; c.exists(file) && !declared[symbol] {
			fail(m[0], "%s does not declare %s", file, symbol)
		}
	}

	isGuide := slices.Contains(guides, name)
	if !isGuide && path.Base(name) != "DESIGN.md" {
		return nil
	}
	for _, m := range code.FindAllStringIndex(page, -1) {
		text := strings.Trim(page[m[0]:m[1]], "`")
		isQualified := qualified.MatchString(text) && text != strings.ToLower(text)
		isGuideName := isGuide && (identifier.MatchString(text) || filePath.MatchString(text))
		mustExist := isQualified || isGuideName
		if !mustExist || c.exists(text) || c.exists(path.Join(path.Dir(name), text)) {
			continue
		}

		if c.declared == nil {
			all, err := declaredIn(c.files, c.names)
			if err != nil {
				return err
			}
			c.declared = all
		}
		if !c.declared[text] {
			fail(m[0], "there is no %s", text)
		}
	}
	return nil
}
