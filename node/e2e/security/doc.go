// Package security tests TLS, admin tokens, stored secrets, and consumers and their API keys on real clusters.
package security
