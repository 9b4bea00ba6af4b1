package admin

import (
	"maps"
	"net/http"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/memory"
	"github.com/tollgate/tollgate/store/catalog"
)

// route is one admin API endpoint.
type route struct {
	method, path string
	// role is the minimum role. The optional raise function returns the role that a particular query requires.
	// If the nodes field is true, callers with a node certificate are also admitted.
	role  Role
	raise func(query) Role
	nodes bool
	// scope declares how the route treats scoped tokens. Without it, the route rejects them.
	scope scoping
	// conditional enables If-Match and If-None-Match.
	conditional bool
	// creates enables only If-None-Match.
	creates bool
	params  params
	timeout time.Duration
	// queue, if set, limits how many requests run at once, because their memory grows with the stored data.
	queue *queue
	// help is a sentence for docs/reference/admin-api.md.
	help string
	// do handles the request and returns the response body.
	do func(*request) (any, error)
}

// request is an HTTP request with its parsed query and precondition.
type request struct {
	*http.Request
	query query
	cond  catalog.Precondition // only for routes that enable it
	w     http.ResponseWriter
	// deadline is when the route times out. It is also applied to reading the body, which a context cannot
	// interrupt.
	deadline time.Time
	memory   *memory.Reservation
	// commandBody is the JSON that the object method has read.
	commandBody []byte
	// unread is set if the handler has stopped before the end of the body.
	unread bool
	// turn, if set, is the queue in which the request occupies a slot.
	turn *queue
}

// routes returns the routing table. GET routes also serve HEAD, and a zero timeout means Config.Timeout.
func (s *server) routes() []route {
	put := params{
		"deploy":         boolean,
		"dryRun":         boolean,
		"name":           text,
		"scheme":         text,
		"endpointServer": repeatedText,
		"note":           text,
		"diff":           boolean,
		"publicUrl":      repeatedText,
	}
	save := params{"key": text, "replace": boolean}
	maps.Copy(save, put)
	show := params{"deployed": boolean, "secrets": boolean}

	return []route{
		{
			method: http.MethodGet,
			path:   api.ClusterPath,
			role:   RoleRead,
			params: params{"clocks": boolean},
			do:     s.getCluster,
			help:   "Lists the nodes with their roles, addresses and versions.",
		},
		{
			method: http.MethodGet,
			path:   api.SelfPath,
			role:   RoleRead,
			scope:  anyScope,
			nodes:  true,
			do:     s.getSelf,
			help:   "Describes the node that handles the request.",
		},
		{
			method: http.MethodGet,
			path:   api.WhoamiPath,
			role:   RoleMetrics,
			scope:  anyScope,
			do:     s.whoami,
			help:   "Returns the token's name, role and scope.",
		},
		{
			method:  http.MethodPost,
			path:    api.JoinPath,
			role:    RoleAdmin,
			nodes:   true,
			timeout: s.JoinTimeout,
			do:      s.join,
			help:    "Adds a node. A node started with `--join` sends this request itself.",
		},
		{
			method: http.MethodPost,
			path:   api.LeavePath,
			role:   RoleAdmin,
			do:     s.leave,
			help:   "Removes a node: `{\"id\": \"n3\"}`.",
		},
		{
			method: http.MethodPost,
			path:   api.TransferPath,
			role:   RoleAdmin,
			do:     s.transfer,
			help:   "Transfers leadership to `{\"id\": \"n2\"}`, or to any other voter with `{}`.",
		},
		{
			method: http.MethodGet,
			path:   api.OverviewPath,
			role:   RoleRead,
			scope:  byHandler,
			do:     s.getOverview,
			help:   "Summarizes the [health of every API](../operations/monitoring.md), with problems first.",
		},
		{
			method: http.MethodGet,
			path:   api.CertificatesPath,
			role:   RoleRead,
			scope:  byHandler,
			do:     s.getCertificates,
			help:   "Lists the certificates that the nodes serve, in order of expiry.",
		},
		{
			method: http.MethodGet,
			path:   api.RecentEventsPath,
			role:   RoleRead,
			scope:  byHandler,
			do:     s.recentEvents,
			help:   "Lists the last 1,000 [events](../operations/monitoring.md) since the node started.",
		},
		{
			method: http.MethodGet,
			path:   api.DomainsPath,
			role:   RoleRead,
			scope:  byHandler,
			params: params{"ratelimit": boolean},
			do:     s.listAPIs,
			help: "Lists all APIs or, with `ratelimit=true`, " +
				"the domains of the [rate limit service](../migration/envoy-ratelimit.md).",
		},
		{
			method: http.MethodGet,
			path:   api.ProductsPath,
			role:   RoleRead,
			scope:  byHandler,
			do:     s.listProducts,
			help: "Lists all [products](../guides/products.md) with their APIs. " +
				"To manage a product, use its name in the `/v1/apis` routes.",
		},
		{
			method:      http.MethodPost,
			path:        api.DomainsPath,
			role:        RoleRead,
			scope:       byHandler,
			raise:       importRole,
			conditional: true,
			params:      save,
			do:          s.postAPI,
			help: "Saves the request body as a draft, under the name from the document or from `key`. " +
				"The optional `Tollgate-Files` header records its source files.",
		},
		{
			method:  http.MethodPost,
			path:    api.ApplyPath,
			role:    RoleRead,
			scope:   byHandler,
			raise:   importRole,
			params:  params{"dryRun": boolean, "note": text},
			timeout: applyTimeout,
			do:      s.apply,
			help: "Deploys and deletes [several APIs and products in one change](#atomic-apply). " +
				"Deleting needs the `admin` role.",
		},
		{
			method: http.MethodGet,
			path:   api.DomainsPath + "/{key}",
			role:   RoleRead,
			scope:  byPath,
			raise:  exportRole,
			params: show,
			do:     s.getAPI,
			help:   "Returns an API's draft. Send `Accept: application/yaml` to get YAML.",
		},
		{
			method:      http.MethodPut,
			path:        api.DomainsPath + "/{key}",
			role:        RoleRead,
			scope:       byPath,
			raise:       importRole,
			conditional: true,
			params:      put,
			do:          s.putAPI,
			help:        "Saves the request body as this API's draft.",
		},
		{
			method:      http.MethodDelete,
			path:        api.DomainsPath + "/{key}",
			role:        RoleAdmin,
			scope:       byPath,
			conditional: true,
			params:      params{"confirm": text, "dryRun": boolean},
			do:          s.deleteAPI,
			help:        "Deletes an API along with its quotas and consumers.",
		},
		{
			method:      http.MethodPost,
			path:        api.DomainsPath + "/{key}/deploy",
			role:        RoleDeploy,
			scope:       byPath,
			conditional: true,
			do:          s.deployAPI,
			help:        "Deploys the draft, or rolls back to an earlier revision: `{\"revision\": 7}`.",
		},
		{
			method: http.MethodPost,
			path:   api.DomainsPath + "/{key}/clone",
			role:   RoleDeploy,
			scope:  byPath,
			do:     s.cloneAPI,
			help:   "Copies the draft to a new API: `{\"key\": \"copy\"}`.",
		},
		{
			method: http.MethodGet,
			path:   api.DomainsPath + "/{key}/quota",
			role:   RoleRead,
			scope:  byPath,
			params: params{"caller": text, "top": text, "nearest": boolean, "holders": boolean},
			do:     s.getQuota,
			help: "Returns the current usage of each limit, the individual limits as `overrides`, " +
				"and the refundable `losses`.",
		},
		{
			method: http.MethodPost,
			path:   api.DomainsPath + "/{key}/quota/reset",
			role:   RoleSupport,
			scope:  byPath,
			do:     s.resetQuota,
			help: "Ends a quota's current window: `{\"window\": 86400}`. " +
				"Add `endpoint`, `target`, `by`, `shadow`, `caller` and `windowId` as needed.",
		},
		{
			method: http.MethodPost,
			path:   api.DomainsPath + "/{key}/quota/adjust",
			role:   RoleSupport,
			scope:  byPath,
			do:     s.adjustQuota,
			help: "Raises or lowers the limit for the current window. " +
				"Takes the same fields as a reset, plus `\"add\": 1000`.",
		},
		{
			method: http.MethodPost,
			path:   api.DomainsPath + "/{key}/quota/refund",
			role:   RoleSupport,
			scope:  byPath,
			do:     s.refundLosses,
			help: "Refunds the units [lost with failed nodes](../operations/lost-units.md), once. " +
				"To include spending caps, send `{\"caps\": true}`.",
		},
		{
			method: http.MethodPost,
			path:   api.DomainsPath + "/{key}/quota/set",
			role:   RoleSupport,
			scope:  byPath,
			do:     s.setOverride,
			help: "Gives one caller an [individual limit](../guides/individual-limits.md): " +
				"`{\"by\": \"consumer\", \"caller\": \"acme\", \"window\": \"month\", \"max\": 5000}`. " +
				"Also accepts `unlimited`, `burst`, `endpoint`, `shadow` and `bucket`.",
		},
		{
			method: http.MethodPost,
			path:   api.DomainsPath + "/{key}/quota/unset",
			role:   RoleSupport,
			scope:  byPath,
			do:     s.unsetOverride,
			help: "Removes an individual limit: `{\"by\": \"consumer\", \"caller\": \"acme\"}`. " +
				"Add `window`, `endpoint`, `shadow` and `bucket` as needed.",
		},
		{
			method: http.MethodGet,
			path:   api.ConsumerSearchPath,
			role:   RoleRead,
			scope:  byHandler,
			params: params{"search": text, "limit": text},
			queue:  s.listings,
			do:     s.searchConsumers,
			help: "Searches the consumers of all APIs and products. " +
				"Returns the best 50 `consumers` unless you set a `limit`, each with its `domain`, " +
				"and the `total` number of matches.",
		},
		{
			method: http.MethodGet,
			path:   api.DomainsPath + "/{key}/consumers",
			role:   RoleRead,
			scope:  byPath,
			params: params{"after": text, "limit": text, "search": text, "plan": text, "label": text, "suspended": boolean},
			queue:  s.listings,
			do:     s.listConsumers,
			help:   "Lists the consumers of an API or product.",
		},
		{
			method: http.MethodPost,
			path:   api.DomainsPath + "/{key}/consumers",
			role:   RoleSupport,
			scope:  byPath,
			params: params{"dryRun": boolean},
			do:     s.importConsumers,
			help: "Creates or updates many consumers atomically: " +
				"`{\"consumers\": [{\"id\": \"kim\", \"plan\": \"pro\", \"sha256\": [\"…\"]}]}`. " +
				"Each can also have `name`, `labels`, `suspended` and `expires`. " +
				"A top-level `clearLabels` lists labels to remove from consumers that don't set them, " +
				"and `keepExpiries` applies `expires` only to new keys.",
		},
		{
			method: http.MethodGet,
			path:   api.DomainsPath + "/{key}/consumers/{id}",
			role:   RoleRead,
			scope:  byPath,
			do:     s.getConsumer,
			help: "Returns a consumer and its API keys, each with its prefix, `name`, `scopes`, " +
				"`budget` and `lastUsedAt`.",
		},
		{
			method: http.MethodGet,
			path:   api.DomainsPath + "/{key}/consumers/{id}/status",
			role:   RoleRead,
			scope:  byPath,
			do:     s.getConsumerStatus,
			help: "Says [whether a consumer can make a request](#consumer-status) right now, and if not, " +
				"why and until when.",
		},
		{
			method:  http.MethodPut,
			path:    api.DomainsPath + "/{key}/consumers/{id}",
			role:    RoleSupport,
			scope:   byPath,
			creates: true,
			do:      s.putConsumer,
			help: "Creates or updates a consumer: `{\"name\": \"Kim\", \"plan\": \"pro\"}`. " +
				"Also accepts `labels`, `claimValue` and `suspended`. Omitted fields keep their values. " +
				"With `If-None-Match: *`, it fails with HTTP 412 if the consumer exists.",
		},
		{
			method: http.MethodDelete,
			path:   api.DomainsPath + "/{key}/consumers/{id}",
			role:   RoleSupport,
			scope:  byPath,
			do:     s.deleteConsumer,
			help:   "Deletes a consumer along with its API keys.",
		},
		{
			method: http.MethodPost,
			path:   api.DomainsPath + "/{key}/consumers/{id}/keys",
			role:   RoleSupport,
			scope:  byPath,
			do:     s.postKey,
			help: "Creates an API key, which appears only in this response, as `key`. " +
				"To register an existing key, send `{\"sha256\": \"…\"}`, " +
				"and add its `prefix` if it was created in another region. `expires` takes `90d`, a date or a time. " +
				"A key can also have a `name`, a [`budget`](../guides/key-limits.md) and a list of `scopes`.",
		},
		{
			method: http.MethodPost,
			path:   api.DomainsPath + "/{key}/consumers/{id}/keys/rotate",
			role:   RoleSupport,
			scope:  byPath,
			do:     s.rotateKeys,
			help: "Creates an API key in the same way, and makes those without a budget or scopes expire: " +
				"`{\"overlap\": \"7d\"}`. With a prefix in `key`, it replaces only that key.",
		},
		{
			method: http.MethodPut,
			path:   api.DomainsPath + "/{key}/consumers/{id}/keys/{prefix}",
			role:   RoleSupport,
			scope:  byPath,
			do:     s.putKey,
			help: "Changes an API key: `{\"expires\": \"never\", \"budget\": 2000}`. Also accepts `name`. " +
				"Omitted fields keep their values.",
		},
		{
			method: http.MethodDelete,
			path:   api.DomainsPath + "/{key}/consumers/{id}/keys/{prefix}",
			role:   RoleSupport,
			scope:  byPath,
			do:     s.deleteKey,
			help:   "Deletes an API key.",
		},
		{
			method: http.MethodGet,
			path:   api.DomainsPath + "/{key}/consumers/{id}/balance",
			role:   RoleRead,
			scope:  byPath,
			params: params{"optional": boolean},
			do:     s.getBalance,
			help: "Returns a consumer's [prepaid](../guides/prepaid.md) `balance`, " +
				"which is `added` − `paid` − `reserved` − `lost`, along with `unpaid`, " +
				"`lostAllowance` and the `topUps`.",
		},
		{
			method: http.MethodPost,
			path:   api.DomainsPath + "/{key}/consumers/{id}/balance",
			role:   RoleSupport,
			scope:  byPath,
			params: params{"withoutTopUps": boolean},
			do:     s.topUp,
			help: "Tops up a balance: `{\"id\": \"invoice-1042\", \"amount\": 500000}`. " +
				"A known `id` adds nothing and returns `\"repeated\": true`, or HTTP 409 if the amount differs.",
		},
		{
			method: http.MethodPost,
			path:   api.DomainsPath + "/{key}/consumers/{id}/balance/refund",
			role:   RoleSupport,
			scope:  byPath,
			do:     s.refund,
			help:   "Refunds a consumer's [lost units](../guides/prepaid.md#refund-lost-units). Repeating it adds nothing.",
		},
		{
			method: http.MethodGet,
			path:   api.DomainsPath + "/{key}/balances",
			role:   RoleRead,
			scope:  byPath,
			params: params{"after": text, "limit": text, "lost": boolean},
			queue:  s.listings,
			do:     s.listBalances,
			help: "Lists the `balances` of a product's consumers, without their top-ups. " +
				"If the response has `next`, pass it as `after` to get the next page.",
		},
		{
			method: http.MethodPost,
			path:   api.DomainsPath + "/{key}/balances/refund",
			role:   RoleSupport,
			scope:  byPath,
			do:     s.refund,
			help: "Refunds the lost units of all consumers. " +
				"Returns the `refunds`, and lists any balance that could not take its refund under `failed`.",
		},
		{
			method: http.MethodPost,
			path:   api.DomainsPath + "/{key}/move",
			role:   RoleSupport,
			scope:  byPath,
			do:     s.moveConsumers,
			help:   "Moves an API's consumers and their keys to a product: `{\"to\": \"partners\"}`.",
		},
		{
			method: http.MethodGet,
			path:   api.DomainsPath + "/{key}/summary",
			role:   RoleRead,
			scope:  byPath,
			do:     s.getSummary,
			help: "Lists the live `backends` with their health, caps and requests since each node started, " +
				"and compares the `plans`.",
		},
		{
			method:  http.MethodGet,
			path:    api.DomainsPath + "/{key}/statement",
			role:    RoleRead,
			scope:   byPath,
			timeout: reportTimeout,
			do:      s.getStatement,
			params: params{
				"month": text, "window": text, "search": text, "sort": text,
				"offset": text, "limit": text, "csv": boolean, "reuse": boolean,
			},
			help: "Lists a month's usage by consumer, including the running windows, " +
				"with each one's current plan and balance. `search` matches IDs and names. " +
				"Further pages [reuse the first page's usage](#statements).",
		},
		{
			method: http.MethodGet,
			path:   api.DomainsPath + "/{key}/diff",
			role:   RoleRead,
			scope:  byPath,
			params: params{"from": text, "to": text},
			do:     s.diffAPI,
			help:   "Compares the draft with the live revision, or any two revisions.",
		},
		{
			method: http.MethodGet,
			path:   api.DomainsPath + "/{key}/revisions",
			role:   RoleRead,
			scope:  byPath,
			do:     s.listRevisions,
			help:   "Lists an API's saved revisions.",
		},
		{
			method: http.MethodGet,
			path:   api.DomainsPath + "/{key}/revisions/{n}",
			role:   RoleRead,
			scope:  byPath,
			raise:  exportRole,
			params: params{"secrets": boolean},
			do:     s.getRevision,
			help:   "Returns a revision's document.",
		},
		{
			method: http.MethodGet,
			path:   api.SecretsPath,
			role:   RoleRead,
			do:     s.listSecrets,
			help: "Lists the [secrets](../guides/secrets.md) with their change times and the APIs that use them, " +
				"but never their values.",
		},
		{
			method: http.MethodPut,
			path:   api.SecretsPath + "/{name}",
			role:   RoleAdmin,
			do:     s.putSecret,
			help: "Creates or replaces a secret: `{\"value\": \"…\", \"apis\": [\"chat*\"]}`. " +
				"Without `apis`, it keeps its restriction, which `[]` removes.",
		},
		{
			method: http.MethodDelete,
			path:   api.SecretsPath + "/{name}",
			role:   RoleAdmin,
			do:     s.deleteSecret,
			help:   "Deletes a secret that no live API or draft uses.",
		},
		{
			method:  http.MethodGet,
			path:    api.UsagePath,
			role:    RoleRead,
			scope:   byHandler,
			queue:   s.reports,
			timeout: reportTimeout,
			do:      s.getUsage,
			params: params{
				"domain": text, "month": text, "from": text, "to": text, "timeZone": text,
				"by": text, "caller": text, "window": text, "columns": text, "running": boolean,
			},
			help: "Reports the [usage](../guides/billing.md) of the API or product named by `domain`, " +
				"for a `month` or between `from` and `to`.",
		},
		{
			method: http.MethodGet,
			path:   api.DomainsPath + "/{key}/stats",
			role:   RoleRead,
			scope:  byPath,
			params: params{"from": text, "to": text, "step": text, "endpoint": text},
			queue:  s.listings,
			do:     s.getStats,
			help:   "Returns [request statistics](#statistics) across all nodes.",
		},
		{
			method: http.MethodGet,
			path:   api.DomainsPath + "/{key}/rejections",
			role:   RoleRead,
			scope:  byPath,
			params: params{"caller": text, "from": text, "to": text},
			queue:  s.listings,
			do:     s.getRejections,
			help: "Returns the [rejections](../operations/troubleshooting.md#why-was-a-customer-rejected) of the " +
				"consumer named by `caller` across all nodes, as `minutes` with a `time`, `api`, `code`, `reason`, " +
				"`limit` and `count`. `missing` lists the nodes that didn't respond.",
		},
		{
			method: http.MethodGet,
			path:   api.RegionsPath,
			role:   RoleRead,
			do:     s.getRegions,
			help: "Lists the [regions](../operations/regions.md) that share quotas with this one, " +
				"and each quota's units.",
		},
		{
			method: http.MethodDelete,
			path:   api.RegionsPath + "/{name}",
			role:   RoleAdmin,
			do:     s.removeRegion,
			help:   "Stops waiting for a [permanently lost region](../operations/regions.md).",
		},
		{
			method: http.MethodGet,
			path:   api.AuditPath,
			role:   RoleRead,
			scope:  byHandler,
			params: params{"limit": text, "consumer": text},
			queue:  s.listings,
			do:     s.getAudit,
			help: "Returns the audit log, latest change first. " +
				"An entry's `changes` have the `old` and `new` values of a consumer's plan, labels and suspension, " +
				"and a top-up has its `topUpId`.",
		},
		{
			method:  http.MethodPost,
			path:    api.RestorePath,
			role:    RoleAdmin,
			params:  params{"confirm": boolean, "withoutSecrets": boolean},
			timeout: restoreTimeout,
			do:      s.restore,
			help: "Replaces all APIs, quotas and consumers with the backup in the request body. " +
				"If another cluster key encrypted its secrets, send that key in the `Tollgate-Backup-Key` header.",
		},
		{
			method: http.MethodPost,
			path:   api.ExplainPath,
			role:   RoleRead,
			scope:  byHandler,
			do:     s.explain,
			help: "Explains how the node would handle a request: " +
				"`{\"method\": \"GET\", \"url\": \"/shop/items/7\"}`. Add `consumer` to assume its API key.",
		},
	}
}

// importRole returns the role that an import requires. A dry run only needs read access.
func importRole(q query) Role {
	if q.is("dryRun") {
		return RoleRead
	}
	return RoleDeploy
}

// exportRole returns the role that an export requires.
func exportRole(q query) Role {
	if q.is("secrets") {
		return RoleAdmin
	}
	return RoleRead
}
