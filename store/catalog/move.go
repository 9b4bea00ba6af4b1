package catalog

import (
	"errors"
	"fmt"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// ErrNotOffered means that consumers cannot move to a product: the domain is none, or the live product
// does not include it.
var ErrNotOffered = errors.New("consumers can only move from an API to a live product that includes the API")

// MovedError refuses a move because the product has a consumer of the same ID, or of the same claim.
type MovedError struct{ ID string }

// Error implements error.
func (e *MovedError) Error() string {
	return fmt.Sprintf("the product has a consumer %q already, or one with the same claimValue: rename or delete one of them", e.ID)
}

// Move is the command that makes the consumers of a domain those of a product. Their keys work all the
// time. Carry must follow when all nodes know that.
func Move(domain, product string) Command { return Command{Op: OpMove, Key: domain, To: product} }

// Carry is the command that has what moved consumers have used of the quotas of a domain count on those
// of the product.
func Carry(domain, product string) Command { return Command{Op: OpCarry, Key: domain, To: product} }

// move makes the consumers of a domain those of a product, all or none.
func (s *State) move(domain *Entry, to string) error {
	product, ok := s.Entry(to)
	if !ok {
		return ErrNotFound
	}
	if domain.Draft.Offer != nil || product.Deployed.Offer == nil || !product.Deployed.Offer.Takes(domain.Key) {
		return ErrNotOffered
	}
	var all []*Consumer
	var err error
	s.scan(domain.Key, "", func(c *Consumer) bool {
		made := *c
		made.Domain, made.Former, made.Moving = product.Key, domain.Key, true
		if s.Consumer(product.Key, c.ID) != nil || s.callers.claimOwner(&made) != nil {
			err = &MovedError{c.ID}
		}
		all = append(all, &made)
		return err == nil
	})
	if err != nil {
		return err
	}
	for _, made := range all {
		old := s.Consumer(domain.Key, made.ID)
		s.byID.Delete(old)
		s.byID.Set(made)
		s.callers.replace(old, made) // in one step, so that the key never is unknown
	}
	return nil
}

// carry ends the move of consumers, and returns them for quota.State.Carry.
func (s *State) carry(domain, product string) (list []quota.Carried) {
	var all []*Consumer
	s.scan(product, "", func(c *Consumer) bool {
		if c.Moving && c.Former == domain {
			all = append(all, c)
		}
		return true
	})
	for _, old := range all {
		made := *old
		made.Moving = false
		s.replace(old, &made)
		list = append(list, quota.Carried{From: old.ID, To: old.ID, Plan: old.Plan})
	}
	return list
}

// Moving reports whether Carry is still to come for consumers of a product.
func (s *State) Moving(domain, product string) (found bool) {
	s.scan(product, "", func(c *Consumer) bool {
		found = c.Moving && c.Former == domain
		return !found
	})
	return found
}

// appendFormer appends where a consumer comes from: former string, and, unless it is empty, moving byte.
func appendFormer(b []byte, c *Consumer) []byte {
	if b = wire.AppendString(b, c.Former); c.Former == "" {
		return b
	}
	if c.Moving {
		return append(b, 1)
	}
	return append(b, 0)
}

func (d *decoder) former(c *Consumer) {
	if c.Former = d.common("former domain", 0, config.MaxKeyBytes); c.Former != "" {
		c.Moving = d.Uint("moving", 0, 1) == 1
	}
}
