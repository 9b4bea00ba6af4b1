package apply

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/config"
)

// This file plans and executes an apply as one atomic change, with one request for each.

// supportsAtomic reports whether the cluster can make several changes atomically. It asks with an empty request,
// because a node that doesn't know the route may close the connection before a large body has been sent.
func (r *regionPlan) supportsAtomic() (bool, error) {
	_, err := r.send(api.Apply{}, true)
	if rejected, ok := errors.AsType[*client.RejectedError](err); ok {
		if status := rejected.Response.Status; status == http.StatusNotFound || status == http.StatusConflict {
			return false, nil
		}
	}
	return err == nil, err
}

// planAtomic plans all changes with one dry run.
func (r *regionPlan) planAtomic(changes []*plannedChange, fileErrs []error) error {
	// If some files failed to load, still report the errors in the others, but don't count their APIs as pruned.
	prune := r.options.Prune && fileErrs == nil
	found, err := r.send(api.Apply{Documents: documentsToApply(changes), Prune: prune}, true)
	if err != nil || fileErrs != nil {
		return r.explainRejection(err, changes, fileErrs)
	}

	for i, p := range changes {
		p.recordDryRun(&found.Documents[i].Saved, found.Documents[i].ETag)
	}
	r.changes = changes
	productsLast(r.changes)

	for _, key := range found.Deleted {
		r.changes = append(r.changes, &plannedChange{
			Key:      key,
			Action:   actionDelete,
			Warnings: append([]config.Problem{}, found.DeletionWarnings[key]...),
		})
	}
	return nil
}

// executeAtomic makes all planned changes, or none.
func (r *regionPlan) executeAtomic() error {
	var changed, unchanged []*plannedChange
	request := api.Apply{Unchanged: map[string]string{}, Complete: r.options.Prune}
	for _, p := range r.changes {
		switch p.Action {
		case actionDelete:
			request.Delete = append(request.Delete, p.Key)
		case actionCreate, actionUpdate:
			changed = append(changed, p)
		case actionNone:
			unchanged = append(unchanged, p)
			request.Unchanged[p.Key] = p.etag
		}
	}

	if r.hasChanges() {
		sent := changed
		request.Documents = documentsToApply(sent)
		done, err := r.send(request, false)
		if client.HasStatus(err, http.StatusBadRequest) { // release 1.2.0 checks only the documents that it receives
			sent = slices.Concat(changed, unchanged)
			done, err = r.send(api.Apply{Documents: documentsToApply(sent), Delete: request.Delete}, false)
		}
		if err != nil {
			return r.explainRejection(err, sent, nil)
		}
		for i, p := range changed {
			p.recordDeploy(&done.Documents[i].Saved)
		}
		for _, p := range r.changes {
			if warnings := done.DeletionWarnings[p.Key]; warnings != nil { // a consumer may have signed up in the meantime
				p.Warnings = warnings
			}
		}
	}

	for _, p := range r.changes {
		r.describe(p, false)
	}
	return nil
}

// documentsToApply returns the changes' documents. Each is conditional on the draft that it was compared with, if any.
func documentsToApply(changes []*plannedChange) []api.ApplyDocument {
	list := make([]api.ApplyDocument, len(changes))
	for i, p := range changes {
		list[i] = api.ApplyDocument{Content: p.document.Text, Files: FileNames(p.File, p.With), IfMatch: p.etag}
	}
	return list
}

// A large apply takes longer than other requests, so --timeout grows by a second for each of these amounts.
const (
	applyBytesPerSecond   = 128 << 10
	applyChangesPerSecond = 100
)

// send sends one apply request.
func (r *regionPlan) send(changes api.Apply, dryRun bool) (done api.Applied, err error) {
	body, err := json.Marshal(changes)
	if err != nil {
		return done, err
	}

	rq := api.Request{Method: http.MethodPost, Path: api.ApplyPath, Query: url.Values{}, Body: body}
	if dryRun {
		rq.Query.Set("dryRun", "true")
	}
	if r.options.Note != "" {
		rq.Query.Set("note", r.options.Note)
	}

	count := len(changes.Documents) + len(changes.Delete)
	extraSeconds := len(body)/applyBytesPerSecond + count/applyChangesPerSecond
	httpClient := *r.region.HTTP
	httpClient.Timeout += time.Duration(extraSeconds) * time.Second

	err = r.region.WithNode(r.ctx, dryRun, func(node *api.Client) error {
		node.HTTP = &httpClient
		node.MaxAnswer = math.MaxInt64
		response, err := node.Do(r.ctx, rq)
		if err != nil {
			return err
		}
		return client.Decode(response.Body, &done)
	})
	if err == nil && len(done.Documents) != len(changes.Documents) {
		err = fmt.Errorf("the node returned %d results for %d documents", len(done.Documents), len(changes.Documents))
	}
	return done, err
}

// explainRejection returns the errors that are already known, together with each rejection in a node's error, which it
// attributes to the file that the change came from.
func (r *regionPlan) explainRejection(err error, sent []*plannedChange, errs []error) error {
	var rejections []api.ApplyRejection
	rejected, isRejected := errors.AsType[*client.RejectedError](err)
	if isRejected {
		rejections = rejected.Response.Rejections()
	}
	if errs == nil && (!isRejected || rejected.Response.Status >= http.StatusInternalServerError) {
		return err // which says whether the outcome is known
	}

	errs = slices.Clone(errs) // every region starts with the same list
	if rejections == nil {
		errs = append(errs, err)
	}

	changeAt := func(position *int) *plannedChange {
		if position == nil || *position < 0 || *position >= len(sent) {
			return &plannedChange{}
		}
		return sent[*position]
	}
	for _, rejection := range rejections {
		p := changeAt(rejection.Document)
		if rejection.SameAs != nil {
			errs = append(errs, r.duplicateError(rejection.Key, p.File, changeAt(rejection.SameAs).File))
			continue
		}

		response := &api.Error{
			Status:   rejection.Status,
			Code:     rejection.Code,
			Message:  rejection.Message,
			Problems: rejection.Problems,
		}
		reason := &client.RejectedError{Response: response, Document: p.document}
		errs = append(errs, fmt.Errorf("%s: %w", cli.Cell(cmp.Or(p.File, rejection.Key)), reason))
	}
	return NothingChanged(errs)
}
