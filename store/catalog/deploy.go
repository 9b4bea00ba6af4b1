package catalog

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// MaxRequestLimits is the maximum number of limits that may apply to one request, counting those of the API,
// the endpoint and the caller's product.
const MaxRequestLimits = 64

// LimitsError rejects a deploy because more than MaxRequestLimits limits would apply to a request.
type LimitsError struct {
	// API and Product are the keys of the conflicting entries.
	API, Product string
	// APILimits is the number of limits on the endpoint that has the most, including API-level limits.
	// ProductLimits is the number of the product's limits that apply to the API.
	APILimits, ProductLimits int
}

func (e *LimitsError) Error() string {
	return fmt.Sprintf("a request to %q with a key from product %q would count against %d limits "+
		"(%d from the API and %d from the product), but at most %d are allowed",
		e.API, e.Product, e.APILimits+e.ProductLimits, e.APILimits, e.ProductLimits, MaxRequestLimits)
}

// Class implements errclass.Error.
func (e *LimitsError) Class() errclass.Class { return errclass.Conflict }

// offer records a product's APIs in Callers. Until a product is deployed, its keys grant access to no API.
func (s *State) offer(e *Entry) {
	switch {
	case e.Deployed.Offer != nil:
		s.callers.offer(e.Key, e.Deployed.Offer)
	case e.Draft.Offer != nil:
		s.callers.offer(e.Key, &config.Offer{})
	}
}

// Deployable returns an error if the draft cannot be deployed in the current state.
func (s *State) Deployable(d *config.Draft) error {
	return s.deployable(d.Key, d.PublicURLs, d.OnlyPublicURLs, d.Limits, d.Offer)
}

// deployable returns an error if a revision conflicts with the other live revisions. Revisions saved below
// feature level 4 always pass.
func (s *State) deployable(key string, urls []string, onlyPublicURLs bool, limits []quota.Limit, offer *config.Offer) error {
	if err := s.checkURLsFree(key, urls, onlyPublicURLs, offer); err != nil {
		return err
	}

	count := maxLimitsPerRequest(limits)
	if count <= MaxRequestLimits-config.MaxQuotaLimits && offer == nil { // even the largest product fits
		return nil
	}

	var err error
	s.entries.Scan(func(_ string, e *Entry) bool {
		other := e.Deployed.Offer
		if e.Deployed.Number == 0 || (offer == nil) == (other == nil) {
			return true
		}
		if count+len(e.Deployed.Limits) <= MaxRequestLimits {
			return true
		}

		var both LimitsError
		if offer != nil {
			both = LimitsError{
				API:           e.Key,
				Product:       key,
				APILimits:     maxLimitsPerRequest(e.Deployed.Limits),
				ProductLimits: countProductLimits(limits, e.Key),
			}
		} else {
			both = LimitsError{API: key, Product: e.Key, APILimits: count, ProductLimits: countProductLimits(e.Deployed.Limits, key)}
		}
		if both.APILimits+both.ProductLimits > MaxRequestLimits && cmp.Or(offer, other).Includes(both.API) {
			err = &both
		}
		return err == nil
	})
	return err
}

// countProductLimits returns the number of a product's limits that apply to an API.
func countProductLimits(limits []quota.Limit, api string) (n int) {
	for i := range limits {
		if !limits[i].Excepts(api) {
			n++
		}
	}
	return n
}

// maxLimitsPerRequest returns the largest number of limits that apply to any one endpoint.
func maxLimitsPerRequest(limits []quota.Limit) int {
	apiWide := 0
	byEndpoint := map[string]int{}
	largest := 0
	for i := range limits {
		if limits[i].IsCap() { // it is decided separately
			continue
		}
		if endpoint := limits[i].Endpoint; endpoint == "" {
			apiWide++
		} else {
			byEndpoint[endpoint]++
			if byEndpoint[endpoint] > largest {
				largest = byEndpoint[endpoint]
			}
		}
	}
	return apiWide + largest
}

// URLOwner returns the key of the live API that has a public URL under either scheme, or "" if the URL is free.
func (s *State) URLOwner(url string) string {
	key, _ := s.public.Get(config.LocationOf(url))
	return key
}

// URLTakenError rejects a deploy because another live API already uses one of its public URLs.
type URLTakenError struct {
	// URL is the public URL, and Key is the API that uses it.
	URL, Key string
}

func (e *URLTakenError) Error() string {
	return fmt.Sprintf("%s is already a URL of the API %q: deploy that API without it, or delete that API, before reusing the URL",
		e.URL, e.Key)
}

// Class implements errclass.Error.
func (e *URLTakenError) Class() errclass.Class { return errclass.Conflict }

// NameTakenError rejects a deploy because a URL without a host would begin with the name of another live API, and
// so take requests that are meant for that API, or lose requests to it.
type NameTakenError struct {
	// URL belongs to the API Owner, and begins with the API name Name.
	URL, Owner, Name string
}

func (e *NameTakenError) Error() string {
	return fmt.Sprintf("the URL %s of the API %q begins with the name of the API %q, so the two cannot both be live: "+
		"change the URL, add a host to it, or rename %[3]q",
		e.URL, e.Owner, e.Name)
}

// Class implements errclass.Error.
func (e *NameTakenError) Class() errclass.Class { return errclass.Conflict }

// checkURLsFree returns an error if another live API uses one of the URLs, or if a URL without a host would begin
// with a name at which another live API is served. Public URLs require feature level 4, and those without a host level 7, so this
// never rejects a command from an older log.
func (s *State) checkURLsFree(key string, urls []string, onlyPublicURLs bool, offer *config.Offer) error {
	for _, u := range urls {
		if other, taken := s.public.Get(config.LocationOf(u)); taken && other != key {
			return &URLTakenError{u, other}
		}
		if name := firstSegment(u); name != key {
			e, ok := s.entries.Get(name)
			isLive := ok && e.Deployed.Number != 0
			if isLive && usesName(name, e.Deployed.OnlyPublicURLs, e.Deployed.Offer) {
				return &NameTakenError{u, key, name}
			}
		}
	}

	if !usesName(key, onlyPublicURLs, offer) {
		return nil
	}
	var err error
	s.public.Ascend("/"+key, func(u, owner string) bool {
		if owner != key && firstSegment(u) == key {
			err = &NameTakenError{u, owner, key}
		}
		return err == nil && strings.HasPrefix(u, "/"+key)
	})
	return err
}

// firstSegment returns the first path segment of a URL without a host, or "" for any other URL.
func firstSegment(url string) string {
	path, hostless := strings.CutPrefix(url, "/")
	if !hostless {
		return ""
	}
	segment, _, _ := strings.Cut(path, "/")
	return segment
}

// usesName reports whether a revision is served at /{key}. Products and rate limit configurations never are.
func usesName(key string, onlyPublicURLs bool, offer *config.Offer) bool {
	return !onlyPublicURLs && offer == nil && !config.IsLimitsKey(key)
}

// release frees the public URLs of an API's live revision, except those that another API has taken over earlier in
// the same change set. It is the inverse of the claim method.
func (s *State) release(e *Entry) {
	for _, u := range e.Deployed.PublicURLs {
		if s.URLOwner(u) == e.Key {
			s.public.Delete(config.LocationOf(u))
		}
	}
}

func (s *State) claim(e *Entry) {
	for _, u := range e.Deployed.PublicURLs {
		s.public.Set(config.LocationOf(u), e.Key)
	}
	s.offer(e)
}

// appendPublicURLs appends the list's encoding, or nothing if the list is empty.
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
