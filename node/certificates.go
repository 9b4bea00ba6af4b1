package node

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/mail"
	"net/url"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/acme"
)

// The flags for certificates that the cluster orders, and of the port for HTTP.
const (
	flagACMEEmail  = "acme-email"
	flagACMECA     = "acme-ca"
	flagACMERoot   = "acme-ca-root"
	flagEABKeyID   = "acme-eab-kid"
	flagEABKeyFile = "acme-eab-key-file"
	flagHTTPListen = "http-listen"
)

// ACMEConfig configures how the cluster orders certificates for the hosts of live public URLs.
type ACMEConfig struct {
	// Email belongs to the account at the CA. Empty: the cluster orders no certificates.
	Email string
	// CA is the URL of the ACME directory. Config has no default, so that no test orders from a
	// real CA by mistake.
	CA string
	// Root is a PEM file with the CA certificates for the URL in CA. Empty: those of the system.
	Root string
	// ExternalKeyID and ExternalKeyFile identify an account that a customer already has at the CA.
	// Empty: the CA needs none.
	ExternalKeyID, ExternalKeyFile string
	// Pause is the time between the first failure and the next attempt; 0 is a minute.
	Pause time.Duration
}

func (c *Config) acmeProblems() (errs []error) {
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if c.ACME.Email != "" {
		if a, err := mail.ParseAddress(c.ACME.Email); err != nil || a.Address != c.ACME.Email {
			bad("--%s %q: must be an email address, such as ops@shop.example", flagACMEEmail, c.ACME.Email)
		}
		if c.ClusterKey == "" {
			bad("--%s: give --%s too: the keys of certificates are encrypted with a key that comes from it", flagACMEEmail, ClusterKeyFile)
		}
		if u, err := url.Parse(c.ACME.CA); err != nil || u.Scheme != "https" || u.Host == "" || u.User != nil {
			bad("--%s %q: must be the https URL of a CA's ACME directory, such as %s", flagACMECA, c.ACME.CA, acme.LetsEncrypt)
		}
	} else if c.ACME.Root != "" {
		bad("--%s: give --%s too: without it, no certificate is ordered", flagACMERoot, flagACMEEmail)
	}
	if (c.ACME.ExternalKeyID == "") != (c.ACME.ExternalKeyFile == "") {
		bad("--%s and --%s: give both, or neither", flagEABKeyID, flagEABKeyFile)
	} else if c.ACME.ExternalKeyID != "" && c.ACME.Email == "" {
		bad("--%s: give --%s too: without it, no certificate is ordered", flagEABKeyID, flagACMEEmail)
	}
	if c.HTTPListen != "" {
		if err := cluster.CheckListen(c.HTTPListen); err != nil {
			bad("--%s %q: %w", flagHTTPListen, c.HTTPListen, err)
		}
		if !c.clientsUseTLS() {
			bad("--%s: give --%s or --%s too: it redirects to https, which the client port does not speak without a certificate", flagHTTPListen, flagClientCert, flagACMEEmail)
		}
	}
	return errs
}

// readExternalAccount reads the key of the account that the customer has at the CA.
func (n *Node) readExternalAccount() error {
	file := n.cfg.ACME.ExternalKeyFile
	if file == "" {
		return nil
	}
	raw, err := ReadSecretFile(file, maxTokenFileBytes)
	if err != nil {
		return fmt.Errorf("--%s %w", flagEABKeyFile, err)
	}
	n.secrets.external, err = acme.NewExternalAccount(n.cfg.ACME.ExternalKeyID, string(raw))
	if err != nil {
		return fmt.Errorf("--%s %s: %w", flagEABKeyFile, file, err)
	}
	return nil
}

// clientsUseTLS reports whether the client port accepts only TLS.
func (c *Config) clientsUseTLS() bool { return len(c.TLSCert) > 0 || c.ACME.Email != "" }

// openCertificates starts to order certificates, if Config wants them.
func (n *Node) openCertificates() (func(context.Context) error, error) {
	if n.cfg.ACME.Email == "" {
		return nil, nil
	}
	cfg := acme.Config{
		Store: n.store, Keys: n.secrets.authority, Email: n.cfg.ACME.Email, CA: n.cfg.ACME.CA, External: n.secrets.external,
		Await: func(ctx context.Context, index uint64) { n.cluster.AwaitServed(ctx, index) },
		Roots: n.secrets.acme, Covered: n.hasCertificate, HTTP: n.httpListener != nil, Pause: n.cfg.ACME.Pause,
		MetricsHosts: n.cfg.DataPlane.MetricsEndpoints, Registerer: n.registry, Clock: n.cfg.Clock, Logger: n.cfg.Logger,
	}
	certificates := acme.Open(cfg)
	n.ordered.Store(certificates)
	return func(context.Context) error {
		certificates.Close()
		return nil
	}, nil
}

// hasCertificate reports whether a file of --tls-cert has a certificate for the host.
func (n *Node) hasCertificate(host string) bool {
	c := n.secrets.clients.Load()
	if c == nil {
		return false
	}
	for i := range c.Certificates {
		if c.Certificates[i].Leaf.VerifyHostname(host) == nil {
			return true
		}
	}
	return false
}

// chooseCertificate adds the certificates that the cluster has ordered to c, which has those of
// files. If a file has a certificate for a name, the file is used. A client without a server name,
// or with an unknown one, gets the first file. Without files, it gets a TLS alert.
func (n *Node) chooseCertificate(c *tls.Config) {
	files := c.Certificates
	c.NextProtos = append(c.NextProtos, acme.Protocol) // after the protocols of ordinary clients
	c.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if !acme.IsChallenge(hello) {
			for i := range files {
				if hello.SupportsCertificate(&files[i]) == nil {
					return &files[i], nil
				}
			}
		}
		if ordered := n.ordered.Load(); ordered != nil {
			return ordered.GetCertificate(hello)
		}
		return nil, nil
	}
}

var errWildcard = errors.New("the cluster can order no certificate for a wildcard: give the nodes one with --" + flagClientCert)

// checkPublicHost returns why the host of a public URL cannot get a certificate.
func (n *Node) checkPublicHost(host string) error {
	if n.cfg.ACME.Email != "" && host[0] == '*' && !n.hasCertificate("any"+host[1:]) {
		return errWildcard
	}
	return nil
}

// certificates returns the certificates that this node shows to others now.
func (n *Node) certificates() (list []cluster.Certificate) {
	add := func(use, domain, file string, cert *tls.Certificate) {
		if cert != nil && cert.Leaf != nil {
			list = append(list, cluster.Certificate{Use: use, Domain: domain, Names: namesOf(cert.Leaf), File: file, Ends: cert.Leaf.NotAfter, Issuer: acme.IssuerOf(cert.Leaf)})
		}
	}
	if c := n.secrets.clients.Load(); c != nil {
		for i := range c.Certificates {
			add(cluster.CertificateClients, "", n.cfg.TLSCert[i], &c.Certificates[i])
		}
	}
	for _, s := range n.standings() {
		if !s.Ends.IsZero() {
			list = append(list, cluster.Certificate{Use: cluster.CertificateClients, Names: []string{s.Host}, Ends: s.Ends, Issuer: s.Issuer, Renews: s.Renews})
		}
	}
	if c := n.secrets.limits.Load(); c != nil { // for clients of the rate limit service
		add(cluster.CertificateClients, "", n.cfg.RateLimit.TLSCert, &c.Certificates[0])
	}
	add(cluster.CertificateAdmin, "", n.cfg.AdminTLSCert, n.secrets.certificate.Load())
	for domain, certs := range n.proxy.ClientCertificates() {
		for _, cert := range certs {
			add(cluster.CertificateBackend, domain, "", &cert)
		}
	}
	return list
}

// standings returns the state of the certificates that the cluster orders.
func (n *Node) standings() []acme.Standing {
	if ordered := n.ordered.Load(); ordered != nil {
		return ordered.Standings()
	}
	return nil
}

// namesOf returns the names and IP addresses of a certificate.
func namesOf(leaf *x509.Certificate) []string {
	names := append([]string{}, leaf.DNSNames...)
	for _, ip := range leaf.IPAddresses {
		names = append(names, ip.String())
	}
	if len(names) == 0 {
		return []string{leaf.Subject.String()}
	}
	return names
}

var certificateEnds = prometheus.NewDesc("tollgate_certificate_ends_seconds",
	"Unix time at which a certificate of a file ends, or of a document: use is clients, admin or backend.", []string{"use", "domain", "file"}, nil)

// certificateMetrics reports when the certificates end that people must renew. It implements
// prometheus.Collector.
type certificateMetrics struct{ *Node }

// Describe implements prometheus.Collector.
func (certificateMetrics) Describe(ch chan<- *prometheus.Desc) { ch <- certificateEnds }

// Collect implements prometheus.Collector. If a domain has several certificates, it reports the one
// that ends first.
func (m certificateMetrics) Collect(ch chan<- prometheus.Metric) {
	type key struct{ use, domain, file string }
	ends := map[key]float64{}
	for _, c := range m.certificates() {
		if c.File == "" && c.Domain == "" { // the cluster renews it
			continue
		}
		k, at := key{c.Use, c.Domain, c.File}, float64(c.Ends.Unix())
		if had, ok := ends[k]; !ok && len(ends) < m.cfg.DataPlane.MetricsEndpoints || ok && at < had {
			ends[k] = at
		}
	}
	for k, at := range ends {
		ch <- prometheus.MustNewConstMetric(certificateEnds, prometheus.GaugeValue, at, k.use, k.domain, k.file)
	}
}
