package catalog

import (
	"fmt"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/wire"
)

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
func (s *State) free(key string, urls []string) error {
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
