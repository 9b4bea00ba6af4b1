// Package tokens tests the JWT plugin with tokens from a real OpenID provider.
package tokens
