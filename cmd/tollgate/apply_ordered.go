package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/rollout"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// This file plans and executes an apply on a cluster below feature level 8, which can only change one API at a time.

// planInOrder plans the changes with one dry run each, and sorts them so that the cluster accepts them.
func (ap *applyRun) planInOrder(f directory, prune bool) error {
	byKey := map[string]string{}
	wrong := slices.Clone(f.wrong)
	for _, d := range f.documents {
		file := d.File
		p, err := ap.look(d)
		if err != nil {
			wrong = append(wrong, fmt.Errorf("%s: %w", file, err))
			continue
		}
		if other := byKey[p.Key]; other != "" {
			wrong = append(wrong, ap.declaredTwice(p.Key, file, other))
		}
		byKey[p.Key] = file
		ap.plans = append(ap.plans, p)
	}
	wrong = append(wrong, sharedURLs(ap.plans)...)
	if wrong != nil {
		return nothingChanged(wrong)
	}
	productsLast(ap.plans) // deploying a product warns about any of its APIs that are missing
	applied := slices.Collect(maps.Keys(byKey))
	for _, p := range ap.plans {
		if p.product { // the dry runs didn't know about the other files
			p.Warnings = withoutMissing(p.Warnings, applied)
		}
	}
	isPublic := slices.ContainsFunc(ap.plans, func(p *plannedChange) bool { return p.publicURLs != nil })
	if !prune && !isPublic && !hasNative(ap.plans) {
		return nil
	}
	list, err := ap.client.summaries(ap.ctx)
	if err != nil {
		return err
	}
	keys := make([]string, len(list))
	for i, d := range list {
		keys[i] = d.Key
	}
	var first []string // a product with balances cannot be deleted, and must then keep its APIs
	if prune {
		products, err := ap.client.products(ap.ctx)
		if err != nil {
			return err
		}
		for _, p := range products {
			first = append(first, p.Key)
		}
		keys = append(first, keys...)
	}
	for i, key := range keys {
		if prune && byKey[key] == "" {
			ap.plans = append(ap.plans, &plannedChange{Key: key, Action: actionDelete, Warnings: []config.Problem{}, deletesProduct: i < len(first)})
		}
	}
	ap.plans, err = inOrder(ap.plans, list)
	return err
}

// products lists the products.
func (c *client) products(ctx context.Context) (list []api.Product, err error) {
	response, err := c.do(ctx, api.Request{Method: http.MethodGet, Path: api.ProductsPath})
	var rejected *rejectedError
	if errors.As(err, &rejected) && rejected.response.Status == http.StatusNotFound {
		return nil, nil // older releases have no products
	}
	if err != nil {
		return nil, err
	}
	return list, read(response.Body, &list)
}

// look plans one spec's change with a dry run.
func (ap *applyRun) look(p *plannedChange) (*plannedChange, error) {
	query := url.Values{"dryRun": {"true"}, "deploy": {"true"}, "replace": {"true"}, "diff": {"true"}}
	response, err := ap.client.do(ap.ctx, api.Request{Method: http.MethodPost, Path: api.DomainsPath, Query: query, Body: p.document.Text, Files: fileNames(p.File, p.With)})
	if err != nil {
		return nil, located(err, p.document)
	}
	var found api.Saved
	if err := read(response.Body, &found); err != nil {
		return nil, err
	}
	p.planned(&found, response.ETag)
	return p, nil
}

// executeInOrder executes the plan and stops at the first failure.
func (ap *applyRun) executeInOrder() error {
	changes := 0
	for _, p := range ap.plans {
		if p.Action != actionNone {
			changes++
		}
	}
	if changes > 1 {
		fmt.Fprintln(ap.Stderr, "note: the changes take effect one at a time, because an atomic apply needs release 1.2.0 on every node")
	}
	for _, p := range ap.plans {
		if ap.stop != nil && ap.stop.Err() != nil {
			return errStopped
		}
		if err := ap.do(p); err != nil {
			return fmt.Errorf("%s: %w", cli.Cell(cmp.Or(p.File, p.Key)), err)
		}
		ap.describe(p, false)
	}
	return nil
}

func (ap *applyRun) do(p *plannedChange) error {
	switch p.Action {
	case actionNone:
		return nil
	case actionDelete:
		_, err := ap.client.do(ap.ctx, api.Request{Method: http.MethodDelete, Path: api.DomainPath(p.Key), Query: url.Values{"confirm": {p.Key}}})
		return err
	}
	// If-Match makes this fail if the draft has changed since the plan was made.
	query := url.Values{"deploy": {"true"}, "replace": {"true"}}
	if ap.note != "" {
		query.Set("note", ap.note)
	}
	response, err := ap.client.do(ap.ctx, api.Request{Method: http.MethodPost, Path: api.DomainsPath, Query: query, Body: p.document.Text, Files: fileNames(p.File, p.With), IfMatch: p.etag})
	if err != nil {
		return located(err, p.document)
	}
	var s api.Saved
	if err := read(response.Body, &s); err != nil {
		return err
	}
	p.Revision, p.pending, p.Warnings = s.Revision, s.Pending, s.Warnings
	return nil
}

// checkDelete returns an error if the change deletes a product that has prepaid balances. The request has no
// confirmation, so it cannot delete anything even on a node that doesn't know dryRun.
func (ap *applyRun) checkDelete(p *plannedChange) error {
	if p.Action != actionDelete || !p.deletesProduct {
		return nil
	}
	_, err := ap.client.do(ap.ctx, api.Request{Method: http.MethodDelete, Path: api.DomainPath(p.Key), Query: url.Values{"dryRun": {"true"}}})
	rejected, ok := errors.AsType[*rejectedError](err)
	switch {
	case !ok || rejected.response.Status == http.StatusConflict || rejected.response.Status >= http.StatusInternalServerError:
		return err
	case rejected.response.Status == http.StatusForbidden:
		fmt.Fprintf(ap.Stderr, "warning: this token may not delete %s, so its prepaid balances were not checked\n", cli.Cell(p.Key))
	}
	return nil // older releases reject the parameter, and have no balances
}

// sharedURLs returns an error for each spec that duplicates another's public URL. Native APIs are checked later,
// by inOrder.
func sharedURLs(plans []*plannedChange) (wrong []error) {
	files := map[string]string{}
	for _, p := range plans {
		if p.document.IsNative() {
			continue
		}
		for _, u := range p.publicURLs {
			location := config.LocationOf(u)
			if other := files[location]; other != "" {
				wrong = append(wrong, fmt.Errorf("%s: the public URL %s is also used by %s; remove it from one of them", p.File, cli.Cell(u), other))
			}
			files[location] = p.File
		}
	}
	return wrong
}

// inOrder returns the plans in an order that the cluster accepts, or an error if their URLs conflict.
func inOrder(plans []*plannedChange, live []catalog.Summary) (order []*plannedChange, err error) {
	changes := make([]rollout.Change, len(plans))
	for i, p := range plans {
		changes[i] = rollout.Change{Key: p.Key, URLs: p.publicURLs, OnlyURLs: p.onlyURLs, Product: p.product, Native: p.document.IsNative(), Delete: p.Action == actionDelete}
	}
	var wrong []error
	for i, problems := range rollout.Conflicts(changes, live) {
		if problems != nil {
			wrong = append(wrong, plans[i].document.Locate(problems))
		}
	}
	if wrong != nil {
		return nil, nothingChanged(wrong)
	}
	for _, i := range rollout.Order(changes, live) {
		order = append(order, plans[i])
	}
	return order, nil
}
