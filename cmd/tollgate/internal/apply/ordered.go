package apply

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/rollout"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/overlay"
)

// This file plans and executes an apply on a cluster below feature level 8, which can only change one API at a time.

// planInOrder plans the changes with one dry run each, and sorts them so that the cluster accepts them.
func (r *regionPlan) planInOrder(changes []*plannedChange, fileErrs []error) error {
	fileByKey := map[string]string{}
	errs := slices.Clone(fileErrs)
	for _, p := range changes {
		if err := r.planOne(p); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", p.File, err))
			continue
		}
		if earlier := fileByKey[p.Key]; earlier != "" {
			errs = append(errs, r.duplicateError(p.Key, p.File, earlier))
		}
		fileByKey[p.Key] = p.File
		r.changes = append(r.changes, p)
	}

	urls := URLIndex{}
	for _, p := range r.changes {
		errs = append(errs, urls.Add(p.File, p.document, p.publicURLs)...)
	}
	if errs != nil {
		return NothingChanged(errs)
	}

	productsLast(r.changes) // deploying a product warns about any of its APIs that are missing
	applied := slices.Collect(maps.Keys(fileByKey))
	for _, p := range r.changes {
		if p.product { // the dry runs didn't know about the other files
			p.Warnings = WithoutMissingAPIs(p.Warnings, applied)
		}
	}

	mayConflict := func(p *plannedChange) bool { return p.publicURLs != nil || p.document.IsNative() }
	if !r.options.Prune && !slices.ContainsFunc(r.changes, mayConflict) {
		return nil
	}

	live, err := r.region.APIs(r.ctx)
	if err != nil {
		return err
	}
	if r.options.Prune {
		if err := r.planDeletes(live, fileByKey); err != nil {
			return err
		}
	}
	r.changes, err = rolloutOrder(r.changes, live)
	return err
}

// planDeletes plans the deletion of every product and API that no file declares.
func (r *regionPlan) planDeletes(apis []catalog.Summary, fileByKey map[string]string) error {
	products, err := r.region.Products(r.ctx)
	if err != nil {
		return err
	}

	prune := func(key string, isProduct bool) {
		if fileByKey[key] == "" {
			r.changes = append(r.changes, &plannedChange{
				Key:            key,
				Action:         actionDelete,
				Warnings:       r.deletionWarnings(key),
				deletesProduct: isProduct,
			})
		}
	}

	// Products go first, because one with balances cannot be deleted, and must then keep its APIs.
	for _, product := range products {
		prune(product.Key, true)
	}
	for _, summary := range apis {
		prune(summary.Key, false)
	}
	return nil
}

// deletionWarnings warns if an API or product has consumers, which the nodes of an older cluster don't report.
func (r *regionPlan) deletionWarnings(key string) []config.Problem {
	var consumers []api.Consumer
	err := r.region.Get(r.ctx, api.ConsumersPath(key), url.Values{"limit": {"1"}}, &consumers)
	switch {
	case err != nil:
		return []config.Problem{{Path: "$", Message: fmt.Sprintf("cannot check whether %q has consumers: %v", key, err)}}
	case len(consumers) > 0:
		return []config.Problem{{Path: "$", Message: fmt.Sprintf("deleting %q also deletes its consumers and their API keys", key)}}
	}
	return []config.Problem{}
}

// planOne plans one spec's change with a dry run.
func (r *regionPlan) planOne(p *plannedChange) error {
	query := url.Values{"dryRun": {"true"}, "deploy": {"true"}, "replace": {"true"}, "diff": {"true"}}
	response, err := r.region.Do(r.ctx, api.Request{
		Method: http.MethodPost,
		Path:   api.DomainsPath,
		Query:  query,
		Body:   p.document.Text,
		Files:  FileNames(p.File, p.With),
	})
	if err != nil {
		return client.WithDocument(err, p.document)
	}

	var found api.Saved
	if err := client.Decode(response.Body, &found); err != nil {
		return err
	}
	p.recordDryRun(&found, response.ETag)
	return nil
}

// executeInOrder executes the plan and stops at the first failure.
func (r *regionPlan) executeInOrder() error {
	changes := 0
	for _, p := range r.changes {
		if p.Action != actionNone {
			changes++
		}
	}
	if changes > 1 {
		fmt.Fprintln(r.Stderr, "note: the changes take effect one at a time, "+
			"because an atomic apply needs release 1.2.0 on every node")
	}

	for _, p := range r.changes {
		if r.isWatching() && r.stop.Err() != nil {
			return errStopped
		}
		if err := r.executeOne(p); err != nil {
			return fmt.Errorf("%s: %w", cli.Cell(cmp.Or(p.File, p.Key)), err)
		}
		r.describe(p, false)
	}
	return nil
}

func (r *regionPlan) executeOne(p *plannedChange) error {
	switch p.Action {
	case actionNone:
		return nil
	case actionDelete:
		_, err := r.region.Do(r.ctx, api.Request{
			Method: http.MethodDelete,
			Path:   api.DomainPath(p.Key),
			Query:  url.Values{"confirm": {p.Key}},
		})
		return err
	}

	// If-Match makes this fail if the draft has changed since the plan was made.
	query := url.Values{"deploy": {"true"}, "replace": {"true"}}
	if r.options.Note != "" {
		query.Set("note", r.options.Note)
	}
	response, err := r.region.Do(r.ctx, api.Request{
		Method:  http.MethodPost,
		Path:    api.DomainsPath,
		Query:   query,
		Body:    p.document.Text,
		Files:   FileNames(p.File, p.With),
		IfMatch: p.etag,
	})
	if err != nil {
		return client.WithDocument(err, p.document)
	}

	var s api.Saved
	if err := client.Decode(response.Body, &s); err != nil {
		return err
	}
	p.recordDeploy(&s)
	return nil
}

// checkDelete returns an error if the change deletes a product that has prepaid balances. The request has no
// confirmation, so it cannot delete anything even on a node that doesn't know dryRun.
func (r *regionPlan) checkDelete(p *plannedChange) error {
	if p.Action != actionDelete || !p.deletesProduct {
		return nil
	}

	_, err := r.region.Do(r.ctx, api.Request{
		Method: http.MethodDelete,
		Path:   api.DomainPath(p.Key),
		Query:  url.Values{"dryRun": {"true"}},
	})
	rejected, ok := errors.AsType[*client.RejectedError](err)
	if !ok {
		return err
	}

	switch status := rejected.Response.Status; {
	case status == http.StatusConflict || status >= http.StatusInternalServerError:
		return err
	case status == http.StatusForbidden:
		fmt.Fprintf(r.Stderr, "warning: this token may not delete %s, so its prepaid balances were not checked\n",
			cli.Cell(p.Key))
	}
	return nil // older releases reject the parameter, and have no balances
}

// URLIndex detects specs that share a public URL. It maps each URL's location to the file that uses it.
type URLIndex map[string]string

// Add records a spec's public URLs, and returns an error for each one that is already in use. It ignores native APIs,
// which rollout.Conflicts checks.
func (u URLIndex) Add(file string, document *overlay.Document, publicURLs []string) (errs []error) {
	if document.IsNative() {
		return nil
	}

	for _, publicURL := range publicURLs {
		location := config.LocationOf(publicURL)
		if other := u[location]; other != "" {
			errs = append(errs, fmt.Errorf("%s: the public URL %s is also used by %s; remove it from one of them",
				file, cli.Cell(publicURL), other))
		}
		u[location] = file
	}
	return errs
}

// rolloutOrder returns the changes in an order that the cluster accepts, or an error if their URLs conflict.
func rolloutOrder(plans []*plannedChange, live []catalog.Summary) (order []*plannedChange, err error) {
	changes := make([]rollout.Change, len(plans))
	for i, p := range plans {
		changes[i] = rollout.Change{
			Key:      p.Key,
			URLs:     p.publicURLs,
			OnlyURLs: p.onlyURLs,
			Product:  p.product,
			Native:   p.document.IsNative(),
			Delete:   p.Action == actionDelete,
		}
	}

	var errs []error
	for i, problems := range rollout.Conflicts(changes, live) {
		if problems != nil {
			errs = append(errs, plans[i].document.Locate(problems))
		}
	}
	if errs != nil {
		return nil, NothingChanged(errs)
	}

	for _, i := range rollout.Order(changes, live) {
		order = append(order, plans[i])
	}
	return order, nil
}

// WithoutMissingAPIs drops a product's warnings that an API is missing, if that API is being imported too.
func WithoutMissingAPIs(warnings []config.Problem, keys []string) []config.Problem {
	obsolete := make(map[string]bool, len(keys))
	for _, key := range keys {
		obsolete[api.MissingAPI(key)] = true
	}
	return slices.DeleteFunc(warnings, func(w config.Problem) bool { return obsolete[w.Message] })
}
