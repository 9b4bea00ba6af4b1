package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
)

// givenKey is a key that a region gets, as the admin API takes it. The zero givenKey has the region create one.
type givenKey struct {
	SHA256 string `json:"sha256,omitempty"`
	// Prefix is empty if no region has created the key.
	Prefix string `json:"prefix,omitempty"`
}

// name is how the regions call the key.
func (k givenKey) name() string {
	digest, err := hex.DecodeString(k.SHA256)
	if k.Prefix != "" || err != nil || len(digest) != sha256.Size {
		return k.Prefix
	}
	return catalog.DigestPrefix([sha256.Size]byte(digest))
}

// addKeyEverywhere gives a consumer the same key in several regions. If there is none yet, the first region
// creates it.
func (a *app) addKeyEverywhere(ctx context.Context, f *clientFlags, regions []region, domain, consumer string, key givenKey) error {
	has := map[string]bool{} // regions that have the key, by ID
	for _, r := range regions {
		var c api.Consumer
		response, err := r.do(ctx, api.Request{Method: http.MethodGet, Path: api.ConsumerPath(domain, consumer)})
		if err == nil {
			err = read(response.Body, &c)
		}
		if err != nil {
			return fmt.Errorf("nothing was changed: region %s: %w", r.name, err)
		}
		has[r.id] = key.SHA256 != "" && slices.ContainsFunc(c.Keys, func(k api.Key) bool { return k.Prefix == key.name() })
	}
	created := key.SHA256 == ""
	err := inTurn(regions, func(r region) error {
		if has[r.id] {
			fmt.Fprintf(a.Stderr, "Region %s has the key already.\n", r.name)
			return nil
		}
		body, err := json.Marshal(key)
		if err != nil {
			return err
		}
		response, err := r.do(ctx, api.Request{Method: http.MethodPost, Path: api.KeysPath(domain, consumer), Body: body})
		if err != nil {
			return err
		}
		var k api.NewKey
		if err := read(response.Body, &k); err != nil {
			return err
		}
		if k.Key != "" {
			key = givenKey{consumercsv.SHA256(k.Key), k.Prefix}
		}
		if f.json {
			return a.printJSON(r, response.Body)
		}
		if k.Key != "" {
			fmt.Fprintf(a.Stderr, "This is the only time that the key is shown:\n")
			if err := a.Print([]byte(k.Key + "\n")); err != nil {
				return err
			}
		}
		fmt.Fprintf(a.Stderr, "Region %s: the key is valid on all nodes; its name is %s\n", r.name, cli.Cell(k.Prefix))
		return nil
	})
	var partly *partlyError
	if created && errors.As(err, &partly) && partly.at > 0 {
		partly.cure = keyFileCure
	}
	return err
}

const keyFileCure = "Write the key to a file and repeat the command with --key-file FILE, so that all regions have the same key."
