package admin

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/memory"
	"github.com/tollgate/tollgate/node/admin/review"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// applyTimeout allows for parsing many small documents, and for a change of leader. A large body gets extra time.
const applyTimeout = time.Minute

// ChangeSets is the part of Control that changes several APIs and products atomically.
type ChangeSets interface {
	// SupportsChangeSets reports whether every member can apply a change set.
	SupportsChangeSets(ctx context.Context) bool
	// Catalog returns a private copy of all APIs and products, whatever the caller's scope.
	Catalog(ctx context.Context) (*catalog.State, error)
	// ApplyChangeSet makes all changes or none, and returns once this node serves them. The pending result lists the
	// members that don't yet.
	ApplyChangeSet(ctx context.Context, set cluster.ChangeSet) (pending []string, err error)
}

// errOutdated means that a draft changed after an apply had read it, although the caller had set no precondition.
var errOutdated = errors.New("a draft has changed")

// apply deploys and deletes several APIs and products in one change.
func (s *server) apply(r *request) (any, error) {
	note, err := r.query.note()
	if err != nil {
		return nil, err
	}
	body, err := r.applyBody()
	if err != nil {
		return nil, err
	}

	if (body.Prune || len(body.Delete) > 0) && !r.query.is("dryRun") {
		if err := s.permit(r.Request, RoleAdmin, byHandler, false); err != nil {
			return nil, err
		}
	}

	forBody := r.memory.Bytes()
	for range maxSaveTries {
		r.memory.Release(r.memory.Bytes() - forBody)
		a := &applyAttempt{s: s, r: r, deletionWarnings: map[string][]config.Problem{}}
		response, err := a.run(body, note)
		if !errors.Is(err, errOutdated) {
			return response, err
		}
	}
	return nil, rejection(http.StatusConflict, "the APIs are being changed concurrently, so nothing was changed; try again")
}

// applyAttempt is the state of one attempt at an apply.
type applyAttempt struct {
	s *server
	r *request
	// before is the state that the request was compared with.
	before *catalog.State
	// documents is in the request's order. It is complete, so that its indexes are those in declared, unless the
	// attempt ends early because a document is invalid.
	documents []*appliedDocument
	// deleted lists the products first, and then the APIs.
	deleted []string
	// deletionWarnings has the warnings about the names in deleted.
	deletionWarnings map[string][]config.Problem
	set              catalog.ChangeSet
	// declared maps the names of the documents to their positions.
	declared map[string]int
	rejected []api.ApplyRejection
	// problems counts the problems of the rejected documents.
	problems int
}

// hasListedEnough reports whether the response is so long that the remaining documents need not be checked.
func (a *applyAttempt) hasListedEnough() bool {
	return len(a.rejected) >= maxListed || a.problems >= 10*maxListed
}

// appliedDocument is a valid document of an apply.
type appliedDocument struct {
	*importAttempt
	doc *reader.Document
	// conditional is set if the caller sent a precondition for the document.
	conditional bool
	// unchanged is set if the document is already both the draft and the live revision.
	unchanged bool
	// revision is the number of the revision that is live after the apply.
	revision uint64
	// aboutUnits has the warnings from checkUnits.
	aboutUnits []config.Problem
}

func (a *applyAttempt) run(body api.Apply, note string) (*api.Applied, error) {
	ctx := a.r.Context()
	var err error
	if a.before, err = a.s.Control.Catalog(ctx); err != nil {
		return nil, err
	}
	if !a.s.Control.SupportsChangeSets(ctx) {
		return nil, rejection(http.StatusConflict, "an atomic apply needs feature level %d on every node, but %v",
			store.Level8, store.ErrUpgrading)
	}

	a.declared = make(map[string]int, len(body.Documents))
	for i, d := range body.Documents {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		err := a.addDocument(i, d)
		if lacksMemory(err) {
			return nil, err
		}
		a.rejectDocumentOnError(i, err)
		if a.hasListedEnough() {
			break
		}
	}
	if a.rejected != nil { // the resulting state is unknown, and so is what to prune
		return nil, a.failure()
	}

	a.addUnchanged(body)
	if a.rejected != nil {
		return nil, a.failure()
	}
	a.addDeletions(body)
	after, err := a.check(body, a.before)
	if err != nil {
		return nil, err
	}
	response, err := a.describe(after)
	if err != nil || a.r.query.is("dryRun") || len(a.set.WithoutKeeps()) == 0 {
		return response, err
	}

	origin := Origin(ctx)
	origin.Note = note
	usesSecrets := slices.ContainsFunc(a.documents, func(d *appliedDocument) bool { return len(d.doc.API.Secrets) > 0 })
	pending, err := a.s.Control.ApplyChangeSet(ctx, cluster.ChangeSet{
		Changes: a.set,
		By:      origin,
		Guarded: usesSecrets || body.Prune || body.Complete || a.r.scope().Limited(),
		Verify: func() error {
			now, err := a.s.Control.Catalog(ctx)
			if err == nil {
				_, err = a.check(body, now)
			}
			return err
		},
	})
	if err != nil {
		return nil, a.r.scope().redactRejection(err)
	}

	response.Pending = append(response.Pending, pending...)
	for i, d := range a.documents {
		saved := &response.Documents[i]
		saved.Revision = d.revision
		saved.Deployed = true
		saved.Pending = response.Pending
	}
	return response, nil
}

// addDocument parses a document, checks everything that doesn't depend on the other changes, and adds its change.
func (a *applyAttempt) addDocument(position int, from api.ApplyDocument) error {
	if len(from.Content) > config.MaxDocumentBytes {
		return rejection(http.StatusRequestEntityTooLarge, "the document has %d bytes, but at most %d are allowed",
			len(from.Content), config.MaxDocumentBytes)
	}

	im := &importAttempt{s: a.s, r: a.r, files: from.Files, from: a.before}
	doc, err := im.parse(from.Content)
	if err != nil {
		return err
	}

	key := doc.API.Key
	if err := a.r.checkOutlineScope(outlineOf(doc)); err != nil {
		return err
	}
	if first, twice := a.declared[key]; twice {
		err := rejection(http.StatusUnprocessableEntity, "documents %d and %d both declare %q", first, position, key)
		twin := a.rejectionOf(err, &position, key)
		twin.SameAs = &first
		a.rejected = append(a.rejected, twin)
		return nil
	}

	a.declared[key] = position
	im.loadExisting(key)
	if err := cmp.Or(im.err, im.checkKind(doc), a.s.checkDeploy(doc, im.entry.Deployed)); err != nil {
		return err
	}

	// The attempt keeps the document, the draft that it replaces, and either their diff or the change for the log.
	if err := a.r.reserve(2 * (memory.ToKeep(doc) + int64(len(im.stored)))); err != nil {
		return err
	}

	existing := &im.entry
	if from.IfMatch != "" && from.IfMatch != etag(existing.Draft.Serial) {
		return staleDraft(key)
	}

	applied := &appliedDocument{
		importAttempt: im,
		doc:           doc,
		conditional:   from.IfMatch != "",
		revision:      existing.Deployed.Number,
	}
	a.documents = append(a.documents, applied)
	applied.unchanged, err = im.isLive(doc)
	if err != nil {
		return err
	}
	if applied.unchanged {
		a.set = append(a.set, catalog.Keep(key, ifUnchanged(existing)))
		return nil
	}

	draft := doc.Draft()
	change := catalog.Put(draft, true)
	change.Files = im.files
	applied.revision = existing.Draft.Number + 1
	if existing.HasDraft(&draft) {
		change = catalog.Deploy(key)
		applied.revision = existing.Draft.Number
	}
	change.If = ifUnchanged(existing)
	a.set = append(a.set, change)
	return nil
}

func staleDraft(key string) error {
	return rejection(http.StatusPreconditionFailed,
		"the draft of %q has been changed or deleted since it was compared with this document; "+
			"check the changes, and apply it again",
		key)
}

// addDeletions adds the changes that delete APIs and products.
func (a *applyAttempt) addDeletions(body api.Apply) {
	keys := slices.Clone(body.Delete)
	if body.Prune {
		keys = append(keys, a.unnamed(a.before)...)
	}

	slices.Sort(keys)
	var apis []string
	for _, key := range slices.Compact(keys) {
		entry, exists := a.before.Entry(key)
		_, kept := a.declared[key]
		switch err := a.r.checkScope(key); {
		case err != nil:
			a.rejectOnError(key, err)
		case kept || body.Unchanged[key] != "":
			a.rejectOnError(key, rejection(http.StatusUnprocessableEntity, "%q cannot be both deployed and deleted", key))
		case exists: // otherwise, the result is already as requested
			change := catalog.Delete(key)
			change.If = ifUnchanged(&entry)
			a.set = append(a.set, change)
			if isProduct := entry.Draft.Offer != nil; !isProduct {
				apis = append(apis, key)
				continue
			}

			a.deleted = append(a.deleted, key)
			err := a.s.Control.CheckDelete(a.r.Context(), key)
			a.rejectOnError(key, a.s.inUnitOf(a.r, key, err))
			if warnings := a.s.owedWarnings(a.r, key, ""); warnings != nil {
				a.deletionWarnings[key] = warnings
			}
		}
	}
	a.deleted = append(a.deleted, apis...)
}

// check checks the URLs, scopes, secrets and units of the state that the changes would produce from the given one, and
// returns that state.
func (a *applyAttempt) check(body api.Apply, now *catalog.State) (*catalog.State, error) {
	after, conflicts := now.After(a.set)
	denied := a.denied(now)

	units := a.s.checkUnits(a.r, a.parsedDocuments(), a.deleted)
	for i, d := range a.documents {
		d.aboutUnits = units[i].Warnings
		if denied[d.doc.API.Key] == nil {
			_, err := a.s.checkSecrets(a.r, d.doc, true)
			a.rejectDocumentOnError(i, cmp.Or(err, unitError(units[i])))
		}
	}

	for _, c := range a.set {
		a.rejectOnError(c.Subject(), denied[c.Subject()])
	}

	for _, c := range conflicts {
		i, declared := a.declared[c.Key]
		switch {
		case denied[c.Key] != nil:
		case catalog.IsDeployConflict(c.Err):
			a.rejectOnError(c.Key, a.conflict(a.documents[i].doc, c.Err))
		case declared && a.documents[i].conditional:
			a.rejectOnError(c.Key, staleDraft(c.Key))
		default:
			return nil, errOutdated
		}
	}

	if a.rejected != nil {
		return nil, a.failure()
	}
	return after, a.checkComplete(body, now)
}

func (a *applyAttempt) parsedDocuments() []*reader.Document {
	docs := make([]*reader.Document, len(a.documents))
	for i, d := range a.documents {
		docs[i] = d.doc
	}
	return docs
}

// denied returns the reasons, by name, why the token may not make some of the changes in the given state.
func (a *applyAttempt) denied(now *catalog.State) map[string]error {
	if !a.r.scope().Limited() {
		return nil
	}

	var next []outline
	for _, d := range a.documents {
		if !d.unchanged {
			next = append(next, outlineOf(d.doc))
		}
	}
	return callerOf(a.r.Request).denied(next, a.deleted, now.Summaries())
}

// conflict explains why a document cannot be live beside the others.
func (a *applyAttempt) conflict(doc *reader.Document, err error) error {
	d := review.DialectOf(doc)
	scope := a.r.scope()
	shown := func(key string) string {
		if !scope.Includes(key) {
			return hiddenName
		}
		return key
	}

	problem := config.Problem{Path: d.RootPath(), Message: scope.redact(d.Reword(err.Error()))}
	taken, isTaken := errors.AsType[*catalog.URLTakenError](err)
	named, isNamed := errors.AsType[*catalog.NameTakenError](err)
	switch {
	case isTaken:
		problem = problemf(d.URLsPath(), "%s is also a URL of the API %s; a URL can belong to only one API",
			taken.URL, shown(taken.Key))
	case isNamed && named.Owner == doc.API.Key:
		problem = problemf(d.URLsPath(), "%s begins with the name of the API %s; choose another path, or add a host",
			named.URL, shown(named.Name))
	case isNamed:
		problem.Message = fmt.Sprintf("the API %s has a URL that begins with /%s; change that URL, or choose another name",
			shown(named.Owner), named.Name)
	}

	e := rejection(http.StatusConflict, "the document conflicts with another API or product")
	e.Details = []config.Problem{problem}
	return e
}

// describe returns the response to the apply, with the warnings about the resulting state.
func (a *applyAttempt) describe(after *catalog.State) (*api.Applied, error) {
	scope := a.r.scope()
	list := func() []catalog.Summary { return scope.summaries(after.Summaries()) }
	lookUp := func(key string) (catalog.Entry, bool) {
		entry, ok := after.Entry(key)
		return entry, ok && scope.Includes(key) && a.r.queueToReread(*effectiveRevision(&entry)) == nil
	}
	neighbors := review.NewNeighbors(list, lookUp, a.parsedDocuments()...)

	var deployed []*config.API
	for _, d := range a.documents {
		if !d.unchanged {
			deployed = append(deployed, d.doc.API)
		}
	}
	effects := a.s.deployEffects(a.r, a.before, deployed, a.deleted).BySubject()
	for _, key := range a.deleted {
		if effects[key] != nil {
			a.deletionWarnings[key] = append(a.deletionWarnings[key], effects[key].At("$")...)
		}
	}

	response := &api.Applied{
		DeletionWarnings: a.deletionWarnings,
		Documents:        make([]api.AppliedDocument, len(a.documents)),
		Deleted:          append([]string{}, a.deleted...),
		Pending:          []string{},
	}
	for i, d := range a.documents {
		warnings := slices.Concat(d.doc.Warnings, d.aboutUnits, d.warnings(d.doc, true, neighbors, effects[d.doc.API.Key]))
		out := &response.Documents[i]
		out.Saved = d.respond(d.doc, Saved{}, false, warnings)
		out.Unchanged = &d.unchanged
		if d.entry.Key != "" {
			out.ETag = etag(d.entry.Draft.Serial)
		}
		if a.r.query.is("dryRun") && !d.unchanged {
			if err := d.compare(d.doc, &out.Saved); err != nil {
				return nil, err
			}
		}
	}
	return response, a.r.Context().Err() // after a timeout, warnings may be missing
}

// rejectOnError records why the change to an API or product is rejected, unless err is nil.
func (a *applyAttempt) rejectOnError(key string, err error) {
	if i, declared := a.declared[key]; declared {
		a.rejectDocumentOnError(i, err)
	} else if err != nil {
		a.rejected = append(a.rejected, a.rejectionOf(err, nil, key))
	}
}

// rejectDocumentOnError records why a document is rejected, unless err is nil.
func (a *applyAttempt) rejectDocumentOnError(position int, err error) {
	if err != nil {
		rejected := a.rejectionOf(err, &position, "")
		a.rejected = append(a.rejected, rejected)
		a.problems += len(rejected.Problems)
	}
}

func (a *applyAttempt) rejectionOf(err error, document *int, key string) api.ApplyRejection {
	e := rejectionOf(a.r.Request, err)
	return api.ApplyRejection{
		Document: document,
		Key:      key,
		Status:   e.Status,
		Code:     e.Code,
		Message:  e.Message,
		Problems: e.Details,
	}
}

// applyError is the response to an apply with rejected parts.
type applyError struct {
	summary  *apierror.Error
	rejected []api.ApplyRejection
}

// failure returns the error for the rejected parts. A missing permission determines its status, and otherwise the first
// rejection does.
func (a *applyAttempt) failure() error {
	main := a.rejected[0]
	isForbidden := func(r api.ApplyRejection) bool { return r.Status == http.StatusForbidden }
	if i := slices.IndexFunc(a.rejected, isForbidden); i >= 0 {
		main = a.rejected[i]
	}

	summary := rejection(main.Status, "nothing was changed, because %d of the changes cannot be made: %s",
		len(a.rejected), main.Message)
	if a.hasListedEnough() {
		summary = rejection(main.Status, "nothing was changed, because at least %d of the changes cannot be made: %s",
			len(a.rejected), main.Message)
	}
	summary.Details = main.Problems
	return &applyError{summary, a.rejected}
}

func (e *applyError) Error() string { return e.summary.Error() }
func (e *applyError) Unwrap() error { return e.summary }

// JSON returns the usual error body, with the additional field "rejected".
func (e *applyError) JSON() []byte {
	list, _ := json.Marshal(e.rejected) // it contains only strings and numbers
	return fmt.Appendf(bytes.TrimSuffix(e.summary.JSON(), []byte("}")), `,"rejected":%s}`, list)
}
