package native

import "github.com/tollgate/tollgate/store/config"

// keyLifetime reads the keyLifetime of an API or product and of its plans.
func (p *parser) keyLifetime(owner *node) (l config.KeyLifetime) {
	read := func(n *node) int64 {
		if n != nil {
			p.needsMethod(n, methodKey, "applies to API keys")
		}
		return n.numberOr(0) / second
	}
	l.Seconds = read(owner.get("keyLifetime"))
	for _, plan := range owner.get("plans").all() {
		if own := read(plan.get("keyLifetime")); own != 0 {
			if l.Plans == nil {
				l.Plans = map[string]int64{}
			}
			l.Plans[plan.key] = own
		}
	}
	for _, route := range owner.get("routes").all() {
		for _, plan := range route.get("plans").all() {
			if v := plan.get("keyLifetime"); v != nil {
				p.Fail(v.Value, "can't be set on a route, because a key works for the whole API; move it to the API's plans")
			}
		}
	}
	return l
}

// checkBearer rejects auth.apiKey.bearer if another method also reads the Authorization header.
func (p *parser) checkBearer(bearer *node) {
	switch d := &p.domain.Plugins; {
	case !bearer.isTrue():
	case d.HMAC != nil:
		p.Fail(bearer.Value, "can't be combined with hmac, which also reads the Authorization header; remove one of them")
	case d.JWT != nil && d.JWT.ReadsTokenFrom(config.InHeader, "Authorization"):
		p.Fail(bearer.Value, "can't be combined with jwt, which also reads the Authorization header; remove bearer, or set jwt.header or jwt.cookie")
	}
}
