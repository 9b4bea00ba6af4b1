package node

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/node/acme"
	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/node/admin/api"
)

const (
	// maxTokenFileBytes is the maximum size of a token file, enough for a thousand long lines.
	maxTokenFileBytes = 1 << 20
	// maxPEMBytes is the maximum size of a certificate or key file.
	maxPEMBytes = 1 << 20
)

// secrets contains the node's keys, tokens and certificates. The atomic fields are replaced when their files
// change.
type secrets struct {
	// authority issues and verifies node certificates. It is nil without a cluster key.
	authority *pki.Authority
	// tokens is nil if the admin API is unauthenticated.
	tokens atomic.Pointer[admin.Tokens]
	// certificate is the admin port's certificate, or nil for plain HTTP.
	certificate atomic.Pointer[tls.Certificate]
	// member is the client certificate that this node presents to other members' admin ports. It is nil without
	// a cluster key.
	member *tls.Certificate
	// clients is the client port's TLS configuration, or nil for plain HTTP.
	clients atomic.Pointer[tls.Config]
	// rateLimits is the rate limit service's TLS configuration, or nil if TLS is disabled.
	rateLimits atomic.Pointer[tls.Config]
	// upstreams is the TLS configuration for backends, or nil to trust the system roots.
	upstreams *tls.Config
	// acme verifies the --acme-ca server, or is nil to trust the system roots.
	acme *x509.CertPool
	// link is the key shared by all regions, if there is more than one region.
	link string
	// external is the ACME external account binding.
	external acme.ExternalAccount
}

// loadSecrets loads every configured secret.
func (n *Node) loadSecrets() error {
	if key := n.cfg.nodeSecret(); key != "" {
		var err error
		if n.secrets.authority, err = pki.Derive(key); err != nil {
			return fmt.Errorf("--cluster-key-file: %w", err)
		}
	}

	if file := n.cfg.AdminTokenFile; file != "" {
		if err := n.watchFiles("--"+AdminTokenFile, n.loadTokens, file); err != nil {
			return err
		}
	} else if n.cfg.Token != "" {
		n.secrets.tokens.Store(admin.OneToken(n.cfg.Token))
	}
	if _, err := AdminTrust(n.cfg.AdminCA, n.cfg.ClusterKey); err != nil {
		return err
	}

	if file := n.cfg.UpstreamCA; file != "" {
		roots, err := readRoots(file)
		if err != nil {
			return fmt.Errorf("--upstream-ca %w", err)
		}
		n.secrets.upstreams = &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots}
	}

	if file := n.cfg.ACME.Root; file != "" {
		var err error
		if n.secrets.acme, err = readRoots(file); err != nil {
			return fmt.Errorf("--%s %w", flagACMERoot, err)
		}
	}
	if err := n.readExternalAccount(); err != nil {
		return err
	}

	if err := n.readLinkKey(); err != nil {
		return err
	}

	if n.cfg.clientsUseTLS() {
		if err := n.watchClientTLS(); err != nil {
			return err
		}
	}
	if err := n.watchRateLimitTLS(); err != nil {
		return err
	}
	if n.cfg.AdminTLSCert != "" {
		return n.watchFiles("--"+flagTLSCert, n.loadCertificate, n.cfg.AdminTLSCert, n.cfg.AdminTLSKey)
	}
	return nil
}

func (n *Node) loadTokens() error {
	file := n.cfg.AdminTokenFile
	raw, err := ReadSecretFile(file, maxTokenFileBytes)
	if err != nil {
		return fmt.Errorf("--%s %w", AdminTokenFile, err)
	}

	var tokens *admin.Tokens
	previous := n.secrets.tokens.Load()
	if previous == nil { // at startup, any error in the file is fatal
		tokens, err = admin.ParseTokens(string(raw))
	} else {
		tokens, err = previous.Reread(string(raw))
	}

	if tokens != nil {
		n.secrets.tokens.Store(tokens)
		attrs := []any{"file", file, "tokens", tokens.Len()}
		if info, err := os.Stat(file); err == nil {
			attrs = append(attrs, "modified", info.ModTime().UTC())
		}
		n.cfg.Logger.Info("loaded admin tokens", attrs...)
	}

	switch {
	case err == nil:
		return nil
	case previous == nil:
		return fmt.Errorf("--%s %s: %w", AdminTokenFile, file, err)
	}
	return fmt.Errorf("--%s %s: %w\nTokens that the file still lists remain valid; all others are revoked",
		AdminTokenFile, file, err)
}

func (n *Node) loadCertificate() error {
	pair, err := readPair(flagTLSCert, n.cfg.AdminTLSCert, flagTLSKey, n.cfg.AdminTLSKey)
	if err != nil {
		return err
	}
	n.secrets.certificate.Store(&pair)
	return nil
}

// readPair reads a certificate and its key. The flag names are only used in errors.
func readPair(certFlag, certFile, keyFlag, keyFile string) (tls.Certificate, error) {
	var none tls.Certificate
	key, err := ReadSecretFile(keyFile, maxPEMBytes)
	if err != nil {
		return none, fmt.Errorf("--%s %w", keyFlag, err)
	}
	cert, err := ReadTextFile(certFile, maxPEMBytes)
	if err != nil {
		return none, fmt.Errorf("--%s %w", certFlag, err)
	}

	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return none, fmt.Errorf("--%s %s, --%s %s: %w", certFlag, certFile, keyFlag, keyFile, err)
	}
	return pair, nil
}

// watchClientTLS loads and watches the client port's TLS files. With ACME, there may be none.
func (n *Node) watchClientTLS() error {
	files := slices.Concat(n.cfg.TLSCert, n.cfg.TLSKey)
	if n.cfg.ClientCA != "" {
		files = append(files, n.cfg.ClientCA)
	}
	if len(files) == 0 {
		return n.loadClientTLS()
	}

	flag := flagClientCert
	if len(n.cfg.TLSCert) == 0 {
		flag = flagClientCA
	}
	return n.watchFiles("--"+flag, n.loadClientTLS, files...)
}

// loadClientTLS builds the TLS configuration for new client connections, and leaves existing connections open.
// It invalidates old session tickets, so that clients must present their certificates again and have them
// verified against the new CA.
func (n *Node) loadClientTLS() error {
	c := &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: []string{"h2", "http/1.1"}}
	for i, cert := range n.cfg.TLSCert {
		pair, err := readPair(flagClientCert, cert, flagClientKey, n.cfg.TLSKey[i])
		if err != nil {
			return err
		}
		if end := pair.Leaf.NotAfter; n.cfg.Clock().After(end) {
			n.cfg.Logger.Warn("a client port certificate has expired", "file", cert, "expired", end)
		}
		c.Certificates = append(c.Certificates, pair)
	}

	if n.cfg.ClientCA != "" {
		var err error
		if c.ClientCAs, err = readRoots(n.cfg.ClientCA); err != nil {
			return fmt.Errorf("--%s %w", flagClientCA, err)
		}
		c.ClientAuth = tls.VerifyClientCertIfGiven
	}
	if n.cfg.ACME.Email != "" {
		n.chooseCertificate(c)
	}

	n.secrets.clients.Store(c)
	return nil
}

// issueCertificates derives this node's certificates from the cluster key. The node's addresses must already be
// known.
func (n *Node) issueCertificates() error {
	if n.secrets.authority == nil {
		return nil
	}

	cert, err := n.secrets.authority.Member("", n.cfg.ID, n.adminNames()...)
	if err != nil {
		return fmt.Errorf("admin port certificate: %w", err)
	}

	n.secrets.member = &cert
	if n.secrets.certificate.Load() == nil && n.cfg.ClusterKey != "" {
		n.secrets.certificate.Store(&cert)
	}
	return nil
}

// adminNames returns the host names and IP addresses for the admin port's certificate.
func (n *Node) adminNames() []string {
	names := []string{"localhost", "127.0.0.1", "::1"}
	add := func(name string) {
		if name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}

	for _, addr := range []string{n.cfg.Admin, n.cfg.AdvertiseAdmin} {
		if host, _, err := net.SplitHostPort(addr); err == nil && !isUnspecified(addr) {
			add(host)
		}
	}
	if name, err := os.Hostname(); err == nil {
		add(name)
	}
	return names
}

// adminTLS returns the admin port's TLS configuration, or nil for plain HTTP.
func (n *Node) adminTLS() *tls.Config {
	if n.secrets.certificate.Load() == nil {
		return nil
	}

	c := &tls.Config{
		MinVersion: tls.VersionTLS12,
		NextProtos: []string{"http/1.1"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return n.secrets.certificate.Load(), nil
		},
	}
	if n.secrets.authority != nil {
		// Most clients need no certificate. When one is required, the peer method verifies it, so that the
		// client gets a readable error instead of a failed handshake.
		c.ClientAuth = tls.RequestClientCert
		c.ClientCAs = n.secrets.authority.Pool()
	}
	return c
}

// peer returns the node ID in a connection's client certificate, or "" if there is no certificate.
func (n *Node) peer(cs *tls.ConnectionState) (id string, err error) {
	if len(cs.PeerCertificates) == 0 {
		return "", nil
	}
	_, id, err = n.secrets.authority.Verify(cs.PeerCertificates)
	return id, err
}

// adminDialTimeout is the TLS handshake timeout for another node's admin port.
const adminDialTimeout = 5 * time.Second

// AdminTrust returns a TLS configuration for admin API clients. If caFile is set, it trusts the roots in that
// file. Otherwise it trusts certificates derived from clusterKey, or the system roots if there is no key.
func AdminTrust(caFile, clusterKey string) (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	switch {
	case caFile != "":
		var err error
		if c.RootCAs, err = readRoots(caFile); err != nil {
			return nil, fmt.Errorf("--%s %w", AdminCA, err)
		}
	case clusterKey != "":
		authority, err := pki.Derive(clusterKey)
		if err != nil {
			return nil, fmt.Errorf("the cluster key: %w", err)
		}

		// Skip the host name check: only members have the key, and any member will do.
		c.InsecureSkipVerify = true
		c.VerifyConnection = func(cs tls.ConnectionState) error {
			if _, _, err := authority.Verify(cs.PeerCertificates); err != nil {
				return fmt.Errorf("%w; set --admin-ca if the certificate comes from another CA", err)
			}
			return nil
		}
	}
	return c, nil
}

// readRoots reads a PEM file of trusted certificates.
func readRoots(file string) (*x509.CertPool, error) {
	raw, err := ReadTextFile(file, maxPEMBytes)
	if err != nil {
		return nil, err
	}

	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(raw) {
		return nil, fmt.Errorf("%s: contains no PEM certificate", file)
	}
	return roots, nil
}

// adminClient returns a client for the admin API at url. It uses this node's network and certificate, and
// verifies the server with AdminTrust.
func (n *Node) adminClient(url string) (*api.Client, error) {
	trust, err := AdminTrust(n.cfg.AdminCA, n.cfg.nodeSecret())
	if err != nil {
		return nil, err
	}
	if n.secrets.member != nil {
		trust.Certificates = []tls.Certificate{*n.secrets.member}
	}

	token := "" // without TLS, the legacy token identifies the caller as a node
	if n.cfg.ClusterKey == "" {
		token = n.cfg.Token
	}

	client := &http.Client{
		Transport: &http.Transport{
			DialContext:         dialHTTP(n.cfg.Network),
			DisableKeepAlives:   true,
			TLSClientConfig:     trust,
			TLSHandshakeTimeout: adminDialTimeout,
		},
		CheckRedirect: api.NoRedirect,
	}
	return &api.Client{URL: url, Token: token, MaxAnswer: maxResponse, HTTP: client}, nil
}
