package apply

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/overlay"
)

// plannedChange is the planned change to one API or product. Its exported fields are the output of --json.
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

// recordDryRun records the result of a dry run, and the ETag of the draft that the document was compared with.
func (p *plannedChange) recordDryRun(found *api.Saved, etag string) {
	p.Key = found.Key
	p.Warnings = found.Warnings
	p.etag = etag
	p.publicURLs = found.PublicURLs
	p.onlyURLs = found.OnlyPublicURLs
	p.product = found.Product

	switch {
	case found.Unchanged != nil && *found.Unchanged:
		p.Action = actionNone
	case etag == "":
		p.Action = actionCreate
		p.Example = found.Example
	default:
		p.Action = actionUpdate
		p.Diff = found.Diff
	}
}

// recordDeploy records the result of making the change.
func (p *plannedChange) recordDeploy(saved *api.Saved) {
	p.Revision = saved.Revision
	p.Warnings = saved.Warnings
	p.pending = saved.Pending
}

// productsLast moves the products behind the APIs that they include.
func productsLast(changes []*plannedChange) {
	slices.SortStableFunc(changes, func(a, b *plannedChange) int {
		switch {
		case a.product == b.product:
			return 0
		case a.product:
			return 1
		}
		return -1
	})
}

// regionPlan holds the changes that one run makes in one region.
type regionPlan struct {
	*run
	region client.Region
	// atomic is set if the region's cluster can make all changes at once.
	atomic  bool
	changes []*plannedChange
	out     bytes.Buffer
}

// compare plans the changes by comparing the files with the cluster.
func (r *regionPlan) compare(files Files) (err error) {
	r.atomic, err = r.supportsAtomic()
	if err != nil {
		return err
	}

	changes := make([]*plannedChange, len(files.Sources))
	for i, source := range files.Sources {
		changes[i] = &plannedChange{File: source.File, With: source.Overlays, document: source.Document}
	}
	if r.atomic {
		return r.planAtomic(changes, files.Errors)
	}
	return r.planInOrder(changes, files.Errors)
}

// hasChanges reports whether the region differs from the files.
func (r *regionPlan) hasChanges() bool {
	return slices.ContainsFunc(r.changes, func(p *plannedChange) bool { return p.Action != actionNone })
}

// finish executes the plan, or only prints it for a dry run.
func (r *regionPlan) finish(dryRun bool) (err error) {
	hasOutput := !r.isWatching() || r.hasChanges()
	if hasOutput && !r.options.JSON { // print the title before any warnings
		if err := r.Print([]byte(r.region.Title())); err != nil {
			return err
		}
	}

	switch {
	case dryRun:
		err = r.preview()
	case r.atomic:
		err = r.executeAtomic()
	default:
		err = r.executeInOrder()
	}

	if r.options.JSON {
		b, jsonErr := json.Marshal(r.changes)
		return errors.Join(err, jsonErr, r.region.PrintJSON(r.Process, b))
	}
	return errors.Join(err, r.Print(r.out.Bytes()))
}

// preview prints the whole plan, and returns an error for each deletion that the cluster would reject.
func (r *regionPlan) preview() (rejections error) {
	for _, p := range r.changes {
		if err := r.checkDelete(p); err != nil {
			rejections = errors.Join(rejections, fmt.Errorf("%s: %w", cli.Cell(p.Key), err))
			continue
		}
		r.describe(p, true)
	}
	return rejections
}

// describe prints the change to one API.
func (r *regionPlan) describe(p *plannedChange, dryRun bool) {
	if r.options.JSON {
		return
	}

	if p.Action == actionDelete {
		display.ConsumerWarnings(r.Stderr, p.Warnings)
	} else {
		display.Warnings(r.Stderr, p.Warnings, p.document)
	}

	out := &r.out
	key := cli.Cell(p.Key)
	from := cli.Cell(p.File)
	if p.With != nil {
		from += " with " + cli.Cell(strings.Join(p.With, ", "))
	}

	switch {
	case p.Action == actionNone && r.isWatching():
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
		fmt.Fprintf(out, "%s: revision %d is live%s, from %s\n", key, p.Revision, display.NotYetOn(p.pending), from)
	}

	out.WriteString(display.ExampleLine(p.Example))
	if p.Diff != nil {
		display.WriteDiff(p.Diff, out)
	}
}

// formatCount formats a number of APIs and products.
func (r *regionPlan) formatCount(n int) string {
	switch {
	case !slices.ContainsFunc(r.changes, func(p *plannedChange) bool { return p.product }):
		return cli.Plural(n, "API")
	case n == 1:
		return "1 API or product"
	}
	return fmt.Sprintf("%d APIs and products", n)
}
