package dev

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/tollgate/tollgate/cmd/tollgate/internal/rollout"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/assembly"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/overlay"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// Quick describes the API that `tollgate dev --backend` runs without a config file.
type Quick struct {
	Backend string
	Limits  []string
	// OpenAPI optionally names the API's OpenAPI file.
	OpenAPI string
}

// quickName stands for the generated file in messages.
const quickName = "<flags>"

// file returns the native file for the API.
func (q *Quick) file() overlay.File {
	quote := func(s string) string { return source.Quote(native.Escape(s)) }
	fields := `"urls":"/","backend":` + quote(q.Backend)
	if q.OpenAPI != "" {
		fields += `,"openapi":` + quote(q.OpenAPI)
	}

	var limits []string
	for _, limit := range q.Limits {
		limits = append(limits, quote(limit))
	}
	if len(limits) == 1 {
		fields += `,"limits":` + limits[0]
	} else if len(limits) > 1 {
		fields += `,"limits":[` + strings.Join(limits, ",") + "]"
	}

	return overlay.File{
		Name: quickName,
		Text: append([]byte(native.SchemaComment), source.ToYAML(`{"apis":{"api":{`+fields+`}}}`)...),
	}
}

// Check validates the backend and the limits, which cannot be corrected once the command is running.
func (q *Quick) Check() error {
	_, err := formats.Parse((&Quick{Backend: q.Backend, Limits: q.Limits}).file().Text, node.ParseOptions())
	var problems config.Problems
	if !errors.As(err, &problems) {
		return err
	}

	rest, isLimit := strings.CutPrefix(problems[0].Path, "$.apis.api.limits")
	if !isLimit {
		return fmt.Errorf("invalid --backend: %s", printable(problems[0].Message))
	}
	i := 0
	_, _ = fmt.Sscanf(rest, "[%d]", &i) // a single limit has no index
	return fmt.Errorf("invalid --limit %s: %s", printable(q.Limits[i]), printable(problems[0].Message))
}

// demoFile returns the native demo API, with its backend set to url.
func demoFile(url string) overlay.File {
	return overlay.File{Text: fmt.Appendf(nil, "apis:\n  demo:\n    backend: %s\n    limits: 10/m\n", url)}
}

// assembled is a native file, or the problems that kept it from being assembled.
type assembled struct {
	*assembly.File
	problems overlay.Problems
}

func (s *session) assemble(file overlay.File) *assembled {
	f, err := assembly.Assemble(file, s.Env, assembly.Directory(filepath.Dir(file.Name)))
	a := &assembled{File: f}
	errors.As(err, &a.problems)
	return a
}

// checked is a valid entry of a native file.
type checked struct {
	assembly.Entry
	opts reader.Options
	api  *config.API
}

// check parses all entries of a native file. It returns the problems that would keep any from being deployed.
func (p *publisher) check(file *assembled) (entries []checked, problems overlay.Problems) {
	problems = slices.Clone(file.problems)
	if problems == nil && p.Backends != nil && file.APIs() != 1 {
		message := "--endpoint-server works only on a file with one API; set backend in the file instead"
		return nil, file.Entries[0].Locate([]config.Problem{{Path: "$", Message: message}})
	}

	var docs []*reader.Document
	for _, e := range file.Entries {
		opts := node.ParseOptions()
		if !e.Product {
			_ = opts.SetBackends(p.Backends) // the command has checked them
		}
		doc, err := formats.Parse(e.Text, opts)
		if err != nil {
			found := config.Problems{{Path: "$", Message: err.Error()}}
			errors.As(err, &found)
			problems = append(problems, e.Locate(found)...)
			continue
		}
		entries = append(entries, checked{e, opts, doc.API})
		docs = append(docs, doc)
	}

	for i, report := range new(currency.Index).Check(docs, nil, nil) {
		problems = append(problems, entries[i].Locate(report.Problems)...)
	}
	return entries, problems
}

// publishNative deploys all entries of a native file, and deletes those that are no longer in it. If any entry is
// invalid, it prints the errors and changes nothing. It only returns an error if the nodes fail.
func (p *publisher) publishNative(ctx context.Context, file *assembled) error {
	entries, problems := p.check(file)

	var live []catalog.Summary
	err := retry(ctx, func(ctx context.Context) error {
		return p.client.Call(ctx, http.MethodGet, api.DomainsPath, nil, &live)
	})
	if err != nil {
		return fmt.Errorf("deploying %s: %w", p.name(), err)
	}

	changes := p.changes(entries)
	if problems == nil {
		for i, conflicts := range rollout.Conflicts(changes, live)[:len(entries)] {
			problems = append(problems, entries[i].Locate(conflicts)...)
		}
	}
	if len(problems) > 0 {
		p.out.printf("%s%s; fix the errors and save again\n", lines("", problems), p.liveStatus())
		return nil
	}

	for _, i := range rollout.Order(changes, live) {
		if changes[i].Delete {
			err = p.remove(ctx, changes[i].Key)
		} else {
			err = p.deploy(ctx, entries[i])
		}

		var rejected *api.Error
		if errors.As(err, &rejected) && rejected.Status < http.StatusInternalServerError && !changes[i].Delete {
			p.out.printf("%s%s was not deployed; fix the errors and save again\n",
				lines("", entries[i].Locate(problemsOf(rejected))), printable(changes[i].Key))
			return nil
		} else if err != nil {
			return fmt.Errorf("deploying %s: %w", p.name(), err)
		}
	}

	p.key = ""
	if p.guided {
		p.out.printf("%s was reloaded\n%s", p.name(), overview(entries))
	} else if !p.isDemo() {
		p.guided = true
		p.out.printf("%s", p.nativeGuide(ctx, entries))
	}
	return nil
}

// changes returns a change for each entry, followed by the deletions of whatever else this run has deployed.
func (p *publisher) changes(entries []checked) (changes []rollout.Change) {
	gone := p.native.keys()
	if p.key != "" && !slices.Contains(gone, p.key) {
		gone = append(gone, p.key)
	}

	for _, e := range entries {
		changes = append(changes, rollout.Change{
			Key:      e.Name,
			URLs:     e.api.PublicURLStrings(),
			OnlyURLs: e.api.OnlyPublicURLs,
			Product:  e.Product,
			Native:   true,
		})
		gone = slices.DeleteFunc(gone, func(key string) bool { return key == e.Name })
	}

	for _, key := range gone {
		changes = append(changes, rollout.Change{Key: key, Delete: true})
	}
	return changes
}

func (p *publisher) deploy(ctx context.Context, e checked) error {
	saved, err := p.save(ctx, e.Text, e.opts)
	if err != nil {
		return err
	}
	p.native.set(e.Name, e.api)
	p.out.printf("%s", lines("warning: ", e.Locate(saved.Warnings)))
	return nil
}

// nativeAPIs holds the APIs and products that have been deployed from a native file, so that their requests can be
// described in the file's terms. It is safe for concurrent use.
type nativeAPIs struct {
	mu    sync.Mutex
	byKey map[string]*config.API
}

// set records a deploy, or forgets the key if d is nil.
func (n *nativeAPIs) set(key string, d *config.API) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.byKey == nil {
		n.byKey = map[string]*config.API{}
	}
	n.byKey[key] = d
	if d == nil {
		delete(n.byKey, key)
	}
}

func (n *nativeAPIs) get(key string) *config.API {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.byKey[key]
}

func (n *nativeAPIs) keys() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Sorted(maps.Keys(n.byKey))
}
