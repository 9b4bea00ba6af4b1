package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/rollout"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/assembly"
	"github.com/tollgate/tollgate/store/config/overlay"
)

// plannedChange is the planned change to one API.
type plannedChange struct {
	File     string           `json:"file,omitempty"` // empty for a deletion
	With     []string         `json:"with,omitempty"` // overlay files
	Key      string           `json:"key"`
	Action   string           `json:"action"`
	Revision uint64           `json:"revision,omitempty"` // the revision deployed as a result
	Warnings []config.Problem `json:"warnings"`
	Diff     *api.Diff        `json:"diff,omitempty"`
	Example  string           `json:"example,omitempty"` // for a new API, as in api.Saved

	publicURLs []string // from the spec
	onlyURLs   bool     // the API is not served at its name
	product    bool     // the file defines a product
	document   *overlay.Document
	etag       string // the draft's ETag at planning time, or "" for a new API
	pending    []string
	// deletesProduct is set if the action is to delete a product rather than an API.
	deletesProduct bool
}

// Planned actions.
const (
	actionCreate = "create"
	actionUpdate = "update"
	actionDelete = "delete"
	actionNone   = "unchanged"
)

func (a *app) applyCommand() *cobra.Command {
	var f clientFlags
	var from string
	var prune, dryRun, recursive, yes, watch bool
	cmd := &cobra.Command{
		Use:   "apply [-f PATH]",
		Short: "Deploy a config file, or a directory of them",
		Long: "Deploy a config file, or all config files (*.json, *.yaml, *.yml) in a directory, and show what changed.\n" +
			"Without -f, the command applies ./tollgate.yaml, along with any files that it refers to. If any file is\n" +
			"invalid, nothing is deployed. APIs that are already up to date are left alone, and a secret written as\n" +
			"******** keeps its stored value.\n\n" +
			"A TOAST document must contain its own name and backend, as the output of `tollgate export` does. A file named\n" +
			"shop.gateway.yaml adds plugins to shop.json or shop.yaml.\n\n" +
			"With --watch, the command keeps running until it is stopped. It reapplies the files whenever they change, and\n" +
			"retries after a failure.",
		Example: "  tollgate apply\n" +
			"  tollgate apply -f apis/ --prune --dry-run\n" +
			"  tollgate apply -f apis/ --watch",
		Args: cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if from == "" && !cmd.Flags().Changed("file") { // an empty -f is probably an unset variable
				from = a.defaultFile()
			}
			if from == "" {
				return cli.Usagef("nothing to apply; pass a file or directory with -f, or create ./%s", assembly.DefaultName)
			}
			c, err := a.client(&f)
			if err != nil {
				return err
			}
			if watch {
				if prune && !yes && !dryRun && a.Terminal {
					return cli.Usagef("--watch cannot ask for confirmation before --prune deletes an API; add --yes")
				}
				return a.watchDirectory(cmd, &f, from, recursive, prune, dryRun)
			}
			ap := &applyRun{app: a, client: c, ctx: cmd.Context(), quiet: f.json}
			all, err := ap.plan(from, recursive, prune)
			if err != nil {
				return err
			}
			if !dryRun && !yes {
				if err := all.confirmDeletes(); err != nil {
					return err
				}
			}
			return all.finish(dryRun)
		},
	}
	f.add(cmd)
	cmd.Flags().StringVarP(&from, "file", "f", "", "`PATH` to a config file or a directory of them (default ./"+assembly.DefaultName+")")
	cmd.Flags().BoolVar(&prune, "prune", false, "delete APIs and products that are not in the files, including their quotas and consumers")
	cmd.Flags().BoolVar(&recursive, "recursive", false, "include files in subdirectories")
	cmd.Flags().BoolVar(&yes, "yes", false, "don't ask for confirmation before deleting")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the changes without making them")
	cmd.Flags().BoolVar(&watch, "watch", false, "keep running, and reapply the files whenever they change")
	return cmd
}

// finish executes the plan, or only prints it for a dry run.
func (ap *applyRun) finish(dryRun bool) (err error) {
	if !ap.quiet && (ap.stop == nil || !(runs{ap}).isUpToDate()) { // print the title before any warnings
		if err := ap.Print([]byte(ap.region.title())); err != nil {
			return err
		}
	}
	if !dryRun {
		err = ap.executePlan()
	} else {
		err = ap.preview()
	}
	if ap.quiet {
		b, jsonErr := json.Marshal(ap.plans)
		return errors.Join(err, jsonErr, ap.printJSON(ap.region, b))
	}
	return errors.Join(err, ap.Print(ap.out.Bytes()))
}

// applyRun is the state of one apply run in one region.
type applyRun struct {
	*app
	client *client
	region region
	ctx    context.Context
	quiet  bool // the output is JSON
	// stop, if set, cancels the run between two APIs.
	stop context.Context
	// limits is set when the files configure the rate limit service. If merge is set, files that share a domain
	// are combined.
	limits, merge bool
	plans         []*plannedChange
	out           bytes.Buffer
}

// plan reads the specs and works out the changes without making them.
func (ap *applyRun) plan(from string, recursive, prune bool) (runs, error) {
	documents, err := ap.read(from, recursive, prune)
	if err != nil {
		return nil, err
	}
	return ap.planAll(documents, prune)
}

// directory contains a directory's specs and the errors from reading them.
type directory struct {
	documents []*plannedChange
	wrong     []error
}

// read reads the specs in a directory.
func (ap *applyRun) read(from string, recursive, prune bool) (f directory, err error) {
	files, below, err := documentFiles(from, recursive)
	if err != nil {
		return f, err
	}
	if len(files) == 1 && files[0] == from && !ap.limits {
		files = append(files, gatewayFiles(from)...)
	}
	inputs := ap.readInputs(files)
	named := namedFiles(inputs)
	inputs = slices.DeleteFunc(inputs, func(in input) bool { return named.has(in.Name) })
	if f.wrong = unreadable(inputs); f.wrong != nil {
		return f, nil
	}
	if below = slices.DeleteFunc(below, named.has); prune && len(below) > 0 {
		return f, cli.Usagef("--prune would delete the APIs of files in subdirectories, such as %s; add --recursive to read them", cli.Cell(below[0]))
	}
	f.documents, f.wrong = ap.documentsOf(inputs)
	return f, nil
}

// compare plans the changes by comparing the specs with the cluster.
func (ap *applyRun) compare(f directory, prune bool) error {
	byKey := map[string]string{}
	wrong := slices.Clone(f.wrong)
	for _, d := range f.documents {
		file := d.File
		p, err := ap.look(d)
		if err != nil {
			wrong = append(wrong, fmt.Errorf("%s: %w", file, err))
			continue
		}
		if other := byKey[p.Key]; other != "" && ap.limits {
			wrong = append(wrong, fmt.Errorf("%s: configures the same domain as %s; add --merge to combine them", file, other))
		} else if other != "" {
			wrong = append(wrong, fmt.Errorf("%s: declares %s, and so does %s; remove or rename one of them", file, cli.Cell(p.Key), other))
		}
		byKey[p.Key] = file
		ap.plans = append(ap.plans, p)
	}
	wrong = append(wrong, sharedURLs(ap.plans)...)
	if wrong != nil {
		return nothingChanged(wrong)
	}
	// Apply APIs first, because applying a product warns about any of its APIs that are missing.
	slices.SortStableFunc(ap.plans, func(a, b *plannedChange) int { return cmp.Compare(order(a.product), order(b.product)) })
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

func order(last bool) int {
	if last {
		return 1
	}
	return 0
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
	p.Key, p.Warnings, p.Diff, p.etag, p.publicURLs = found.Key, found.Warnings, found.Diff, response.ETag, found.PublicURLs
	p.onlyURLs = found.OnlyPublicURLs
	p.product = found.Product
	switch {
	case found.Unchanged != nil && *found.Unchanged:
		p.Action, p.Diff = actionNone, nil
	case p.etag == "":
		p.Action, p.Diff, p.Example = actionCreate, nil, found.Example
	default:
		p.Action = actionUpdate
	}
	return p, nil
}

// executePlan executes the plan and stops at the first failure.
func (ap *applyRun) executePlan() error {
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

// preview prints the whole plan, and returns an error for each deletion that the cluster would reject.
func (ap *applyRun) preview() (rejections error) {
	for _, p := range ap.plans {
		if err := ap.checkDelete(p); err != nil {
			rejections = errors.Join(rejections, fmt.Errorf("%s: %w", cli.Cell(p.Key), err))
			continue
		}
		ap.describe(p, true)
	}
	return rejections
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

// describe prints the change to one API.
func (ap *applyRun) describe(p *plannedChange, dryRun bool) {
	if ap.quiet {
		return
	}
	ap.warn(p.Warnings, p.document)
	out, key, from := &ap.out, cli.Cell(p.Key), cli.Cell(p.File)
	if p.With != nil {
		from += " with " + cli.Cell(strings.Join(p.With, ", "))
	}
	switch {
	case p.Action == actionNone && ap.stop != nil:
		return // reported by an earlier --watch run
	case p.Action == actionNone:
		fmt.Fprintf(out, "%s: unchanged\n", key)
		return
	case p.Action == actionDelete && dryRun:
		fmt.Fprintf(out, "%s: would be deleted, along with its quotas, because no file declares it\n", key)
		return
	case p.Action == actionDelete:
		fmt.Fprintf(out, "%s: deleted\n", key)
		return
	case dryRun && p.Action == actionCreate:
		fmt.Fprintf(out, "%s: would be created from %s\n", key, from)
	case dryRun:
		fmt.Fprintf(out, "%s: would be updated from %s\n", key, from)
	default:
		fmt.Fprintf(out, "%s: revision %d is live%s, from %s\n", key, p.Revision, except(p.pending), from)
	}
	out.WriteString(exampleLine(p.Example))
	if p.Diff != nil {
		writeChanges(p.Diff, out)
	}
}

// runs contains one apply run for each region in --admin-url.
type runs []*applyRun

// planAll plans the changes for every region without making them.
func (ap *applyRun) planAll(f directory, prune bool) (all runs, err error) {
	regions, err := ap.regions(ap.ctx, ap.client)
	if err != nil {
		return nil, err
	}
	for _, r := range regions {
		one := &applyRun{app: ap.app, client: r.client, region: r, ctx: ap.ctx, quiet: ap.quiet, stop: ap.stop, limits: ap.limits}
		err := one.compare(f.copied(), prune)
		if err != nil && r.name != "" {
			err = fmt.Errorf("region %s: %w", r.name, err)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, one)
	}
	return all, nil
}

// confirmDeletes lists the APIs to be deleted and asks for confirmation.
func (all runs) confirmDeletes() error {
	var keys []string
	for _, ap := range all {
		for _, p := range ap.plans {
			if p.Action == actionDelete && !slices.Contains(keys, cli.Cell(p.Key)) {
				keys = append(keys, cli.Cell(p.Key))
			}
		}
	}
	if keys == nil {
		return nil
	}
	return all[0].Confirm(fmt.Sprintf("Delete %s (%s), including quotas and consumers?", all[0].count(len(keys)), strings.Join(keys, ", ")))
}

// finish executes or prints each region's plan in order.
func (all runs) finish(dryRun bool) error {
	regions := make([]region, len(all))
	for i, ap := range all {
		regions[i] = ap.region
	}
	next := 0
	return inTurn(regions, func(region) error {
		next++
		return all[next-1].finish(dryRun)
	})
}

// isUpToDate reports whether the plan has no changes.
func (all runs) isUpToDate() bool {
	return !slices.ContainsFunc(all, func(ap *applyRun) bool {
		return slices.ContainsFunc(ap.plans, func(p *plannedChange) bool { return p.Action != actionNone })
	})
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
