package toast

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/idna"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// fieldPublicURLs is the extension field that lists the public URLs.
const fieldPublicURLs = "publicUrls"

// OwnPublicURLs is a special entry in reader.Options.PublicURLs. It expands to the URLs in the document's servers
// field, or to those formed by its schemes, host and basePath fields.
const OwnPublicURLs = "document"

// publicSince is the feature level that public URLs require.
const publicSince = 4

// publicURLs determines the API's public URLs from the options or the extension.
func (p *parser) publicURLs(o, ext *object) []config.PublicURL {
	var list []config.PublicURL
	own, present := source.Value{}, false
	if ext != nil {
		own, present = ext.take(fieldPublicURLs)
	}
	switch {
	case p.opts.PublicURLs != nil:
		list = p.givenURLs(o)
	case present:
		list = p.publicList(own)
	default:
		return nil
	}
	if list = distinct(list); len(list) > config.MaxPublicURLs {
		p.problems.Add(o.in.At, extensionPath.Field(fieldPublicURLs), fmt.Sprintf("has %d URLs, at most %d are allowed", len(list), config.MaxPublicURLs))
	}
	if len(list) == 0 {
		return nil // already reported
	}
	p.needs = max(p.needs, publicSince)
	for _, u := range list {
		if p.opts.PublicHost == nil {
			break
		}
		if err := p.opts.PublicHost(u.Host); err != nil {
			p.warnings.Add(o.in.At, extensionPath.Field(fieldPublicURLs), fmt.Sprintf("%s: %v", u, err))
		}
	}
	raw := make([]string, len(list))
	for i, u := range list {
		raw[i] = source.Quote(u.String())
	}
	p.set(fieldPublicURLs, "["+strings.Join(raw, ",")+"]")
	return list
}

// publicList reads the publicUrls field.
func (p *parser) publicList(v source.Value) (list []config.PublicURL) {
	const want = `a list of 1 to 32 URLs, such as ["https://api.shop.example/v1"]`
	if v.Kind() != source.KindArray || len(v.Items()) == 0 {
		p.invalidValue(v, want)
		return nil
	}
	for _, item := range v.Items() {
		s, ok := p.text(item, wantPublicURL)
		if !ok {
			continue
		}
		u, err := parsePublicURL(s)
		if err != nil {
			p.fail(item, "%s: %v", source.Shorten(source.Quote(s), source.MaxShown), err)
			continue
		}
		list = append(list, u)
	}
	return list
}

// givenURLs parses reader.Options.PublicURLs.
func (p *parser) givenURLs(o *object) (list []config.PublicURL) {
	for _, s := range p.opts.PublicURLs {
		if s == OwnPublicURLs {
			list = append(list, p.ownURLs(o)...)
			continue
		}
		u, err := parsePublicURL(s)
		if err != nil {
			p.given(o, fieldPublicURLs, "the public URL "+source.Shorten(source.Quote(s), source.MaxShown), err.Error())
			continue
		}
		list = append(list, u)
	}
	return list
}

// ownURLs converts the document's server URLs to public URLs. It skips invalid ones with a warning, and uses
// localhost URLs only if there are no others.
func (p *parser) ownURLs(o *object) (list []config.PublicURL) {
	var local []config.PublicURL
	for _, v := range p.documentURLs(o) {
		u, err := parsePublicURL(plainURL(v.text))
		switch {
		case err != nil:
			p.warn(v.Value, "%s is no public URL of the domain: %v", source.Shorten(source.Quote(v.text), source.MaxShown), err)
		case u.Host == "localhost" || strings.HasSuffix(u.Host, ".localhost"):
			local = append(local, u)
		default:
			list = append(list, u)
		}
	}
	if list == nil {
		list = local
	}
	if list == nil {
		owner := "host"
		if p.openapi {
			owner = "servers"
		}
		p.problems.Add(o.in.At, o.in.Path.Field(owner), "names no URL with a host that could be the public URL: give the URL itself (?publicUrl=, --public-url)")
	}
	return list
}

// spelledURL is a URL and its location in the document.
type spelledURL struct {
	source.Value
	text string
}

// documentURLs returns the URLs in the servers field, or the URL formed by the schemes, host and basePath
// fields.
func (p *parser) documentURLs(o *object) (list []spelledURL) {
	if p.openapi {
		for _, server := range source.Find([]source.Value{o.in}, []string{"servers"}) {
			if server.Kind() != source.KindArray {
				continue // reported by basePath
			}
			for _, item := range server.Items() {
				for _, v := range source.Find([]source.Value{item}, []string{"url"}) {
					if v.Kind() == source.KindString {
						list = append(list, spelledURL{v, withDefaults(item, v.Text(), true)})
					}
				}
			}
		}
		return list
	}
	host, path, scheme := source.Value{}, "", "https"
	for _, m := range o.list {
		switch {
		case m.Key == "host" && m.Kind() == source.KindString:
			host = m.Value
		case m.Key == "basePath" && m.Kind() == source.KindString:
			path = "/" + strings.TrimLeft(m.Text(), "/")
		case m.Key == "schemes" && m.Kind() == source.KindArray:
			if !slices.ContainsFunc(m.Items(), func(v source.Value) bool { return v.Kind() == source.KindString && schemeOf(v.Text()) == "https" }) && len(m.Items()) > 0 {
				scheme = "http"
			}
		}
	}
	if host.Raw == "" {
		return nil
	}
	return []spelledURL{{host, scheme + "://" + host.Text() + path}}
}

// plainURL strips the port, query and fragment from a server URL.
func plainURL(s string) string {
	s, _, _ = strings.Cut(s, "#")
	s, _, _ = strings.Cut(s, "?")
	scheme, rest, ok := strings.Cut(s, "//")
	if !ok {
		return s
	}
	if scheme = schemeOf(strings.ToLower(strings.TrimSuffix(scheme, ":"))); scheme == "" {
		scheme = "https" // the scheme is relative to the page that hosts the document
	}
	host, path, _ := strings.Cut(rest, "/")
	if i := strings.LastIndexByte(host, ':'); i > strings.LastIndexByte(host, ']') {
		host = host[:i]
	}
	return scheme + "://" + host + "/" + path
}

// isPublic reports whether the document or the options specify public URLs.
func (p *parser) isPublic(root source.Value) bool {
	return p.opts.PublicURLs != nil || len(source.Find([]source.Value{root}, []string{source.Extension, source.ExtensionAlias}, []string{fieldPublicURLs})) > 0
}

const (
	maxHostBytes  = 253
	maxLabelBytes = 63
)

const wantPublicURL = `a URL such as "https://api.shop.example/v1"`

// parsePublicURL parses and normalizes a user-supplied public URL.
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

// names converts internationalized host names to ASCII, as browsers do.
var names = idna.New(idna.MapForLookup(), idna.BidiRule(), idna.Transitional(false), idna.StrictDomainName(false), idna.CheckHyphens(false))

// publicHost validates and normalizes a public URL's host.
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

// publicPath returns a public URL's decoded path. It rejects paths that would be invalid or ambiguous in a
// request.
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

// keyOf derives a default key for an API from the host and path of a public URL.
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

// distinct keeps the first URL for each location, upgrading it to https if a duplicate uses https.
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
