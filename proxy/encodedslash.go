package proxy

import (
	"unsafe"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/route/vhost"
)

// An API may allow %2F in its paths. Such a request is routed with %2F as part of a segment, but since a backend might
// decode it first, the decoded path must not lead anywhere else.

var (
	slashChangesAPI   = apierror.Malformed("the path would match another API or URL if its encoded slashes were decoded")
	slashChangesRoute = apierror.Malformed("the path would match another route if its encoded slashes were decoded")
)

// checkEncodedSlashes validates a head that failed with httpreq.ErrSlash. That error stands, whatever else is wrong with
// the request, unless its API allows encoded slashes.
func (e *exchange) checkEncodedSlashes() error {
	r := &e.Request
	err := r.CheckEncodedSlashes(&e.head, e.proxy.cfg.MaxHeaderFields)
	if err != nil {
		r.Salvage(&e.head)
	}

	if api := e.targetAPI(); api != nil && api.source.AllowEncodedSlashes {
		return err
	}
	if err == nil {
		r.Salvage(&e.head)
	}
	return httpreq.ErrSlash
}

// checkDecodedMount returns an error unless the decoded path belongs to the same URL of the same API.
func (t *table) checkDecodedMount(r *httpreq.Request, found vhost.Found[*liveAPI]) error {
	if !found.API.source.AllowEncodedSlashes { // there was a deploy since checkEncodedSlashes
		return httpreq.ErrSlash
	}
	other, ok, err := t.mounts.Find(r.Host, r.Unescaped, r.Unescaped)
	if !ok || err != nil || other.API != found.API || other.Route != found.Route {
		return slashChangesAPI
	}
	return nil
}

// decodesToEndpoint reports whether the decoded path leads to no endpoint other than i.
func (e *exchange) decodesToEndpoint(i int) bool {
	api := e.api
	method := e.Request.Method
	path := unsafe.String(unsafe.SliceData(e.Request.Unescaped), len(e.Request.Unescaped)) // see route
	other, ok := api.routes.Find(method, path)
	if !ok {
		other = i
	}

	harmless := other == i || (api.ids[other] == "/**" && api.source.Endpoints[i].ExtendsCatchAll)
	return harmless && !api.routes.Ambiguous(method, path, other)
}
