package config

import (
	"net/url"
	"strings"
)

const (
	// MaxPublicURLs bounds the public URLs of one domain.
	MaxPublicURLs = 32
	// MaxPublicURLBytes bounds each of them as it is stored.
	MaxPublicURLBytes = 1024
)

// PublicURL is where clients find an API: requests to every URL that begins with it go to
// the domain.
type PublicURL struct {
	// Scheme is http or https. It is for people: it decides nothing.
	Scheme string
	// Host is a name in ASCII and lower case, without a port. Its first label may be *,
	// which stands for any one label.
	Host string
	// Path is decoded, with a slash in front of each segment; "" for the whole host.
	Path string
}

// String is the URL as it is stored.
func (u PublicURL) String() string { return u.Scheme + "://" + u.Location() }

// Location is the URL without its scheme.
func (u PublicURL) Location() string { return u.Host + (&url.URL{Path: u.Path}).EscapedPath() }

// LocationOf is what two domains cannot both have: a public URL, as it is stored, without its
// scheme.
func LocationOf(stored string) string {
	_, location, _ := strings.Cut(stored, "://")
	return location
}
