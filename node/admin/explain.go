package admin

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/store/config"
)

// maxExplainBytes caps an explain request's body. It exceeds the gateway's default header limit, with room for
// JSON overhead.
const maxExplainBytes = 128 << 10

// explain describes how this node would handle a hypothetical request. If the gateway would reject that
// request, explain still succeeds and describes the rejection.
func (s *server) explain(r *request) (any, error) {
	var method, target, clientIP, consumer *string
	var fields json.RawMessage
	problems, err := r.object(maxExplainBytes,
		field{"method", &method},
		field{"url", &target},
		field{"headers", &fields},
		field{"clientIp", &clientIP},
		field{"consumer", &consumer},
	)
	if err != nil {
		return nil, err
	}

	asked := proxy.ExplainRequest{Consumer: valueOf(consumer)}
	bad := func(path, message string) {
		problems = mergeProblems(problems, []config.Problem{{Path: path, Message: message}})
	}

	asked.Method = valueOf(method)
	if asked.Method == "" {
		bad("$.method", "is missing: must be the request method, such as GET")
	}
	asked.URL = valueOf(target)
	if asked.URL == "" {
		bad("$.url", "is missing: must be a URL of the API, or its path and query, such as /shop/items?page=2")
	}
	if text := valueOf(clientIP); clientIP != nil {
		if asked.ClientIP, err = netip.ParseAddr(text); err != nil {
			bad("$.clientIp", fmt.Sprintf("must be an IP address, such as 203.0.113.7, got %q", printable(text)))
		}
	}

	var more []config.Problem
	asked.Headers, more = parseHeaders(fields)
	problems = mergeProblems(problems, more)
	if problems != nil {
		return nil, invalidInput("the explain request", problems)
	}

	explanation, err := s.Control.Explain(r.Context(), asked)
	if r.scope().Limited() && (err == nil || explanation.API != nil) {
		if err := permitExplanation(r, &explanation); err != nil {
			return nil, err
		}
	}
	return explanation, err
}

func valueOf(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// parseHeaders parses the headers in an explain request. The raw JSON may be an object, null or empty.
func parseHeaders(raw json.RawMessage) (map[string]string, []config.Problem) {
	fields := map[string]string{}
	if len(raw) == 0 || kindOf(raw) != "an object" {
		return fields, nil
	}

	var problems []config.Problem
	seen := map[string]string{} // lowercase name to first spelling
	dec := json.NewDecoder(bytes.NewReader(raw))
	_, _ = dec.Token() // the {
	for dec.More() && len(problems) < maxListed {
		token, _ := dec.Token()
		name, _ := token.(string)
		var value json.RawMessage
		_ = dec.Decode(&value)

		bad := func(message string) {
			problems = append(problems, config.Problem{Path: "$.headers" + pathOf(name)[len("$"):], Message: message})
		}
		if first, twice := seen[strings.ToLower(name)]; twice {
			bad("was already given as " + printable(first) + "; give all its values in one list")
			continue
		}
		seen[strings.ToLower(name)] = name

		values, ok := parseStrings(value)
		if !ok {
			bad("must be a string or a non-empty list of strings")
			continue
		}
		addField(fields, name, values)
	}
	return fields, problems
}

// parseStrings parses a string or a non-empty list of strings.
func parseStrings(raw json.RawMessage) (list []string, ok bool) {
	switch kindOf(raw) {
	case "a string":
		var text string
		_ = json.Unmarshal(raw, &text) // cannot fail: the type was checked
		return []string{text}, true
	case "an array":
		var items []*string // pointers distinguish null from ""
		if json.Unmarshal(raw, &items) != nil || len(items) == 0 {
			return nil, false
		}
		for _, item := range items {
			if item == nil {
				return nil, false
			}
			list = append(list, *item)
		}
		return list, true
	}
	return nil, false
}

// addField adds a header, joining multiple values with commas (RFC 9110 5.3), or with semicolons for Cookie
// (RFC 9113 8.2.3). If the header must not be repeated, it is instead stored twice, in lowercase and uppercase.
// That makes the gateway reject the request, just as it would reject a real one.
func addField(fields map[string]string, name string, values []string) {
	switch lower, upper := strings.ToLower(name), strings.ToUpper(name); {
	case len(values) == 1:
		fields[name] = values[0]
	case header.Lookup([]byte(name))&header.Single != 0:
		fields[lower], fields[upper] = values[0], values[1]
	case lower == "cookie":
		fields[name] = strings.Join(values, "; ")
	default:
		fields[name] = strings.Join(values, ", ")
	}
}

// isReadOnly reports whether a request is read-only, whatever its method.
func isReadOnly(r *http.Request) bool { return isSafeMethod(r.Method) || r.URL.Path == api.ExplainPath }
