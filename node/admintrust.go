package node

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"time"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/node/admin/api"
)

// adminDialTimeout limits the TLS handshake with the admin port of another node.
const adminDialTimeout = 5 * time.Second

// AdminTrust returns the TLS configuration for clients of the admin API. They trust the
// certificates in caFile. Without the file, they trust the certificates that belong to clusterKey.
// Without both, they trust those of the system.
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
		// The name does not matter: only members have the key, and any member may answer.
		c.InsecureSkipVerify = true
		c.VerifyConnection = func(cs tls.ConnectionState) error {
			if _, _, err := authority.Verify(cs.PeerCertificates); err != nil {
				return fmt.Errorf("%w; a certificate from elsewhere needs --admin-ca", err)
			}
			return nil
		}
	}
	return c, nil
}

// readRoots reads a PEM file with trusted certificates.
func readRoots(file string) (*x509.CertPool, error) {
	raw, err := ReadTextFile(file, maxPEMBytes)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(raw) {
		return nil, fmt.Errorf("%s: holds no certificate (PEM)", file)
	}
	return roots, nil
}

// adminClient returns a client for the admin API at url. It uses the network and the certificate of
// this node, and trusts the certificates of AdminTrust.
func (n *Node) adminClient(url string) (*api.Client, error) {
	trust, err := AdminTrust(n.cfg.AdminCA, n.cfg.nodesSecret())
	if err != nil {
		return nil, err
	}
	if n.secrets.member != nil {
		trust.Certificates = []tls.Certificate{*n.secrets.member}
	}
	token := "" // without TLS, the token shows that a node calls
	if n.cfg.ClusterKey == "" {
		token = n.cfg.Token
	}
	return &api.Client{URL: url, Token: token, MaxAnswer: maxResponse, HTTP: &http.Client{
		Transport: &http.Transport{
			DialContext: dialHTTP(n.cfg.Network), DisableKeepAlives: true,
			TLSClientConfig: trust, TLSHandshakeTimeout: adminDialTimeout,
		},
		CheckRedirect: api.NoRedirect,
	}}, nil
}
