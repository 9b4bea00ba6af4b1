package toast

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

const (
	minErrorStatus, maxErrorStatus = 400, 599
	maxErrorBody                   = 16 << 10 // bytes
)

func readErrors(o *object) *config.Errors {
	o.p.needs = max(o.p.needs, 4) // members before do not know the plugin
	return &config.Errors{
		Statuses: o.errorStatuses("statuses"),
		Format:   o.oneOf("format", config.ErrorsToast, config.ErrorsProblem),
		Body:     o.errorBody("body"),
	}
}

// errorStatuses reads an object of statuses by error code.
func (o *object) errorStatuses(name string) map[int]int {
	v, ok := o.take(name)
	if !ok {
		return nil
	}
	list, ok := o.p.object(v, `an object of HTTP statuses by error code, such as {"20004":429}`)
	if !ok {
		return nil
	}
	statuses := map[int]int{}
	for _, m := range list.list {
		code, err := strconv.Atoi(m.Key)
		if err != nil || len(m.Key) != len("20004") || code < 10_000 {
			o.p.fail(m.Value, "belongs to %s, which is no error code: codes have five digits, such as 20004", source.Shorten(source.Quote(m.Key), source.MaxShown))
			continue
		}
		if check := o.p.opts.ErrorCode; check != nil {
			if err := check(code); err != nil {
				o.p.fail(m.Value, "%s", err)
			}
		}
		status, ok := wholeNumber(m.Value, minErrorStatus, maxErrorStatus)
		if !ok {
			o.p.wrong(m.Value, fmt.Sprintf("a whole number from %d to %d", minErrorStatus, maxErrorStatus))
		}
		statuses[code] = int(status)
	}
	return statuses
}

// errorBody reads a JSON value of the author's own.
func (o *object) errorBody(name string) json.RawMessage {
	v, ok := o.take(name)
	if !ok {
		return nil
	}
	if _, both := o.take("format"); both {
		o.p.fail(v, "stands beside format, which it replaces: keep one of the two")
	}
	if v.Kind() == source.KindNull {
		o.p.wrong(v, `a JSON value, such as {"error":"{message}"}`)
	}
	if len(v.Raw) > maxErrorBody {
		o.p.fail(v, "has %d bytes, at most %d are allowed", len(v.Raw), maxErrorBody)
		return nil
	}
	o.p.warnOfErrorValues(v)
	return json.RawMessage(v.Raw)
}

// inBraces is what looks like the name of a value.
var inBraces = regexp.MustCompile(`\{([A-Za-z_]+)\}`)

// warnOfErrorValues warns of names in braces that stand for nothing.
func (p *parser) warnOfErrorValues(v source.Value) {
	switch v.Kind() {
	case source.KindObject:
		for _, m := range v.Fields() {
			p.warnOfErrorValues(m.Value)
		}
	case source.KindArray:
		for _, item := range v.Items() {
			p.warnOfErrorValues(item)
		}
	case source.KindString:
		for _, m := range inBraces.FindAllStringSubmatch(v.Text(), -1) {
			if !slices.Contains(config.ErrorValues, m[1]) {
				p.warn(v, "%s stays as it is: only {%s} are replaced", m[0], strings.Join(config.ErrorValues, "}, {"))
			}
		}
	}
}

// checkErrors refuses a 401 that could not say how to authenticate (RFC 9110, 15.5.2).
func (p *parser) checkErrors(errors source.Value, d *config.DomainPlugins) {
	if d.Errors == nil || d.APIKey != nil || d.HMAC != nil || d.JWT != nil {
		return
	}
	for _, v := range source.Find([]source.Value{errors}, []string{"statuses"}, nil) {
		if v.Raw == "401" {
			p.fail(v, "401 asks the client for credentials, but the domain has none of %s, %s and %s: use another status", config.PluginAPIKey, config.PluginHMAC, config.PluginJWT)
		}
	}
}
