package cluster

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io"
	"math/big"
	"net"
	"strings"
	"testing"
	"time"
)

// firstNode listens on a port and responds like a node of release 2b1396f, with or without its secret.
func firstNode(t *testing.T, secret bool) (addr string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	if secret {
		public, key, err := ed25519.GenerateKey(rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "tollgate"}, NotAfter: time.Now().Add(time.Hour)}
		cert, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
		if err != nil {
			t.Fatal(err)
		}
		ln = tls.NewListener(ln, &tls.Config{MinVersion: tls.VersionTLS13, ClientAuth: tls.RequireAnyClientCert,
			Certificates: []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: key}}})
	}
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				head := make([]byte, 6)
				if _, err := io.ReadFull(c, head); err != nil || string(head[:4]) != "TGT1" {
					return
				}
				if _, err := io.CopyN(io.Discard, c, int64(head[5])); err == nil {
					_, _ = c.Write([]byte{1}) // belongs to another cluster
				}
			}()
		}
	}()
	return ln.Addr().String()
}

// TestFirstRelease checks that a rolling upgrade from release 2b1396f fails with an error that gives the cause
// and the remedy.
func TestFirstRelease(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"", tokenA} {
		p := port(t, "red", key)
		_, err := p.dial(t.Context(), "n2", firstNode(t, key != ""), forRaft)
		if !errors.Is(err, errFirstRelease) || !strings.Contains(p.UnexpectedPeer(), "stop all nodes, then start them all with this release") {
			t.Errorf("key %.1q: %v; readiness says %q", key, err, p.UnexpectedPeer())
		}
	}
	// A port that sends no response is not mistaken for such a node.
	p := port(t, "red", "")
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			c.Close()
		}
	}()
	if _, err := p.dial(t.Context(), "n2", ln.Addr().String(), forRaft); errors.Is(err, errFirstRelease) || !errors.Is(err, errStranger) {
		t.Errorf("a port that hangs up: %v", err)
	}
}

// A paused node accepts connections but never responds. That must not send operators looking for a wrong key.
func TestHandshakeTimeout(t *testing.T) {
	t.Parallel()
	paused, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer paused.Close()
	for _, key := range []string{"", tokenA} {
		p := port(t, "red", key)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		_, err := p.dial(ctx, "n2", paused.Addr().String(), forRaft)
		cancel()
		if why := p.UnexpectedPeer(); errors.Is(err, errStranger) || !strings.Contains(why, "the handshake timed out") || strings.Contains(why, "cluster key") {
			t.Errorf("key %.1q: %v; readiness says %q", key, err, why)
		}
	}
}
