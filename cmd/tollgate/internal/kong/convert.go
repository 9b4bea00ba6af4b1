// Package kong converts Kong's declarative configuration, as written by decK, to Tollgate API specs. It follows
// Kong's documented routing and plugin behavior, and lists anything without an equivalent in a report.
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
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/source"
)

// Options supplies the information that a Kong file lacks.
type Options struct {
	// Hosts is used for routes that don't specify any hosts.
	Hosts []string
	// Origins replaces the * origin in cors plugins.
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
	// Files contains the specs, plus CustomersFile if there are consumers.
	Files []File
	// Documents and Consumers count the converted API specs and consumers.
	Documents, Consumers int
	// Rejected is the number of report entries that blocked a conversion.
	Rejected int
	Report   string
}

// Convert converts a Kong file. It performs no I/O.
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
	f.reportUnread()
	if validationErrors := *f.root.validationErrors; len(validationErrors) > 0 {
		return nil, fmt.Errorf("has values of a wrong kind:\n%s", strings.Join(validationErrors, "\n"))
	}
	w.result.Rejected, w.result.Report = len(rep[rejected]), rep.String()
	return w.result, nil
}

// everyRouteKeyed reports whether every route requires an API key.
func (f *file) everyRouteKeyed(opts *Options) bool {
	return len(f.routes) > 0 && !slices.ContainsFunc(f.routes, func(r *route) bool {
		return r.service == nil || slices.Contains(opts.Without, "key-auth") || !slices.ContainsFunc(f.pluginsFor(r), func(p *plugin) bool { return p.name == "key-auth" })
	})
}

// reportUnread reports the fields that the conversion never read.
func (f *file) reportUnread() {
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

// writer generates the output files.
type writer struct {
	*file
	keys   map[string]bool // API names in use
	keyed  []string
	result *Result
}

// apiDocument is a spec and the sites that it serves.
type apiDocument struct {
	key    string
	sites  []*site
	fields map[string]any
}

// apis writes one spec per service, or several if the service's routes differ in their plugins or backend
// paths. It returns the sites that were converted and the locations that failed.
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
		extension := d.fields[source.Extension].(map[string]any)
		extension["key"], extension["publicUrls"] = d.key, urls
		d.fields["info"] = map[string]any{"title": d.key, "version": "1"}
		if _, limited := extension["plugins"].(map[string]any)[config.PluginUsageQuota]; limited && documents[service] > 1 {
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
			if _, keyed := extension["plugins"].(map[string]any)[config.PluginAPIKey]; keyed {
				w.keyed = append(w.keyed, d.key)
			}
		}
	}
	return live, failed
}

// documentOf returns a site's spec, without its name, title or public URLs.
func documentOf(s *site) map[string]any {
	plugins := map[string]any{config.PluginHTTPProxy: s.proxy}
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
				operation[source.Extension] = map[string]any{"plugins": own}
			}
			if m := strings.ToLower(method); operations[m] == nil { // the first matching Kong expression wins
				operations[m] = operation
			}
		}
		paths[e.pattern] = operations
	}
	extension := map[string]any{"plugins": plugins}
	if s.https {
		extension["schemes"] = []string{"https"}
	}
	return map[string]any{"openapi": "3.0.3", "paths": paths, source.Extension: extension}
}

var notInKey = regexp.MustCompile(`[^A-Za-z0-9._~-]+`)

// key returns a unique API name.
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

// write validates a spec and adds it to the result. An invalid one is reported instead.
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
	if _, err := formats.Parse(text.Bytes(), node.ParseOptions()); err != nil {
		w.report.add(rejected, subject, "Tollgate does not accept the document: %s", strings.ReplaceAll(err.Error(), "\n", "; "))
		return false
	}
	w.result.Files = append(w.result.Files, File{key + ".yaml", text.Bytes()})
	return true
}

// shareOperations deduplicates a path's identical operations using YAML anchors.
func shareOperations(root *yaml.Node) {
	paths := fieldOf(root, "paths")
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

func fieldOf(object *yaml.Node, name string) *yaml.Node {
	for i := 0; i+1 < len(object.Content); i += 2 {
		if object.Content[i].Value == name {
			return object.Content[i+1]
		}
	}
	return nil
}

// closed writes a spec that blocks the URLs of unconverted routes. Requests to those URLs would otherwise fall
// through to a route with a shorter path.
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
		source.Extension: map[string]any{"key": key, "publicUrls": urls, "plugins": map[string]any{
			config.PluginHTTPProxy: map[string]any{"url": "http://127.0.0.1:9"}, config.PluginMaintenance: response}},
	}, "routes that are not converted")
	w.report.add(differs, "", "%s.yaml answers 503 at the URLs of routes that are not converted, because a route with a shorter path would take the requests: %s", key, strings.Join(urls, " "))
}

// product writes the product with its quotas, and the consumer CSV file.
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
		if c.customID != "" && config.LabelValueFault(c.customID) == "" {
			row.Labels["custom-id"] = c.customID
		}
		if groups := strings.Join(c.acls, " "); groups != "" && config.LabelValueFault(groups) == "" {
			row.Labels["groups"] = groups
		}
		rows = append(rows, row)
	}
	var file bytes.Buffer
	_ = consumercsv.Write(&file, rows, true) // writing to a buffer cannot fail
	w.result.Files = append(w.result.Files, File{CustomersFile, file.Bytes()})
	w.result.Consumers = len(rows)
	w.report.add(same, "", "%s in %s, with the SHA-256 of their keys", cli.Plural(len(rows), "consumer"), CustomersFile)
}

// kind is a section of the report.
type kind int

// Report sections, in order.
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

// line is one message and the entities that it applies to.
type line struct {
	text     string
	subjects []string
}

// report collects the conversion's messages by section.
type report [kinds][]line

// add records a message about subject, or about the whole file if subject is empty.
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

// maxSubjects is the maximum number of entities named per line.
const maxSubjects = 12

// String formats the report.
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
