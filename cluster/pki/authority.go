// Package pki derives a cluster's certificates from its cluster key.
//
// Every holder of the key derives the same certificate authority, so there is no CA to operate and no file to
// distribute. A member's certificate names its node and cluster. That protects against outsiders and against
// misrouted connections, such as to an address that now belongs to another node, but not against someone who
// has stolen the key.
//
// The link key, which all regions share, derives a separate authority. The two never trust each other, even if
// the keys are identical.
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

// MinKeyLength is the minimum length of a cluster key, in characters. NewKey generates 43.
const MinKeyLength = 32

// NewKey generates a random 256-bit cluster key that needs no shell quoting.
func NewKey() string {
	var b [32]byte
	_, _ = rand.Read(b[:]) // never fails
	return base64.RawURLEncoding.EncodeToString(b[:])
}

// MaxKeys is how many keys a cluster can have at once: the new and the previous one, during a rotation.
const MaxKeys = 2

// SplitKeys splits a key file into its keys, one per line. The first is the current key.
func SplitKeys(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == '\r' })
}

// CheckKeys validates the keys in a key file.
func CheckKeys(text string) error {
	keys := SplitKeys(text)
	if len(keys) > MaxKeys {
		return fmt.Errorf("has %d keys, but can have at most %d: the new one and the previous one", len(keys), MaxKeys)
	}
	if len(keys) == 2 && keys[0] == keys[1] {
		return errors.New("has the same key twice")
	}

	for _, key := range keys {
		if len(key) < MinKeyLength {
			return fmt.Errorf("the key has %d characters, but needs at least %d; generate one with `tollgate keygen`",
				len(key), MinKeyLength)
		}
	}
	return nil
}

// Authority is the certificate authority derived from a key. It is immutable. During a rotation, it also
// accepts the previous key's certificates, and is cross-signed by that key.
type Authority struct {
	kind kind
	key  *ecdsa.PrivateKey
	cert *x509.Certificate
	// former is the previous key's authority, or nil.
	former *Authority
	// crossCert is this authority's certificate, cross-signed by the previous key's authority.
	crossCert []byte
}

// kind is the purpose of a key. Each kind has a different salt, which separates their authorities.
type kind struct{ name, salt, subject string }

var (
	clusterKey = kind{"cluster key", "tollgate cluster key v1", "Tollgate cluster"}
	linkKey    = kind{"link key", "tollgate link key v1", "Tollgate link"}
)

// The Argon2id parameters (RFC 9106). Anyone who connects sees a certificate and can then guess keys offline,
// so each guess is made to cost 64 MiB and a sizable fraction of a second. Changing a parameter changes the
// derived authority.
const (
	deriveTime   = 4
	deriveKiB    = 64 << 10
	deriveLanes  = 1
	derivedBytes = 32
)

// derived caches authorities, so that a process that runs many nodes, such as a test, derives each key only
// once.
var derived sync.Map // derivedKey → func() (*Authority, error)

type derivedKey struct {
	kind kind
	hash [sha256.Size]byte
}

// Derive returns the authority for a cluster key, or for a new and a previous key on separate lines. The same
// key always produces the same certificate.
func Derive(text string) (*Authority, error) { return clusterKey.derive(text) }

// DeriveLink is like Derive, but for a link key.
func DeriveLink(text string) (*Authority, error) { return linkKey.derive(text) }

func (k kind) derive(text string) (*Authority, error) {
	if err := CheckKeys(text); err != nil {
		return nil, fmt.Errorf("the %s: %w", k.name, err)
	}
	keys := SplitKeys(text)
	if len(keys) == 0 {
		return nil, fmt.Errorf("the %s is empty; generate one with `tollgate keygen`", k.name)
	}

	a, err := k.deriveOne(keys[0])
	if err != nil || len(keys) == 1 {
		return a, err
	}
	former, err := k.deriveOne(keys[1])
	if err != nil {
		return nil, err
	}
	return a.crossSignedBy(former)
}

// deriveOne derives the authority for a single key.
func (k kind) deriveOne(key string) (*Authority, error) {
	derive := sync.OnceValues(func() (*Authority, error) {
		seed := argon2.IDKey([]byte(key), []byte(k.salt), deriveTime, deriveKiB, deriveLanes, derivedBytes)
		return k.authority(seed)
	})

	cacheKey := derivedKey{kind: k, hash: sha256.Sum256([]byte(key))}
	once, _ := derived.LoadOrStore(cacheKey, derive)
	return once.(func() (*Authority, error))()
}

// authority creates an authority from derived key material.
func (k kind) authority(seed []byte) (*Authority, error) {
	key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), seed)
	for err != nil { // one in 2^32 values is not a valid P-256 scalar
		next := sha256.Sum256(seed)
		seed = next[:]
		key, err = ecdsa.ParseRawPrivateKey(elliptic.P256(), seed)
	}

	template := k.template()
	der, err := x509.CreateCertificate(zeros{}, template, template, key.Public(), deterministic{key})
	if err != nil {
		return nil, fmt.Errorf("CA certificate for the %s: %w", k.name, err)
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

// crossSignedBy returns a copy of the authority that is cross-signed by its predecessor, so that nodes that have only
// the previous key accept its certificates.
func (a *Authority) crossSignedBy(former *Authority) (*Authority, error) {
	crossCert, err := x509.CreateCertificate(zeros{}, a.kind.template(), former.cert, a.key.Public(), deterministic{former.key})
	if err != nil {
		return nil, fmt.Errorf("voucher from the previous %s: %w", a.kind.name, err)
	}
	return &Authority{kind: a.kind, key: a.key, cert: a.cert, former: former, crossCert: crossCert}, nil
}

// trusted returns the trusted authorities, starting with the current one.
func (a *Authority) trusted() []*Authority {
	if a.former == nil {
		return []*Authority{a}
	}
	return []*Authority{a, a.former}
}

// Certificates never expire (RFC 5280, section 4.1.2.5). They are regenerated at every start, and a node with a
// wrong clock must still be able to reach its cluster.
var (
	notBefore = time.Date(2019, 1, 1, 0, 0, 0, 0, time.UTC)
	notAfter  = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
)

// Pool returns a pool with the root certificates of the current and previous keys.
func (a *Authority) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	for _, ca := range a.trusted() {
		pool.AddCert(ca.cert)
	}
	return pool
}

// CertificatePEM returns the root certificates of the current and previous keys, for use by other programs such
// as curl.
func (a *Authority) CertificatePEM() (text []byte) {
	for _, ca := range a.trusted() {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.cert.Raw})...)
	}
	return text
}

// deterministic signs without randomness (RFC 6979), so that every node derives an identical root certificate.
type deterministic struct{ *ecdsa.PrivateKey }

// Sign implements crypto.Signer.
func (d deterministic) Sign(_ io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	return d.PrivateKey.Sign(nil, digest, opts)
}

// zeros is the random source for CreateCertificate, which doesn't need one when the serial number and signature
// are deterministic.
type zeros struct{}

func (zeros) Read(b []byte) (int, error) {
	clear(b)
	return len(b), nil
}

// identityScheme is the scheme of the URI that identifies a node in its certificate, tollgate://CLUSTER/NODE.
// CLUSTER is empty if the node has no cluster yet.
const identityScheme = "tollgate"

// Member issues a client and server certificate for a node, with a new private key. clusterID is empty if the
// node has no cluster yet, and names lists the node's host names and IP addresses.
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
	if a.crossCert != nil {
		cert.Certificate = append(cert.Certificate, a.crossCert)
	}
	return cert, err
}

// Verify checks that a chain was issued by this authority, or by one that it has cross-signed, and returns the
// node that it names. It doesn't check host names, because only possession of the key matters.
func (a *Authority) Verify(chain []*x509.Certificate) (clusterID, nodeID string, err error) {
	if len(chain) == 0 {
		return "", "", fmt.Errorf("the peer presented no certificate")
	}

	roots := a.Pool()
	if len(chain) > 1 && a.hasCrossSigned(chain[1]) {
		roots.AddCert(chain[1])
	}
	_, err = chain[0].Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	if err != nil {
		return "", "", fmt.Errorf("the peer has a different %s: %w", a.kind.name, err)
	}

	clusterID, nodeID, ok := PeerOf(chain[0])
	if !ok {
		return "", "", fmt.Errorf("the peer's certificate has no node ID")
	}
	return clusterID, nodeID, nil
}

// hasCrossSigned reports whether cert is another authority's certificate, cross-signed by this one.
func (a *Authority) hasCrossSigned(cert *x509.Certificate) bool {
	for _, ca := range a.trusted() {
		if cert.IsCA && cert.CheckSignatureFrom(ca.cert) == nil {
			return true
		}
	}
	return false
}

// PeerOf returns the node that a certificate names, without verifying the certificate. ok is false if it names
// no node.
func PeerOf(cert *x509.Certificate) (clusterID, nodeID string, ok bool) {
	for _, u := range cert.URIs {
		nodeID = strings.TrimPrefix(u.Path, "/")
		if u.Scheme == identityScheme && nodeID != "" {
			return u.Host, nodeID, true
		}
	}
	return "", "", false
}
