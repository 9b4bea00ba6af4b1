package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/proxy/hmacsign"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
)

// signedRequest is the output of `tollgate sign --json`.
type signedRequest struct {
	Method string `json:"method"`
	// Target is the signed path and query, exactly as they must appear on the request line.
	Target        string `json:"target"`
	Timestamp     string `json:"timestamp"`
	StringToSign  string `json:"stringToSign"`
	Authorization string `json:"authorization"`
	// Curl is empty if the URL has no host.
	Curl string `json:"curl"`
}

func (a *app) signCommand() *cobra.Command {
	var secret cli.SecretKeyFlags
	var timestamp string
	var curl, asJSON bool
	cmd := &cobra.Command{
		Use:   "sign METHOD URL|TARGET",
		Short: "Sign a request for an API that uses HMAC",
		Long: "Print the signature headers for a request to an API that uses HMAC authentication. Pass either the full URL,\n" +
			"or just its path and query, such as /shop/items?page=2. The client must send the path and query exactly as you\n" +
			"give them here.",
		Example: "  tollgate sign --secret-key-file key --curl GET 'http://127.0.0.1:8001/shop/items?page=2' | sh",
		Args:    cli.Takes("METHOD", "URL|TARGET"),
		RunE: func(_ *cobra.Command, args []string) error {
			if curl && asJSON {
				return cli.Usagef("--curl cannot be combined with --json, whose output already includes the curl command")
			}
			signed, err := a.sign(&secret, args[0], args[1], timestamp)
			if err != nil {
				return err
			}

			switch {
			case asJSON:
				return a.PrintJSON(signed)
			case curl && signed.Curl == "":
				return cli.Usagef("--curl requires a full URL, including the scheme and host")
			case curl:
				return a.Print([]byte(signed.Curl + "\n"))
			}
			return a.Print(fmt.Appendf(nil, "%s: %s\n%s: %s\n",
				hmacsign.TimestampField, signed.Timestamp, hmacsign.AuthorizationField, signed.Authorization))
		},
	}

	secret.Add(cmd)
	flags := cmd.Flags()
	flags.StringVar(&timestamp, "timestamp", "", "the request's `TIME`, such as 2016-07-23T12:20:02+09:00 (default now)")
	flags.BoolVar(&curl, "curl", false, "print a curl command that sends the request")
	flags.BoolVar(&asJSON, "json", false, "print the result as JSON")
	return cmd
}

// sign signs a request. An empty timestamp means the current time.
func (a *app) sign(secret *cli.SecretKeyFlags, method, address, timestamp string) (*signedRequest, error) {
	target, hasHost, err := cli.SplitAddress(address)
	if err != nil {
		return nil, err
	}
	if err := cli.CheckCall(method, target); err != nil {
		return nil, err
	}

	if timestamp == "" {
		// Nanoseconds keep signatures unique, because an API may accept each one only once.
		timestamp = time.Now().UTC().Format("2006-01-02T15:04:05.000000000Z")
	}
	if _, ok := hmacsign.ParseTimestamp([]byte(timestamp)); !ok {
		return nil, cli.Usagef("invalid --timestamp %q: must look like 2016-07-23T12:20:02+09:00; the offset can also be +0900 or Z",
			timestamp)
	}

	key, err := a.SecretKey(secret)
	if err != nil {
		return nil, err
	}
	signed := &signedRequest{
		Method:        method,
		Target:        target,
		Timestamp:     timestamp,
		StringToSign:  hmacsign.StringToSign(method, target, timestamp),
		Authorization: hmacsign.Sign(key, method, target, timestamp),
	}
	if hasHost {
		signed.Curl = curlLine(signed, address)
	}
	return signed, nil
}

// curlLine returns a curl command for a POSIX shell. It disables path normalization and globbing, which would
// alter the signed target.
func curlLine(signed *signedRequest, address string) string {
	words := []string{"curl", "--globoff", "--path-as-is"}
	switch signed.Method {
	case "GET":
	case "HEAD": // with --request HEAD, curl would wait for a body
		words = append(words, "--head")
	default:
		words = append(words, "--request", signed.Method)
	}

	words = append(words,
		"--header", cli.ShellQuote(hmacsign.TimestampField+": "+signed.Timestamp),
		"--header", cli.ShellQuote(hmacsign.AuthorizationField+": "+signed.Authorization),
		cli.ShellQuote(address))
	return strings.Join(words, " ")
}

// defaultTokenTTL is short because these tokens are only for testing.
const defaultTokenTTL = time.Hour

// issuedToken is the output of `tollgate token --json`.
type issuedToken struct {
	Token string `json:"token"`
	// ExpiresAt is the exp claim in RFC 3339 format.
	ExpiresAt string `json:"expiresAt"`
}

func (a *app) tokenCommand() *cobra.Command {
	var secret cli.SecretKeyFlags
	var issuer string
	var ttl time.Duration
	var claims []string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Create a JWT for testing an API",
		Long: "Create a JWT for testing an API that uses JWT authentication. The token is signed with HS256 and includes the\n" +
			"iat and exp claims. In production, your identity provider issues the tokens.",
		Example: "  curl -H \"Authorization: " +
			"$(tollgate token --secret-key-file key --issuer me --claim sub=7)\" http://127.0.0.1:8001/shop/items",
		Args: cli.Takes(),
		RunE: func(*cobra.Command, []string) error {
			extra, err := readClaims(claims)
			if err != nil {
				return err
			}
			if ttl > -time.Second && ttl < time.Second { // JWT times have a resolution of one second
				return cli.Usagef("invalid --ttl %v: must be at least 1s, or at most -1s for an expired token", ttl)
			}

			key, err := a.SecretKey(&secret)
			if err != nil {
				return err
			}
			now := time.Now()
			token, err := jwtauth.Issue(key, issuer, ttl, now, extra)
			if err != nil {
				return err
			}

			if !asJSON {
				return a.Print([]byte(token + "\n"))
			}
			return a.PrintJSON(issuedToken{Token: token, ExpiresAt: now.Add(ttl).UTC().Format(time.RFC3339)})
		},
	}

	secret.Add(cmd)
	flags := cmd.Flags()
	flags.StringVar(&issuer, "issuer", "",
		"the `ISSUER` for the iss claim, which must match the API's issuer if it has one")
	flags.DurationVar(&ttl, "ttl", defaultTokenTTL, "how long the token is valid; -1s creates an expired token")
	flags.StringArrayVar(&claims, "claim", nil,
		"add a string claim as `NAME=TEXT`, or any other value as NAME:=JSON; can be repeated")
	flags.BoolVar(&asJSON, "json", false, "print the result as JSON")
	return cmd
}

// setByFlags lists the claims that --claim cannot set, with the reason for each.
var setByFlags = map[string]string{
	"exp": "use --ttl instead",
	"iat": "this claim is always set to the current time",
	"iss": "use --issuer instead",
}

// readClaims parses NAME=TEXT and NAME:=JSON arguments.
func readClaims(args []string) (map[string]any, error) {
	claims := make(map[string]any, len(args))
	for _, arg := range args {
		name, text, ok := strings.Cut(arg, "=")
		name, isJSON := strings.CutSuffix(name, ":")
		if !ok || name == "" {
			return nil, cli.Usagef("--claim %q: must be NAME=TEXT or NAME:=JSON", arg)
		}
		if reason, taken := setByFlags[name]; taken {
			return nil, cli.Usagef("--claim %s: %s", name, reason)
		}
		if _, twice := claims[name]; twice {
			return nil, cli.Usagef("--claim %s is given twice", cli.Cell(name))
		}

		claims[name] = text
		if isJSON {
			if !json.Valid([]byte(text)) {
				return nil, cli.Usagef("--claim %s: %s is not valid JSON; for a string, use %s=%s",
					cli.Cell(name), cli.Cell(text), cli.Cell(name), cli.Cell(text))
			}
			claims[name] = json.RawMessage(text)
		}
	}
	return claims, nil
}
