// Package apidiff checks that the public Go packages stay compatible with the latest release.
//
// Go's apidiff compares another package's types by name alone. It would miss a field removed from a type that a public
// package exposes, and would reject a type that has moved and left an alias behind. Each version's API is therefore
// merged into a single package before the comparison.
package apidiff

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
)

const (
	module = "github.com/tollgate/tollgate/"

	// exported begins the exported names of a merged package, which continue with a lowercase import path.
	exported = "Exported:"
)

// contract describes what must stay compatible. Import paths are relative to the module.
type contract struct {
	packages []string
	// exempt lists functions as PATH.Name, and fields and methods as PATH.Type.Name.
	exempt []string
}

// violations returns the incompatible changes between the checkouts in two directories.
func (c contract) violations(oldDir, newDir string) ([]string, error) {
	before, err := c.load(oldDir)
	if err != nil {
		return nil, err
	}
	after, err := c.load(newDir)
	if err != nil {
		return nil, err
	}

	// A type that has moved or been renamed is still reachable through an alias with its old name.
	for _, name := range before.merged.Scope().Names() {
		path, name, _ := strings.Cut(strings.TrimPrefix(name, exported), ".")
		if pkg := after.packages[path]; pkg != nil && pkg.Scope().Lookup(name) != nil {
			after.add(pkg.Scope().Lookup(name))
		}
	}

	var found []string
	for _, change := range apidiff.Changes(before.merged, after.merged).Changes {
		message := readable(change.Message)
		subject, _, _ := strings.Cut(message, ":")
		if !change.Compatible && !slices.Contains(c.exempt, subject) {
			found = append(found, message)
		}
	}
	return found, nil
}

// receiver matches everything in front of a method's name, with the type as its first group.
var receiver = regexp.MustCompile(`^\S*?` + exported + `([\w/]+\.\w+)\)?`)

// readable removes the traces of merging from one of apidiff's messages.
func readable(message string) string {
	return strings.ReplaceAll(receiver.ReplaceAllString(message, "$1"), exported, "")
}

// surface is one version's API.
type surface struct {
	contract contract
	packages map[string]*types.Package
	merged   *types.Package
}

// load compiles the checkout in dir, and merges its public packages.
func (c contract) load(dir string) (*surface, error) {
	packages, err := importAll(dir, c.packages)
	if err != nil {
		return nil, err
	}

	s := &surface{contract: c, packages: packages, merged: types.NewPackage("", "")}
	for _, path := range c.packages {
		scope := packages[path].Scope()
		for _, name := range scope.Names() {
			if token.IsExported(name) && !slices.Contains(c.exempt, path+"."+name) {
				s.add(scope.Lookup(name))
			}
		}
	}
	return s, nil
}

// importAll returns the given packages and their dependencies within the module, by relative import path.
func importAll(dir string, paths []string) (map[string]*types.Package, error) {
	list := exec.Command("go", "-C", dir, "list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}")
	for _, path := range paths {
		list.Args = append(list.Args, module+path)
	}
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("compiling %s: %w", dir, err)
	}

	exportFiles := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		exportFiles[path] = file
	}
	compiled := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(exportFiles[path])
	})

	packages := map[string]*types.Package{}
	for path := range exportFiles {
		relative, ours := strings.CutPrefix(path, module)
		if !ours {
			continue
		}
		packages[relative], err = compiled.Import(path)
		if err != nil {
			return nil, err
		}
	}
	return packages, nil
}

// add moves one of the module's objects into the merged package, along with the types that it exposes.
func (s *surface) add(object types.Object) {
	if object.Pkg() == nil || !strings.HasPrefix(object.Pkg().Path(), module) {
		return // predeclared, from another module, or already moved
	}
	name := strings.TrimPrefix(object.Pkg().Path(), module) + "." + object.Name()
	mergedName := name
	if object.Exported() {
		mergedName = exported + name
	}

	// The object is overwritten in place, because types point to it.
	switch o := object.(type) {
	case *types.TypeName:
		*o = *types.NewTypeName(o.Pos(), s.merged, mergedName, o.Type())
	case *types.Func:
		*o = *types.NewFunc(o.Pos(), s.merged, mergedName, o.Signature())
	case *types.Var:
		*o = *types.NewVar(o.Pos(), s.merged, mergedName, o.Type())
	case *types.Const:
		*o = *types.NewConst(o.Pos(), s.merged, mergedName, o.Type(), o.Val())
	}
	s.merged.Scope().Insert(object)

	if named, ok := object.Type().(*types.Named); ok && named.Obj() == object {
		s.follow(name, named.Underlying())
		for method := range named.Methods() {
			s.followMember(name, method)
		}
		return
	}
	s.follow(name, object.Type())
}

// follow adds the named types that occur in t, which is part of owner's declaration.
func (s *surface) follow(owner string, t types.Type) {
	switch t := t.(type) {
	case *types.Alias:
		s.add(t.Obj())
		s.follow(owner, t.Rhs())
	case *types.Named:
		s.add(t.Obj())
		for argument := range t.TypeArgs().Types() {
			s.follow(owner, argument)
		}

	case *types.Map:
		s.follow(owner, t.Key())
		s.follow(owner, t.Elem())
	case interface{ Elem() types.Type }: // a pointer, slice, array or channel
		s.follow(owner, t.Elem())

	case *types.Signature:
		s.follow(owner, t.Params())
		s.follow(owner, t.Results())
	case *types.Tuple:
		for variable := range t.Variables() {
			s.follow(owner, variable.Type())
		}

	case *types.Struct:
		for field := range t.Fields() {
			if field.Embedded() {
				s.follow(owner, field.Type())
			}
			s.followMember(owner, field)
		}
	case *types.Interface:
		for method := range t.Methods() {
			s.followMember(owner, method)
		}
	}
}

// followMember follows a field or method if it is part of the contract.
func (s *surface) followMember(owner string, member types.Object) {
	if member.Exported() && !slices.Contains(s.contract.exempt, owner+"."+member.Name()) {
		s.follow(owner, member.Type())
	}
}
