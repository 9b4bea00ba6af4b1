package admin

import (
	"maps"
	"net/http"
	"slices"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/console"
)

// Call describes an admin API endpoint for docs/reference/admin-api.md.
type Call struct {
	Method, Path string
	// Role is the required role, or empty if no token is needed.
	Role Role
	// With maps a boolean parameter to the role that is required when the parameter is true. It only lists
	// roles that differ from Role.
	With map[string]Role
	// Params lists the query parameter names.
	Params []string
	// Help is a Markdown sentence, with links relative to docs/reference.
	Help string
}

// Calls lists every endpoint: the routing table, followed by streams, probes and the console.
func Calls() []Call {
	var all []Call
	for _, rt := range (&server{}).routes() {
		c := Call{
			Method: rt.method,
			Path:   rt.path,
			Role:   rt.role,
			With:   map[string]Role{},
			Params: slices.Sorted(maps.Keys(rt.params)),
			Help:   rt.help,
		}
		if rt.raise != nil {
			c.Role = rt.raise(query{})
			for _, name := range c.Params {
				if role := rt.raise(query{name: "true"}); role != c.Role {
					c.With[name] = role
				}
			}
		}
		all = append(all, c)
	}

	return append(all,
		Call{
			Method: http.MethodGet,
			Path:   api.EventsPath,
			Role:   RoleRead,
			Help:   "Streams [events](../operations/monitoring.md) as server-sent events.",
		},
		Call{Method: http.MethodGet, Path: api.BackupPath, Role: RoleAdmin, Help: "Returns a backup of the cluster."},
		Call{
			Method: http.MethodGet,
			Path:   api.MetricsPath,
			Role:   RoleMetrics,
			Help:   "Returns the node's [Prometheus metrics](metrics.md).",
		},
		Call{
			Method: http.MethodGet,
			Path:   api.ReadyPath,
			Help:   "Returns HTTP 200 if the node is ready to serve requests and HTTP 503 if not, with one line per check.",
		},
		Call{Method: http.MethodGet, Path: api.HealthPath, Help: "Returns HTTP 200 as long as the process is running."},
		Call{Method: http.MethodGet, Path: console.Path, Help: "Serves the [web console](../operations/console.md)."},
	)
}

// ParamHelp documents each query parameter.
var ParamHelp = map[string]string{
	"after":   "the last consumer ID on the previous page",
	"by":      "groups usage by `consumer`, `key`, `endpoint`, `plan`, `day`, `month` or `label:NAME`",
	"caller":  "returns only this caller's counters, usage or rejections",
	"clocks":  "`true` adds `clockAheadSeconds` to each node",
	"columns": "adds `plan`, `labels` or `label:NAME`, separated by commas, to usage by consumer or key",
	"confirm": "for a delete, the API's name; for a restore, `true` allows existing APIs to be replaced",
	"consumer": "returns only the audit log entries about this consumer: " +
		"`ID`, or `NAME/ID` for the consumer of one API or product",
	"csv":            "`true` returns all matching rows as a CSV file",
	"deploy":         "`true` also deploys the draft",
	"deployed":       "`true` returns the live revision instead of the draft",
	"diff":           "`true` includes the changes in a dry run's response",
	"domain":         "the name of the API or product",
	"dryRun":         "`true` validates the request without saving anything",
	"endpoint":       "returns statistics for one route, such as `GET /items/{id}`",
	"endpointServer": "the backend URL, or `GET /x=URL` for a single route's backend. Can be repeated",
	"from": "for a diff, the first revision; for statistics, the start in Unix seconds (default: " +
		"an hour before `to`); for usage and rejections, a date such as `2026-12-24` or a timestamp",
	"holders":   "`true` adds the units that each node holds",
	"key":       "the API's name",
	"label":     "filters consumers by label: `NAME` or `NAME=VALUE`",
	"limit":     "the maximum number of entries, up to 10,000 (default for consumers: 1,000)",
	"lost":      "`true` lists only balances with lost units, so a page can be empty without being the last",
	"month":     "the month to report, such as `2026-12`",
	"name":      "the API's title",
	"offset":    "the number of rows to skip",
	"optional":  "`true` returns an empty balance instead of HTTP 404 if the product has no balances",
	"nearest":   "`true` makes `top` list the callers that are closest to their limit",
	"note":      "a note to show in the revision history",
	"plan":      "filters consumers by plan",
	"ratelimit": "`true` lists the rate limit service's domains instead of APIs",
	"publicUrl": "a public URL for the API, or `document` to use the URLs in the OpenAPI document. Can be repeated",
	"replace":   "`true` replaces an existing draft even if its title differs",
	"reuse":     "`true` lets a statement's first page [reuse recent usage](#statements) too.",
	"running": "`true` includes the windows that are not recorded yet, " +
		"and marks the groups that they affect as provisional",
	"scheme": "`http`, `https` or `http,https`",
	"search": "filters consumers by a substring of their ID, name, labels, or keys' prefixes and names",
	"secrets": "`true` returns the keys that are written in the document instead of `********`, " +
		"but never the value of a `${secret:NAME}`",
	"sort": "`consumer`, `name`, `plan`, `units`, `lost`, `prepaid` or `balance`, " +
		"with a leading `-` for descending order (default: `-units`)",
	"step": "the resolution of statistics in seconds: 60, 600 or 86400 (default: " +
		"the finest that is still stored for `from`)",
	"suspended": "`true` lists only suspended consumers",
	"to": "for a diff, the second revision; for statistics, the end in Unix seconds (default: now); " +
		"for usage and rejections, a date or timestamp",
	"timeZone": "the time zone for day and month boundaries, such as `Asia/Seoul` (default: " +
		"the quotas' time zone, or `UTC` if they differ)",
	"top":            "how many of the busiest callers to list, up to 1,000",
	"withoutSecrets": "`true` restores a backup without its secrets",
	"withoutTopUps":  "`true` omits the consumer's `topUps` from the response",
	"window":         "reports only limits with this window, given as a calendar unit, a duration such as 24h, or in seconds",
}
