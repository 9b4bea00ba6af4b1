package kong

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// consumer is a Kong consumer.
type consumer struct {
	*object
	username, customID string
	// id is the consumer's ID in Tollgate.
	id string
	// keys lists the SHA-256 digests of the API keys. The keyed field is true if the consumer has any key, even
	// one that is not in the file.
	keys    []string
	keyed   bool
	acls    []string
	groups  []string
	tokens  []*object // jwt_secrets
	plugins []*plugin
}

// is reports whether reference names this consumer.
func (c *consumer) is(reference string) bool {
	return reference != "" && (reference == c.username || reference == c.customID || reference == textOf(c.members["id"]))
}

// group is a Kong consumer group.
type group struct {
	*object
	name    string
	plugins []*plugin
}

// is reports whether reference names this group.
func (g *group) is(reference string) bool {
	return reference != "" && (reference == g.name || reference == textOf(g.members["id"]))
}

// plainID converts a name to the characters allowed in a consumer ID.
func plainID(name string) string {
	return strings.Trim(notInID.ReplaceAllString(withoutAccents(name), "-"), "-")
}

// withoutAccents strips diacritics, turning é into e.
func withoutAccents(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.Is(unicode.Mn, r) {
			return -1
		}
		return r
	}, norm.NFD.String(name))
}

var notInID = regexp.MustCompile(`[^A-Za-z0-9._~@+!$&'*=-]+`)

// readConsumers reads consumers, their credentials and their groups.
func (f *file) readConsumers() {
	ids := map[string]bool{}
	for i, o := range f.root.objects("consumers", "consumer", nil) {
		c := &consumer{object: o, username: o.text("username"), customID: o.text("custom_id"), plugins: f.pluginsOf(o)}
		f.consumers = append(f.consumers, c)
		name := c.username
		if name == "" {
			name = c.customID
		}
		if c.id = plainID(name); catalog.ConsumerFault(c.id) != "" || ids[c.id] {
			c.id = fmt.Sprintf("%.200s-%d", or(strings.Trim(c.id, "."), "customer"), i+1)
		}
		if ids[c.id] = true; c.id != name {
			f.report.add(differs, o.subject, "the ID here is %s", c.id)
		}
		for _, k := range o.objects("keyauth_credentials", "key", nil) {
			f.key(c, k)
		}
		for _, a := range o.objects("acls", "acl", nil) {
			c.acls = append(c.acls, a.text("group"))
		}
		for _, g := range o.list("groups") {
			c.groups = append(c.groups, referenceOf(g))
		}
		c.tokens = o.objects("jwt_secrets", "jwt secret", nil)
	}
	credential := func(field string, add func(*consumer, *object)) {
		for _, o := range f.root.objects(field, field, nil) {
			if i := slices.IndexFunc(f.consumers, func(c *consumer) bool { return c.is(o.reference("consumer")) }); i >= 0 {
				add(f.consumers[i], o)
			} else {
				f.report.add(missing, "", "%s of a consumer that the file does not have", field)
			}
		}
	}
	credential("keyauth_credentials", f.key)
	credential("acls", func(c *consumer, o *object) { c.acls = append(c.acls, o.text("group")) })
	credential("jwt_secrets", func(c *consumer, o *object) { c.tokens = append(c.tokens, o) })
	for _, o := range f.root.objects("consumer_groups", "consumer group", nil) {
		g := &group{o, o.text("name"), f.pluginsOf(o)}
		f.groups = append(f.groups, g)
		for _, m := range o.list("consumers") {
			for _, c := range f.consumers {
				if c.is(referenceOf(m)) {
					c.groups = append(c.groups, g.name)
				}
			}
		}
	}
	for _, o := range f.root.objects("consumer_group_consumers", "member", nil) {
		for _, c := range f.consumers {
			for _, g := range f.groups {
				if c.is(o.reference("consumer")) && g.is(o.reference("consumer_group")) {
					c.groups = append(c.groups, g.name)
				}
			}
		}
	}
	for _, c := range f.consumers {
		slices.Sort(c.groups)
		c.groups = slices.Compact(c.groups)
	}
}

// key reads an API key and keeps only its SHA-256 digest.
func (f *file) key(c *consumer, o *object) {
	key := o.text("key")
	c.keyed = true
	switch {
	case key == "":
		f.report.add(missing, c.subject, "a key that is not in the file: Kong creates it. Add it with `tollgate keys add … --key-file`")
	case isReference(key):
		f.report.add(missing, c.subject, "a key that is a reference to a value elsewhere: add it with `tollgate keys add … --key-file`")
	case consumercsv.KeyFault(key, true) != "":
		f.report.add(missing, c.subject, "a key that %s", consumercsv.KeyFault(key, true))
	default:
		if consumercsv.KeyFault(key, false) != "" {
			f.report.add(differs, c.subject, "a key has less than %d characters, and others can guess it: replace it soon", consumercsv.MinKeyChars)
		}
		if sum := consumercsv.SHA256(key); !slices.Contains(c.keys, sum) {
			c.keys = append(c.keys, sum)
		}
	}
	if o.has("ttl") {
		f.report.add(differs, c.subject, "a key ends after %s seconds in Kong, and does not end here", o.text("ttl"))
	}
}

// limit is a maximum number of requests per window.
type limit struct {
	// plugin names the Kong plugin. A more specific plugin with the same name replaces the limit.
	plugin string
	// unit is the calendar period. If it is empty, the seconds field gives the window's length.
	unit    string
	seconds int64
	by      string
	max     int64
}

func (l *limit) sameWindow(o limit) bool {
	return l.unit == o.unit && l.seconds == o.seconds && l.by == o.by
}

// toQuota returns the limit in Tollgate's quota format.
func (l *limit) toQuota() map[string]any {
	c := map[string]any{"maxUsageQuota": l.max}
	if l.unit != "" {
		c["period"] = map[string]any{"unit": l.unit, "timeZone": "UTC"}
	} else {
		c["resetTimeSeconds"] = l.seconds
	}
	if l.by != "" {
		c["by"] = l.by
	}
	return c
}

// tighten merges limits into a list, keeping the smaller one for each window.
func tighten(list []limit, more []limit) []limit {
	for _, l := range more {
		if i := slices.IndexFunc(list, l.sameWindow); i < 0 {
			list = append(list, l)
		} else if l.max < list[i].max {
			list[i] = l
		}
	}
	return list
}

// limitsOf reads the limits from a rate-limiting or rate-limiting-advanced plugin. The keyed argument is true
// if requests identify their consumer.
func (f *file) limitsOf(p *plugin, keyed bool) (list []limit) {
	c := p.config
	by := "ip"
	switch how := or(or(c.text("limit_by"), c.text("identifier")), "consumer"); how {
	case "consumer", "credential":
		if keyed {
			by = "consumer"
		}
		if keyed && how == "credential" {
			f.report.add(differs, p.subject, "the keys of a consumer count together")
		}
	case "service":
		by = ""
	case "header":
		by = "header:" + strings.ToLower(c.text("header_name"))
		f.report.add(differs, p.subject, "requests without the header count together, not by address")
	case "ip":
	default:
		f.report.add(differs, p.subject, "Kong counts by %s, here by address", how)
	}
	c.known("policy", "header_name", "path", "fault_tolerant", "hide_client_headers", "redis", "sync_rate", "strategy", "namespace", "dictionary_name",
		"window_type", "lock_dictionary_name", "retry_after_jitter_max", "disable_penalty", "error_message", "enforce_consumer_groups", "consumer_groups", "error_code",
		"redis_host", "redis_port", "redis_password", "redis_username", "redis_ssl", "redis_ssl_verify", "redis_server_name", "redis_timeout", "redis_database")
	for _, unit := range []string{"second", "minute", "hour", "day", "month", "year"} {
		most := c.number(unit, 0)
		switch {
		case most <= 0:
		case unit == "second":
			list = append(list, limit{plugin: p.name, seconds: 1, by: by, max: most})
		case unit == "year":
			f.report.add(missing, p.subject, "the limit of %d a year: there is no calendar year. A quota with resetTimeSeconds: 31536000 is close", most)
		default:
			list = append(list, limit{plugin: p.name, unit: unit, by: by, max: most})
		}
	}
	most, windows := c.list("limit"), c.list("window_size")
	for i := range min(len(most), len(windows)) {
		n, ok := numberOf(most[i])
		seconds, ok2 := numberOf(windows[i])
		if !ok || !ok2 {
			c.validationError("limit", fmt.Sprintf("%v in %v s", most[i], windows[i]), "a number in a number of seconds")
		} else if n > 0 && seconds > 0 {
			list = append(list, limit{plugin: p.name, seconds: seconds, by: by, max: n})
		}
	}
	if len(list) > 0 {
		f.report.add(differs, p.subject, "all nodes count together, exactly. Clients get the limits in RateLimit headers only if the quota has \"headers\": true")
	}
	return list
}

// rateLimiting converts a route's limits. Global limits become product quotas if every route requires a key.
func (f *file) rateLimiting(p *plugin, t *traits, global bool) {
	list := f.limitsOf(p, t.keyed)
	if len(list) == 0 {
		return
	}
	t.domain[config.PluginErrors] = map[string]any{"statuses": map[string]any{"20004": clampStatus(p.config.number("error_code", 429))}}
	if global && f.allKeyed && !slices.ContainsFunc(list, func(l limit) bool { return l.by != "consumer" }) {
		f.shared = tighten(f.shared, list)
		return
	}
	if global {
		f.report.add(differs, p.subject, "Kong counts over all services, here each document counts alone: the file has routes without key-auth, or another limit than by consumer")
	}
	t.limits = tighten(t.limits, list)
	limits := []any{}
	for _, l := range t.limits {
		if i := slices.IndexFunc(f.plans, func(own plan) bool { return own.replaces(l) }); i >= 0 {
			f.report.add(differs, p.subject, "the limit also holds for consumers with another one, as in the plan %s. Kong uses theirs in its place", f.plans[i].name)
		}
		limits = append(limits, l.toQuota())
	}
	t.domain[config.PluginUsageQuota] = map[string]any{"usageQuotaBeans": limits, "onUnavailable": "admit"}
}

func clampStatus(status int64) int64 {
	if status < 400 || status > 599 {
		return 429
	}
	return status
}

// open lists the plugins that never deny a consumer access.
var open = []string{"cors", "correlation-id", "request-transformer", "response-transformer", "request-transformer-advanced", "response-transformer-advanced",
	"request-size-limiting", "proxy-cache", "proxy-cache-advanced"}

// plan contains the limits for a group or a single consumer.
type plan struct {
	name   string
	limits []limit
}

// replaces reports whether the plan's limits override l. In Kong, a consumer's plugin overrides a route,
// service or global plugin with the same name.
func (p *plan) replaces(l limit) bool {
	return slices.ContainsFunc(p.limits, func(own limit) bool { return own.plugin == l.plugin })
}

// readPlans converts consumer and group limits to plans.
func (f *file) readPlans() {
	f.planOf = map[*consumer]string{}
	for _, g := range f.groups {
		members := slices.DeleteFunc(slices.Clone(f.consumers), func(c *consumer) bool { return !slices.Contains(c.groups, g.name) })
		limits := f.limitsFor(g.plugins, members...)
		if fault := catalog.PlanFault(g.name); fault != "" {
			f.report.add(missing, g.subject, "the plan, because its name %s", fault)
			continue
		}
		f.plans = append(f.plans, plan{g.name, limits})
		for _, c := range members {
			if f.planOf[c] != "" {
				f.report.add(differs, c.subject, "it is in several groups: its plan is %s", f.planOf[c])
			} else {
				f.planOf[c] = g.name
			}
		}
	}
	for _, c := range f.consumers {
		own := plan{fmt.Sprintf("%.60s", "own-"+c.id), f.limitsFor(c.plugins, c)}
		if len(own.limits) == 0 {
			continue
		}
		if i := slices.IndexFunc(f.plans, func(p plan) bool { return p.name == f.planOf[c] }); i >= 0 {
			own.limits = tighten(own.limits, slices.DeleteFunc(slices.Clone(f.plans[i].limits), own.replaces))
		}
		f.plans, f.planOf[c] = append(f.plans, own), own.name
	}
}

// limitsFor reads the limits from the plugins of the given consumers. If the list includes some other plugin
// that could reject their requests, limitsFor fails closed by dropping the consumers' keys.
func (f *file) limitsFor(list []*plugin, of ...*consumer) (limits []limit) {
	for _, p := range list {
		switch {
		case p.name == "rate-limiting" || p.name == "rate-limiting-advanced":
			limits = tighten(limits, f.limitsOf(p, true))
			f.unreadConfig(p)
		case harmless[p.name] != "":
			f.report.add(settings, p.subject, "%s", harmless[p.name])
		case slices.Contains(open, p.name):
			f.report.add(missing, p.subject, "only limits can be for single consumers")
		default:
			f.report.add(rejected, p.subject, "the keys of these consumers are left out, because the plugin may refuse their requests")
			for _, c := range of {
				c.keys = nil
			}
		}
	}
	for i := range limits {
		limits[i].by = "consumer"
	}
	return limits
}

// quotas returns the product's quotas, combining the global limits and the plans.
func (f *file) quotas() (quotas []any) {
	windows := slices.Clone(f.shared)
	for _, p := range f.plans {
		for _, l := range p.limits {
			if !slices.ContainsFunc(windows, l.sameWindow) {
				windows = append(windows, limit{"", l.unit, l.seconds, l.by, config.MaxQuota})
			}
		}
	}
	for _, w := range windows {
		quota, byPlan := w.toQuota(), map[string]any{}
		for _, p := range f.plans {
			most := w.max
			if p.replaces(w) {
				most = config.MaxQuota
			}
			if i := slices.IndexFunc(p.limits, w.sameWindow); i >= 0 {
				most = min(most, p.limits[i].max)
			}
			if most != w.max {
				byPlan[p.name] = most
			}
		}
		if len(byPlan) > 0 {
			quota["plans"] = byPlan
		}
		quotas = append(quotas, quota)
	}
	return quotas
}
