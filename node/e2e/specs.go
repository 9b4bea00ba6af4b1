package e2e

import "fmt"

// NativeAPI returns a native file with one API that responds with its name. more holds further keys.
func NativeAPI(name, more string) string {
	return `{"apis":{"` + name + `":{"backend":"http://127.0.0.1:9","respond":{"body":"` + name + `"}` + more + `}}}`
}

// Swagger returns a spec with one mock endpoint that responds with body, plus the given API-level plugins.
func Swagger(key, title, body, plugins string) string {
	if plugins != "" {
		plugins = "," + plugins
	}
	return fmt.Sprintf(`{"swagger":"2.0","info":{"title":%q,"version":"1"},"basePath":"/%s","schemes":["http"],
		"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"headers":{},"body":%q}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"}%s}}}`, title, key, body, plugins)
}

// QuotaPlugin returns a quota for the plugins argument of Swagger.
func QuotaPlugin(limit, seconds string) string {
	return fmt.Sprintf(`"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":%s,"resetTimeSeconds":%s}]}`, limit, seconds)
}

// KeyedSpec returns a spec that requires API keys and has a mock endpoint.
func KeyedSpec(key string) string {
	return fmt.Sprintf(`{"swagger":"2.0","info":{"title":%[1]q,"version":"1"},"basePath":"/%[1]s",
		"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"ok"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},"API_KEY":{}}}}`, key)
}

// CallersSpec returns a spec with a forwarded and a mocked route, and with the given API-level plugins.
func CallersSpec(plugins string) string {
	return `{"swagger":"2.0","info":{"title":"Callers","version":"1"},"basePath":"/c","schemes":["http"],
		"paths":{"/x":{"get":{}},"/mock":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"ok"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},` + plugins + `}}}`
}
