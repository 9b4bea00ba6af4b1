package reader

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/idna"

	"github.com/tollgate/tollgate/store/config"
)

const (
	maxHostBytes  = 253
	maxLabelBytes = 63
)

// OwnPublicURLs is a special entry in Options.PublicURLs. It expands to the URLs in the document's servers
// field, or to those formed by its schemes, host and basePath fields.
const OwnPublicURLs = "document"

// WantPublicURL describes what ParsePublicURL accepts.
const WantPublicURL = `a URL such as "https://api.shop.example/v1"`

// ParsePublicURL parses and normalizes a user-supplied public URL.
func ParsePublicURL(s string) (config.PublicURL, error) {
	u, err := url.Parse(strings.TrimSpace(s))
	switch {
	case err != nil || u.Opaque != "" || u.Host == "":
		return config.PublicURL{}, errors.New("must be " + WantPublicURL)
	case u.Scheme != "http" && u.Scheme != "https":
		return config.PublicURL{}, errors.New("must begin with http:// or https://")
	case u.User != nil:
		return config.PublicURL{}, errors.New("must not contain a user name or password")
	case u.Port() != "" || strings.HasSuffix(u.Host, ":"):
		return config.PublicURL{}, errors.New("must not have a port, because it applies to all of the gateway's ports")
	case u.RawQuery != "" || u.ForceQuery || u.Fragment != "" || strings.HasSuffix(s, "#"):
		return config.PublicURL{}, errors.New("must not have a query or fragment")
	}

	host, err := publicHost(u.Host)
	if err != nil {
		return config.PublicURL{}, err
	}
	return withPath(config.PublicURL{Scheme: u.Scheme, Host: host}, u)
}

// ParsePublicPath parses a public URL that consists of only a path, and so applies to every host.
func ParsePublicPath(s string) (config.PublicURL, error) {
	u, err := url.Parse(s)
	switch {
	case err != nil || !strings.HasPrefix(s, "/") || strings.HasPrefix(s, "//"):
		return config.PublicURL{}, errors.New(`must be a path such as "/v1", or ` + WantPublicURL)
	case strings.ContainsAny(s, "?#"):
		return config.PublicURL{}, errors.New("must not have a query or fragment")
	}
	return withPath(config.PublicURL{}, u)
}

// withPath completes p with the path of u.
func withPath(p config.PublicURL, u *url.URL) (_ config.PublicURL, err error) {
	p.Path, err = publicPath(u)
	if err != nil {
		return config.PublicURL{}, err
	}
	if n := len(p.String()); n > config.MaxPublicURLBytes {
		return config.PublicURL{}, fmt.Errorf("has %d bytes, but the limit is %d", n, config.MaxPublicURLBytes)
	}
	return p, nil
}

// idnaProfile converts internationalized host names to ASCII, as browsers do.
var idnaProfile = idna.New(
	idna.MapForLookup(),
	idna.BidiRule(),
	idna.Transitional(false),
	idna.StrictDomainName(false),
	idna.CheckHyphens(false),
)

// publicHost validates and normalizes a public URL's host.
func publicHost(host string) (string, error) {
	name, wildcard := strings.CutPrefix(host, "*.")
	errInvalid := fmt.Errorf("has the host %s, which is not a valid host name", Quoted(host))
	if strings.ContainsFunc(name, func(r rune) bool { return r >= utf8.RuneSelf }) {
		var err error
		name, err = idnaProfile.ToASCII(name)
		if err != nil {
			return "", errInvalid
		}
	}

	name = strings.TrimSuffix(strings.ToLower(name), ".")
	lastLabel := name[strings.LastIndexByte(name, '.')+1:]
	if strings.Trim(lastLabel, "0123456789") == "" || strings.HasPrefix(name, "[") {
		return "", errors.New("must have a host name: clients that use an IP address reach an API by its path alone")
	}

	if wildcard {
		name = "*." + name
	}
	if len(name) > maxHostBytes {
		return "", fmt.Errorf("has a host of %d bytes, but the limit is %d", len(name), maxHostBytes)
	}
	for i, label := range strings.Split(name, ".") {
		switch {
		case i == 0 && wildcard:
		case strings.Contains(label, "*"):
			return "", errors.New("can use * only as the first label of a longer host, as in https://*.shop.example")
		case !isHostLabel(label):
			return "", errInvalid
		}
	}
	return name, nil
}

// isHostLabel reports whether a lowercase string can be a label of a host name.
func isHostLabel(label string) bool {
	if label == "" || len(label) > maxLabelBytes || label[0] == '-' || label[len(label)-1] == '-' {
		return false
	}
	return strings.Trim(label, "abcdefghijklmnopqrstuvwxyz0123456789-_") == ""
}

// publicPath returns a public URL's decoded path. It rejects paths that would be invalid or ambiguous in a
// request.
func publicPath(u *url.URL) (string, error) {
	path := strings.TrimRight(u.Path, "/")
	if path == "" {
		return "", nil
	}
	if strings.ContainsAny(path, `*{}`) {
		return "", errors.New("must have a literal path, without variables or *")
	}

	hasEncodedSlash := strings.Count(u.EscapedPath(), "/") != strings.Count(u.Path, "/")
	isText := utf8.ValidString(path) && !strings.ContainsFunc(path, unicode.IsControl)
	if hasEncodedSlash || !isText || strings.ContainsAny(path, `\;`) {
		return "", errors.New("must not have a slash, backslash, semicolon or control character within a path segment")
	}

	for _, segment := range strings.Split(path[1:], "/") {
		if segment == "" || segment == "." || segment == ".." {
			return "", errors.New("must not have an empty, . or .. segment in its path")
		}
	}
	return path, nil
}

// DistinctURLs keeps the first URL for each location, upgrading it to https if a duplicate uses https.
func DistinctURLs(list []config.PublicURL) (out []config.PublicURL) {
	at := map[string]int{}
	for _, u := range list {
		i, had := at[u.Location()]
		if !had {
			at[u.Location()] = len(out)
			out = append(out, u)
			continue
		}
		if u.Scheme == "https" {
			out[i].Scheme = u.Scheme
		}
	}
	return out
}
