package convert

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/quota"
)

// report collects what users must know about a conversion.
type report struct {
	apis int
	// todo lists what must be done before the file is applied, and differences what changes for single APIs.
	todo, differences []string
}

func (r *report) add(w *writer) {
	api := w.model
	if api.Product == nil {
		r.apis++
	}

	for _, name := range slices.Sorted(maps.Keys(w.variables)) {
		r.todo = append(r.todo, fmt.Sprintf("Set %s to the %s of %s, which was masked in the document.",
			name, w.variables[name], api.Key))
	}
	if isHTTPSOnly(api) && !w.requireHTTPS {
		r.todo = append(r.todo, api.Key+" lists only the https scheme, which nodes enforce only with "+
			"--require-https. If yours do, add httpsOnly: true, or convert with --require-https.")
	}
	if slices.ContainsFunc(api.AllLimits(), func(l quota.Limit) bool { return l.By != quota.ByAll && !l.InFlight }) {
		r.differences = append(r.differences, api.Key+": a limit with by no longer counts any request that another limit rejects.")
	}
}

// routingDifferences applies to every API.
var routingDifferences = []string{
	"A GET operation also serves HEAD, unless its path has a HEAD operation.",
	"/login and /login/ are the same operation, unless the document has both.",
	"A path is rejected with HTTP 400 (error 40000) if it would reach another operation or API when letter case, ; " +
		"parameters and repeated slashes are ignored.",
	"A request for the API's URL itself reaches the backend's URL without a slash added.",
	"A method other than GET, POST, PUT, DELETE, HEAD, PATCH, OPTIONS, " +
		"CONNECT and TRACE fails with HTTP 404 (error 40401) instead of HTTP 501 (error 50100).",
	"The backend receives the consumer's plan in X-Consumer-Plan, and never a client's header of that name.",
}

// newDefaults lists the lines that preserve the old behavior.
var newDefaults = []string{
	"errors: toast, or the status of 20004, to reject with HTTP 429 and an RFC 9457 body instead of HTTP 403.",
	"rateLimitHeaders: false, to send the RateLimit headers.",
	"beforeAuth: true, so that requests with wrong credentials don't use up a limit.",
	"countRejected: true, so that a request that one limit rejects consumes nothing from the others.",
	"methods, headers and exposeHeaders under cors, to allow all methods and headers and expose the RateLimit headers.",
	"The last entry of urls, to stop serving an API at /NAME.",
}

func (r *report) String() string {
	var b strings.Builder
	section := func(title string, lines []string) {
		if len(lines) > 0 {
			fmt.Fprintf(&b, "%s\n  - %s\n\n", title, strings.Join(lines, "\n  - "))
		}
	}

	section("Before you apply the file:", r.todo)
	differences := r.differences
	if r.apis > 0 {
		differences = slices.Concat(routingDifferences, differences)
	}
	section("What behaves differently:", differences)
	section("The file keeps the old defaults. To get the new ones, delete these lines where they appear:", newDefaults)
	b.WriteString("Running counters continue when you apply the file, because routes keep their IDs and limits keep their windows.\n")
	return b.String()
}
