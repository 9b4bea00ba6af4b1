package toast

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// fieldPublicURLs is the extension field that lists the public URLs.
const fieldPublicURLs = "publicUrls"

// publicSince is the feature level that public URLs require.
const publicSince = 4

// publicURLs determines the API's public URLs from the options or the extension.
func (p *parser) publicURLs(o, ext *object) []config.PublicURL {
	var list []config.PublicURL
	field, present := ext.take(fieldPublicURLs)
	switch {
	case p.Opts.PublicURLs != nil:
		list = p.givenURLs(o)
	case present:
		list = p.publicList(field)
	default:
		return nil
	}

	list = reader.DistinctURLs(list)
	if len(list) > config.MaxPublicURLs {
		p.Problems.Add(o.in.At, extensionPath.Field(fieldPublicURLs),
			fmt.Sprintf("has %d URLs, but the limit is %d", len(list), config.MaxPublicURLs))
	}
	if len(list) == 0 {
		return nil // already reported
	}

	p.Needs = max(p.Needs, publicSince)
	for _, u := range list {
		if p.Opts.PublicHost == nil {
			break
		}
		if err := p.Opts.PublicHost(u.Host); err != nil {
			p.Warnings.Add(o.in.At, extensionPath.Field(fieldPublicURLs), fmt.Sprintf("%s: %v", u, err))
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
		p.InvalidValue(v, want)
		return nil
	}
	for _, item := range v.Items() {
		s, ok := p.Text(item, reader.WantPublicURL)
		if !ok {
			continue
		}
		u, err := reader.ParsePublicURL(s)
		if err != nil {
			p.Fail(item, "%s: %v", reader.Quoted(s), err)
			continue
		}
		list = append(list, u)
	}
	return list
}

// givenURLs parses reader.Options.PublicURLs.
func (p *parser) givenURLs(o *object) (list []config.PublicURL) {
	for _, s := range p.Opts.PublicURLs {
		if s == reader.OwnPublicURLs {
			list = append(list, p.spec.PublicURLs()...)
			continue
		}
		u, err := reader.ParsePublicURL(s)
		if err != nil {
			p.given(o, fieldPublicURLs, "the public URL "+reader.Quoted(s), err.Error())
			continue
		}
		list = append(list, u)
	}
	return list
}

// isPublic reports whether the document or the options specify public URLs.
func (p *parser) isPublic(root source.Value) bool {
	return p.Opts.PublicURLs != nil || len(root.Find(extensionNames, []string{fieldPublicURLs})) > 0
}

// keyOf derives a default key for an API from the host and path of a public URL.
func keyOf(u config.PublicURL) string {
	key := strings.Map(func(r rune) rune {
		switch {
		case r == '*':
			return '_'
		case !reader.IsUnreserved(r):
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
