package acme

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	acmeca "github.com/mholt/acmez/v3/acme"
)

// ExternalAccount is an account that a customer has at a CA (RFC 8555 7.3.4). The zero value is none.
type ExternalAccount struct{ eab acmeca.EAB }

// NewExternalAccount returns the account with an ID and a key in base64. CAs show the key in any
// kind of base64.
func NewExternalAccount(id, key string) (ExternalAccount, error) {
	key = strings.TrimRight(strings.NewReplacer("+", "-", "/", "_").Replace(strings.TrimSpace(key)), "=")
	if raw, err := base64.RawURLEncoding.DecodeString(key); err != nil || len(raw) == 0 {
		return ExternalAccount{}, errors.New("must have the key that the CA shows, in base64")
	}
	return ExternalAccount{acmeca.EAB{KeyID: id, MACKey: key}}, nil
}

// accountOf returns the account at the CA, and makes it if there is none, or if the CA has
// forgotten the stored one.
func (a *ca) accountOf(ctx context.Context, client *acmeca.Client, forgotten bool) (account acmeca.Account, err error) {
	a.account.Lock()
	defer a.account.Unlock()
	location := a.accountLocation()
	if !forgotten {
		if account, err = a.stored(location); err == nil && account.Status == acmeca.StatusValid {
			return account, nil
		}
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return account, err
	}
	account = acmeca.Account{Contact: []string{"mailto:" + a.c.cfg.Email}, TermsOfServiceAgreed: true, PrivateKey: key}
	if eab := a.c.cfg.External.eab; eab.KeyID != "" {
		if err := account.SetExternalAccountBinding(ctx, client, eab); err != nil {
			return account, fmt.Errorf("the external account: %w", err)
		}
	}
	if account, err = client.NewAccount(ctx, account); err != nil {
		return account, fmt.Errorf("making an account: %w", err)
	}
	registration, err := json.Marshal(account)
	if err != nil {
		return account, err
	}
	keyDER, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return account, err
	}
	sealed, err := a.c.sealAll(map[string][]byte{
		location + ".json": registration, location + ".key": pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: keyDER}),
	})
	if err == nil {
		_, err = a.c.apply(ctx, sealed...)
	}
	return account, err
}

// stored reads an account from the log.
func (a *ca) stored(location string) (account acmeca.Account, err error) {
	registration, err := a.c.open(location + ".json")
	if err == nil {
		err = json.Unmarshal(registration, &account)
	}
	if err != nil {
		return account, err
	}
	text, err := a.c.open(location + ".key")
	if err != nil {
		return account, err
	}
	account.PrivateKey, err = readKey(text)
	return account, err
}

// readKey reads the key of an account.
func readKey(text []byte) (crypto.Signer, error) {
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, errors.New("the key of the account is no PEM text")
	}
	return x509.ParseECPrivateKey(block.Bytes)
}

// accountLocation is where the account is in the log. Release dde1f2a finds it there, too. Another
// external account has another place.
func (a *ca) accountLocation() string {
	email := strings.ToLower(a.c.cfg.Email)
	user, _, _ := strings.Cut(email, "@")
	if id := a.c.cfg.External.eab.KeyID; id != "" {
		user += "-" + id
	}
	return locationOf(a.c.cfg.CA) + "/users/" + safe(email) + "/" + safe(user)
}

// locationOf is where values are that belong to a CA.
func locationOf(directory string) string {
	name := directory
	if u, err := url.Parse(directory); err == nil {
		name = u.Host
		if path := strings.Trim(strings.ReplaceAll(u.Path, "/", "-"), "-"); path != "" {
			name += "-" + path
		}
	}
	return "acme/" + safe(name)
}

var unsafeInLocations = regexp.MustCompile(`[^\w@.-]`)

// safe is a name as certmagic writes it into places, with which release dde1f2a orders.
func safe(name string) string {
	name = strings.NewReplacer(" ", "_", "+", "_plus_", "*", "wildcard_", ":", "-", "..", "").Replace(strings.ToLower(name))
	return unsafeInLocations.ReplaceAllLiteralString(name, "")
}
