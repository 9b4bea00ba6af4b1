// Command sbom lists the Go modules in executables as a CycloneDX document, for use by vulnerability scanners.
//
//	sbom VERSION FILE...
package main

import (
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
)

func main() {
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: sbom VERSION FILE...")
		os.Exit(2)
	}
	if err := write(os.Stdout, os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, "sbom:", err)
		os.Exit(1)
	}
}

type component struct {
	Type    string `json:"type"`
	Ref     string `json:"bom-ref"`
	Name    string `json:"name"`
	Version string `json:"version"`
	PURL    string `json:"purl"`
}

func newComponent(kind, name, version string) component {
	purl := "pkg:golang/" + strings.ToLower(name) + "@" + strings.ReplaceAll(version, "+", "%2B")
	return component{kind, purl, name, version, purl}
}

// write lists the modules that the files were built from. The first file is the main component, and is given
// the specified version.
func write(out io.Writer, version string, files []string) error {
	modules := map[string]component{}
	var release component
	for _, file := range files {
		info, err := buildinfo.ReadFile(file)
		if err != nil {
			return err
		}
		if release.Name == "" {
			release = newComponent("application", info.Main.Path, version)
		}

		goVersion, _, _ := strings.Cut(strings.TrimPrefix(info.GoVersion, "go"), " ")
		parts := []component{newComponent("library", "stdlib", goVersion)}
		for _, module := range info.Deps {
			if module.Replace != nil {
				module = module.Replace
				if module.Version == "" {
					continue // a local directory in this release
				}
			}
			parts = append(parts, newComponent("library", module.Path, module.Version))
		}
		for _, part := range parts {
			modules[part.Ref] = part
		}
	}

	refs := slices.Sorted(maps.Keys(modules))
	components := make([]component, len(refs))
	for i, ref := range refs {
		components[i] = modules[ref]
	}

	encoder := json.NewEncoder(out)
	encoder.SetIndent("", "  ")
	return encoder.Encode(map[string]any{
		"bomFormat":    "CycloneDX",
		"specVersion":  "1.5",
		"version":      1,
		"metadata":     map[string]any{"component": release},
		"components":   components,
		"dependencies": []any{map[string]any{"ref": release.Ref, "dependsOn": refs}},
	})
}
