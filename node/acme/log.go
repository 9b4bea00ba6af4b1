package acme

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store"
)

// applyTimeout bounds a change of the log: without a majority, it would wait for one.
const applyTimeout = 10 * time.Second

var errNoLeader = errors.New("this node does not lead")

// apply changes values in one entry of the log. Only the leader can.
func (c *Certificates) apply(ctx context.Context, list ...store.Sealed) (index uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, applyTimeout)
	defer cancel()
	defer context.AfterFunc(c.life, cancel)()
	if !c.cfg.Store.IsLeader() {
		return 0, errNoLeader
	}
	done, err := c.cfg.Store.Apply(ctx, store.Command{Kind: store.KindSealed, Sealed: list})
	if err == nil {
		err = done.Err
	}
	return done.Index, err
}

// change changes any number of values.
func (c *Certificates) change(ctx context.Context, list []store.Sealed) error {
	for some := range slices.Chunk(list, store.MaxSealedAtOnce) {
		if _, err := c.apply(ctx, some...); err != nil {
			return err
		}
	}
	return nil
}

// open decrypts a value. One that the present cluster key cannot decrypt is as good as none.
func (c *Certificates) open(key string) ([]byte, error) {
	raw := c.cfg.Store.Sealed(key)
	if raw == nil {
		return nil, fs.ErrNotExist
	}
	value, _, err := c.cfg.Keys.Open(key, raw)
	if err != nil {
		c.warned.get(key, raw, func() (none struct{}, _ error) {
			c.cfg.Logger.Warn("a value of an account at the CA, or of a challenge, cannot be read; it is made again", "key", key, "error", err)
			return none, nil
		})
		return nil, fs.ErrNotExist
	}
	return value, nil
}

// sealAll encrypts values for the log.
func (c *Certificates) sealAll(values map[string][]byte) (list []store.Sealed, err error) {
	for location, value := range values {
		sealed, err := c.cfg.Keys.Seal(location, value)
		if err != nil {
			return nil, err
		}
		if len(sealed) > store.MaxSealedBytes {
			return nil, fmt.Errorf("%s has %d bytes, at most %d fit", location, len(sealed), store.MaxSealedBytes)
		}
		list = append(list, store.Sealed{Key: location, Value: sealed})
	}
	return list, nil
}
