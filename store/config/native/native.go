// Package native reads and exports Tollgate's own configuration format, tollgate.yaml.
//
// A file can declare many APIs and products, and refer to environment variables and other files. The tollgate
// command resolves all of that (see package assembly), so this package only reads self-contained documents
// with a single entry. It reads no clock and does no I/O.
//
// Reading takes two passes. The first checks each value against the table of keys in [File], and expands
// shorthands. The second checks how the keys relate to each other, and builds the [config.API].
package native

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/openapi"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

// Level is the feature level that introduced the format.
const Level = 7

// level8 is the feature level of the keys that release 1.2.0 added.
const level8 = 8

// The top-level keys.
const (
	keyAPIs     = "apis"
	keyProducts = "products"
)

// parser reads one document.
type parser struct {
	reader.Parser
	model *config.API
	// incomplete is set once a key has been dropped because of a problem. See conflict.
	incomplete bool
	// spec is the API's OpenAPI document, if it has one.
	spec *openapi.Document
	// foundExtension is set once rejectExtension has reported the document.
	foundExtension bool
	// storedSecrets holds the stored document's secrets by path. It is loaded lazily.
	storedSecrets map[string]string
	// inCredential is set while binding a Type.Credential, and secretPaths becomes reader.Document.SecretPaths.
	inCredential bool
	secretPaths  map[string]string
	// declared holds the API's routes by key.
	declared map[string]*node
	// caps holds the limits of targets, by target name.
	caps map[string][]config.Limit
}

// conflict reports a problem that involves more than one key. It stays silent if a key has been dropped,
// because the problem may just be a consequence of that.
func (p *parser) conflict(v source.Value, format string, args ...any) {
	if !p.incomplete {
		p.Fail(v, format, args...)
	}
}

// entry is the one API or product in a document.
type entry struct {
	// section is keyAPIs or keyProducts.
	section string
	source.Field
}

// Parse reads a document that declares one API or product, in YAML or JSON. Its error is of type
// config.Problems and lists the problems with their JSON paths, in document order.
//
// Parsing a Document's JSON, or its Export with secrets, yields an equal Document.
func Parse(raw []byte, opts reader.Options) (*reader.Document, error) {
	file, err := source.ReadNative(raw)
	if err == nil && opts.Converted != nil {
		err = opts.Converted(file.JSON)
	}
	if err != nil {
		return nil, err
	}
	p := &parser{Parser: reader.Parser{Opts: opts, Needs: Level}, model: &config.API{}}
	e, ok := p.findEntry(file.JSON)
	if !ok {
		return nil, p.Problems.Problems()
	}

	key := p.key(e)
	text := document(e.section, e.RawKey, p.override(e, key))
	section := source.Value{Raw: text}.Fields()[0]
	e.Field = section.Fields()[0]

	p.model.Key = key
	if e.section == keyProducts {
		p.product(p.bind(e.Value, product))
	} else {
		p.api(p.bind(e.Value, api))
	}
	if problems := p.Problems.Problems(); problems != nil {
		return nil, problems
	}

	if key != e.Key { // renamed last, so that problems have the author's paths
		p.Edits = append(p.Edits, source.Edit{From: e.KeyAt, To: e.KeyAt + len(e.RawKey), With: source.Quote(key)})
	}
	stored := source.Apply(text, p.Edits)
	if len(stored) > config.MaxDocumentBytes {
		return nil, source.RootProblem("the API has %d bytes, but at most %d are allowed", len(stored), config.MaxDocumentBytes)
	}

	return &reader.Document{
		JSON:        stored,
		Title:       p.model.Name,
		API:         p.model,
		Native:      true,
		Needs:       p.Needs,
		Warnings:    p.Warnings.Problems(),
		SecretPaths: p.secretPaths,
	}, nil
}

// document returns the JSON of a document with one entry.
func document(section, rawKey, value string) string {
	return `{"` + section + `":{` + rawKey + ":" + value + "}}"
}

// findEntry checks the top level of a document, and returns its only entry.
func (p *parser) findEntry(text string) (entry, bool) {
	root := source.Value{Raw: text}
	if root.Kind() != source.KindObject {
		p.Fail(root, "must be a map with apis or products, not %s", show(root))
		return entry{}, false
	}
	if v, ok := child(root, "swaggerVersion"); ok { // such a document has a list named apis
		p.Fail(v, "marks a Swagger 1.2 document, which Tollgate can't read; upgrade it to Swagger 2.0 or OpenAPI 3")
		return entry{}, false
	}

	var entries []entry
	for _, m := range root.Fields() {
		switch f := File.field(m.Key); {
		case strings.HasPrefix(m.Key, "x-"):
		case f == nil:
			message, _ := unknownKey(m, File)
			p.Fail(m.Value, "%s", message)
		case m.Kind() != source.KindObject:
			p.bind(m.Value, f.Type)
		default:
			for _, field := range m.Fields() {
				entries = append(entries, entry{m.Key, field})
			}
		}
	}

	switch {
	case !p.Problems.Empty():
	case len(entries) == 0:
		p.Fail(root, "declares no API and no product")
	case len(entries) > 1:
		p.Fail(root, "declares %d APIs and products, but a node takes one at a time; "+
			"deploy the file with tollgate apply, which splits it",
			len(entries))
	default:
		return entries[0], true
	}
	return entry{}, false
}

// key returns the name of the API or product.
func (p *parser) key(e entry) string {
	key := strings.Clone(e.Key)
	if p.Opts.Key != "" {
		key = p.Opts.Key
	}
	if fault := keyFault(key); fault != "" {
		p.Fail(e.Value, "%s", fault)
	}
	return key
}

// keyFault explains why the name of an API or product is invalid, or returns "".
func keyFault(key string) string {
	if fault := reader.KeyFault(key, "name"); fault != "" {
		return fault + "; a name is " + reader.WantKey
	}
	if config.IsLimitsKey(key) {
		return "names that begin with " + config.LimitsPrefix + " are reserved for the rate limit service"
	}
	return ""
}

const wantTitle = "a title of 1 to 256 characters"

// title returns the display name of an API or product.
func (p *parser) title(n *node) string {
	title := n.get("title")
	if title == nil {
		return p.model.Key
	}
	if fault := reader.NameFault(title.text); fault != "" {
		p.Fail(title.Value, "%s: must be %s", fault, wantTitle)
	}
	return title.text
}

// apiNames reads a list of API names and patterns.
func (p *parser) apiNames(n *node) (names []string) {
	for _, name := range n.all() {
		names = append(names, name.text)
	}
	p.ProductAPIs(n.values(), names, "name")
	return names
}

// except reads the APIs that a product's limit ignores.
func (p *parser) except(n *node) []string {
	if n == nil {
		return nil
	}
	if p.model.Product == nil {
		p.Fail(n.Value, "can only be set on a product's limit; to exempt a route from all limits, give it cost: 0")
		return nil
	}

	takes := p.model.Product.Index()
	for _, name := range n.all() {
		if !strings.Contains(name.text, "*") && !takes(name.text) {
			p.Warn(name.Value, "has no effect, because it is not one of the product's APIs")
		}
	}
	return slices.SortedFunc(slices.Values(p.apiNames(n)), quota.CompareAPIs)
}

func (p *parser) product(n *node) {
	if n == nil {
		return
	}

	product := &config.Product{}
	p.model.Name = p.title(n)
	p.model.Product = product
	product.APIs = p.apiNames(n.get("apis"))
	product.Exclusive = n.get("exclusive").isTrue()
	p.model.Grants = config.Grants{All: p.granted(n.get("scopes")), Plans: p.planScopes(n)}
	p.model.KeyLifetime = p.keyLifetime(n)
	p.usagePath(n)

	if c := n.get("consumerClaim"); c != nil {
		issuer := c.get("issuer")
		product.Issuer = issuer.text
		if product.Issuer == "" || len(product.Issuer) > config.MaxIssuerBytes {
			p.Fail(issuer.Value, "has %d bytes: must be the iss claim of the tokens, of 1 to %d bytes",
				len(product.Issuer), config.MaxIssuerBytes)
		}
		product.Claim, _ = p.Claim(c.get("claim").Value)
	}

	for _, label := range n.get("passLabels").all() {
		product.PassLabels = p.AddLabel(product.PassLabels, label.Value, label.text)
	}

	for _, limit := range n.get("limits").all() {
		if before := limit.get("beforeAuth"); before.isTrue() {
			p.Fail(before.Value, "can't be set on a product, because a request's product is known only after authentication")
		}
	}
	var inFlight []config.ConcurrencyLimit
	product.Quotas, inFlight = p.limits(n)
	if inFlight != nil {
		product.Concurrency = &config.Concurrency{Limits: inFlight}
	}
	p.prepaid(n, product)

	switch failOpen := n.get("failOpen"); {
	case failOpen.isTrue():
		p.Fail(failOpen.Value, "must be %s or false on a product, whose limits never fail open", failConcurrency)
	case failOpen.is(failConcurrency) && inFlight != nil:
		product.Concurrency.OnUnavailable = admit
	}
}
