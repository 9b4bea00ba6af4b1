package toast

import (
	"net/netip"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

func readIPACL(o *object) *config.IPACL {
	const want = `a list of at least one {"ip":"192.0.2.0/24"}`
	acl := &config.IPACL{IsPermit: o.boolean("isPermit", true, "true (only the listed addresses may call) or false (all but them)")}
	items := o.array("ipList", true, want)
	if len(items) > config.MaxIPs {
		o.p.fail(items[config.MaxIPs], "there are %d entries, at most %d are allowed", len(items), config.MaxIPs)
		return acl
	}
	for _, item := range items {
		entry, ok := o.p.object(item, `an object such as {"ip":"192.0.2.0/24"}`)
		if !ok {
			continue
		}
		acl.IPList = append(acl.IPList, config.IPIn{IP: entry.ip("ip")})
		entry.done("an entry of ipList")
	}
	return acl
}

// ip reads an address or a subnet. IPv4 inside IPv6 has two spellings, of
// which one would slip through a list of the other: it is refused.
func (o *object) ip(name string) string {
	const want = `an IPv4 or IPv6 address or subnet, such as "192.0.2.1" or "2001:db8::/32"`
	v, ok := o.need(name, want)
	if !ok {
		return ""
	}
	s, ok := o.p.text(v, want)
	if !ok {
		return ""
	}
	addr, err := netip.ParseAddr(s)
	var subnet netip.Prefix
	if err != nil {
		subnet, err = netip.ParsePrefix(s)
		addr = subnet.Addr()
	}
	switch {
	case err != nil || addr.Zone() != "":
		o.p.wrong(v, want)
	case addr.Is4In6() && subnet.Bits() >= 96:
		o.p.fail(v, "%s is IPv4 written as IPv6: write %s/%d", show(v), addr.Unmap(), subnet.Bits()-96)
	case addr.Is4In6():
		o.p.fail(v, "%s is IPv4 written as IPv6: write %s", show(v), addr.Unmap())
	}
	return s
}

func readMaintenance(o *object) *config.Maintenance {
	return &config.Maintenance{
		IsUse:    o.boolean("isUse", true, "true (answer every call so) or false (keep the setting without acting on it)"),
		Response: readResponse(o),
	}
}

func readHMAC(o *object) *config.HMAC {
	// No default: 0 switches the time check off, which nobody should get by
	// forgetting a field.
	h := &config.HMAC{
		SecretKey: o.secret("secretKey"), ClockSkew: o.integer("clockSkew", 0, config.MaxClockSkew),
		SingleUse: o.boolean("singleUse", false, "true (a signature is good once) or false"),
	}
	if v, _ := o.take("singleUse"); h.SingleUse && h.ClockSkew == 0 {
		o.p.fail(v, "needs a clockSkew of at least 1: signatures that never grow old would have to be remembered for ever")
	} else if h.SingleUse {
		rate := quota.MaxSignatures / (2*h.ClockSkew + 10)
		o.p.warn(v, "two requests for the same method and target have the same signature if their timestamps are the same, and the second is refused: clients must send a timestamp with a fraction that does not repeat, such as 2016-07-23T12:20:02.123456789Z. The cluster remembers %d used signatures, and so takes up to %d calls/s with a clockSkew of %d s; a smaller one takes more", quota.MaxSignatures, rate, h.ClockSkew)
	}
	return h
}

func readCORS(o *object) *config.CORS {
	c := &config.CORS{
		AllowedOrigins:    o.strings("allowedOrigins", true, `a list of at least one origin, such as "https://example.com", or "*"`, originFault),
		AllowedMethods:    o.strings("allowedMethods", false, `a list of methods, such as "GET", or "*"`, methodFault),
		AllowedHeaders:    o.strings("allowedHeaders", false, `a list of header names, or "*"`, tokenFault),
		ExposedHeaders:    o.strings("exposedHeaders", false, `a list of header names, or "*"`, tokenFault),
		MaxCredentialsAge: o.integerOrZero("maxCredentialsAge", config.MaxCORSAge),
		AllowCredentials:  o.boolean("allowCredentials", false, "true or false"),
	}
	if !c.AllowCredentials {
		return c
	}
	// With credentials browsers take "*" for a name like any other, so that
	// it allows nothing in the other lists either (Fetch standard, 3.3.3).
	for _, name := range []string{"allowedOrigins", "allowedMethods", "allowedHeaders", "exposedHeaders"} {
		for _, list := range source.Find([]source.Value{o.in}, []string{name}) {
			if list.Kind() != source.KindArray && list.Kind() != source.KindString {
				continue
			}
			for _, item := range o.listed(name, false, "") {
				if item.Kind() == source.KindString && item.Text() == "*" {
					o.p.fail(item, `"*" does not go with allowCredentials true: list what is allowed, or set allowCredentials to false`)
				}
			}
		}
	}
	return c
}

func methodFault(s string) string {
	if upper := strings.ToUpper(s); s != upper && isMethod(upper) {
		return "is not " + source.Quote(upper) + ": methods are in upper case"
	}
	return tokenFault(s)
}

func tokenFault(s string) string {
	if !isToken(s) {
		return "must be letters, digits and !#$%&'*+-.^_`|~ only"
	}
	return ""
}
