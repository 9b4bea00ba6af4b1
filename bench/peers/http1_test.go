package peers

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
)

// BenchmarkHTTP1 is like BenchmarkHTTP2, but for HTTP/1.1 clients with keep-alive. Only Tollgate enforces
// quotas and checks tokens.
func BenchmarkHTTP1(b *testing.B) {
	kilobyte := filepath.Join(b.TempDir(), "kilobyte")
	if err := os.WriteFile(kilobyte, bytes.Repeat([]byte("x"), 1<<10), 0o600); err != nil {
		b.Fatal(err)
	}
	token, err := jwtauth.Issue("secret", "", time.Hour, time.Now(), nil)
	if err != nil {
		b.Fatal(err)
	}
	many := []string{"--max-calls-per-client", "100000"}
	for _, tc := range []struct {
		name string
		plan duelPlan
	}{
		{"connections=48", duelPlan{connections: 48}},
		{"connections=1000", duelPlan{connections: 1000, flags: many}},
		{"load=half", duelPlan{connections: 48, half: true}},
		{"request=1KiB", duelPlan{connections: 48, load: []string{"-d", kilobyte}}},
		{"response=16KiB", duelPlan{connections: 48, path: "bytes/16384"}},
		{"TLS", duelPlan{connections: 48, cert: certificate(b)}},
		{"plugins", duelPlan{connections: 48, load: []string{"-H", "Authorization: Bearer " + token}, plugins: map[string]string{
			"quotas": `,"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1000000000,"resetTimeSeconds":3600},{"maxUsageQuota":1000000000,"resetTimeSeconds":60}]}`,
			"JWT":    `,"JWT":{"secretKey":"secret"}`,
		}}},
	} {
		b.Run(tc.name, func(b *testing.B) { duel(b, tc.plan) })
	}
}

// certificate makes a PEM file with a certificate for loopback and its key.
func certificate(b *testing.B) string {
	b.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		b.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), DNSNames: []string{"localhost"}}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		b.Fatal(err)
	}
	raw, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		b.Fatal(err)
	}
	file := filepath.Join(b.TempDir(), "cert.pem")
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: raw})...)
	if err := os.WriteFile(file, text, 0o600); err != nil {
		b.Fatal(err)
	}
	return file
}
