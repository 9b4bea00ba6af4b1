package acme

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config"
)

// Storage keys. Accounts and challenges are under "acme/".
const (
	keyCertificates = "certificates/"
	keyFailures     = "failures/"
	keyChallenges   = "/challenge_tokens/"
)

// record is a certificate as stored in the log.
type record struct {
	// Chain and Key are PEM-encoded. CA is the directory URL that issued the certificate.
	Chain string `json:"chain"`
	Key   string `json:"key"`
	CA    string `json:"ca"`
	// Renew is the renewal time in Unix seconds.
	Renew int64 `json:"renew"`
}

// leaf parses the first certificate in the chain.
func (r *record) leaf() (*x509.Certificate, error) {
	block, _ := pem.Decode([]byte(r.Chain))
	if block == nil {
		return nil, errors.New("is not valid PEM")
	}
	return x509.ParseCertificate(block.Bytes)
}

// certificate is a parsed record.
type certificate struct {
	record
	keyPair tls.Certificate
}

// failure records a host's failed orders since its last success.
type failure struct {
	// Count is the number of failures. At and Next are the times of the latest failure and the next attempt, in
	// Unix milliseconds.
	Count int `json:"count"`
	// CA is the directory URL. Switching to a different CA resets the backoff.
	CA    string `json:"ca"`
	At    int64  `json:"at"`
	Next  int64  `json:"next"`
	Error string `json:"error"`
}

// decodeCache caches decoded values until their ciphertext changes. The zero value is ready to use.
type decodeCache[T any] struct {
	mu      sync.Mutex
	entries map[string]cacheEntry[T]
}

type cacheEntry[T any] struct {
	raw   []byte
	value T
}

// get returns the cached value, calling read if raw has changed. If read fails, the previous value is kept.
func (m *decodeCache[T]) get(key string, raw []byte, read func() (T, error)) (value T) {
	m.mu.Lock()
	defer m.mu.Unlock()

	entry, ok := m.entries[key]
	switch {
	case raw == nil:
		delete(m.entries, key)
		return value
	case ok && &entry.raw[0] == &raw[0]: // the store returns the same slice until the value changes
		return entry.value
	}

	if value, err := read(); err == nil {
		entry.value = value
	}
	if m.entries == nil {
		m.entries = map[string]cacheEntry[T]{}
	}
	m.entries[key] = cacheEntry[T]{raw, entry.value}
	return entry.value
}

// read decrypts and decodes a JSON value. Callers cache the result, so a failure is logged only once.
func (c *Certificates) read(key string, raw []byte, into any) error {
	value, _, err := c.cfg.Keys.Open(key, raw)
	if err == nil {
		err = json.Unmarshal(value, into)
	}
	if err != nil {
		c.cfg.Logger.Warn("cannot read a stored certificate or its order; ordering a new one", "key", key, "error", err)
	}
	return err
}

// certificate returns a host's certificate, or nil if this node cannot read one.
func (c *Certificates) certificate(host string) *certificate {
	key := keyCertificates + host
	raw := c.cfg.Store.Sealed(key)
	return c.certificates.get(key, raw, func() (*certificate, error) {
		var found certificate
		if err := c.read(key, raw, &found.record); err != nil {
			return nil, err
		}

		var err error
		found.keyPair, err = tls.X509KeyPair([]byte(found.Chain), []byte(found.Key))
		return &found, err
	})
}

// failure returns a host's failure record, or the zero value.
func (c *Certificates) failure(host string) failure {
	key := keyFailures + host
	raw := c.cfg.Store.Sealed(key)
	return c.failures.get(key, raw, func() (f failure, err error) { return f, c.read(key, raw, &f) })
}

// seal encrypts a value for the log. A nil value deletes the key.
func (c *Certificates) seal(key string, value any) (store.Sealed, error) {
	if value == nil {
		return store.Sealed{Key: key}, nil
	}

	plain, err := json.Marshal(value)
	if err != nil {
		return store.Sealed{}, err
	}
	sealed, err := c.sealAll(map[string][]byte{key: plain})
	if err != nil {
		return store.Sealed{}, err
	}
	return sealed[0], nil
}

// hosts returns the sorted hosts of deployed public URLs that need a certificate. It skips URLs without a
// host, and wildcards, which would require DNS challenges.
func (c *Certificates) hosts() (hosts []string) {
	for _, e := range c.cfg.Store.Deployed() {
		for _, u := range e.Deployed.PublicURLs {
			host, _, _ := strings.Cut(config.LocationOf(u), "/")
			if host != "" && !strings.HasPrefix(host, "*") && !c.cfg.Covered(host) {
				hosts = append(hosts, host)
			}
		}
	}

	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// normalizeHost normalizes a host name for lookup.
func normalizeHost(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }

// HostStatus is the status of a host's certificate.
type HostStatus struct {
	Host string
	// Issuer, Ends and Renews are the certificate's issuer, expiry and renewal time. They are zero until there
	// is a certificate.
	Issuer       string
	Ends, Renews time.Time
	// Failures counts the failures since the last success. If there are any, Failed and Error describe the
	// latest, and Next is the time of the next attempt.
	Failures     int
	Failed, Next time.Time
	Error        string
}

// Statuses returns the status of every host that has or needs an ACME certificate. Failing hosts come first,
// followed by the earliest to expire.
func (c *Certificates) Statuses() []HostStatus {
	hosts := c.hosts()
	list := make([]HostStatus, 0, len(hosts))
	for _, host := range hosts {
		s := HostStatus{Host: host}
		if found := c.certificate(host); found != nil {
			leaf := found.keyPair.Leaf
			s.Issuer = IssuerOf(leaf)
			s.Ends = leaf.NotAfter
			s.Renews = time.Unix(found.Renew, 0)
		}
		if f := c.failure(host); f.Count > 0 {
			s.Failures = f.Count
			s.Failed = time.UnixMilli(f.At)
			s.Next = time.UnixMilli(f.Next)
			s.Error = f.Error
		}
		list = append(list, s)
	}

	slices.SortStableFunc(list, func(a, b HostStatus) int {
		return cmp.Or(cmp.Compare(b.Failures, a.Failures), a.Ends.Compare(b.Ends))
	})
	return list
}

// tidy deletes stale values, and re-encrypts any that are not sealed for exactly the current set of cluster
// keys. Only the leader calls it.
func (c *Certificates) tidy(ctx context.Context) {
	hosts := c.hosts()
	var changed []store.Sealed
	for _, v := range c.cfg.Store.SealedUnder("") {
		value, upToDate, err := c.cfg.Keys.Open(v.Key, v.Value)
		switch {
		case c.stale(v.Key, hosts):
			changed = append(changed, store.Sealed{Key: v.Key})
		case err == nil && !upToDate:
			resealed, err := c.cfg.Keys.Seal(v.Key, value)
			if err != nil {
				c.cfg.Logger.Warn("cannot re-encrypt a stored value with the new cluster key", "key", v.Key, "error", err)
				continue
			}
			changed = append(changed, store.Sealed{Key: v.Key, Value: resealed})
		}
	}

	if len(changed) == 0 {
		return
	}
	if err := c.applyAll(ctx, changed); err != nil && ctx.Err() == nil {
		c.cfg.Logger.Warn("cannot clean up stored certificate data", "error", err)
	}
}

// stale reports whether a value can be deleted. That is true for a challenge left behind by an earlier leader,
// and for the data of a host that is no longer deployed. However, such a host's certificate is kept until it
// expires, in case the host is deployed again.
func (c *Certificates) stale(key string, hosts []string) bool {
	live := func(host string) bool {
		_, found := slices.BinarySearch(hosts, host)
		return found
	}

	if strings.Contains(key, keyChallenges) {
		_, pending := c.presented.Load(key)
		return !pending
	}
	if host, ok := strings.CutPrefix(key, keyFailures); ok {
		return !live(host)
	}
	if host, ok := strings.CutPrefix(key, keyCertificates); ok && !live(host) {
		cert := c.certificate(host)
		return cert != nil && c.cfg.Clock().After(cert.keyPair.Leaf.NotAfter)
	}
	return false
}
