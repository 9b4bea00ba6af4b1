package review

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/config/toast"
	"github.com/tollgate/tollgate/store/quota"
)

// Dialect words messages about a document in the terms and paths of the document's format. The zero value
// stands for a TOAST API.
type Dialect struct {
	native, product bool
	// root is the JSON path of a native document's only entry.
	root string
	// level is the feature level that the document needs.
	level store.FeatureLevel
	// live says which limits of the API or product named key are in dollars. Only liveDialect sets these two.
	live *currency.Index
	key  string
}

// liveDialect is like DialectOf, for messages that also describe the limits of the live revision.
func liveDialect(doc *reader.Document, live *currency.Index) Dialect {
	d := DialectOf(doc)
	d.live = live
	d.key = doc.API.Key
	return d
}

func (d Dialect) unitOf(l *quota.Limit) config.Unit { return d.live.OfLimit(d.key, l) }

// spell describes a limit of the live revision in the native format's terms.
func (d Dialect) spell(l *quota.Limit) string { return d.unitOf(l).SpellLimit(l, l.Max) }

// DialectOf returns the dialect of a document's format.
func DialectOf(doc *reader.Document) Dialect {
	d := Dialect{native: doc.Native, product: doc.API.Product != nil, root: "$.apis", level: store.FeatureLevel(doc.Needs)}
	if d.product {
		d.root = "$.products"
	}
	d.root += describe.PathSegment(doc.API.Key)
	return d
}

// Pick returns the wording for this dialect.
func (d Dialect) Pick(toast, native string) string {
	if d.native {
		return native
	}
	return toast
}

// RootPath returns the path for a problem with the API or product as a whole.
func (d Dialect) RootPath() string { return d.Pick("$", d.root) }

func (d Dialect) routesPath() string { return d.Pick("$.paths", d.root+".routes") }

// URLsPath returns the path of the API's public URLs.
func (d Dialect) URLsPath() string {
	return d.Pick("$"+describe.PathSegment(source.Extension)+".publicUrls", d.root+".urls")
}

func pluginPath(in, plugin string) string {
	return in + describe.PathSegment(source.Extension) + ".plugins." + plugin
}

// limitsPath returns the path of the setting that a limit belongs to.
func (d Dialect) limitsPath(limit *quota.Limit) string {
	if limit.IsCap() {
		return d.root + ".backend"
	}

	if d.native {
		parent := d.root
		if route, tool := config.SplitToolID(limit.Endpoint); tool != "" {
			parent += ".routes" + describe.PathSegment(route) + ".mcp.tools" + describe.PathSegment(tool)
		} else if limit.Endpoint != "" {
			parent += ".routes" + describe.PathSegment(limit.Endpoint)
		}
		if limit.InFlight {
			return parent + ".concurrency"
		}
		return parent + ".limits"
	}

	switch {
	case d.product && limit.InFlight:
		return "$.concurrency"
	case d.product:
		return "$.quotas"
	}

	parent := "$"
	plugin := config.PluginUsageQuota
	if method, pattern := config.SplitEndpointID(limit.Endpoint); pattern != "" {
		parent = "$.paths" + describe.PathSegment(pattern)
		plugin = config.PluginEndpointUsageQuota
		if method != config.AnyMethod {
			parent += describe.PathSegment(strings.ToLower(method))
		}
	}
	if limit.InFlight {
		plugin = config.PluginConcurrency
	}
	return pluginPath(parent, plugin)
}

// NoRoutes returns the problem with deploying an API that has no routes.
func (d Dialect) NoRoutes() config.Problem {
	if d.native {
		return describe.Problemf(d.root+".openapi",
			"has no operations, so every request would fail with HTTP 404 (error 40401); "+
				"to close the API, set maintenance: true or delete it")
	}
	return describe.Problemf("$.paths",
		"has no routes, so it was not deployed: every request would fail with HTTP 404 (error 40401); "+
			"to close an API, deploy it with the %s plugin, or delete it",
		config.PluginMaintenance)
}

// Notes returns remarks about an imported API that don't indicate a problem. Some only apply if the API is new.
func (d Dialect) Notes(api *config.API, isNew bool) (notes []config.Problem) {
	if !d.native {
		notes = toast.PublicNotes(api)
		if isNew {
			notes = append(notes, toast.Notes(api)...)
		}
		return notes
	}

	for _, u := range api.PublicURLs {
		if u.Host != "" && u.Path == "" {
			notes = append(notes, describe.Problemf(d.URLsPath(),
				"%s has no path, so other APIs can only be reached on that host through URLs that name it",
				u))
		}
	}

	takesPreflights := func(e config.Endpoint) bool {
		return !e.Closed && (e.Method == "OPTIONS" || e.Method == config.AnyMethod)
	}
	if isNew && !d.product && api.Plugins.CORS == nil && !slices.ContainsFunc(api.Endpoints, takesPreflights) {
		notes = append(notes, describe.Problemf(d.root+".cors",
			"is not set, so web pages on other sites cannot call this API; other clients can"))
	}
	return notes
}

// oldUpgrading is store.ErrUpgrading as a 1.0 leader words it.
const oldUpgrading = "a member runs an older release that does not know this yet, or does not answer: " +
	"upgrade all nodes first"

// nativeNeeds explains store.ErrUpgrading for a native document that uses no later setting.
const nativeNeeds = "the native format needs feature level 7"

// nativeRejections rewords the cluster's rejections, which don't know about formats. All but the first entry
// translate the wording of a leader that still runs 1.0.
var nativeRejections = strings.NewReplacer(
	store.ErrUpgrading.Error(), nativeNeeds+" on every node, but "+store.ErrUpgrading.Error(),
	oldUpgrading, nativeNeeds+" on every node, but "+store.ErrUpgrading.Error(),
	"the public URL of the domain", "a URL of the API",
	"deploy that domain without it, or delete the domain,", "deploy that API without it, or delete that API,",
	"there is a domain of that key already", catalog.ErrExists.Error(),
	"quota conditions", "limits",
)

// Reword returns a message from the cluster in this dialect's terms.
func (d Dialect) Reword(message string) string {
	message = d.Pick(message, nativeRejections.Replace(message))
	if d.level > store.Level7 {
		needs := fmt.Sprintf("this document uses a setting that needs feature level %d", d.level)
		return strings.Replace(message, nativeNeeds, needs, 1)
	}
	return message
}

// RewordError applies Reword to a rejection from the cluster, and returns any other error unchanged.
func (d Dialect) RewordError(err error) error {
	var rejected *cluster.Rejection
	if !d.native || !errors.As(err, &rejected) {
		return err
	}

	reworded := *rejected
	reworded.Message = d.Reword(rejected.Message)
	return &reworded
}
