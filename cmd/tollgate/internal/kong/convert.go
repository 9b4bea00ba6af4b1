// Package kong converts Kong's declarative files, as decK writes them, into documents of Tollgate. It
// keeps to what Kong documents about routes and plugins. Whatever has no equivalent is in the report.
package kong

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
)

// Options are what Kong's file does not say.
type Options struct {
	// Hosts are where clients call routes without hosts.
	Hosts []string
	// Origins replace the origin * of cors.
	Origins []string
	// Product is the key of the product with the consumers.
	Product string
	// Without are plugins that are left out.
	Without []string
}

// File is a file that a conversion writes.
type File struct {
	Name string
	Text []byte
}

// CustomersFile is the name of the file with the consumers.
const CustomersFile = "customers.csv"

// Result is what a conversion comes to.
type Result struct {
	// Files are the documents, and CustomersFile if there are consumers.
	Files []File
	// Documents counts the documents of APIs, and Consumers the consumers.
	Documents, Consumers int
	// Rejected counts the facts because of which something is not converted.
	Rejected int
	Report   string
}

// Convert converts a file of Kong. It reads and writes nothing else.
func Convert(text []byte, opts Options) (*Result, error) {
	rep := &report{}
	f, err := read(text, &opts, rep)
	if err != nil {
		return nil, err
	}
	f.allKeyed = f.everyRouteKeyed(&opts)
	f.readPlans()
	open, closed := f.sites(&opts)
	w := writer{file: f, keys: map[string]bool{opts.Product: true}, result: &Result{}}
	live, failed := w.apis(open)
	if closed = needed(append(closed, failed...), live); len(closed) > 0 {
		w.closed(closed)
	}
	w.product(&opts)
	f.tellRest()
	if validationErrors := *f.root.validationErrors; len(validationErrors) > 0 {
		return nil, fmt.Errorf("has values of a wrong kind:\n%s", strings.Join(validationErrors, "\n"))
	}
	w.result.Rejected, w.result.Report = len(rep[rejected]), rep.String()
	return w.result, nil
}

// everyRouteKeyed tells whether all routes need an API key.
func (f *file) everyRouteKeyed(opts *Options) bool {
	return len(f.routes) > 0 && !slices.ContainsFunc(f.routes, func(r *route) bool {
		return r.service == nil || slices.Contains(opts.Without, "key-auth") || !slices.ContainsFunc(f.pluginsFor(r), func(p *plugin) bool { return p.name == "key-auth" })
	})
}

// tellRest reports what nothing has read.
func (f *file) tellRest() {
	tell := func(o *object) {
		for _, name := range o.unread() {
			f.report.add(missing, o.subject, "%s", name)
		}
	}
	f.root.subject = "the file"
	tell(f.root)
	for _, s := range f.services {
		tell(s.object)
	}
	for _, r := range f.routes {
		tell(r.object)
	}
	for _, c := range f.consumers {
		tell(c.object)
	}
	for _, g := range f.groups {
		tell(g.object)
	}
	for _, u := range f.upstreams {
		used := slices.ContainsFunc(f.services, func(s *service) bool { return s.host == u.name })
		if used {
			tell(u.object)
		} else {
			f.report.add(missing, u.subject, "no service uses the upstream")
		}
	}
}

// writer writes the documents.
type writer struct {
	*file
	keys   map[string]bool // that are taken
	keyed  []string
	result *Result
}

// apiDocument is a document with all its URLs.
type apiDocument struct {
	key    string
	sites  []*site
	fields map[string]any
}

// apis writes a document for each service. A service whose routes differ in their plugins, or in the path
// that the backend gets, has several. It returns the places that are live, and those without a document.
func (w *writer) apis(open []*site) (live []*site, failed []location) {
	var list []*apiDocument
	known := map[string]*apiDocument{}
	for _, s := range open {
		fields := documentOf(s)
		same, _ := json.Marshal([]any{s.owner.route.service.name, fields})
		d := known[string(same)]
		if d == nil {
			d = &apiDocument{fields: fields}
			known[string(same)], list = d, append(list, d)
		}
		d.sites = append(d.sites, s)
	}
	documents := map[*service]int{}
	for _, d := range list {
		documents[d.sites[0].owner.route.service]++
	}
	for _, d := range list {
		service := d.sites[0].owner.route.service
		d.key = w.key(service.name, d.sites[0].prefix)
		urls := []string{}
		for _, s := range d.sites {
			urls = append(urls, "https://"+s.host+s.prefix)
		}
		extension := d.fields[catalog.Extension].(map[string]any)
		extension["key"], extension["publicUrls"] = d.key, urls
		d.fields["info"] = map[string]any{"title": d.key, "version": "1"}
		if _, limited := extension["plugins"].(map[string]any)[catalog.PluginUsageQuota]; limited && documents[service] > 1 {
			w.report.add(differs, service.subject, "the service has %d documents, and the limits count for each of them alone", documents[service])
		}
		if d.sites[0].https {
			w.report.add(settings, "service "+service.name, "only https is allowed: start the nodes with --require-https")
		}
		if !w.write(d.key, d.fields, service.subject) {
			for _, s := range d.sites {
				failed = append(failed, s.location)
			}
		} else {
			live = append(live, d.sites...)
			w.result.Documents++
			w.report.add(same, service.subject, "%s.yaml, for %s", d.key, strings.Join(urls, " "))
			if _, keyed := extension["plugins"].(map[string]any)[catalog.PluginAPIKey]; keyed {
				w.keyed = append(w.keyed, d.key)
			}
		}
	}
	return live, failed
}

// documentOf is the document of a site without its names.
func documentOf(s *site) map[string]any {
	plugins := map[string]any{catalog.PluginHTTPProxy: s.proxy}
	for name, p := range s.domain {
		plugins[name] = p
	}
	paths := map[string]any{}
	for _, e := range s.endpoints {
		operations, _ := paths[e.pattern].(map[string]any)
		if operations == nil {
			operations = map[string]any{}
		}
		for method, own := range e.methods {
			operation := map[string]any{}
			if len(own) > 0 {
				operation[catalog.Extension] = map[string]any{"plugins": own}
			}
			if m := strings.ToLower(method); operations[m] == nil { // the first expression of Kong counts
				operations[m] = operation
			}
		}
		paths[e.pattern] = operations
	}
	extension := map[string]any{"plugins": plugins}
	if s.https {
		extension["schemes"] = []string{"https"}
	}
	return map[string]any{"openapi": "3.0.3", "paths": paths, catalog.Extension: extension}
}

var notInKey = regexp.MustCompile(`[^A-Za-z0-9._~-]+`)

// key makes a key that no other document has.
func (w *writer) key(name, prefix string) string {
	key := strings.Trim(notInKey.ReplaceAllString(withoutAccents(name), "-"), "-.")
	if key == "" {
		key = "api"
	}
	key = key[:min(len(key), 40)]
	if w.keys[key] {
		if more := strings.Trim(notInKey.ReplaceAllString(prefix, "-"), "-."); more != "" {
			key += "-" + more[:min(len(more), 16)]
		}
	}
	made := key
	for i := 2; w.keys[made]; i++ {
		made = fmt.Sprintf("%s-%d", key, i)
	}
	w.keys[made] = true
	return made
}

// write writes a document that Tollgate accepts; a wrong one becomes a line of the report.
func (w *writer) write(key string, fields map[string]any, subject string) bool {
	var text bytes.Buffer
	text.WriteString("# From Kong's file, by tollgate convert.\n")
	enc := yaml.NewEncoder(&text)
	enc.SetIndent(2)
	var root yaml.Node
	err := root.Encode(fields)
	if err == nil {
		shareOperations(&root)
		err = enc.Encode(&root)
	}
	if err != nil {
		w.report.add(rejected, subject, "%v", err)
		return false
	}
	if _, err := catalog.Parse(text.Bytes(), node.ParseOptions()); err != nil {
		w.report.add(rejected, subject, "Tollgate does not accept the document: %s", strings.ReplaceAll(err.Error(), "\n", "; "))
		return false
	}
	w.result.Files = append(w.result.Files, File{key + ".yaml", text.Bytes()})
	return true
}

// shareOperations has equal operations of a path stand there once, with an anchor.
func shareOperations(root *yaml.Node) {
	paths := memberOf(root, "paths")
	if paths == nil {
		return
	}
	anchors := 0
	for i := 1; i < len(paths.Content); i += 2 {
		operations := paths.Content[i].Content
		first := map[string]*yaml.Node{}
		for j := 1; j < len(operations); j += 2 {
			text, _ := yaml.Marshal(operations[j])
			same := first[string(text)]
			switch {
			case len(operations[j].Content) == 0:
			case same == nil:
				first[string(text)] = operations[j]
			default:
				if same.Anchor == "" {
					anchors++
					same.Anchor = fmt.Sprintf("same%d", anchors)
				}
				operations[j] = &yaml.Node{Kind: yaml.AliasNode, Value: same.Anchor, Alias: same}
			}
		}
	}
}

func memberOf(object *yaml.Node, name string) *yaml.Node {
	for i := 0; i+1 < len(object.Content); i += 2 {
		if object.Content[i].Value == name {
			return object.Content[i+1]
		}
	}
	return nil
}

// closed writes a document for the URLs of routes that are not converted. Otherwise, a route with a
// shorter path would take their requests.
func (w *writer) closed(list []location) {
	urls := []string{}
	for _, c := range list {
		urls = append(urls, "https://"+c.host+c.prefix)
	}
	response := closedResponse()
	response["isUse"] = true
	key := w.key("not-converted", "")
	w.write(key, map[string]any{
		"openapi": "3.0.3", "info": map[string]any{"title": "Routes that were not converted", "version": "1"},
		"paths": map[string]any{"/**": map[string]any{"get": map[string]any{}}},
		catalog.Extension: map[string]any{"key": key, "publicUrls": urls, "plugins": map[string]any{
			catalog.PluginHTTPProxy: map[string]any{"url": "http://127.0.0.1:9"}, catalog.PluginMaintenance: response}},
	}, "routes that are not converted")
	w.report.add(differs, "", "%s.yaml answers 503 at the URLs of routes that are not converted, because a route with a shorter path would take the requests: %s", key, strings.Join(urls, " "))
}

// product writes the product with the quotas, and the consumers with their keys.
func (w *writer) product(opts *Options) {
	if len(w.consumers) == 0 {
		return
	}
	quotas := w.quotas()
	if len(w.keyed) == 0 {
		w.report.add(missing, "", "the consumers: no converted route needs a key")
		return
	}
	fields := map[string]any{"product": opts.Product, "title": "Customers from Kong", "apis": w.keyed}
	if len(quotas) > 0 {
		fields["quotas"] = quotas
	}
	if !w.write(opts.Product, fields, "the product") {
		return
	}
	var rows []api.ConsumerRow
	for _, c := range w.consumers {
		name, plan := c.username, w.planOf[c]
		row := api.ConsumerRow{ID: c.id, Name: &name, Plan: &plan, Labels: map[string]string{}, SHA256: c.keys}
		if c.customID != "" && catalog.LabelValueFault(c.customID) == "" {
			row.Labels["custom-id"] = c.customID
		}
		if groups := strings.Join(c.acls, " "); groups != "" && catalog.LabelValueFault(groups) == "" {
			row.Labels["groups"] = groups
		}
		rows = append(rows, row)
	}
	var file bytes.Buffer
	_ = consumercsv.Write(&file, rows, true) // a buffer refuses nothing
	w.result.Files = append(w.result.Files, File{CustomersFile, file.Bytes()})
	w.result.Consumers = len(rows)
	w.report.add(same, "", "%s in %s, with the SHA-256 of their keys", cli.Plural(len(rows), "consumer"), CustomersFile)
}

// kind is a part of the report.
type kind int

// The parts of the report, in their order.
const (
	rejected kind = iota
	missing
	differs
	settings
	same
	kinds
)

var titles = [kinds]string{
	rejected: "Not converted, because more people could get in than before, or requests would go elsewhere",
	missing:  "Left out",
	differs:  "Different from Kong",
	settings: "Settings of the nodes",
	same:     "Converted",
}

// line is a fact about some subjects.
type line struct {
	text     string
	subjects []string
}

// report collects what the conversion tells.
type report [kinds][]line

// add adds a fact about a subject; empty: about the whole file.
func (r *report) add(k kind, subject, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	i := slices.IndexFunc(r[k], func(l line) bool { return l.text == text })
	if i < 0 {
		i = len(r[k])
		r[k] = append(r[k], line{text: text})
	}
	if l := &r[k][i]; subject != "" && !slices.Contains(l.subjects, subject) {
		l.subjects = append(l.subjects, subject)
	}
}

// maxSubjects bounds the subjects that a line names.
const maxSubjects = 12

// String is the report for people.
func (r *report) String() string {
	var b strings.Builder
	for k, lines := range r {
		if len(lines) == 0 {
			continue
		}
		if b.Len() > 0 {
			b.WriteByte('\n')
		}
		fmt.Fprintf(&b, "%s:\n", titles[k])
		for _, l := range lines {
			b.WriteString("- ")
			if n := len(l.subjects); n > 0 {
				b.WriteString(strings.Join(l.subjects[:min(n, maxSubjects)], ", "))
				if n > maxSubjects {
					fmt.Fprintf(&b, " and %d more", n-maxSubjects)
				}
				b.WriteString(": ")
			}
			b.WriteString(l.text + "\n")
		}
	}
	return b.String()
}
