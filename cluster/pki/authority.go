// Package pki makes the certificates of a cluster out of its key.
//
// Whoever has the cluster key has the same certification authority: it is
// derived, so there is no CA to run and no file to hand round. A member's
// certificate says which node of which cluster it is. It guards against
// strangers and against misdirection, such as an address that another node has
// now. It does not guard against a thief of the key.
//
// The link key, which all regions have, makes an authority of another kind. The two kinds do not
// accept each other, even if the keys have the same text.
package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/url"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/argon2"
)

// MinKeyLength is the shortest cluster key, in characters. NewKey gives 43.
const MinKeyLength = 32

// NewKey is a cluster key of 256 random bits, in characters that need no quotes.
func NewKey() string {
	var b [32]byte
	_, _ = rand.Read(b[:]) // never fails
	return base64.RawURLEncoding.EncodeToString(b[:])
}

// MaxKeys is how many keys a cluster can have at a time: while the key changes, it has the
// new one and the one before.
const MaxKeys = 2

// SplitKeys are the keys of a text, each on a line: the one in use first.
func SplitKeys(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == '\r' })
}

// CheckKeys says what is wrong with the keys of a text.
func CheckKeys(text string) error {
	keys := SplitKeys(text)
	if len(keys) > MaxKeys {
		return fmt.Errorf("has %d keys, can have at most %d: the new one and the one before", len(keys), MaxKeys)
	}
	if len(keys) == 2 && keys[0] == keys[1] {
		return errors.New("has the same key twice")
	}
	for _, key := range keys {
		if len(key) < MinKeyLength {
			return fmt.Errorf("the key has %d characters, must have at least %d; `tollgate keygen` makes one", len(key), MinKeyLength)
		}
	}
	return nil
}

// Authority is the certification authority of a cluster key. It is read-only. While the
// key changes, it accepts certificates of the key before, too, and that key vouches for its
// own.
type Authority struct {
	kind kind
	key  *ecdsa.PrivateKey
	cert *x509.Certificate
	// former is the authority of the key before, nil without one.
	former *Authority
	// voucher is the certificate of this authority, signed by former.
	voucher []byte
}

// kind is what a key is for. The salt keeps the authorities of different kinds apart.
type kind struct{ name, salt, subject string }

var (
	clusterKey = kind{"cluster key", "tollgate cluster key v1", "Tollgate cluster"}
	linkKey    = kind{"link key", "tollgate link key v1", "Tollgate link"}
)

// The cost of deriving, by Argon2id (RFC 9106). Certificates go over the wire to
// whoever connects, so a guess at the key can be tried offline: each costs 64 MiB
// for a good part of a second. Changing a figure makes another authority.
const (
	deriveTime   = 4
	deriveKiB    = 64 << 10
	deriveLanes  = 1
	derivedBytes = 32
)

// derived keeps what was derived: a process with many nodes, such as a test, pays
// once a key.
var derived sync.Map // of func() (*Authority, error), by the kind and the hash of the key

type derivedKey struct {
	kind kind
	hash [sha256.Size]byte
}

// Derive makes the authority of a cluster key, or of two: the new one and the one before.
// The same key gives the same one, with the same certificate.
func Derive(text string) (*Authority, error) { return clusterKey.derive(text) }

// DeriveLink makes the authority of a link key, like Derive.
func DeriveLink(text string) (*Authority, error) { return linkKey.derive(text) }

func (k kind) derive(text string) (*Authority, error) {
	if err := CheckKeys(text); err != nil {
		return nil, fmt.Errorf("the %s: %w", k.name, err)
	}
	keys := SplitKeys(text)
	if len(keys) == 0 {
		return nil, fmt.Errorf("the %s is empty; make one with `tollgate keygen`", k.name)
	}
	a, err := k.deriveOne(keys[0])
	if err != nil || len(keys) == 1 {
		return a, err
	}
	former, err := k.deriveOne(keys[1])
	if err != nil {
		return nil, err
	}
	return a.after(former)
}

// deriveOne makes the authority of one key.
func (k kind) deriveOne(key string) (*Authority, error) {
	once, _ := derived.LoadOrStore(derivedKey{k, sha256.Sum256([]byte(key))}, sync.OnceValues(func() (*Authority, error) {
		return k.authority(argon2.IDKey([]byte(key), []byte(k.salt), deriveTime, deriveKiB, deriveLanes, derivedBytes))
	}))
	return once.(func() (*Authority, error))()
}

// authority makes the authority of a seed.
func (k kind) authority(seed []byte) (*Authority, error) {
	key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), seed)
	for err != nil { // once in 2^32 keys the seed is no scalar of the curve
		next := sha256.Sum256(seed)
		seed = next[:]
		key, err = ecdsa.ParseRawPrivateKey(elliptic.P256(), seed)
	}
	template := k.template()
	der, err := x509.CreateCertificate(zeros{}, template, template, key.Public(), deterministic{key})
	if err != nil {
		return nil, fmt.Errorf("certificate of the authority of the %s: %w", k.name, err)
	}
	cert, err := x509.ParseCertificate(der)
	return &Authority{kind: k, key: key, cert: cert}, err
}

func (k kind) template() *x509.Certificate {
	return &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: k.subject},
		NotBefore:             notBefore,
		NotAfter:              notAfter,
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLenZero:        true,
		KeyUsage:              x509.KeyUsageCertSign,
	}
}

// after is the authority with the one before it. Nodes that have only the key before accept
// its certificates by the voucher that comes with them.
func (a *Authority) after(former *Authority) (*Authority, error) {
	voucher, err := x509.CreateCertificate(zeros{}, a.kind.template(), former.cert, a.key.Public(), deterministic{former.key})
	if err != nil {
		return nil, fmt.Errorf("voucher of the %s before: %w", a.kind.name, err)
	}
	return &Authority{kind: a.kind, key: a.key, cert: a.cert, former: former, voucher: voucher}, nil
}

// all are the authorities whose certificates are accepted, the one in use first.
func (a *Authority) all() []*Authority {
	if a.former == nil {
		return []*Authority{a}
	}
	return []*Authority{a, a.former}
}

// Certificates hold for ever (RFC 5280 4.1.2.5): they are made anew at every
// start, and a node whose clock is wrong must still find its cluster.
var (
	notBefore = time.Date(2019, 1, 1, 0, 0, 0, 0, time.UTC)
	notAfter  = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
)

// Pool has the authority's certificate as a root, and that of the key before.
func (a *Authority) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	for _, one := range a.all() {
		pool.AddCert(one.cert)
	}
	return pool
}

// CertificatePEM is the authority's certificate for other programs, such as curl, and then
// that of the key before.
func (a *Authority) CertificatePEM() (text []byte) {
	for _, one := range a.all() {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: one.cert.Raw})...)
	}
	return text
}

// deterministic signs without randomness (RFC 6979), so that all nodes have the
// same certificate of the authority.
type deterministic struct{ *ecdsa.PrivateKey }

// Sign implements crypto.Signer.
func (d deterministic) Sign(_ io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	return d.PrivateKey.Sign(nil, digest, opts)
}

// zeros is what CreateCertificate is given for random bytes; it draws none where
// serial number and signature are fixed.
type zeros struct{}

func (zeros) Read(b []byte) (int, error) {
	clear(b)
	return len(b), nil
}

// identityScheme is the scheme of the URI that names a node in its certificate:
// tollgate://CLUSTER/NODE, with an empty CLUSTER for a node of none.
const identityScheme = "tollgate"

// Member makes a certificate, with a key of its own, for a node: it serves both
// ends of a connection. clusterID is empty for a node that belongs to no cluster
// yet. names are host names and IP addresses that others reach the node by.
func (a *Authority) Member(clusterID, nodeID string, names ...string) (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("key of a member: %w", err)
	}
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("serial number of a member's certificate: %w", err)
	}
	template := &x509.Certificate{
		SerialNumber: serial,
		Subject:      pkix.Name{CommonName: nodeID},
		NotBefore:    notBefore,
		NotAfter:     notAfter,
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		URIs:         []*url.URL{{Scheme: identityScheme, Host: clusterID, Path: "/" + nodeID}},
	}
	for _, name := range names {
		if ip := net.ParseIP(name); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else if name != "" {
			template.DNSNames = append(template.DNSNames, name)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("certificate of member %s: %w", nodeID, err)
	}
	leaf, err := x509.ParseCertificate(der)
	cert := tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
	if a.voucher != nil {
		cert.Certificate = append(cert.Certificate, a.voucher)
	}
	return cert, err
}

// Verify checks that the first certificate is one of the authority's, or of one that it
// vouches for, and says which node it names. It is for connections on which no name is asked
// for: all that counts is who has the key.
func (a *Authority) Verify(chain []*x509.Certificate) (clusterID, nodeID string, err error) {
	if len(chain) == 0 {
		return "", "", fmt.Errorf("the other end shows no certificate")
	}
	roots := a.Pool()
	if len(chain) > 1 && a.vouchesFor(chain[1]) {
		roots.AddCert(chain[1])
	}
	_, err = chain[0].Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	if err != nil {
		return "", "", fmt.Errorf("the other end has another %s: %w", a.kind.name, err)
	}
	clusterID, nodeID, ok := PeerOf(chain[0])
	if !ok {
		return "", "", fmt.Errorf("the other end's certificate names no node")
	}
	return clusterID, nodeID, nil
}

// vouchesFor tells whether a certificate is a voucher: that of another authority, signed by
// this one.
func (a *Authority) vouchesFor(cert *x509.Certificate) bool {
	for _, one := range a.all() {
		if cert.IsCA && cert.CheckSignatureFrom(one.cert) == nil {
			return true
		}
	}
	return false
}

// PeerOf is the node that a certificate names, whoever has signed it; ok is false
// if it names none.
func PeerOf(cert *x509.Certificate) (clusterID, nodeID string, ok bool) {
	for _, u := range cert.URIs {
		if nodeID = strings.TrimPrefix(u.Path, "/"); u.Scheme == identityScheme && nodeID != "" {
			return u.Host, nodeID, true
		}
	}
	return "", "", false
}
