package catalog

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/idna"
)

const (
	// MaxPublicURLs bounds the public URLs of one domain.
	MaxPublicURLs = 32
	// maxPublicURLBytes bounds each of them as it is stored.
	maxPublicURLBytes = 1024

	maxHostBytes  = 253
	maxLabelBytes = 63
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
func (u PublicURL) String() string { return u.Scheme + "://" + u.location() }

// location is the URL without its scheme.
func (u PublicURL) location() string { return u.Host + (&url.URL{Path: u.Path}).EscapedPath() }

// LocationOf is what two domains cannot both have: a public URL, as it is stored, without its
// scheme.
func LocationOf(stored string) string {
	_, location, _ := strings.Cut(stored, "://")
	return location
}

// wantPublicURL is what messages say of a public URL.
const wantPublicURL = `a URL such as "https://api.shop.example/v1"`

// parsePublicURL reads a public URL as people write it. The error says what is wrong and
// what would be right.
func parsePublicURL(s string) (PublicURL, error) {
	u, err := url.Parse(strings.TrimSpace(s))
	switch {
	case err != nil || u.Opaque != "" || u.Host == "":
		return PublicURL{}, errors.New("must be " + wantPublicURL)
	case u.Scheme != "http" && u.Scheme != "https":
		return PublicURL{}, errors.New("must begin with http:// or https://")
	case u.User != nil:
		return PublicURL{}, errors.New("must have no user and no password")
	case u.Port() != "" || strings.HasSuffix(u.Host, ":"):
		return PublicURL{}, errors.New("must have no port: it holds for all ports of the gateway")
	case u.RawQuery != "" || u.ForceQuery || u.Fragment != "" || strings.HasSuffix(s, "#"):
		return PublicURL{}, errors.New("must end with its path: no query and no fragment")
	}
	p := PublicURL{Scheme: u.Scheme}
	if p.Host, err = publicHost(u.Host); err != nil {
		return PublicURL{}, err
	}
	if p.Path, err = publicPath(u); err != nil {
		return PublicURL{}, err
	}
	if n := len(p.String()); n > maxPublicURLBytes {
		return PublicURL{}, fmt.Errorf("has %d bytes, at most %d are allowed", n, maxPublicURLBytes)
	}
	return p, nil
}

// names turns names with other letters into ASCII, as browsers do.
var names = idna.New(idna.MapForLookup(), idna.BidiRule(), idna.Transitional(false), idna.StrictDomainName(false), idna.CheckHyphens(false))

// publicHost is the name of a public URL as it is stored.
func publicHost(host string) (string, error) {
	name, any := strings.CutPrefix(host, "*.")
	wrong := fmt.Errorf("has the host %s, which is no name of a host", shorten(quote(host), maxShown))
	if strings.ContainsFunc(name, func(r rune) bool { return r >= utf8.RuneSelf }) {
		var err error
		if name, err = names.ToASCII(name); err != nil {
			return "", wrong
		}
	}
	name = strings.TrimSuffix(strings.ToLower(name), ".")
	last := name[strings.LastIndexByte(name, '.')+1:]
	if strings.Trim(last, "0123456789") == "" || strings.HasPrefix(name, "[") {
		return "", errors.New("must have the name of a host: at an IP address, clients use the key of the domain")
	}
	if any {
		name = "*." + name
	}
	if len(name) > maxHostBytes {
		return "", fmt.Errorf("has a host of %d bytes, at most %d are allowed", len(name), maxHostBytes)
	}
	for i, label := range strings.Split(name, ".") {
		switch {
		case i == 0 && any:
		case strings.Contains(label, "*"):
			return "", errors.New("can have * only in place of the first label, and not alone: https://*.shop.example")
		case label == "" || len(label) > maxLabelBytes || strings.Trim(label, "abcdefghijklmnopqrstuvwxyz0123456789-_") != "" || label[0] == '-' || label[len(label)-1] == '-':
			return "", wrong
		}
	}
	return name, nil
}

// publicPath is the path of a public URL, decoded. Requests are refused, or understood in
// two ways, if their path has what it refuses.
func publicPath(u *url.URL) (string, error) {
	path := strings.TrimRight(u.Path, "/")
	if path == "" {
		return "", nil
	}
	if strings.ContainsAny(path, `*{}`) {
		return "", errors.New("must have the path as it is: no variables and no *")
	}
	if strings.Count(u.EscapedPath(), "/") != strings.Count(u.Path, "/") || strings.ContainsAny(path, `\;`) || !utf8.ValidString(path) || strings.ContainsFunc(path, unicode.IsControl) {
		return "", errors.New("must have no slash, backslash, semicolon or control character in a segment of its path")
	}
	for _, segment := range strings.Split(path[1:], "/") {
		if segment == "" || segment == "." || segment == ".." {
			return "", errors.New("must have no empty segment, . or .. in its path")
		}
	}
	return path, nil
}

// keyOf is the key of a domain that has no other: host and path of its first public URL.
func keyOf(u PublicURL) string {
	key := strings.Map(func(r rune) rune {
		switch {
		case r == '*':
			return '_'
		case !isUnreserved(r):
			return '-'
		}
		return r
	}, u.Host+u.Path)
	if len(key) > MaxKeyBytes {
		sum := sha256.Sum256([]byte(u.location()))
		key = key[:MaxKeyBytes-9] + "-" + hex.EncodeToString(sum[:4])
	}
	return key
}

// distinct leaves of URLs to one place the first; it has https if one of them has.
func distinct(list []PublicURL) (out []PublicURL) {
	at := map[string]int{}
	for _, u := range list {
		i, had := at[u.location()]
		if !had {
			at[u.location()] = len(out)
			out = append(out, u)
			continue
		}
		if u.Scheme == "https" {
			out[i].Scheme = u.Scheme
		}
	}
	return out
}

// publicURLs are the domain's as the catalogue keeps them.
func (d *Domain) publicURLs() (list []string) {
	for _, u := range d.PublicURLs {
		list = append(list, u.String())
	}
	return list
}
