package catalog

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Errors says how clients get the errors that the gateway makes for a domain (plugin
// ERRORS). Ours.
type Errors struct {
	// Statuses are HTTP statuses by error code, 400 to 599. A code without one has its
	// usual status.
	Statuses map[int]int `json:"statuses,omitempty"`
	// Format is ErrorsToast or ErrorsProblem; empty means the first.
	Format string `json:"format,omitempty"`
	// Body is a JSON value in place of the body of Format; nil: there is none. In its
	// texts, the names of ErrorValues in braces stand for values of the error.
	Body json.RawMessage `json:"body,omitempty"`
}

// Values of Errors.Format.
const (
	ErrorsToast   = "toast"
	ErrorsProblem = "problem" // RFC 9457
)

// ErrorValues are the names that Errors.Body can have in braces.
var ErrorValues = []string{"code", "status", "message", "requestId", "retryAfter"}

const (
	minErrorStatus, maxErrorStatus = 400, 599
	maxErrorBody                   = 16 << 10 // bytes
)

func readErrors(o *object) *Errors {
	o.p.needs = max(o.p.needs, 4) // members before do not know the plugin
	return &Errors{
		Statuses: o.errorStatuses("statuses"),
		Format:   o.oneOf("format", ErrorsToast, ErrorsProblem),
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
		code, err := strconv.Atoi(m.key)
		if err != nil || len(m.key) != len("20004") || code < 10_000 {
			o.p.fail(m.value, "belongs to %s, which is no error code: codes have five digits, such as 20004", shorten(quote(m.key), maxShown))
			continue
		}
		if check := o.p.opts.ErrorCode; check != nil {
			if err := check(code); err != nil {
				o.p.fail(m.value, "%s", err)
			}
		}
		status, ok := wholeNumber(m.value, minErrorStatus, maxErrorStatus)
		if !ok {
			o.p.wrong(m.value, fmt.Sprintf("a whole number from %d to %d", minErrorStatus, maxErrorStatus))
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
	if v.kind() == kindNull {
		o.p.wrong(v, `a JSON value, such as {"error":"{message}"}`)
	}
	if len(v.raw) > maxErrorBody {
		o.p.fail(v, "has %d bytes, at most %d are allowed", len(v.raw), maxErrorBody)
		return nil
	}
	o.p.warnOfErrorValues(v)
	return json.RawMessage(v.raw)
}

// inBraces is what looks like the name of a value.
var inBraces = regexp.MustCompile(`\{([A-Za-z_]+)\}`)

// warnOfErrorValues warns of names in braces that stand for nothing.
func (p *parser) warnOfErrorValues(v value) {
	switch v.kind() {
	case kindObject:
		for _, m := range v.fields() {
			p.warnOfErrorValues(m.value)
		}
	case kindArray:
		for _, item := range v.items() {
			p.warnOfErrorValues(item)
		}
	case kindString:
		for _, m := range inBraces.FindAllStringSubmatch(v.text(), -1) {
			if !slices.Contains(ErrorValues, m[1]) {
				p.warn(v, "%s stays as it is: only {%s} are replaced", m[0], strings.Join(ErrorValues, "}, {"))
			}
		}
	}
}

// checkErrors refuses a 401 that could not say how to authenticate (RFC 9110, 15.5.2).
func (p *parser) checkErrors(errors value, d *DomainPlugins) {
	if d.Errors == nil || d.APIKey != nil || d.HMAC != nil || d.JWT != nil {
		return
	}
	for _, v := range find([]value{errors}, []string{"statuses"}, nil) {
		if v.raw == "401" {
			p.fail(v, "401 asks the client for credentials, but the domain has none of %s, %s and %s: use another status", PluginAPIKey, PluginHMAC, PluginJWT)
		}
	}
}
