package apply

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/overlay"
	"github.com/tollgate/tollgate/store/config/reader"
)

// checkLimits rejects a file that is not a rate limit configuration, such as an API spec.
func checkLimits(document []byte) error {
	doc, err := formats.Parse(document, reader.Options{New: true})
	if err == nil && doc.API.Limits == nil {
		return errors.New("describes an API, not limits for the rate limit service; deploy it with `tollgate apply`")
	}
	return err
}

// limitsFile is the top level of a rate limit file.
type limitsFile struct {
	Domain      string            `json:"domain"`
	Descriptors []json.RawMessage `json:"descriptors"`
}

func parseLimitsFile(text []byte) (limitsFile, error) {
	doc, err := formats.Parse(text, reader.Options{New: true})
	if err != nil {
		return limitsFile{}, err
	}

	var raw struct {
		Descriptors []json.RawMessage `json:"descriptors"`
	}
	if err := json.Unmarshal(doc.JSON, &raw); err != nil {
		return limitsFile{}, err
	}
	return limitsFile{Domain: doc.API.Limits.Domain, Descriptors: raw.Descriptors}, nil
}

// mergeLimits combines files that share a domain.
func mergeLimits(sources []*Source) (merged []*Source, errs []error) {
	var domains []string // in order of appearance
	byDomain := map[string][]*Source{}
	descriptors := map[string][]json.RawMessage{}
	for _, source := range sources {
		file, err := parseLimitsFile(source.Document.Text)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", source.File, err))
			continue
		}
		if byDomain[file.Domain] == nil {
			domains = append(domains, file.Domain)
		}
		byDomain[file.Domain] = append(byDomain[file.Domain], source)
		descriptors[file.Domain] = append(descriptors[file.Domain], file.Descriptors...)
	}

	for _, domain := range domains {
		group := byDomain[domain]
		if len(group) == 1 {
			merged = append(merged, group[0])
			continue
		}

		var names []string
		for _, source := range group {
			names = append(names, source.File)
		}
		name := strings.Join(names, ", ")
		text, err := json.Marshal(limitsFile{Domain: domain, Descriptors: descriptors[domain]})
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", name, err))
			continue
		}
		merged = append(merged, plainSource(overlay.File{Name: name, Text: text}))
	}
	return merged, errs
}
