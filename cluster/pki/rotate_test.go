package pki

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"strings"
	"testing"
)

const (
	newKey = "new-456789abcdef0123456789abcdef"
	oldKey = "old-456789abcdef0123456789abcdef"
)

// presentedChain returns the certificate chain that a node presents.
func presentedChain(t *testing.T, a *Authority) (chain []*x509.Certificate) {
	t.Helper()
	cert, err := a.Member("c", "n1", "localhost")
	if err != nil {
		t.Fatal(err)
	}
	for _, der := range cert.Certificate {
		one, err := x509.ParseCertificate(der)
		if err != nil {
			t.Fatal(err)
		}
		chain = append(chain, one)
	}
	return chain
}

// TestKeyChange checks that any two nodes accept each other during a rolling key rotation. A node with only the
// new key rejects nodes with only the old one.
func TestKeyChange(t *testing.T) {
	t.Parallel()
	before, during, after := authority(t, oldKey), authority(t, newKey+"\n"+oldKey+"\n"), authority(t, newKey)
	for _, c := range []struct {
		name     string
		sees     *Authority
		shows    *Authority
		accepted bool
	}{
		{"the old key sees both", before, during, true},
		{"both see the old key", during, before, true},
		{"both see both", during, during, true},
		{"both see the new key", during, after, true},
		{"the new key sees both", after, during, true},
		{"the new key sees the old one", after, before, false},
		{"the old key sees the new one", before, after, false},
	} {
		_, id, err := c.sees.Verify(presentedChain(t, c.shows))
		if (err == nil) != c.accepted || c.accepted && id != "n1" {
			t.Errorf("%s: %q, %v", c.name, id, err)
		}
	}
	// A voucher is valid only for its own CA.
	stranger := presentedChain(t, authority(t, key))
	if _, _, err := before.Verify([]*x509.Certificate{stranger[0], presentedChain(t, during)[1]}); err == nil {
		t.Error("an unknown node was accepted with another node's voucher")
	}
	if _, _, err := before.Verify([]*x509.Certificate{stranger[0], authority(t, key).cert}); err == nil {
		t.Error("an authority vouched for itself")
	}
}

// TestOrdinaryClientDuringKeyChange checks that clients that trust both keys' certificates accept nodes before,
// during and after a rotation.
func TestOrdinaryClientDuringKeyChange(t *testing.T) {
	t.Parallel()
	during := authority(t, newKey+"\n"+oldKey)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(during.CertificatePEM())
	for _, a := range []*Authority{authority(t, oldKey), during, authority(t, newKey)} {
		cert, err := a.Member("c", "n1", "localhost")
		if err != nil {
			t.Fatal(err)
		}
		client := handshakingPeer(t, &tls.Config{Certificates: []tls.Certificate{cert}})
		if err := tls.Client(client, &tls.Config{RootCAs: roots, ServerName: "localhost"}).Handshake(); err != nil {
			t.Error(err)
		}
	}
}

// TestCheckKeys checks which key files are valid.
func TestCheckKeys(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		newKey: "", newKey + "\r\n" + oldKey + "\n": "",
		newKey[1:]:             "31 characters",
		newKey + "\nshort":     "5 characters",
		newKey + "\n" + newKey: "same key twice",
		strings.Join([]string{newKey, oldKey, key}, "\n"): "has 3 keys, but can have at most 2",
	} {
		if err := CheckKeys(text); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

// TestSeal checks that each key that sealed a value can open it, but only under its name and if unmodified. A
// value needs resealing unless exactly the current keys can open it.
func TestSeal(t *testing.T) {
	t.Parallel()
	before, during, after := authority(t, oldKey), authority(t, newKey+"\n"+oldKey), authority(t, newKey)
	secret := []byte("the private key of a certificate")
	for _, c := range []struct {
		name          string
		by, reader    *Authority
		read, lasting bool
	}{
		{"one key", before, before, true, true},
		{"two keys", during, during, true, true},
		{"sealed before the change", before, during, true, false},
		{"read with the old key during the change", during, before, true, false},
		{"read with the new key after the change", during, after, true, false},
		{"not sealed again in time", before, after, false, false},
	} {
		sealed, err := c.by.Seal("a/b", secret)
		if err != nil {
			t.Fatal(err)
		}
		if bytes.Contains(sealed, secret[:8]) {
			t.Errorf("%s: the secret can be read", c.name)
		}
		value, lasting, err := c.reader.Open("a/b", sealed)
		if (err == nil) != c.read || c.read && !bytes.Equal(value, secret) || lasting != c.lasting {
			t.Errorf("%s: %q, lasting %v, %v", c.name, value, lasting, err)
		}
		if _, _, err := c.by.Open("a/c", sealed); !errors.Is(err, ErrSealed) {
			t.Errorf("%s: read under another name: %v", c.name, err)
		}
		for i := range sealed {
			bad := slices.Clone(sealed)
			bad[i] ^= 1
			if got, _, err := before.Open("a/b", bad); err == nil && !bytes.Equal(got, secret) {
				t.Errorf("%s: with byte %d changed, it is %q", c.name, i, got)
			}
			if _, _, err := c.by.Open("a/b", sealed[:i]); err == nil {
				t.Errorf("%s: %d of %d bytes are read", c.name, i, len(sealed))
			}
		}
	}
}
