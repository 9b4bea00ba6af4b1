package acme

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"

	"github.com/mholt/acmez/v3"
	acmeca "github.com/mholt/acmez/v3/acme"

	"github.com/tollgate/tollgate/store"
)

// Protocol is what a CA offers in a TLS handshake that is a challenge (RFC 8737).
const Protocol = acmez.ACMETLS1Protocol

// challenges puts the challenges of orders into the log, from which every node answers them. It
// implements acmez.Solver.
type challenges struct{ c *Certificates }

// challengeLocation is where the challenge of a host is in the log, also for release dde1f2a.
func (c *Certificates) challengeLocation(host string) string {
	return locationOf(c.cfg.CA) + keyChallenges + safe(host) + ".json"
}

// Present implements acmez.Solver. All members that answer know the challenge when it returns: the
// CA may ask any of them.
func (s challenges) Present(ctx context.Context, challenge acmeca.Challenge) error {
	location := s.c.challengeLocation(challenge.Identifier.Value)
	value, err := json.Marshal(challenge)
	if err != nil {
		return err
	}
	sealed, err := s.c.sealAll(map[string][]byte{location: value})
	if err != nil {
		return err
	}
	s.c.presented.Store(location, true)
	index, err := s.c.apply(ctx, sealed...)
	if err == nil {
		s.c.cfg.Await(ctx, index)
	}
	return err
}

// CleanUp implements acmez.Solver. What cannot be removed now is tidied up later.
func (s challenges) CleanUp(ctx context.Context, challenge acmeca.Challenge) error {
	location := s.c.challengeLocation(challenge.Identifier.Value)
	s.c.presented.Delete(location)
	_, err := s.c.apply(ctx, store.Sealed{Key: location})
	return err
}

// challenge is the one that an order of a host has under way; nil: none.
func (c *Certificates) challenge(host string) *acmeca.Challenge {
	value, err := c.open(c.challengeLocation(host))
	if err != nil {
		return nil
	}
	var found acmeca.Challenge
	if json.Unmarshal(value, &found) != nil {
		return nil
	}
	return &found
}

// IsChallenge reports whether a handshake is a challenge of a CA.
func IsChallenge(hello *tls.ClientHelloInfo) bool {
	return hello.ServerName != "" && len(hello.SupportedProtos) == 1 && hello.SupportedProtos[0] == Protocol
}

// Challenges answers the challenges of a CA over HTTP, and leaves other requests to next.
func (c *Certificates) Challenges(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/.well-known/acme-challenge/") {
			host := r.Host
			if name, _, err := net.SplitHostPort(host); err == nil {
				host = name
			}
			if found := c.challenge(normal(host)); found != nil && r.URL.Path == found.HTTP01ResourcePath() {
				w.Header().Set("Content-Type", "text/plain")
				_, _ = io.WriteString(w, found.KeyAuthorization) // the CA asks again
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}
