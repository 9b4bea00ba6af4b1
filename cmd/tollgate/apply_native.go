package main

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/store/config/assembly"
	"github.com/tollgate/tollgate/store/config/overlay"
	"github.com/tollgate/tollgate/store/config/toast"
)

// input is a file that apply has found, either on disk or in a ConfigMap.
type input struct {
	overlay.File
	// err is the error from reading or assembling the file.
	err error
	// native is set if the file is native.
	native *assembly.File
}

// readInputs reads files, unpacks those that are ConfigMaps, and assembles the native ones.
func (ap *applyRun) readInputs(files []string) (inputs []input) {
	add := func(file overlay.File, base string, beside assembly.Files) {
		in := input{File: file}
		if !ap.limits && assembly.Accepts(base, file.Text) {
			in.native, in.err = assembly.Assemble(file, ap.Env, beside)
		}
		inputs = append(inputs, in)
	}
	for _, name := range files {
		text, err := ap.readDocument(name)
		if err != nil {
			inputs = append(inputs, input{File: overlay.File{Name: name}, err: fmt.Errorf("%s: %w", name, err)})
			continue
		}
		var entries []toast.ConfigMapFile
		isConfigMap := false
		if !assembly.Accepts(name, text) {
			entries, isConfigMap = toast.ConfigMapFiles(text)
		}
		if !isConfigMap {
			add(overlay.File{Name: name, Text: text}, name, assembly.Directory(filepath.Dir(name)))
			continue
		}
		data, had := assembly.ConfigMap{}, len(inputs)
		for _, e := range entries {
			data[e.Name] = overlay.File{Name: name + ", " + e.Name, Text: e.Text}
		}
		for _, e := range entries {
			if isDocumentName(e.Name) || isConfiguration(e.Text) {
				add(data[e.Name], e.Name, data)
			}
		}
		if len(inputs) == had {
			inputs = append(inputs, input{File: overlay.File{Name: name}, err: fmt.Errorf("%s: the ConfigMap's data contains no config files", name)})
		}
	}
	return inputs
}

// fileSet is a set of files that recognizes a file under any of its paths.
type fileSet map[string]bool

func identity(name string) string {
	if path, err := assembly.RealPath(name); err == nil {
		return path
	}
	return name // such as an entry of a ConfigMap
}

func (s fileSet) has(name string) bool { return len(s) > 0 && s[identity(name)] }

// namedFiles returns the files that native files name, and that are therefore not documents themselves. A named
// file can look native, such as a response body that lists products, so its own references don't count. That
// also keeps files that name each other from being skipped, after which --prune would delete their APIs.
func namedFiles(inputs []input) fileSet {
	collect := func(skip fileSet) fileSet {
		named := fileSet{}
		for _, in := range inputs {
			if in.native != nil && !skip.has(in.Name) {
				for _, f := range in.native.Named {
					named[identity(f.Name)] = true
				}
			}
		}
		return named
	}
	return collect(collect(nil))
}

// unreadable returns the errors of the native files with syntax errors. While there are any, it is unknown which
// of the other files are documents.
func unreadable(inputs []input) (wrong []error) {
	for _, in := range inputs {
		if in.native != nil && in.native.Unreadable {
			wrong = append(wrong, in.err)
		}
	}
	return wrong
}

// nativePlans returns a plan for each entry of a native file.
func nativePlans(in input) (list []*plannedChange) {
	for _, e := range in.native.Entries {
		list = append(list, &plannedChange{File: in.Name, document: e.Document})
	}
	return list
}

// hasNative reports whether any of the plans comes from a native file.
func hasNative(plans []*plannedChange) bool {
	return slices.ContainsFunc(plans, func(p *plannedChange) bool { return p.document.IsNative() })
}

// count formats a number of APIs and products.
func (ap *applyRun) count(n int) string {
	switch {
	case !slices.ContainsFunc(ap.plans, func(p *plannedChange) bool { return p.product }):
		return cli.Plural(n, "API")
	case n == 1:
		return "1 API or product"
	}
	return fmt.Sprintf("%d APIs and products", n)
}
