package main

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
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/config"
)

// This file plans and executes an apply as one atomic change, with one request for each.

// isAtomic reports whether the cluster can make several changes atomically. It asks with an empty request, because a node
// that doesn't know the route may close the connection before a large body has been sent.
func (ap *applyRun) isAtomic() (bool, error) {
	_, err := ap.send(api.Apply{}, true)
	if rejected, ok := errors.AsType[*rejectedError](err); ok {
		if status := rejected.response.Status; status == http.StatusNotFound || status == http.StatusConflict {
			return false, nil
		}
	}
	return err == nil, err
}

// planAtomic plans all changes with one dry run.
func (ap *applyRun) planAtomic(f directory, prune bool) error {
	if f.wrong != nil { // also report the errors in the other files, but the missing ones must not count as pruned
		prune = false
	}
	found, err := ap.send(api.Apply{Documents: documentsToApply(f.documents), Prune: prune}, true)
	if err != nil || f.wrong != nil {
		return ap.explainRejection(err, f.documents, f.wrong)
	}
	for i, p := range f.documents {
		p.planned(&found.Documents[i].Saved, found.Documents[i].ETag)
	}
	ap.plans = f.documents
	productsLast(ap.plans)
	for _, key := range found.Deleted {
		ap.plans = append(ap.plans, &plannedChange{Key: key, Action: actionDelete, Warnings: append([]config.Problem{}, found.DeletionWarnings[key]...)})
	}
	return nil
}

// executeAtomic makes all planned changes, or none.
func (ap *applyRun) executeAtomic() error {
	var changed []*plannedChange
	var deleted []string
	for _, p := range ap.plans {
		switch p.Action {
		case actionDelete:
			deleted = append(deleted, p.Key)
		case actionCreate, actionUpdate:
			changed = append(changed, p)
		}
	}
	if changed != nil || deleted != nil {
		done, err := ap.send(api.Apply{Documents: documentsToApply(changed), Delete: deleted}, false)
		if err != nil {
			return ap.explainRejection(err, changed, nil)
		}
		for i, p := range changed {
			saved := &done.Documents[i]
			p.Revision, p.pending, p.Warnings = saved.Revision, saved.Pending, saved.Warnings
		}
	}
	for _, p := range ap.plans {
		ap.describe(p, false)
	}
	return nil
}

// documentsToApply returns the plans' documents. Each is conditional on the draft that it was compared with, if any.
func documentsToApply(plans []*plannedChange) []api.ApplyDocument {
	list := make([]api.ApplyDocument, len(plans))
	for i, p := range plans {
		list[i] = api.ApplyDocument{Content: p.document.Text, Files: fileNames(p.File, p.With), IfMatch: p.etag}
	}
	return list
}

// A large apply takes longer than other requests, so --timeout grows by a second for each of these amounts.
const (
	applyBytesPerSecond   = 128 << 10
	applyChangesPerSecond = 100
)

// send sends one apply request.
func (ap *applyRun) send(changes api.Apply, dryRun bool) (done api.Applied, err error) {
	body, err := json.Marshal(changes)
	if err != nil {
		return done, err
	}
	rq := api.Request{Method: http.MethodPost, Path: api.ApplyPath, Query: url.Values{}, Body: body}
	if dryRun {
		rq.Query.Set("dryRun", "true")
	}
	if ap.note != "" {
		rq.Query.Set("note", ap.note)
	}
	patient := *ap.client.http
	patient.Timeout += time.Duration(len(body)/applyBytesPerSecond+(len(changes.Documents)+len(changes.Delete))/applyChangesPerSecond) * time.Second
	err = ap.client.each(ap.ctx, ap.client.inOrder(ap.ctx), dryRun, func(node *api.Client) error {
		node.HTTP, node.MaxAnswer = &patient, math.MaxInt64
		response, err := node.Do(ap.ctx, rq)
		if err != nil {
			return err
		}
		return read(response.Body, &done)
	})
	if err == nil && len(done.Documents) != len(changes.Documents) {
		err = fmt.Errorf("the node returned %d results for %d documents", len(done.Documents), len(changes.Documents))
	}
	return done, err
}

// explainRejection returns the errors that are already known, together with each rejection in a node's error, which it
// attributes to the file that the plan came from.
func (ap *applyRun) explainRejection(err error, sent []*plannedChange, wrong []error) error {
	var parts []api.ApplyRejection
	rejected, isRejected := errors.AsType[*rejectedError](err)
	if isRejected {
		parts = rejected.response.Rejections()
	}
	if wrong == nil && (!isRejected || rejected.response.Status >= http.StatusInternalServerError) {
		return err // which says whether the outcome is known
	}
	wrong = slices.Clone(wrong) // every region starts with the same list
	if parts == nil {
		wrong = append(wrong, err)
	}
	plan := func(position *int) *plannedChange {
		if position == nil || *position < 0 || *position >= len(sent) {
			return &plannedChange{}
		}
		return sent[*position]
	}
	for _, part := range parts {
		p := plan(part.Document)
		if part.SameAs != nil {
			wrong = append(wrong, ap.declaredTwice(part.Key, p.File, plan(part.SameAs).File))
			continue
		}
		reason := &rejectedError{response: &api.Error{Status: part.Status, Code: part.Code, Message: part.Message, Problems: part.Problems}, document: p.document}
		wrong = append(wrong, fmt.Errorf("%s: %w", cli.Cell(cmp.Or(p.File, part.Key)), reason))
	}
	return nothingChanged(wrong)
}
