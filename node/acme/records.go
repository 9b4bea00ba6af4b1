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
	"github.com/tollgate/tollgate/store/catalog"
)

// Where values are in the log. Accounts and challenges are below "acme/".
const (
	keyCertificates = "certificates/"
	keyFailures     = "failures/"
	keyChallenges   = "/challenge_tokens/"
)

// record is a certificate as the log has it.
type record struct {
	// Chain and Key are PEM texts, CA is the directory that it was ordered at.
	Chain string `json:"chain"`
	Key   string `json:"key"`
	CA    string `json:"ca"`
	// Renew is when the next one is due, in Unix seconds.
	Renew int64 `json:"renew"`
}

// leaf is the certificate of the host.
func (r *record) leaf() (*x509.Certificate, error) {
	block, _ := pem.Decode([]byte(r.Chain))
	if block == nil {
		return nil, errors.New("is no PEM text")
	}
	return x509.ParseCertificate(block.Bytes)
}

// certificate is a record that was read.
type certificate struct {
	record
	shown tls.Certificate
}

// failure is how the orders of a host have failed since the last success.
type failure struct {
	// Count is how many, At the time of the newest, and Next that of the next attempt, in
	// Unix milliseconds.
	Count int `json:"count"`
	// CA is the directory of the CA: another one is asked at once.
	CA    string `json:"ca"`
	At    int64  `json:"at"`
	Next  int64  `json:"next"`
	Error string `json:"error"`
}

// memory has what sealed values say, until they change. The zero value is empty.
type memory[T any] struct {
	mu sync.Mutex
	of map[string]remembered[T]
}

type remembered[T any] struct {
	raw   []byte
	value T
}

// get reads a value once. If that fails, the value before it stays.
func (m *memory[T]) get(key string, raw []byte, read func() (T, error)) (value T) {
	m.mu.Lock()
	defer m.mu.Unlock()
	had, ok := m.of[key]
	switch {
	case raw == nil:
		delete(m.of, key)
		return value
	case ok && &had.raw[0] == &raw[0]: // the store keeps it where it is
		return had.value
	}
	if value, err := read(); err == nil {
		had.value = value
	}
	if m.of == nil {
		m.of = map[string]remembered[T]{}
	}
	m.of[key] = remembered[T]{raw, had.value}
	return had.value
}

// read decrypts a value and reads its JSON. That it cannot be decrypted is logged once.
func (c *Certificates) read(key string, raw []byte, into any) error {
	value, _, err := c.cfg.Keys.Open(key, raw)
	if err == nil {
		err = json.Unmarshal(value, into)
	}
	if err != nil {
		c.cfg.Logger.Warn("a certificate, or what belongs to its order, cannot be read; the certificate is ordered again", "key", key, "error", err)
	}
	return err
}

// certificate is that of a host, nil if there is none that this node can read.
func (c *Certificates) certificate(host string) *certificate {
	key := keyCertificates + host
	raw := c.cfg.Store.Sealed(key)
	return c.certificates.get(key, raw, func() (*certificate, error) {
		var found certificate
		if err := c.read(key, raw, &found.record); err != nil {
			return nil, err
		}
		var err error
		found.shown, err = tls.X509KeyPair([]byte(found.Chain), []byte(found.Key))
		return &found, err
	})
}

// failure is how the newest orders of a host have failed; zero if they have not.
func (c *Certificates) failure(host string) failure {
	key := keyFailures + host
	raw := c.cfg.Store.Sealed(key)
	return c.failures.get(key, raw, func() (f failure, err error) { return f, c.read(key, raw, &f) })
}

// seal encrypts a value for the log; nil removes the key.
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

// hosts are those of the live public URLs that can have a certificate, in order: wildcards
// would need challenges by DNS.
func (c *Certificates) hosts() (hosts []string) {
	for _, e := range c.cfg.Store.Deployed() {
		for _, u := range e.Deployed.PublicURLs {
			host, _, _ := strings.Cut(catalog.LocationOf(u), "/")
			if !strings.HasPrefix(host, "*") && !c.cfg.Covered(host) {
				hosts = append(hosts, host)
			}
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// normal is a host as the log has it.
func normal(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }

// Standing is how it stands with the certificate of a host.
type Standing struct {
	Host string
	// Issuer is who signed the certificate, Ends when it ends, and Renews when the next one
	// is due; all are empty if there is none yet.
	Issuer       string
	Ends, Renews time.Time
	// Failures counts those since the last success; without any, the rest is empty. Failed is
	// the time of the newest, Error its reason, and Next the time of the next attempt.
	Failures     int
	Failed, Next time.Time
	Error        string
}

// Standings lists the hosts of the live public URLs that have certificates of the cluster, or
// should have. Those in trouble come first, then those that end first.
func (c *Certificates) Standings() []Standing {
	hosts := c.hosts()
	list := make([]Standing, 0, len(hosts))
	for _, host := range hosts {
		s := Standing{Host: host}
		if found := c.certificate(host); found != nil {
			leaf := found.shown.Leaf
			s.Issuer, s.Ends, s.Renews = IssuerOf(leaf), leaf.NotAfter, time.Unix(found.Renew, 0)
		}
		if f := c.failure(host); f.Count > 0 {
			s.Failures, s.Failed, s.Next, s.Error = f.Count, time.UnixMilli(f.At), time.UnixMilli(f.Next), f.Error
		}
		list = append(list, s)
	}
	slices.SortStableFunc(list, func(a, b Standing) int {
		return cmp.Or(cmp.Compare(b.Failures, a.Failures), a.Ends.Compare(b.Ends))
	})
	return list
}

// tidy removes what nobody needs any more, and encrypts anew what not all of the present
// cluster keys can read, or others can, too. It is for the leader.
func (c *Certificates) tidy(ctx context.Context) {
	hosts := c.hosts()
	var changed []store.Sealed
	for _, v := range c.cfg.Store.SealedUnder("") {
		switch value, lasting, err := c.cfg.Keys.Open(v.Key, v.Value); {
		case c.stale(v.Key, hosts):
			changed = append(changed, store.Sealed{Key: v.Key})
		case err == nil && !lasting:
			again, err := c.cfg.Keys.Seal(v.Key, value)
			if err != nil {
				c.cfg.Logger.Warn("a value cannot be encrypted with the new cluster key", "key", v.Key, "error", err)
				continue
			}
			changed = append(changed, store.Sealed{Key: v.Key, Value: again})
		}
	}
	if len(changed) == 0 {
		return
	}
	if err := c.change(ctx, changed); err != nil && ctx.Err() == nil {
		c.cfg.Logger.Warn("what is stored of certificates could not be tidied up", "error", err)
	}
}

// stale tells whether a value can go: the challenge of an order that has ended with its
// leader, or what belongs to a host that is live no more. Its certificate stays until it
// ends: the host may come back.
func (c *Certificates) stale(key string, hosts []string) bool {
	live := func(host string) bool {
		_, found := slices.BinarySearch(hosts, host)
		return found
	}
	if strings.Contains(key, keyChallenges) {
		_, underWay := c.presented.Load(key)
		return !underWay
	}
	if host, ok := strings.CutPrefix(key, keyFailures); ok {
		return !live(host)
	}
	if host, ok := strings.CutPrefix(key, keyCertificates); ok && !live(host) {
		had := c.certificate(host)
		return had != nil && c.cfg.Clock().After(had.shown.Leaf.NotAfter)
	}
	return false
}
