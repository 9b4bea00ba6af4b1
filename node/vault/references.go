package vault

import (
	"bytes"
	"fmt"
	"sync"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// Use is a live revision or a draft that refers to secrets.
type Use struct {
	*config.API
	Live bool
}

// References finds the revisions that refer to secrets, parsing each only once. The zero value is ready to use, and
// is safe for concurrent use.
type References struct {
	mu sync.Mutex
	// parsed holds the revisions of the latest call by serial, with nil for those without references.
	parsed map[uint64]*config.API
}

// Uses returns the live revisions and drafts of the entries that refer to secrets, in the order of the entries.
func (r *References) Uses(entries []catalog.Entry) (uses []Use, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	parsed := map[uint64]*config.API{}
	for _, e := range entries {
		for _, rev := range []catalog.Revision{e.Deployed, e.Draft} {
			if _, done := parsed[rev.Serial]; done || rev.Number == 0 {
				continue
			}

			api, known := r.parsed[rev.Serial]
			if !known {
				if api, err = parseIfReferring(&rev); err != nil {
					return nil, fmt.Errorf("API %q, revision %d: cannot read the stored document: %w", e.Key, rev.Number, err)
				}
			}

			parsed[rev.Serial] = api
			if api != nil {
				uses = append(uses, Use{api, rev.Serial == e.Deployed.Serial})
			}
		}
	}

	r.parsed = parsed
	return uses, nil
}

// parseIfReferring returns a revision's API, or nil if it refers to no secret.
func parseIfReferring(rev *catalog.Revision) (*config.API, error) {
	stored, err := rev.JSON()
	if err != nil {
		return nil, err
	}

	// JSON can spell any character of a reference as \u00XX.
	mayRefer := bytes.Contains(stored, []byte("${secret:")) || bytes.Contains(stored, []byte(`\u00`))
	if !mayRefer || !formats.IsNative(stored) {
		return nil, nil
	}

	doc, err := formats.Parse(stored, reader.Options{})
	if err != nil || len(doc.API.Secrets) == 0 {
		return nil, err
	}
	return doc.API, nil
}
