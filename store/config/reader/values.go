package reader

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/jsonpointer"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

// NameFault explains why a display name is invalid, or returns "".
func NameFault(name string) string {
	switch {
	case strings.TrimSpace(name) == "":
		return "is empty"
	case utf8.RuneCountInString(name) > config.MaxNameRunes:
		return fmt.Sprintf("has %d characters", utf8.RuneCountInString(name))
	case strings.ContainsFunc(name, unicode.IsControl):
		return "contains a control character"
	case strings.ContainsRune(name, utf8.RuneError):
		return "contains U+FFFD, which suggests the wrong encoding"
	}
	return ""
}

// WantKey describes a valid config.API.Key.
const WantKey = "1 to 64 characters from A-Z a-z 0-9 . _ ~ -"

// KeyFault explains why a config.API.Key is invalid, or returns "". The noun is what the format calls it.
func KeyFault(key, noun string) string {
	switch {
	case key == "":
		return "has no " + noun
	case key == "." || key == "..":
		return "has the " + noun + " " + source.Quote(key) + ", which has a special meaning in URLs"
	case strings.Contains(key, "/"):
		return Quoted(key) + " has a slash, which a " + noun + " cannot contain"
	case len(key) > config.MaxKeyBytes:
		return Quoted(key) + " is too long for a " + noun
	}

	for _, r := range key {
		if !IsUnreserved(r) {
			return source.Quote(string(r)) + " is not allowed in a " + noun
		}
	}
	return ""
}

// IsUnreserved reports whether r is one of RFC 3986's unreserved characters, which have only one spelling in a
// URL.
func IsUnreserved(r rune) bool {
	return (r < utf8.RuneSelf && isAlnum(byte(r))) || strings.ContainsRune("._~-", r)
}

// Methods lists the methods that an endpoint can name.
var Methods = []string{"GET", "POST", "PUT", "DELETE", "HEAD", "PATCH", "OPTIONS"}

// IsMethod reports whether method is one of Methods.
func IsMethod(method string) bool { return slices.Contains(Methods, method) }

// Pattern validates a path pattern, reporting problems at v.
func (p *Parser) Pattern(v source.Value, pattern string) {
	switch {
	case !strings.HasPrefix(pattern, "/"):
		p.Fail(v, `must start with "/", such as "/v1/**"`)
	case len(pattern) > config.MaxPatternBytes:
		p.Fail(v, "has %d bytes, but a path pattern can have at most %d", len(pattern), config.MaxPatternBytes)
	case strings.ContainsFunc(pattern, unicode.IsControl) || strings.ContainsRune(pattern, utf8.RuneError):
		p.Fail(v, "contains a control character or U+FFFD: must be a path pattern of printable characters")
	case p.Opts.Pattern != nil:
		if err := p.Opts.Pattern(pattern); err != nil {
			p.Fail(v, "is not a valid path pattern: %v", err)
		}
	}
}

// IP reads an address or subnet. It rejects IPv4-mapped IPv6 addresses, because a client could otherwise slip
// past the list in the other notation.
func (p *Parser) IP(v source.Value) string {
	s, ok := p.Text(v, WantIP)
	if !ok {
		return ""
	}

	addr, err := netip.ParseAddr(s)
	var subnet netip.Prefix
	if err != nil {
		subnet, err = netip.ParsePrefix(s)
		addr = subnet.Addr()
	}

	const mappedPrefixBits = 96 // ::ffff:0:0/96
	switch {
	case err != nil || addr.Zone() != "":
		p.InvalidValue(v, WantIP)
	case addr.Is4In6() && subnet.Bits() >= mappedPrefixBits:
		p.Fail(v, "%s is IPv4 written as IPv6: write %s/%d", Show(v), addr.Unmap(), subnet.Bits()-mappedPrefixBits)
	case addr.Is4In6():
		p.Fail(v, "%s is IPv4 written as IPv6: write %s", Show(v), addr.Unmap())
	}
	return s
}

// WantIP describes what Parser.IP accepts.
const WantIP = `an IPv4 or IPv6 address or subnet, such as "192.0.2.1" or "2001:db8::/32"`

// By reads what a limit is keyed by.
func (p *Parser) By(v source.Value) quota.By {
	const want = `"ip", "consumer", "label:NAME", "header:NAME" or "claim:NAME"`
	s, ok := p.Text(v, want)
	if !ok {
		return quota.ByAll
	}

	by := quota.By(s)
	if header, ok := by.Header(); ok {
		if !IsToken(header) || len(header) > MaxHeaderNameBytes/4 {
			p.Fail(v, "needs a header name after the colon, as in header:X-Tenant")
		}
		return quota.ByHeader(strings.ToLower(header))
	}

	if label, ok := by.Label(); ok {
		label = strings.ToLower(label)
		if fault := config.LabelFault(label); fault != "" {
			p.Fail(v, "has an invalid label: %s", fault)
		}
		p.Needs = max(p.Needs, 6)
		return quota.ByLabel(label)
	}

	claim, ok := by.Claim()
	switch {
	case ok && (claim == "" || len(claim) > config.MaxClaimBytes):
		p.Fail(v, "needs a claim name of 1 to %d bytes after the colon, as in claim:sub", config.MaxClaimBytes)
	case ok:
		p.ClaimPointer(v, claim)
	case by != quota.ByConsumer && by != quota.ByIP:
		p.InvalidValue(v, want)
	}
	return by
}

// BodyPointer reads a JSON Pointer into a request or response body.
func (p *Parser) BodyPointer(v source.Value) string {
	const want = `a JSON Pointer such as "/usage/total_tokens"`
	s, ok := p.Text(v, want)
	switch {
	case !ok:
	case s == "" || s[0] != '/':
		p.InvalidValue(v, want)
	case !jsonpointer.Valid(s):
		p.Fail(v, notPointer)
	case len(s) > MaxPointerBytes || len(jsonpointer.Steps(s)) > MaxPointerSteps:
		p.Fail(v, "is too long: a pointer has at most %d names and %d bytes", MaxPointerSteps, MaxPointerBytes)
	}
	return s
}

// BodyPointers reads a list of JSON Pointers, rejecting any that have been seen already.
func (p *Parser) BodyPointers(items []source.Value, seen map[string]bool) (list []string) {
	for _, item := range items {
		at := p.BodyPointer(item)
		if at != "" && seen[at] {
			p.Fail(item, ListedTwice)
		}
		if jsonpointer.Valid(at) && slices.Contains(jsonpointer.Steps(at), "*") { // older releases would not sum the list
			p.Needs = max(p.Needs, 7)
		}
		seen[at] = true
		list = append(list, at)
	}
	return list
}

// ListedTwice is the message for a duplicate item.
const ListedTwice = "is listed twice: remove one"

const notPointer = "is not a valid JSON Pointer: in a name, write ~ as ~0 and a slash as ~1"

// ModelWeights reads a map from model names to cost factors.
func (p *Parser) ModelWeights(fields []source.Field) map[string]config.Decimal {
	weights := map[string]config.Decimal{}
	for _, m := range fields {
		if m.Key == "" || len(m.Key) > MaxModelBytes {
			p.Fail(m.Value, "a model name has %d bytes, but must have 1 to %d", len(m.Key), MaxModelBytes)
		}
		if w := p.Decimal(m.Value, 0, MaxCostWeight); w != nil {
			weights[strings.Clone(m.Key)] = *w
		}
	}
	return weights
}

// ErrorStatuses reads a map from error codes to HTTP statuses.
func (p *Parser) ErrorStatuses(fields []source.Field) map[int]int {
	statuses := map[int]int{}
	for _, m := range fields {
		code, err := strconv.Atoi(m.Key)
		if err != nil || len(m.Key) != len("20004") || code < 10_000 {
			p.Fail(m.Value, "%s is not an error code: codes have five digits, such as 20004", Quoted(m.Key))
			continue
		}
		if check := p.Opts.ErrorCode; check != nil {
			if err := check(code); err != nil {
				p.Fail(m.Value, "%s", err)
			}
		}

		status, ok := WholeNumber(m.Value, MinErrorStatus, MaxErrorStatus)
		if !ok {
			p.InvalidValue(m.Value, fmt.Sprintf("an integer from %d to %d", MinErrorStatus, MaxErrorStatus))
		}
		statuses[code] = int(status)
	}
	return statuses
}

// ErrorBody reads a template for error responses.
func (p *Parser) ErrorBody(v source.Value) json.RawMessage {
	if v.Kind() == source.KindNull {
		p.InvalidValue(v, `a JSON value, such as {"error":"{message}"}`)
	}
	if len(v.Raw) > MaxErrorBody {
		p.Fail(v, "has %d bytes, but the limit is %d", len(v.Raw), MaxErrorBody)
		return nil
	}
	p.warnOfPlaceholders(v)
	return json.RawMessage(v.Raw)
}

// inBraces matches anything that looks like a placeholder.
var inBraces = regexp.MustCompile(`\{([A-Za-z_]+)\}`)

// warnOfPlaceholders warns about unknown placeholders in an error template.
func (p *Parser) warnOfPlaceholders(v source.Value) {
	switch v.Kind() {
	case source.KindObject:
		for _, m := range v.Fields() {
			p.warnOfPlaceholders(m.Value)
		}
	case source.KindArray:
		for _, item := range v.Items() {
			p.warnOfPlaceholders(item)
		}
	case source.KindString:
		for _, m := range inBraces.FindAllStringSubmatch(v.Text(), -1) {
			if !slices.Contains(config.ErrorValues, m[1]) {
				p.Warn(v, "%s is left unchanged: only {%s} are replaced", m[0], strings.Join(config.ErrorValues, "}, {"))
			}
		}
	}
}

// ForbidsBody reports whether a response with this status must not have a body (RFC 9110 15.3.5, 15.3.6 and
// 15.4.5).
func ForbidsBody(status int) bool { return status == 204 || status == 205 || status == 304 }

// ProductAPIs checks the entries of config.Offer.APIs. The items are their locations, and the noun is what the
// format calls an API's key.
func (p *Parser) ProductAPIs(items []source.Value, apis []string, noun string) {
	want := "the " + noun + " of an API, or a pattern such as orders-*"
	patterns := 0
	seen := make(map[string]bool, len(apis))
	for i, api := range apis {
		fault := KeyFault(strings.ReplaceAll(api, "*", "x"), noun)
		switch {
		case api == "":
			p.Fail(items[i], "is empty: must be %s", want)
		case fault != "":
			p.Fail(items[i], "%s; must be %s", fault, want)
		case config.IsLimitsKey(api):
			p.Fail(items[i], "belongs to the rate limit service, whose clients have no API keys")
		case seen[api]:
			p.Fail(items[i], ListedTwice)
		}
		seen[api] = true

		if strings.Contains(api, "*") {
			patterns++
			if patterns == config.MaxProductPatterns+1 {
				p.Fail(items[i], "there are more than %d entries with *", config.MaxProductPatterns)
			}
		}
	}
}

// AddLabel appends the label name at v to a list, in lowercase.
func (p *Parser) AddLabel(names []string, v source.Value, name string) []string {
	name = strings.ToLower(name)
	if fault := config.LabelFault(name); fault != "" {
		p.Fail(v, "%s", fault)
	} else if slices.Contains(names, name) {
		p.Fail(v, ListedTwice)
	}
	return append(names, name)
}
