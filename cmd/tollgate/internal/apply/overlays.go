package apply

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/tollgate/tollgate/store/config/overlay"
)

// overlaySuffix marks an overlay file: shop.gateway.yaml adds plugins to shop.yaml or shop.json.
const overlaySuffix = ".gateway"

// OverlayFiles finds the overlay files next to a spec. Applying the spec without them would remove the API's
// plugins.
func OverlayFiles(spec string) (files []string) {
	dir := filepath.Dir(spec)
	wanted := trimExtension(filepath.Base(spec)) + overlaySuffix

	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		if name := entry.Name(); isDocumentName(name) && strings.EqualFold(trimExtension(name), wanted) {
			files = append(files, filepath.Join(dir, name))
		}
	}
	return files
}

// mergeOverlays merges each overlay file into its spec, and returns the specs.
func mergeOverlays(sources []*Source) (merged []*Source, errs []error) {
	var specs, overlays []*Source
	for _, source := range sources {
		if overlayTarget(source) != "" {
			overlays = append(overlays, source)
		} else {
			specs = append(specs, source)
		}
	}

	bySpec := map[*Source][]overlay.File{}
	for _, source := range overlays {
		spec, err := findSpec(source, specs)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", source.File, err))
			continue
		}
		bySpec[spec] = append(bySpec[spec], overlay.File{Name: source.File, Text: source.Document.Text})
		spec.Overlays = append(spec.Overlays, source.File)
	}

	for _, spec := range specs {
		if !spec.Document.IsNative() {
			document, err := overlay.Merge(overlay.File{Name: spec.File, Text: spec.Document.Text}, bySpec[spec]...)
			if err != nil {
				errs = append(errs, err)
				continue
			}
			spec.Document = document
		}
		merged = append(merged, spec)
	}
	return merged, errs
}

// findSpec returns the one spec that an overlay file belongs to.
func findSpec(overlayFile *Source, specs []*Source) (*Source, error) {
	target := overlayTarget(overlayFile)
	var matches, nativeMatches []*Source
	for _, spec := range specs {
		if !strings.EqualFold(trimExtension(spec.File), target) {
			continue
		}
		if spec.Document.IsNative() {
			nativeMatches = append(nativeMatches, spec)
		} else {
			matches = append(matches, spec)
		}
	}

	switch {
	case len(matches) == 1:
		return matches[0], nil
	case len(matches) > 1:
		return nil, fmt.Errorf("matches both %s and %s; rename one of them", matches[0].File, matches[1].File)
	case len(nativeMatches) > 0:
		return nil, fmt.Errorf("cannot be merged into the native file %s; move its settings there", nativeMatches[0].File)
	}
	return nil, fmt.Errorf("adds plugins to %s.json or %s.yaml, but neither file is being applied", target, target)
}

// overlayTarget returns the name, without extension, of the spec that an overlay file belongs to. It returns "" if
// the source is not an overlay.
func overlayTarget(source *Source) string {
	stem := trimExtension(source.File)
	end := len(stem) - len(overlaySuffix)
	hasSuffix := end > 0 && strings.EqualFold(stem[end:], overlaySuffix)
	if !hasSuffix || isConfiguration(source.Document.Text) {
		return ""
	}
	return stem[:end]
}

func trimExtension(path string) string { return strings.TrimSuffix(path, filepath.Ext(path)) }
