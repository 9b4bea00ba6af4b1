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

// Flags for automatic certificates and the plain HTTP port.
const (
	flagACMEEmail  = "acme-email"
	flagACMECA     = "acme-ca"
	flagACMERoot   = "acme-ca-root"
	flagEABKeyID   = "acme-eab-kid"
	flagEABKeyFile = "acme-eab-key-file"
	flagHTTPListen = "http-listen"
)

// ACMEConfig configures automatic certificates for the hosts of deployed public URLs.
type ACMEConfig struct {
	// Email is the contact address of the ACME account. Setting it enables automatic certificates.
	Email string
	// CA is the ACME directory URL. It has no default here, so that a test cannot accidentally order from a
	// real CA.
	CA string
	// Root is a PEM file of roots for verifying the CA's server. It defaults to the system roots.
	Root string
	// ExternalKeyID and ExternalKeyFile are the credentials for CAs that require external account binding.
	ExternalKeyID, ExternalKeyFile string
	// Pause is the backoff after the first failed order. It defaults to one minute.
	Pause time.Duration
}

func (c *Config) acmeProblems() (errs []error) {
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }

	if c.ACME.Email != "" {
		if a, err := mail.ParseAddress(c.ACME.Email); err != nil || a.Address != c.ACME.Email {
			bad("--%s %q: must be an email address, such as ops@shop.example", flagACMEEmail, c.ACME.Email)
		}
		if c.ClusterKey == "" {
			bad("--%s: requires --%s, because certificate keys are encrypted with the cluster key", flagACMEEmail, ClusterKeyFile)
		}
		if u, err := url.Parse(c.ACME.CA); err != nil || u.Scheme != "https" || u.Host == "" || u.User != nil {
			bad("--%s %q: must be the https URL of a CA's ACME directory, such as %s", flagACMECA, c.ACME.CA, acme.LetsEncrypt)
		}
	} else if c.ACME.Root != "" {
		bad("--%s: requires --%s, which enables automatic certificates", flagACMERoot, flagACMEEmail)
	}

	if (c.ACME.ExternalKeyID == "") != (c.ACME.ExternalKeyFile == "") {
		bad("--%s and --%s: must be set together", flagEABKeyID, flagEABKeyFile)
	} else if c.ACME.ExternalKeyID != "" && c.ACME.Email == "" {
		bad("--%s: requires --%s, which enables automatic certificates", flagEABKeyID, flagACMEEmail)
	}

	if c.HTTPListen != "" {
		if err := cluster.CheckListen(c.HTTPListen); err != nil {
			bad("--%s %q: %w", flagHTTPListen, c.HTTPListen, err)
		}
		if !c.clientsUseTLS() {
			bad("--%s: requires --%s or --%s, because it redirects to https and the client port has no certificate",
				flagHTTPListen, flagClientCert, flagACMEEmail)
		}
	}
	return errs
}

// readExternalAccount loads the key for external account binding.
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

// openCertificates starts ordering certificates if ACME is enabled.
func (n *Node) openCertificates() (stopFunc, error) {
	if n.cfg.ACME.Email == "" {
		return nil, nil
	}

	cfg := acme.Config{
		Store:        n.store,
		Keys:         n.secrets.authority,
		Email:        n.cfg.ACME.Email,
		CA:           n.cfg.ACME.CA,
		External:     n.secrets.external,
		Await:        func(ctx context.Context, index uint64) { n.cluster.AwaitServed(ctx, index) },
		Roots:        n.secrets.acme,
		Covered:      n.hasCertificate,
		HTTP:         n.httpListener != nil,
		Pause:        n.cfg.ACME.Pause,
		MetricsHosts: n.cfg.DataPlane.MetricsEndpoints,
		Registerer:   n.registry,
		Clock:        n.cfg.Clock,
		Logger:       n.cfg.Logger,
	}

	certificates := acme.Open(cfg)
	n.acme.Store(certificates)
	return func(context.Context) error {
		certificates.Close()
		return nil
	}, nil
}

// hasCertificate reports whether a --tls-cert file covers the host.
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

// chooseCertificate makes c serve ACME certificates in addition to the ones loaded from files. The files take
// precedence. A client that sends no server name, or an unknown one, gets the first file's certificate, or a
// TLS alert if there are no files.
func (n *Node) chooseCertificate(c *tls.Config) {
	files := c.Certificates
	c.NextProtos = append(c.NextProtos, acme.Protocol) // lowest preference
	c.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if !acme.IsChallenge(hello) {
			for i := range files {
				if hello.SupportsCertificate(&files[i]) == nil {
					return &files[i], nil
				}
			}
		}

		if certificates := n.acme.Load(); certificates != nil {
			return certificates.GetCertificate(hello)
		}
		return nil, nil
	}
}

var errWildcard = errors.New("ACME cannot be used for a wildcard host: provide its certificate with --" + flagClientCert)

// checkPublicHost returns an error if a public URL's host cannot get a certificate.
func (n *Node) checkPublicHost(host string) error {
	if n.cfg.ACME.Email != "" && host[0] == '*' && !n.hasCertificate("any"+host[1:]) {
		return errWildcard
	}
	return nil
}

// certificates returns the certificates that this node currently presents.
func (n *Node) certificates() (list []cluster.Certificate) {
	add := func(use, apiName, file string, cert *tls.Certificate) {
		if cert != nil && cert.Leaf != nil {
			list = append(list, cluster.Certificate{
				Use:    use,
				API:    apiName,
				Names:  certificateNames(cert.Leaf),
				File:   file,
				Ends:   cert.Leaf.NotAfter,
				Issuer: acme.IssuerOf(cert.Leaf),
			})
		}
	}

	if c := n.secrets.clients.Load(); c != nil {
		for i := range c.Certificates {
			add(cluster.CertificateClients, "", n.cfg.TLSCert[i], &c.Certificates[i])
		}
	}
	for _, s := range n.acmeStatuses() {
		if !s.Ends.IsZero() {
			list = append(list, cluster.Certificate{
				Use:    cluster.CertificateClients,
				Names:  []string{s.Host},
				Ends:   s.Ends,
				Issuer: s.Issuer,
				Renews: s.Renews,
			})
		}
	}

	if c := n.secrets.rateLimits.Load(); c != nil { // the rate limit service
		add(cluster.CertificateClients, "", n.cfg.RateLimit.TLSCert, &c.Certificates[0])
	}
	add(cluster.CertificateAdmin, "", n.cfg.AdminTLSCert, n.secrets.certificate.Load())

	for apiName, certs := range n.proxy.ClientCertificates() {
		for _, cert := range certs {
			add(cluster.CertificateBackend, apiName, "", &cert)
		}
	}
	return list
}

// acmeStatuses returns the status of each ACME certificate.
func (n *Node) acmeStatuses() []acme.HostStatus {
	if certificates := n.acme.Load(); certificates != nil {
		return certificates.Statuses()
	}
	return nil
}

// certificateNames returns a certificate's DNS names and IP addresses.
func certificateNames(leaf *x509.Certificate) []string {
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
	"Unix time at which a certificate from a file or an API's config expires. The use label is clients, admin or backend.",
	[]string{"use", "domain", "file"}, nil)

// certificateMetrics exports the expiry times of certificates that must be renewed manually.
type certificateMetrics struct{ *Node }

// Describe implements prometheus.Collector.
func (certificateMetrics) Describe(ch chan<- *prometheus.Desc) { ch <- certificateEnds }

// Collect implements prometheus.Collector. For an API with several certificates, it reports the earliest
// expiry.
func (m certificateMetrics) Collect(ch chan<- prometheus.Metric) {
	type key struct{ use, api, file string }
	ends := map[key]float64{}
	for _, c := range m.certificates() {
		if c.File == "" && c.API == "" { // renewed automatically
			continue
		}

		k := key{c.Use, c.API, c.File}
		at := float64(c.Ends.Unix())
		if earliest, ok := ends[k]; ok {
			ends[k] = min(earliest, at)
		} else if len(ends) < m.cfg.DataPlane.MetricsEndpoints {
			ends[k] = at
		}
	}

	for k, at := range ends {
		ch <- prometheus.MustNewConstMetric(certificateEnds, prometheus.GaugeValue, at, k.use, k.api, k.file)
	}
}
