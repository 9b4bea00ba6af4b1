package catalog

import (
	"cmp"
	"fmt"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// MaxRequestLimits is the largest number of conditions that count one call: those of the domain, of the
// endpoint, and of the caller's product.
const MaxRequestLimits = 64

// LimitsError says why a revision cannot go live: too many conditions would count the calls of an API.
type LimitsError struct {
	// API and Product are keys.
	API, Product string
	// APILimits is the number of the API's conditions that count a call of the endpoint with the most.
	// ProductLimits is the number of the product's conditions.
	APILimits, ProductLimits int
}

func (e *LimitsError) Error() string {
	return fmt.Sprintf("a call of %q with a key of the product %q would count on %d quota conditions, %d of the API and %d of the product: at most %d are allowed",
		e.API, e.Product, e.APILimits+e.ProductLimits, e.APILimits, e.ProductLimits, MaxRequestLimits)
}

// offer tells Callers which APIs a product has. Keys of a product that is not live open no API.
func (s *State) offer(e *Entry) {
	switch {
	case e.Deployed.Offer != nil:
		s.callers.offer(e.Key, e.Deployed.Offer)
	case e.Draft.Offer != nil:
		s.callers.offer(e.Key, &config.Offer{})
	}
}

// Deployable returns an error if a draft cannot go live now.
func (s *State) Deployable(d *config.Draft) error {
	return s.deployable(d.Key, d.PublicURLs, d.Limits, d.Offer)
}

// deployable returns an error if a revision cannot go live beside the others. It accepts all revisions that were
// saved before rules 4.
func (s *State) deployable(key string, urls []string, limits []quota.Limit, offer *config.Offer) error {
	if err := s.checkURLsFree(key, urls); err != nil {
		return err
	}
	own := perRequest(limits)
	if own <= MaxRequestLimits-config.MaxQuotaLimits && offer == nil { // no product has more than the rest
		return nil
	}
	err := error(nil)
	s.domains.Scan(func(_ string, e *Entry) bool {
		other := e.Deployed.Offer
		if e.Deployed.Number == 0 || (offer == nil) == (other == nil) {
			return true
		}
		if own+len(e.Deployed.Limits) <= MaxRequestLimits {
			return true
		}
		var both LimitsError
		if offer != nil {
			both = LimitsError{API: e.Key, Product: key, APILimits: perRequest(e.Deployed.Limits), ProductLimits: own}
		} else {
			both = LimitsError{API: key, Product: e.Key, APILimits: own, ProductLimits: len(e.Deployed.Limits)}
		}
		if both.APILimits+both.ProductLimits > MaxRequestLimits && cmp.Or(offer, other).Takes(both.API) {
			err = &both
		}
		return err == nil
	})
	return err
}

// perRequest returns the number of conditions that count a call of the endpoint with the most.
func perRequest(limits []quota.Limit) int {
	common, own, most := 0, map[string]int{}, 0
	for i := range limits {
		if endpoint := limits[i].Endpoint; endpoint == "" {
			common++
		} else if own[endpoint]++; own[endpoint] > most {
			most = own[endpoint]
		}
	}
	return common + most
}

// URLTakenError refuses to make a revision live: another live domain has its public URL.
type URLTakenError struct {
	// URL is the public URL, Key the domain that has it.
	URL, Key string
}

func (e *URLTakenError) Error() string {
	return fmt.Sprintf("%s is the public URL of the domain %q: deploy that domain without it, or delete the domain, before another one takes it", e.URL, e.Key)
}

// free tells whether a domain can have these public URLs live. Only revisions of rules 4
// have any, so that nothing of older logs is refused.
func (s *State) checkURLsFree(key string, urls []string) error {
	for _, u := range urls {
		if other, taken := s.public.Get(config.LocationOf(u)); taken && other != key {
			return &URLTakenError{u, other}
		}
	}
	return nil
}

// release frees the public URLs that a domain has live, claim takes them.
func (s *State) release(e *Entry) {
	for _, u := range e.Deployed.PublicURLs {
		s.public.Delete(config.LocationOf(u))
	}
}

func (s *State) claim(e *Entry) {
	for _, u := range e.Deployed.PublicURLs {
		s.public.Set(config.LocationOf(u), e.Key)
	}
	s.offer(e)
}

// appendPublicURLs appends nothing if there is no URL.
func appendPublicURLs(b []byte, list []string) []byte {
	if len(list) == 0 {
		return b
	}
	b = wire.AppendUints(b, uint64(len(list)))
	for _, u := range list {
		b = wire.AppendString(b, u)
	}
	return b
}

func (d *decoder) publicURLs() []string {
	list := wire.List(d.Reader, "public URLs", config.MaxPublicURLs, func() string {
		return d.String("public URL", 1, config.MaxPublicURLBytes)
	})
	if d.Err() == nil {
		if err := config.CheckPublicURLs(list); err != nil || len(list) == 0 {
			d.Fail("%d public URLs: %v", len(list), err)
		}
	}
	return list
}
