package keysets

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tollgate/tollgate/store/config/jwks"
)

// unneeded is the age at which a file is removed: a node that runs writes the files of its
// providers with each fetch.
const unneeded = 90 * 24 * time.Hour

const suffix = ".json"

// stored is a file with the last good keys of a provider.
type stored struct {
	Source  Source          `json:"source"`
	Fetched time.Time       `json:"fetched"`
	Keys    json.RawMessage `json:"keys"`
}

func (s *Set) path() string {
	name := sha256.Sum256(fmt.Appendf(nil, "%q %q", s.source.Issuer, s.source.URL))
	return filepath.Join(s.sets.cfg.Dir, hex.EncodeToString(name[:16])+suffix)
}

// load reads the keys of an earlier run; nil: there are none.
func (s *Set) load() (*jwks.Set, time.Time, error) {
	text, err := os.ReadFile(s.path())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, time.Time{}, nil
	}
	var in stored
	if err == nil {
		err = json.Unmarshal(text, &in)
	}
	if err == nil && in.Source != s.source {
		err = fmt.Errorf("%s is of another provider", s.path())
	}
	if err != nil {
		return nil, time.Time{}, err
	}
	keys, err := jwks.Parse(in.Keys)
	return keys, in.Fetched, err
}

// save writes the keys. A crash leaves the old file or the new one.
func (s *Set) save(text []byte) error {
	out, err := json.Marshal(stored{s.source, time.Now(), text})
	if err != nil {
		return err
	}
	if err := os.MkdirAll(s.sets.cfg.Dir, 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(s.sets.cfg.Dir, "new-*"+suffix)
	if err != nil {
		return err
	}
	_, err = f.Write(out)
	err = errors.Join(err, f.Sync(), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), s.path())
	}
	if err != nil {
		err = errors.Join(err, os.Remove(f.Name()))
	}
	return err
}

// removeOld removes the files of providers that no domain has named for a long time, and what
// crashes have left.
func removeOld(dir string) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return // nothing was stored yet
	}
	for _, e := range entries {
		info, err := e.Info()
		if err == nil && strings.HasSuffix(e.Name(), suffix) && (strings.HasPrefix(e.Name(), "new-") || time.Since(info.ModTime()) > unneeded) {
			_ = os.Remove(filepath.Join(dir, e.Name()))
		}
	}
}
