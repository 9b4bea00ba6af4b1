package bench

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/tollgate/tollgate/store/config/source"
)

// secret is the signing key for APIs that use HMAC or JWT, and issuer is the JWT issuer.
const (
	secret = "the secret key of the benchmark"
	issuer = "tollgate-bench"
	// clockSkew is the maximum age of a signature or token, in seconds.
	clockSkew = 300
	// singleUseSkew is how many seconds early or late a single-use signature may arrive. Used signatures are
	// remembered for the same period.
	singleUseSkew = 60
	// callerField is the header that identifies the caller.
	callerField = "X-Caller"
)

// mockBody is the MOCK plugin's response, which is as long as the backend's.
const mockBody = `{"id":42,"name":"an item that the gateway itself made up","tags":["mock"],"price":"9.90"}`

// object is a JSON object in a Swagger document.
type object map[string]any

// document returns the Swagger document for an API, given its name (key) and backend URL (origin). Revisions
// differ only in info.version.
func (s *Setup) document(key, origin string, revision int) ([]byte, error) {
	if s.Plan {
		return s.planDocument(key, origin)
	}
	if s.NativeLimit != "" {
		return fmt.Appendf(nil, `{"apis":{%q:{"backend":%q,"auth":"apiKey","respond":{"body":%q},"rateLimitHeaders":false,"errors":"toast",
			"limits":%s,"routes":{%q:{},"/**":{"serve":false}}}}}`, key, origin, mockBody, s.NativeLimit, pattern(0)), nil
	}

	paths := make(map[string]object, s.Endpoints)
	for e := range s.Endpoints {
		paths[pattern(e)] = object{strings.ToLower(s.method()): object{
			"responses":      object{"200": object{"description": "an item"}},
			source.Extension: object{"plugins": s.endpointPlugins()},
		}}
	}

	raw, err := json.Marshal(object{
		"swagger":        "2.0",
		"info":           object{"title": "Benchmark " + key, "version": fmt.Sprint(revision)},
		"basePath":       "/" + key,
		"schemes":        []string{"http"},
		"paths":          paths,
		source.Extension: object{"plugins": s.apiPlugins(origin)},
	})
	if err != nil {
		return nil, fmt.Errorf("the document of %s: %w", key, err)
	}
	return raw, nil
}

// pattern returns an endpoint's path pattern, and target returns a request URI that matches it.
func pattern(endpoint int) string { return fmt.Sprintf("/items%d/{id}", endpoint) }

func target(key string, endpoint int) string {
	return fmt.Sprintf("/%s/items%d/42?view=full", key, endpoint)
}

// method returns the HTTP method that requests use.
func (s *Setup) method() string {
	if s.Echo {
		return "POST"
	}
	return "GET"
}

func (s *Setup) apiPlugins(origin string) object {
	plugins := object{"HTTP_PROXY": object{"url": origin}}
	if beans := append(s.beans(OnAPI), s.beans(OnCaller)...); beans != nil {
		plugins["USAGE_QUOTA"] = object{"usageQuotaBeans": beans}
	}

	switch s.Auth {
	case HMAC:
		plugins["HMAC"] = object{"secretKey": secret, "clockSkew": clockSkew}
	case SingleUse:
		plugins["HMAC"] = object{"secretKey": secret, "clockSkew": singleUseSkew, "singleUse": true}
	case APIKey:
		plugins["API_KEY"] = object{}
	case JWT:
		plugins["JWT"] = object{"secretKey": secret, "clockSkew": clockSkew, "issuer": issuer}
	}

	if s.Pipeline {
		plugins["IPACL"] = object{
			"isPermit": true,
			"ipList":   []object{{"ip": "10.0.0.0/8"}, {"ip": "127.0.0.0/8"}, {"ip": "2001:db8::/32"}},
		}
		plugins["URI_REWRITE"] = object{"uriPattern": "/{kind}/{id}", "rewriteUri": "/v1/{kind}/{id}"}
	}
	return plugins
}

func (s *Setup) endpointPlugins() object {
	plugins := object{}
	if beans := s.beans(OnEndpoint); beans != nil {
		plugins["ENDPOINT_USAGE_QUOTA"] = object{"usageQuotaBeans": beans}
	}
	if s.Pipeline {
		plugins["HEADER"] = object{
			"requestHeaders":  object{"X-Gateway": "tollgate", "Cookie": "c=1"},
			"responseHeaders": object{"X-Gateway": "tollgate", "Cache-Control": "no-store"},
		}
	}
	if s.Units > 1 {
		plugins["USAGE_COST"] = object{"units": s.Units}
	}
	if s.Mock {
		plugins["MOCK"] = object{"statusCode": 200, "headers": object{"Content-Type": "application/json"}, "body": mockBody}
	}
	return plugins
}

// beans returns the usageQuotaBeans entries for the quotas with the given scope, or nil.
func (s *Setup) beans(on Scope) []object {
	var list []object
	for _, q := range s.Quotas {
		if q.On != on {
			continue
		}

		bean := object{"maxUsageQuota": q.Limit, "resetTimeSeconds": int64(q.Window / time.Second)}
		if on == OnCaller {
			bean["by"] = "header:" + callerField
			if s.Auth == APIKey {
				bean["by"] = "consumer"
			}
		}
		list = append(list, bean)
	}
	return list
}
