package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/memory"
	"github.com/tollgate/tollgate/node/admin/review"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// newSaved builds the response to a change and sets the draft's ETag. For a dry run, the done argument is zero.
func (r *request) newSaved(key string, done Saved, deployed bool, warnings []config.Problem) api.Saved {
	if done.Serial != 0 {
		setETag(r.w, done.Serial)
	}
	if warnings == nil {
		warnings = []config.Problem{}
	}
	if done.Pending == nil {
		done.Pending = []string{}
	}
	return api.Saved{Key: key, Revision: done.Revision, Deployed: deployed, Warnings: warnings, Pending: done.Pending}
}

func (s *server) listAPIs(r *request) (any, error) {
	all, err := s.Control.APIs(r.Context())
	list := make([]catalog.Summary, 0, len(all))
	for _, summary := range all {
		if summary.Offer == nil && config.IsLimitsKey(summary.Key) == r.query.is("ratelimit") {
			list = append(list, summary)
		}
	}
	return list, err
}

func (s *server) postAPI(r *request) (any, error) {
	return s.save(r, r.query["key"], r.query.is("replace"))
}

// putAPI saves a spec under the name in the URL. Unlike POST, it replaces an existing API without ?replace.
func (s *server) putAPI(r *request) (any, error) {
	key, err := r.apiName()
	if err != nil {
		return nil, err
	}
	return s.save(r, key, true)
}

func (s *server) getAPI(r *request) (any, error) {
	entry, err := s.entry(r)
	if err != nil {
		return nil, err
	}

	rev := entry.Draft
	if r.query.is("deployed") {
		rev = entry.Deployed
		if rev.Number == 0 {
			return nil, notFound("API %q is not deployed", entry.Key)
		}
	}

	if !r.query.is("deployed") {
		setETag(r.w, entry.Draft.Serial)
	}
	return s.export(r, entry.Key, rev)
}

// export responds with a revision's spec.
func (s *server) export(r *request, key string, rev catalog.Revision) (any, error) {
	if err := r.queueToReread(rev); err != nil {
		return nil, err
	}
	stored, err := storedDocument(key, rev)
	if err != nil {
		return nil, err
	}
	export := formats.Export
	asYAML := wantsYAML(r.Header, stored)
	if asYAML && r.reserve(memory.ToExportYAML(stored)) == nil { // otherwise JSON has to do, which is valid YAML
		export = formats.ExportYAML
	}

	r.w.Header().Set("Vary", "Accept")
	out := export(stored, r.query.is("secrets"))
	if out == nil {
		return nil, fmt.Errorf("API %q, revision %d: cannot read the stored document", key, rev.Number)
	}
	return document{body: out, yaml: asYAML}, nil
}

// storedDocument returns a revision's spec as JSON.
func storedDocument(key string, rev catalog.Revision) ([]byte, error) {
	doc, err := rev.JSON()
	if err != nil {
		return nil, fmt.Errorf("API %q, revision %d: cannot read the stored document: %w", key, rev.Number, err)
	}
	return doc, nil
}

// deleteAPI deletes an API. The caller must confirm the name, because the API's quotas are deleted too.
func (s *server) deleteAPI(r *request) (any, error) {
	key, err := r.apiName()
	if err != nil {
		return nil, err
	}
	if err := s.permitChanges(r, nil, []string{key}); err != nil {
		return nil, err
	}

	if r.query.is("dryRun") { // needs no confirmation
		if err := s.Control.CheckDelete(r.Context(), key); err != nil {
			return nil, noSuchAPI(key, s.inUnitOf(r, key, err))
		}
		return api.Deleted{Key: key, Products: s.productsWith(r, key), Warnings: s.deletionWarnings(r, key)}, nil
	}

	if got := r.query["confirm"]; got != key {
		message := "must repeat the API's name: ?confirm=" + key
		if got != "" {
			message += ", got " + strconv.Quote(printable(got))
		}
		return nil, invalidInput("the delete request", []config.Problem{{Path: "?confirm", Message: message}})
	}

	warnings := s.deletionWarnings(r, key)
	if err := s.Control.DeleteAPI(r.Context(), key, r.cond); err != nil {
		return nil, noSuchAPI(key, s.inUnitOf(r, key, err))
	}
	return api.Deleted{Key: key, Deleted: true, Products: s.productsWith(r, key), Warnings: warnings}, nil
}

func (s *server) deployAPI(r *request) (any, error) {
	key, err := r.apiName()
	if err != nil {
		return nil, err
	}

	var given json.RawMessage
	problems, err := r.command(field{"revision", (*rawValue)(&given)})
	if err != nil {
		return nil, err
	}

	revision := uint64(0)
	if given != nil && string(given) != "null" {
		if revision, err = strconv.ParseUint(string(given), 10, 64); err != nil || revision == 0 {
			problems = append(problems, problemf("$.revision", "must be a revision number, 1 or higher"))
		}
	}
	if problems != nil {
		return nil, invalidInput("the deploy request", problems)
	}

	for range maxSaveTries {
		response, err := s.deploy(r, key, revision)
		// Retry if the draft changed after it was checked, unless the precondition came from the caller.
		if !errors.Is(err, ErrPrecondition) || !r.cond.IsZero() {
			return response, err
		}
	}
	return nil, rejection(http.StatusConflict, "the API is being changed concurrently, so nothing was deployed; try again")
}

// deploy makes one attempt to deploy a revision, or the draft if revision is 0.
func (s *server) deploy(r *request, key string, revision uint64) (any, error) {
	entry, err := s.entry(r)
	if err != nil {
		return nil, err
	}

	rev := entry.Draft
	cond := r.cond
	if revision != 0 {
		past, ok := entry.Past(revision)
		if !ok {
			return nil, noRevision(&entry, revision)
		}
		rev = past.Revision
	} else if cond.IsZero() {
		cond.Serials = []uint64{rev.Serial}
	}
	if !r.cond.IsZero() && !r.cond.Holds(entry.Draft.Serial) {
		return nil, ErrPrecondition
	}

	if err := s.permitDeploy(r, outline{key, rev.PublicURLs, rev.OnlyPublicURLs, rev.Offer}); err != nil {
		return nil, err
	}
	if r.scope().Limited() { // deploy only what was just checked, even if the caller's precondition is looser
		cond = catalog.Precondition{Serials: []uint64{entry.Draft.Serial}}
	}

	if err := r.queueToReread(rev, entry.Draft, entry.Deployed); err != nil {
		return nil, err
	}
	doc := s.reread(rev)
	if err := s.checkDeploy(doc, entry.Deployed); err != nil {
		return nil, err
	}
	if err := s.checkStoredSecrets(r, key, rev, doc); err != nil {
		return nil, err
	}
	aboutUnits, err := s.checkDeployUnits(r, doc, true)
	if err != nil {
		return nil, err
	}

	warnings := append(s.deployWarnings(r, entry, rev, doc), aboutUnits...)
	done, err := s.Control.DeployAPI(r.Context(), key, revision, cond)
	err = r.scope().redactRejection(err)
	switch {
	case errors.Is(err, catalog.ErrNoRevision): // concurrent saves evicted the revision
		return nil, noRevision(&entry, revision)
	case err != nil && doc != nil:
		return nil, noSuchAPI(key, review.DialectOf(doc).RewordError(err))
	case err != nil:
		return nil, noSuchAPI(key, err)
	}
	return r.newSaved(key, done, true, warnings), nil
}

// deployWarnings returns the warnings for a deploy. It repeats the warnings from saving the revision, and also
// warns if the deploy removes anything or the draft differs from the revision. Errors are ignored so that they
// don't block the deploy.
func (s *server) deployWarnings(
	r *request, entry catalog.Entry, rev catalog.Revision, doc *reader.Document,
) []config.Problem {
	if doc == nil {
		return nil
	}

	change := review.Change{Document: doc, Limits: rev.Limits, Live: entry.Deployed, Deploy: true}
	change.Effects = s.effectsOfOne(r, entry.Key, doc.API)
	reviewer := s.reviewer(r, s.liveNeighbors(r))
	warnings := slices.Concat(doc.Warnings, reviewer.Warnings(r.Context(), change))
	if rev.Number == entry.Draft.Number {
		return warnings
	}

	if diff, err := compareRevisions(entry.Key, entry.Draft, rev); err == nil && len(diff.changes) > 0 {
		warnings = append(warnings, problemf("$",
			"the draft is still revision %d, which differs from the live revision %d; "+
				"a deploy without a revision makes the draft live",
			entry.Draft.Number, rev.Number))
	}
	return warnings
}

// reviewer returns a Reviewer that sees only what is in the request's scope.
func (s *server) reviewer(r *request, neighbors *review.Neighbors) *review.Reviewer {
	return &review.Reviewer{
		Customers: s.Control,
		Limits:    s.Control,
		Neighbors: neighbors,
		Parse:     s.reread,
	}
}

// liveNeighbors returns the neighbors for the deploy of a single document.
func (s *server) liveNeighbors(r *request) *review.Neighbors {
	ctx := r.Context()
	list := func() []catalog.Summary {
		all, _ := s.Control.APIs(ctx)
		return all
	}
	lookUp := func(key string) (catalog.Entry, bool) {
		entry, err := s.Control.API(ctx, key)
		return entry, err == nil && r.queueToReread(*effectiveRevision(&entry)) == nil
	}
	return review.NewNeighbors(list, lookUp)
}

// reread parses a stored revision to recover its warnings. It returns nil if that fails.
func (s *server) reread(rev catalog.Revision) *reader.Document {
	defer s.beginReread(&rev)()
	stored, err := rev.JSON()
	if err != nil {
		return nil
	}

	// Skip the checks that apply only on import.
	opts := s.Parse
	opts.New = false
	opts.Target = nil
	doc, err := formats.Parse(stored, opts)
	if err != nil {
		return nil
	}
	return doc
}

// checkDeploy rejects a spec with no endpoints, because a typo in the paths would otherwise take the API down.
// It makes an exception if the deployed spec has no endpoints either. It also rejects quotas that name unknown
// regions.
func (s *server) checkDeploy(doc *reader.Document, live catalog.Revision) error {
	if doc != nil {
		if problems := review.UnknownRegions(s.Control, doc); problems != nil {
			return invalidInput("the deploy request", problems)
		}
	}

	if doc == nil || len(doc.API.Endpoints) > 0 || doc.API.Limits != nil || doc.API.Product != nil {
		return nil
	}
	if live.Number != 0 {
		if now := s.reread(live); now != nil && len(now.API.Endpoints) == 0 {
			return nil
		}
	}

	problems := []config.Problem{review.DialectOf(doc).NoRoutes()}
	return invalidInput("the deploy request", mergeProblems(problems, doc.Warnings))
}

// cloneAPI copies an API's draft, including its secrets, to a new name.
func (s *server) cloneAPI(r *request) (any, error) {
	if _, err := r.apiName(); err != nil {
		return nil, err
	}

	var key, name *string
	problems, err := r.command(field{"key", &key}, field{"name", &name})
	if err != nil {
		return nil, err
	}

	entry, err := s.entry(r)
	if err != nil {
		return nil, err
	}

	if key == nil {
		key = new(string)
		problems = mergeProblems(problems, []config.Problem{{Path: "$.key", Message: "is missing: must be " +
			"the new API's name, " + keyForm}})
	}
	if name == nil {
		name = &entry.Name
	}

	if config.IsLimitsKey(entry.Key) {
		return nil, rejection(http.StatusUnprocessableEntity,
			"a rate limit service config cannot be cloned, because it contains its domain: "+
				"change the domain in the file and import it")
	}
	if err := r.queueToReread(entry.Draft); err != nil {
		return nil, err
	}
	stored, err := storedDocument(entry.Key, entry.Draft)
	if err != nil {
		return nil, err
	}

	renamed, err := formats.Rename(stored, *key, *name)
	problems, err = addProblems(problems, err)
	if err != nil {
		return nil, err
	}
	if problems != nil {
		return nil, invalidInput("the clone request", problems)
	}

	opts := s.Parse
	opts.New = false
	doc, err := formats.Parse(renamed, opts)
	if problems, err = addProblems(nil, err); err != nil {
		return nil, err
	}
	if problems != nil {
		return nil, invalidInput("the document to clone", problems)
	}

	if err := r.checkOutlineScope(outlineOf(doc)); err != nil {
		return nil, err
	}
	warnings, err := s.checkSecrets(r, doc, false)
	if err != nil {
		return nil, err
	}

	note := fmt.Sprintf("a copy of %s, revision %d", entry.Key, entry.Draft.Number)
	done, err := s.Control.PutAPI(r.Context(), doc, PutOptions{MustBeNew: true, Note: note})
	if err != nil {
		return nil, review.DialectOf(doc).RewordError(err)
	}
	return r.newSaved(*key, done, false, append(doc.Warnings, warnings...)), nil
}

// addProblems merges err into problems if it is a config.Problems, and returns any other error unchanged.
func addProblems(problems []config.Problem, err error) ([]config.Problem, error) {
	var more config.Problems
	if errors.As(err, &more) {
		return mergeProblems(problems, more), nil
	}
	return problems, err
}

// entry looks up the API named in the path.
func (s *server) entry(r *request) (catalog.Entry, error) {
	key, err := r.apiName()
	if err != nil {
		return catalog.Entry{}, err
	}
	entry, err := s.Control.API(r.Context(), key)
	return entry, noSuchAPI(key, err)
}

// keyPattern matches a valid API name, and keyForm describes it in errors.
var keyPattern = regexp.MustCompile(`^[A-Za-z0-9._~-]{1,64}$`)

const keyForm = "1 to 64 characters from A-Z a-z 0-9 . _ ~ -"

// apiName validates and returns the API name in the path.
func (r *request) apiName() (string, error) {
	key := r.PathValue("key")
	if !keyPattern.MatchString(key) || key == "." || key == ".." {
		return "", rejection(http.StatusUnprocessableEntity, "invalid API name %q: must be %s", printable(key), keyForm)
	}
	return key, nil
}

func noSuchAPI(key string, err error) error {
	if errors.Is(err, ErrNotFound) {
		return notFound("no API is named %q", key)
	}
	return err
}
