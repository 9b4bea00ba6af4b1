package keysets

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"

	"github.com/tollgate/tollgate/store/config/jwks"
)

// maxResponse limits a provider's response, in bytes.
const maxResponse = 1 << 20

// fetchedKeys is a fetched key set.
type fetchedKeys struct {
	keys *jwks.Set
	text []byte
	ttl  time.Duration
}

// fetchKeys fetches the keys. It first refreshes the discovery document if that is old or the last fetch failed.
func (s *Set) fetchKeys(ctx context.Context) (*fetchedKeys, error) {
	keysURL := s.source.URL
	if keysURL == "" {
		s.mu.Lock()
		keysURL = s.keysURL
		if s.failed > 0 || time.Since(s.discoveredAt) > maxRefresh {
			keysURL = ""
		}
		s.mu.Unlock()
	}

	if keysURL == "" {
		var err error
		keysURL, err = s.discover(ctx)
		if err != nil {
			return nil, fmt.Errorf("its discovery document: %w", err)
		}
	}

	fetched, err := s.sets.download(ctx, keysURL)
	if err != nil {
		return nil, fmt.Errorf("its keys: %w", err)
	}
	return fetched, nil
}

// discover returns the jwks_uri from the discovery document.
func (s *Set) discover(ctx context.Context) (string, error) {
	provider, err := oidc.NewProvider(oidc.ClientContext(ctx, s.sets.client), s.source.Issuer)
	if err != nil {
		return "", truncateError(err)
	}

	var document struct {
		KeysURL string `json:"jwks_uri"`
	}
	if err := provider.Claims(&document); err != nil || document.KeysURL == "" {
		return "", errors.New("it has no jwks_uri")
	}

	keysURL, err := url.Parse(document.KeysURL)
	needsHTTPS := strings.HasPrefix(strings.ToLower(s.source.Issuer), "https:")
	if err != nil || (needsHTTPS && keysURL.Scheme != "https") {
		return "", errors.New("its jwks_uri is not an https URL")
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.keysURL = document.KeysURL
	s.discoveredAt = time.Now()
	return document.KeysURL, nil
}

// download downloads a JWK set.
func (s *Sets) download(ctx context.Context, keysURL string) (*fetchedKeys, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, keysURL, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept", "application/jwk-set+json, application/json")

	resp, err := s.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s returned HTTP %d", keysURL, resp.StatusCode)
	}

	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	keys, err := jwks.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("%s %w", keysURL, err)
	}
	return &fetchedKeys{keys, text, lifetime(resp.Header.Values("Cache-Control"))}, nil
}

// lifetime returns the time until the next fetch, based on Cache-Control and clamped to the refresh limits.
func lifetime(cacheControl []string) time.Duration {
	ttl := defaultRefresh
	for directive := range strings.SplitSeq(strings.ToLower(strings.Join(cacheControl, ",")), ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(directive), "=")
		switch name {
		case "no-store", "no-cache":
			return minRefresh
		case "max-age":
			if seconds, err := strconv.ParseInt(strings.Trim(value, `"`), 10, 64); err == nil && seconds >= 0 {
				ttl = time.Duration(min(seconds, int64(maxRefresh/time.Second))) * time.Second
			}
		}
	}
	return min(max(ttl, minRefresh), maxRefresh)
}

// boundedTransport is a transport that enforces the URL policy and the response size limit.
type boundedTransport struct {
	http.RoundTripper
	allowed func(*url.URL) error
}

// RoundTrip implements http.RoundTripper.
func (b *boundedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if b.allowed != nil {
		if err := b.allowed(req.URL); err != nil {
			return nil, fmt.Errorf("the URL %w", err)
		}
	}
	resp, err := b.RoundTripper.RoundTrip(req)
	if err == nil {
		resp.Body = &boundedBody{resp.Body, maxResponse}
	}
	return resp, err
}

type boundedBody struct {
	io.ReadCloser
	left int
}

// Read fails after maxResponse bytes.
func (b *boundedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.left -= n
	if b.left < 0 {
		return 0, fmt.Errorf("the response is larger than %d bytes", maxResponse)
	}
	return n, err
}

// truncateError truncates an error, which may include the provider's response.
func truncateError(err error) error {
	const maxBytes = 300
	if text := err.Error(); len(text) > maxBytes {
		return errors.New(strings.ToValidUTF8(text[:maxBytes], "") + "…")
	}
	return err
}

// maxUnusedAge is the age at which a stored key set is deleted. Sets that are in use never get this old, because
// they are rewritten on every fetch.
const maxUnusedAge = 90 * 24 * time.Hour

const suffix = ".json"

// stored is the file format for a provider's last valid keys.
type stored struct {
	Source  Source          `json:"source"`
	Fetched time.Time       `json:"fetched"`
	Keys    json.RawMessage `json:"keys"`
}

func (s *Set) path() string {
	name := sha256.Sum256(fmt.Appendf(nil, "%q %q", s.source.Issuer, s.source.URL))
	return filepath.Join(s.sets.cfg.Dir, hex.EncodeToString(name[:16])+suffix)
}

// load reads the stored keys. It returns nil if there are none.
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
		err = fmt.Errorf("%s belongs to another provider", s.path())
	}
	if err != nil {
		return nil, time.Time{}, err
	}

	keys, err := jwks.Parse(in.Keys)
	return keys, in.Fetched, err
}

// save writes the keys atomically.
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

// removeOld deletes long-unused key sets and temporary files left by crashes.
func removeOld(dir string) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return // nothing was stored yet
	}

	for _, e := range entries {
		info, err := e.Info()
		if err != nil || !strings.HasSuffix(e.Name(), suffix) {
			continue
		}
		temporary := strings.HasPrefix(e.Name(), "new-")
		if temporary || time.Since(info.ModTime()) > maxUnusedAge {
			_ = os.Remove(filepath.Join(dir, e.Name()))
		}
	}
}
