package proxy

import (
	"bytes"
	"net/url"
	"sync/atomic"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/route"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/store/catalog"
)

// domain is a deployment in the form that serves.
type domain struct {
	proxy  *Proxy
	key    string
	serial uint64
	// products are those that include the domain.
	products []plugin.Product
	// sold counts the calls of their consumers, by the same.
	sold    []salesSeries
	routes  *route.Table
	plugins *plugin.Domain
	chains  []*plugin.Chain     // by route.Route.Index
	ids     []string            // of the endpoints, by the same
	series  []*telemetry.Series // by the same
	maxBody []int64             // of requests, in bytes, by the same
	bases   [][]byte            // those of baseOf, by the same; nil without public URLs
	// unrouted counts the calls that no endpoint matches.
	unrouted *telemetry.Series
	backends *backends
	metrics  *domainMetrics
	// secure is true where a call must have come by https.
	secure bool
	// errors is how clients get the errors of the gateway.
	errors *apierror.Form
	// from is what Explain reads; no request does.
	from *catalog.Domain

	// inFlight counts the requests that hold the domain; retired is set when no
	// new ones will.
	inFlight atomic.Int64
	retired  atomic.Bool
	// tunnels counts the connections that hold the domain and are no requests any more.
	tunnels atomic.Int64
}

// hold keeps the domain's connections open until release.
func (d *domain) hold() { d.inFlight.Add(1) }

// requests counts those in flight.
func (d *domain) requests() int64 { return d.inFlight.Load() - d.tunnels.Load() }

func (d *domain) release() {
	if d.inFlight.Add(-1) == 0 && d.retired.Load() {
		d.backends.closeIdle()
	}
}

// retire ends the checks of the targets, and lets the connections go when the last request
// is done. A request that looked the domain up just before may still hold it afterwards:
// whoever brings the count to zero closes, however often that happens.
func (d *domain) retire() {
	d.retired.Store(true)
	d.backends.stop()
	d.retireSold()
	if d.inFlight.Load() == 0 {
		d.backends.closeIdle()
	}
}

// serves is plugin.Env.Serves. An OPTIONS endpoint is there for browsers that ask
// before they call, often for every path.
func (d *domain) serves(target []byte) bool {
	if end := bytes.IndexAny(target, "?#"); end >= 0 {
		target = target[:end]
	}
	path, err := url.PathUnescape(string(target))
	if err != nil {
		return false
	}
	if path == "" {
		path = "/"
	}
	for _, method := range [...]string{"GET", "POST", "PUT", "DELETE", "HEAD", "PATCH"} {
		if _, ok := d.routes.Find(method, path); ok {
			return true
		}
	}
	return false
}

// A call that goes on with another protocol belongs to its domain (exchange.Owner).

// Name implements exchange.Owner.
func (d *domain) Name() string { return d.key }

// Hold implements exchange.Owner.
func (d *domain) Hold() { d.hold() }

// Release implements exchange.Owner.
func (d *domain) Release() { d.release() }

// Opened implements exchange.Owner.
func (d *domain) Opened(change float64) {
	d.metrics.tunnels.Add(change)
	d.tunnels.Add(int64(change))
}

// Deployed implements exchange.Owner.
func (d *domain) Deployed() bool { return d.proxy.table.Load().domains[d.key] != nil }
