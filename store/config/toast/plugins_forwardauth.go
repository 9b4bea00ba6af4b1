package toast

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

const maxPassHeaders = 32

func readForwardAuth(o *object) *config.ForwardAuth {
	o.p.needs = max(o.p.needs, 4) // members before do not know the plugin
	f := &config.ForwardAuth{}
	if o.has("isUse") {
		on := o.boolean("isUse", false, "true (the service is asked) or false (nobody is asked)")
		f.IsUse = &on
	}
	if o.has("url") || f.Asks() {
		f.URL = o.url("url", true)
	}
	f.PassHeaders = o.strings("passHeaders", false, `a list of header names, such as "X-Auth-Request-Email"`, passHeaderFault)
	if v, _ := o.take("passHeaders"); len(f.PassHeaders) > maxPassHeaders {
		o.p.fail(v, "has %d headers, at most %d are allowed", len(f.PassHeaders), maxPassHeaders)
	}
	if o.p.endpoint != "" { // else JWT may not have been read
		o.p.checkPassHeaders(o.in, f)
	}
	return f
}

// passHeaderFault says why a service cannot tell backends a header.
func passHeaderFault(name string) string {
	lower := strings.ToLower(name)
	if lower == "authorization" {
		return ""
	}
	return claimHeaderFault(lower)
}

// checkPassHeaders refuses headers that JWT writes as well.
func (p *parser) checkPassHeaders(plugin source.Value, f *config.ForwardAuth) {
	if f == nil {
		return
	}
	for _, name := range f.PassHeaders {
		if slices.Contains(p.claimHeaders, strings.ToLower(name)) {
			p.fail(source.Find([]source.Value{plugin}, []string{"passHeaders"})[0], "%s is a header in claimHeaders of %s: keep one of the two", source.Quote(name), config.PluginJWT)
		}
	}
}
