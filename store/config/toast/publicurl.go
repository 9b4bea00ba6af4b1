package toast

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

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

const (
	maxHostBytes  = 253
	maxLabelBytes = 63
)

// wantPublicURL is what messages say of a public URL.
const wantPublicURL = `a URL such as "https://api.shop.example/v1"`

// parsePublicURL reads a public URL as people write it. The error says what is wrong and
// what would be right.
func parsePublicURL(s string) (config.PublicURL, error) {
	u, err := url.Parse(strings.TrimSpace(s))
	switch {
	case err != nil || u.Opaque != "" || u.Host == "":
		return config.PublicURL{}, errors.New("must be " + wantPublicURL)
	case u.Scheme != "http" && u.Scheme != "https":
		return config.PublicURL{}, errors.New("must begin with http:// or https://")
	case u.User != nil:
		return config.PublicURL{}, errors.New("must have no user and no password")
	case u.Port() != "" || strings.HasSuffix(u.Host, ":"):
		return config.PublicURL{}, errors.New("must have no port: it holds for all ports of the gateway")
	case u.RawQuery != "" || u.ForceQuery || u.Fragment != "" || strings.HasSuffix(s, "#"):
		return config.PublicURL{}, errors.New("must end with its path: no query and no fragment")
	}
	p := config.PublicURL{Scheme: u.Scheme}
	if p.Host, err = publicHost(u.Host); err != nil {
		return config.PublicURL{}, err
	}
	if p.Path, err = publicPath(u); err != nil {
		return config.PublicURL{}, err
	}
	if n := len(p.String()); n > config.MaxPublicURLBytes {
		return config.PublicURL{}, fmt.Errorf("has %d bytes, at most %d are allowed", n, config.MaxPublicURLBytes)
	}
	return p, nil
}

// names turns names with other letters into ASCII, as browsers do.
var names = idna.New(idna.MapForLookup(), idna.BidiRule(), idna.Transitional(false), idna.StrictDomainName(false), idna.CheckHyphens(false))

// publicHost is the name of a public URL as it is stored.
func publicHost(host string) (string, error) {
	name, any := strings.CutPrefix(host, "*.")
	wrong := fmt.Errorf("has the host %s, which is no name of a host", source.Shorten(source.Quote(host), source.MaxShown))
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
func keyOf(u config.PublicURL) string {
	key := strings.Map(func(r rune) rune {
		switch {
		case r == '*':
			return '_'
		case !isUnreserved(r):
			return '-'
		}
		return r
	}, u.Host+u.Path)
	if len(key) > config.MaxKeyBytes {
		sum := sha256.Sum256([]byte(u.Location()))
		key = key[:config.MaxKeyBytes-9] + "-" + hex.EncodeToString(sum[:4])
	}
	return key
}

// distinct leaves of URLs to one place the first; it has https if one of them has.
func distinct(list []config.PublicURL) (out []config.PublicURL) {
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
