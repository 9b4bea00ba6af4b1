package jwtauth

import "github.com/golang-jwt/jwt/v5"

// ed25519Method is EdDSA by the name that RFC 9864 gives it.
type ed25519Method struct{ *jwt.SigningMethodEd25519 }

// Alg implements jwt.SigningMethod.
func (ed25519Method) Alg() string { return "Ed25519" }

// golang-jwt finds algorithms only in its own list.
func init() {
	method := ed25519Method{jwt.SigningMethodEdDSA}
	jwt.RegisterSigningMethod(method.Alg(), func() jwt.SigningMethod { return method })
}
