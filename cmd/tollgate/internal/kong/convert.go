// Package kong converts Kong's declarative configuration to the native format, and fails closed: a URL that
// Tollgate can't serve as Kong does responds with HTTP 503.
//
// A conversion has four steps:
//
//  1. Every field is checked against an allow-list (fields_kong.go), and each route gets a policy or is closed
//     (plugins.go).
//  2. The routes are assigned to API URLs (layout.go), and their paths are translated to patterns (pattern.go).
//  3. Probes cover every combination of Kong paths and native patterns that a request can match (probe.go). A
//     pattern gets the behavior that the model of Kong's router (router.go) gives to all its probes, and is
//     closed if they disagree (cell.go).
//  4. The generated files (document.go) are loaded into a real proxy, which must handle every probe as the model
//     does (check.go). Whatever fails is closed, and the conversion is repeated from step 2.
package kong

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/store/config"
)

// Options supplies the information that a Kong file lacks.
type Options struct {
	// Hosts lists the hosts for routes that have none. If it is empty, those routes are served on every host.
	Hosts []string
	// Origins replaces * and regular expressions among the origins of cors plugins.
	Origins []string
	// Product names the product that receives the consumers.
	Product string
	// Without lists plugins to skip.
	Without []string
}

// File is an output file.
type File struct {
	Name string
	Text []byte
}

// CustomersFile is the name of the consumer CSV file.
const CustomersFile = "customers.csv"

// Result is the output of a conversion.
type Result struct {
	// Files contains one native file per API, and the product and CustomersFile if there are consumers.
	Files []File
	// Routes counts Kong's HTTP routes, and Served those that work for at least some requests.
	Routes, Served int
	// APIs counts the APIs that serve a route, and Consumers the rows of CustomersFile.
	APIs, Consumers int
	// Closed is true if a route is closed or a consumer loses access.
	Closed bool
	Report string
}

// maxAttempts limits how often a conversion is repeated after closing something.
const maxAttempts = 8

// Convert converts a Kong file. It performs no I/O. Its errors are worded to follow the file's name.
func Convert(text []byte, opts Options) (*Result, error) {
	opts.Origins = mapped(opts.Origins, func(named string) string {
		if origin, ok := plainOrigin(named); ok {
			return origin
		}
		return named
	})

	f, err := read(string(text), &opts)
	if err != nil {
		return nil, withOddSpace(err, text)
	}

	f.readPlans()
	router := f.newRouter()
	for _, r := range f.routes {
		f.decide(r)
	}
	f.grantScopes()
	if len(f.errors) > 0 {
		return nil, withOddSpace(fmt.Errorf("has invalid values:\n  %s", strings.Join(mapped(f.errors, printable), "\n  ")), text)
	}

	return f.generate(router)
}

// generate performs steps 2 to 4, and repeats them until the files pass the check.
func (f *file) generate(router *router) (*Result, error) {
	hosts := f.hosts(router)
	failed := map[location]*closure{}
	for range maxAttempts {
		l, err := newLayout(router, hosts, failed)
		if err != nil {
			return nil, err
		}

		rep := newReport()
		result := &Result{Routes: len(f.routes)}
		documents := l.documents(f.opts.Product, rep)
		var apis []*config.API
		for _, d := range documents {
			text := nativeFile{APIs: map[string]*nativeAPI{d.name: d.api}}.text()
			if api, err := parse(text); err != nil {
				d.blame(err, failed)
			} else {
				apis = append(apis, api)
				result.Files = append(result.Files, File{d.name + ".yaml", text})
			}
		}
		if len(apis) < len(documents) {
			continue
		}

		more, err := l.check(apis)
		if err != nil {
			return nil, err
		}
		maps.Copy(failed, more)
		if len(more) == 0 {
			return result, f.finish(result, documents, rep)
		}
	}

	for at, c := range failed {
		return nil, fmt.Errorf("can't be converted safely, because %s can't be closed: %s",
			printable(at.String()), printable(c.reason))
	}
	return nil, errors.New("can't be converted safely")
}

func mapped[T, U any](list []T, f func(T) U) (result []U) {
	for _, item := range list {
		result = append(result, f(item))
	}
	return result
}

// problemPath matches the part of a validation error that only makes sense in the generated file.
var problemPath = regexp.MustCompile(`^\$\.(apis|products)(\.[\w-]+|\['[^']*'\])\.?`)

func firstProblem(err error) string {
	line, _, _ := strings.Cut(err.Error(), "\n")
	return problemPath.ReplaceAllString(line, "")
}

// blame closes the routes that make a document invalid or, if each is valid alone, its sites.
func (d *document) blame(err error, failed map[location]*closure) {
	found := false
	for _, r := range d.routes {
		if r.closed != nil { // by another document
			found = true
			continue
		}

		alone := &site{methods: []string{otherMethod}, cells: []*cell{{text: "/**", actions: []action{{route: r}}}}}
		api := alone.document(newReport()).api
		api.URLs = []string{"/"}
		if _, err := parse(nativeFile{APIs: map[string]*nativeAPI{"api": api}}.text()); err != nil {
			r.close("Tollgate rejects its settings (%s). Change them in the Kong file", firstProblem(err))
			found = true
		}
	}
	if found {
		return
	}

	for _, s := range d.sites {
		failed[s.location] = &closure{
			subject: d.subject,
			reason:  fmt.Sprintf("Tollgate rejects the converted API (%s). Write it by hand", firstProblem(err)),
		}
	}
}

// finish adds the product and its consumers, and completes the report.
func (f *file) finish(result *Result, documents []*document, rep *report) error {
	served := map[*route]bool{}
	var keyed []*document
	var written set
	for _, d := range documents {
		for _, r := range d.routes {
			served[r] = true
		}
		if d.api.Auth != nil && d.api.Auth.APIKey != nil {
			keyed = append(keyed, d)
		}
		if d.subject != "" {
			result.APIs++
			written.add(d.name + ".yaml")
		}
	}

	if err := f.addProduct(result, keyed, rep); err != nil {
		return err
	}
	f.reportUnserved(served, rep)

	rep.add(different, "", "paths are forwarded without being normalized, "+
		"so one with .. or //, or a route's path in another letter case, may get HTTP 400 or 404")
	if result.APIs > 0 {
		rep.add(different, "", "Tollgate's own errors are RFC 9457 problem documents rather than {\"message\": …}, "+
			"and TRACE and CONNECT are not supported")
		rep.add(notes, "", "%d of %s converted, in %s", len(served), cli.Plural(len(f.routes), "route"), written.String())
	}

	f.report.merge(rep)
	result.Served = len(served)
	result.Report = f.report.String()
	result.Closed = len(f.report.entries[closedURLs])+len(f.report.entries[lockedOut]) > 0
	return nil
}

// addProduct adds the files for the product and its consumers, given the APIs that take an API key.
func (f *file) addProduct(result *Result, keyed []*document, rep *report) error {
	converted := f.product(keyed, rep)
	needed := keyed != nil && (f.consumers != nil || converted.Limits != nil)
	if !needed {
		if f.consumers != nil {
			rep.add(notes, "", "the consumers are left out, because no converted route takes an API key")
		}
		return nil
	}

	text := nativeFile{Products: map[string]*product{f.opts.Product: converted}}.text()
	if _, err := parse(text); err != nil {
		return fmt.Errorf("yields a product that Tollgate rejects: %s", printable(firstProblem(err)))
	}
	result.Files = append(result.Files, File{f.opts.Product + ".yaml", text})

	if f.consumers != nil {
		result.Files = append(result.Files, File{CustomersFile, f.customers()})
		result.Consumers = len(f.consumers)
	}
	return nil
}

// reportUnserved reports the routes that serve no request, unless a closed URL already mentions them.
func (f *file) reportUnserved(served map[*route]bool, rep *report) {
	blamed := map[string]bool{}
	for _, e := range rep.entries[closedURLs] {
		for _, subject := range slices.Concat(e.subjects.items, e.excess.items) {
			blamed[subject] = true
		}
	}

	for _, r := range f.routes {
		switch {
		case served[r] || blamed[r.subject]:
		case r.closed != nil:
			rep.add(closedURLs, r.subject, "%s", r.closed.reason).urls.add("(none of its own)")
		default:
			rep.add(notes, r.subject, "serves no request, because other routes take precedence, are identical or are closed")
		}
	}
}
