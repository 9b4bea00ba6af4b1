// Package apply implements `tollgate apply`, which makes a cluster match a set of config files.
//
// A run loads the files, plans the changes for every region with dry runs, and only then executes each region's plan.
// A plan is one atomic change, unless the cluster is so old that it can only change one API at a time. The import and
// validate commands share this package's way of reading files, and some of its checks.
package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
)

// Options holds the flags of `tollgate apply` and `tollgate ratelimit apply`.
type Options struct {
	Recursive bool   // include files in subdirectories
	Prune     bool   // delete the APIs and products that no file declares
	Yes       bool   // don't ask for confirmation before deleting
	DryRun    bool   // print the plan instead of executing it
	Strict    bool   // treat warnings as errors
	JSON      bool   // print the result as JSON
	Note      string // recorded with each new revision

	RateLimits bool // the files configure the rate limit service
	Merge      bool // combine rate limit files that share a domain
}

// Run deploys a config file, or a directory of them, to each of the client's regions and prints the changes.
func Run(ctx context.Context, process *cli.Process, c *client.Client, path string, options Options) error {
	files, err := loadPath(process, path, options)
	if err != nil {
		return err
	}

	r := &run{Process: process, options: options, ctx: ctx}
	plans, err := r.plan(c, files)
	if err != nil {
		return err
	}

	if !options.DryRun && !options.Yes {
		if err := plans.confirmDeletes(); err != nil {
			return err
		}
	}
	return plans.finish(options.DryRun)
}

// run is the state that all regions share while the files are applied once.
type run struct {
	*cli.Process
	options Options
	ctx     context.Context
	// stop is set only by Watch. It cancels the run between two APIs.
	stop context.Context
}

func (r *run) isWatching() bool { return r.stop != nil }

// planList contains one plan for each region in --admin-url.
type planList []*regionPlan

// plan plans the changes for every region without making them. With --strict, a warning is an error.
func (r *run) plan(c *client.Client, files Files) (planList, error) {
	regions, err := c.Regions(r.ctx)
	if err != nil {
		return nil, err
	}

	var plans planList
	for _, region := range regions {
		plan := &regionPlan{run: r, region: region}
		err := plan.compare(files)
		if err != nil && region.Name != "" {
			err = fmt.Errorf("region %s: %w", region.Name, err)
		}
		if err != nil {
			return nil, err
		}
		plans = append(plans, plan)
	}
	return plans, plans.checkWarnings()
}

// checkWarnings implements --strict. If there are warnings, it prints the plans as a dry run would, and returns an error.
func (p planList) checkWarnings() error {
	warnings := 0
	for _, plan := range p {
		for _, change := range plan.changes {
			warnings += len(change.Warnings)
		}
	}

	if warnings == 0 || !p[0].options.Strict {
		return nil
	}
	return errors.Join(p.finish(true), fmt.Errorf("nothing was changed: %w", StrictError(warnings)))
}

// confirmDeletes lists the APIs to be deleted and asks for confirmation.
func (p planList) confirmDeletes() error {
	var keys []string
	for _, plan := range p {
		for _, change := range plan.changes {
			if change.Action != actionDelete {
				continue
			}
			if plan.Terminal { // while the user can still say no
				display.ConsumerWarnings(plan.Stderr, change.Warnings)
			}
			if key := cli.Cell(change.Key); !slices.Contains(keys, key) {
				keys = append(keys, key)
			}
		}
	}
	if keys == nil {
		return nil
	}

	return p[0].Confirm(fmt.Sprintf("Delete %s (%s), including quotas and consumers?",
		p[0].formatCount(len(keys)), strings.Join(keys, ", ")))
}

// finish executes or prints each region's plan in order.
func (p planList) finish(dryRun bool) error {
	regions := make([]client.Region, len(p))
	byID := map[string]*regionPlan{}
	for i, plan := range p {
		regions[i] = plan.region
		byID[plan.region.ID] = plan
	}
	return client.EachRegion(regions, func(r client.Region) error { return byID[r.ID].finish(dryRun) })
}

// isUpToDate reports whether no region has any changes.
func (p planList) isUpToDate() bool { return !slices.ContainsFunc(p, (*regionPlan).hasChanges) }

// StrictError is the error for warnings under --strict.
func StrictError(warnings int) error {
	return fmt.Errorf("found %s, and --strict allows none", cli.Plural(warnings, "warning"))
}

// NothingChanged reports the errors that a check found. It omits repetitions, which occur when all entries of a
// file are rejected for the same reason.
func NothingChanged(errs []error) error {
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	errs = slices.CompactFunc(errs, func(a, b error) bool { return a.Error() == b.Error() })
	return fmt.Errorf("nothing was changed\n%w", errors.Join(errs...))
}

// DuplicateError returns the error for a file that declares the same name as an earlier one.
func DuplicateError(key, file, earlier string) error {
	return fmt.Errorf("%s: declares %s, and so does %s; remove or rename one of them", file, cli.Cell(key), earlier)
}

// duplicateError is like DuplicateError, but has different advice for rate limit files.
func (r *run) duplicateError(key, file, earlier string) error {
	if r.options.RateLimits {
		return fmt.Errorf("%s: configures the same domain as %s; add --merge to combine them", file, earlier)
	}
	return DuplicateError(key, file, earlier)
}
