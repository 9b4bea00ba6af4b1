package reference

import (
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/toast"
)

// productFile takes the place of a plugin's name for the fields of a TOAST product file.
const productFile = "product"

// equivalents maps a TOAST field to its key in tollgate.yaml, relative to an API or a product. A field that isn't
// listed has the same name as in TOAST, below its parent's equivalent. Text after ": " is a value for the key.
var equivalents = map[string]string{
	"HTTP_PROXY":                             "backend",
	"HTTP_PROXY.healthCheck.intervalSeconds": "backend.healthCheck.interval",
	"HTTP_PROXY.healthCheck.timeoutMillis":   "backend.healthCheck.timeout",
	"HTTP_PROXY.timeoutMillis":               "backend.timeout",
	"HTTP_PROXY.hostHeader":                  "backend.preserveHost",

	"IPACL.isPermit":  "allowIps or denyIps",
	"IPACL.ipList":    "allowIps or denyIps",
	"IPACL.ipList.ip": "allowIps or denyIps",

	"MAINTENANCE":            "maintenance",
	"MAINTENANCE.isUse":      "maintenance.enabled",
	"MAINTENANCE.statusCode": "maintenance.status",

	"API_KEY":  "auth.apiKey",
	"HMAC":     "auth.hmac",
	"JWT":      "auth.jwt",
	"JWT.from": "auth.jwt.header or auth.jwt.cookie",

	"USAGE_QUOTA.usageQuotaBeans":                  "limits",
	"USAGE_QUOTA.usageQuotaBeans.maxUsageQuota":    "limits.max",
	"USAGE_QUOTA.usageQuotaBeans.resetTimeSeconds": "limits.per",
	"USAGE_QUOTA.usageQuotaBeans.period":           "limits.per",
	"USAGE_QUOTA.usageQuotaBeans.period.unit":      "limits.per",
	"USAGE_QUOTA.usageQuotaBeans.period.timeZone":  "limits.timeZone",
	"USAGE_QUOTA.usageQuotaBeans.plans":            "plans.limits",
	"USAGE_QUOTA.usageQuotaBeans.meter":            "limits.max: unlimited",
	"USAGE_QUOTA.usageQuotaBeans.alertPercent":     "limits.alertAt",
	"USAGE_QUOTA.onUnavailable":                    "failOpen: limits",
	"USAGE_QUOTA.order":                            "limits.beforeAuth: false",
	"USAGE_QUOTA.headers":                          "rateLimitHeaders",

	"CONCURRENCY.limits":            "concurrency",
	"CONCURRENCY.limits.waitMillis": "concurrency.wait",
	"CONCURRENCY.limits.plans":      "plans.concurrency",
	"CONCURRENCY.onUnavailable":     "failOpen: concurrency",

	"USAGE_COST":               "cost",
	"USAGE_COST.units":         "cost.reserve.default",
	"USAGE_COST.settleHeader":  "cost.charge: header:NAME",
	"USAGE_COST.settleFrom":    "cost.charge",
	"USAGE_COST.settleFrom.at": "cost.charge.from",
	"USAGE_COST.unitsFrom":     "cost.reserve.from",
	"USAGE_COST.unitsWeight":   "cost.reserve.weight",
	"USAGE_COST.unitsPerByte":  "cost.reserve.perByte",
	"USAGE_COST.maxUnits":      "cost.reserve.max",
	"USAGE_COST.modelFrom":     "cost.models.from",
	"USAGE_COST.modelWeights":  "cost.models.weights",

	"CORS.allowedOrigins":    "cors.origins",
	"CORS.allowedMethods":    "cors.methods",
	"CORS.allowedHeaders":    "cors.headers",
	"CORS.exposedHeaders":    "cors.exposeHeaders",
	"CORS.maxCredentialsAge": "cors.maxAge",
	"CORS.allowCredentials":  "cors.credentials",

	"FORWARD_AUTH":           "forwardAuth",
	"FORWARD_AUTH.isUse":     "forwardAuth: none",
	"PRE_API":                "preCheck",
	"PRE_API.timeoutMillis":  "preCheck.timeout",
	"VALIDATE":               "validate",
	"URI_REWRITE.uriPattern": "rewrite.from",
	"URI_REWRITE.rewriteUri": "rewrite.to",
	"HEADER.requestHeaders":  "requestHeaders",
	"HEADER.responseHeaders": "responseHeaders",
	"MOCK":                   "respond",
	"MOCK.statusCode":        "respond.status",
	"ERRORS":                 "errors",

	productFile:              "products.NAME",
	productFile + ".product": "products.NAME",
	productFile + ".quotas":  "products.NAME.limits",
}

// equivalent returns the native keys for a TOAST field, which is given as a dotted path, or nil if there are none.
func equivalent(field string) []string {
	for parent := field; ; {
		if keys, ok := equivalents[parent]; ok {
			return strings.Split(keys+field[len(parent):], " or ")
		}
		dot := strings.LastIndex(parent, ".")
		if dot < 0 {
			return nil
		}
		parent = parent[:dot]
	}
}

// equivalentCell formats a field's native keys for a table.
func equivalentCell(t *testing.T, owner, path string) string {
	keys := equivalent(owner + "." + strings.ReplaceAll(path, "[]", ""))
	if keys == nil {
		t.Errorf("%s.%s has no native equivalent", owner, path)
	}
	return "`" + strings.Join(keys, "` or `") + "`"
}

// isNativeKey reports whether the native format has the key at a dotted path.
func isNativeKey(path string) bool {
	if !strings.HasPrefix(path, "products.") {
		path = "apis." + path
	}
	in := native.File
	for name := range strings.SplitSeq(strings.Replace(path, ".NAME", "", 1), ".") {
		for in.Elem != nil {
			in = in.Elem
		}
		i := slices.IndexFunc(in.Fields, func(f native.Field) bool { return f.Name == name })
		if i < 0 {
			return false
		}
		in = in.Fields[i].Type
	}
	return true
}

// TestEquivalents checks that every TOAST field maps to a key of the native format, and that equivalents lists
// only fields that exist.
func TestEquivalents(t *testing.T) {
	seen := map[string]bool{}
	var check func(owner string, fields []toast.Field)
	check = func(owner string, fields []toast.Field) {
		seen[owner] = true
		for _, f := range fields {
			field := owner + "." + f.Name
			keys := equivalent(field)
			if keys == nil {
				t.Errorf("%s has no native equivalent", field)
			}
			for _, key := range keys {
				if path, _, _ := strings.Cut(key, ": "); !isNativeKey(path) {
					t.Errorf("%s maps to %s, which is not a key of tollgate.yaml", field, path)
				}
			}
			check(field, f.Fields)
		}
	}
	for _, d := range toast.Descriptions() {
		if d.As == "" {
			check(d.Name, d.Fields)
		}
	}
	check(productFile, toast.ProductFields)
	for field := range equivalents {
		if !seen[field] {
			t.Errorf("%s is not a TOAST field", field)
		}
	}
}
