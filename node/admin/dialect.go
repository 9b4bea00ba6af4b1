package admin

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/config/toast"
	"github.com/tollgate/tollgate/store/quota"
)

// dialect words messages about a document in the terms and paths of the document's format. The zero value
// stands for a TOAST API.
type dialect struct {
	native, product bool
	// root is the JSON path of a native document's only entry.
	root string
	// level is the feature level that the document needs.
	level store.FeatureLevel
	// live says which limits of the API or product named key are in dollars. Only liveDialect sets these two.
	live *currency.Index
	key  string
}

// liveDialect is like dialectOf, for messages that also describe the limits of the live revision.
func (s *server) liveDialect(r *request, doc *reader.Document) dialect {
	d := dialectOf(doc)
	d.live, d.key = s.Control.Units(r.Context()), doc.API.Key
	return d
}

func (d dialect) unitOf(l *quota.Limit) config.Unit { return d.live.OfLimit(d.key, l) }

// spell describes a limit of the live revision in the native format's terms.
func (d dialect) spell(l *quota.Limit) string { return d.unitOf(l).SpellLimit(l, l.Max) }

func dialectOf(doc *reader.Document) dialect {
	d := dialect{native: doc.Native, product: doc.API.Product != nil, root: "$.apis", level: store.FeatureLevel(doc.Needs)}
	if d.product {
		d.root = "$.products"
	}
	d.root += step(doc.API.Key)
	return d
}

// pick returns the wording for this dialect.
func (d dialect) pick(toast, native string) string {
	if d.native {
		return native
	}
	return toast
}

// whole returns the path for a problem with the API or product as a whole.
func (d dialect) whole() string { return d.pick("$", d.root) }

func (d dialect) urlsPath() string {
	return d.pick("$"+step(source.Extension)+".publicUrls", d.root+".urls")
}

func pluginPath(in, plugin string) string { return in + step(source.Extension) + ".plugins." + plugin }

// limitsPath returns the path of the setting that a limit belongs to.
func (d dialect) limitsPath(c *quota.Limit) string {
	if c.IsCap() {
		return d.root + ".backend"
	}
	if d.native {
		in := d.root
		if route, tool := config.SplitToolID(c.Endpoint); tool != "" {
			in += ".routes" + step(route) + ".mcp.tools" + step(tool)
		} else if c.Endpoint != "" {
			in += ".routes" + step(c.Endpoint)
		}
		if c.InFlight {
			return in + ".concurrency"
		}
		return in + ".limits"
	}
	switch {
	case d.product && c.InFlight:
		return "$.concurrency"
	case d.product:
		return "$.quotas"
	}
	in, plugin := "$", config.PluginUsageQuota
	if method, pattern := config.SplitEndpointID(c.Endpoint); pattern != "" {
		in, plugin = "$.paths"+step(pattern), config.PluginEndpointUsageQuota
		if method != config.AnyMethod {
			in += step(strings.ToLower(method))
		}
	}
	if c.InFlight {
		plugin = config.PluginConcurrency
	}
	return pluginPath(in, plugin)
}

// notes returns remarks about an imported API that don't indicate a problem. Some only apply if the API is new.
func (d dialect) notes(api *config.API, isNew bool) (notes []config.Problem) {
	if !d.native {
		notes = toast.PublicNotes(api)
		if isNew {
			notes = append(notes, toast.Notes(api)...)
		}
		return notes
	}
	for _, u := range api.PublicURLs {
		if u.Host != "" && u.Path == "" {
			notes = append(notes, config.Problem{Path: d.urlsPath(),
				Message: fmt.Sprintf("%s has no path, so other APIs can only be reached on that host through URLs that name it", u)})
		}
	}
	takesPreflights := func(e config.Endpoint) bool {
		return !e.Closed && (e.Method == "OPTIONS" || e.Method == config.AnyMethod)
	}
	if isNew && !d.product && api.Plugins.CORS == nil && !slices.ContainsFunc(api.Endpoints, takesPreflights) {
		notes = append(notes, config.Problem{Path: d.root + ".cors", Message: "is not set, so web pages on other sites cannot call this API; other clients can"})
	}
	return notes
}

// oldUpgrading is store.ErrUpgrading as a 1.0 leader words it.
const oldUpgrading = "a member runs an older release that does not know this yet, or does not answer: upgrade all nodes first"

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

// reword returns a message from the cluster in this dialect's terms.
func (d dialect) reword(message string) string {
	message = d.pick(message, nativeRejections.Replace(message))
	if d.level > store.Level7 {
		return strings.Replace(message, nativeNeeds, fmt.Sprintf("this document uses a setting that needs feature level %d", d.level), 1)
	}
	return message
}

// rejection applies reword to an error from Control.
func (d dialect) rejection(err error) error {
	var rejected *Rejection
	if !d.native || !errors.As(err, &rejected) {
		return err
	}
	reworded := *rejected
	reworded.Message = d.reword(rejected.Message)
	return &reworded
}
