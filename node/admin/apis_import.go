package admin

import (
	"bytes"
	"errors"
	"mime"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/memory"
	"github.com/tollgate/tollgate/node/admin/review"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// maxSaveTries is the maximum number of attempts when a save or deploy races with concurrent changes.
const maxSaveTries = 20

// save imports the request body as an API's draft. A non-empty key overrides the name in the spec. Unless
// replace is set, it won't overwrite a draft that has a different title.
func (s *server) save(r *request, key string, replace bool) (any, error) {
	if r.query.is("diff") && !r.query.is("dryRun") {
		return nil, invalidParam("?diff", "requires dryRun=true; after a real import, use GET …/diff instead")
	}
	if _, err := r.query.note(); err != nil {
		return nil, err
	}

	raw, err := r.read(config.MaxDocumentBytes)
	if err != nil {
		return nil, err
	}

	for range maxSaveTries {
		im := &importAttempt{s: s, r: r, key: key, files: storableFiles(api.SplitFiles(r.Header.Get(api.FilesHeader)))}
		response, err := im.save(raw, replace)
		// Retry if the draft changed after it was read, unless the precondition came from the caller.
		if !errors.Is(err, ErrPrecondition) || !r.cond.IsZero() {
			return response, err
		}
	}
	return nil, rejection(http.StatusConflict, "the API is being changed concurrently, so nothing was saved; try again")
}

// importAttempt is the state of one import attempt.
type importAttempt struct {
	s   *server
	r   *request
	key string
	// files lists the spec's source files, if known.
	files []string
	// from, if set, is the state in which to look up the existing API, instead of the node's latest one.
	from *catalog.State

	// dependsOnDraft is set if the import depends on the existing draft. The import can then only commit if that draft
	// has not changed.
	dependsOnDraft bool
	entry          catalog.Entry // the existing API, or zero for a new one
	stored         []byte        // the existing draft's spec
	loaded         bool          // whether entry has been loaded
	err            error         // the error from loading it
}

// save checks a spec and, unless the request is a dry run, saves it.
func (im *importAttempt) save(raw []byte, replace bool) (any, error) {
	doc, err := im.parse(raw)
	if err != nil {
		return nil, err
	}
	if err := im.r.checkOutlineScope(outlineOf(doc)); err != nil {
		return nil, err
	}
	if err := im.checkExisting(doc, replace); err != nil {
		return nil, err
	}

	warnings, err := im.checkContents(doc)
	if err != nil {
		return nil, err
	}
	if !im.r.query.is("dryRun") {
		return im.commit(doc, warnings)
	}

	response := im.respond(doc, Saved{}, false, warnings)
	if im.r.query.is("diff") {
		if im.entry.Draft.Serial != 0 {
			setETag(im.r.w, im.entry.Draft.Serial)
		}
		err = im.compare(doc, &response)
	}
	return response, err
}

// checkExisting loads the API that a document names, and returns an error if the document may not replace its draft.
func (im *importAttempt) checkExisting(doc *reader.Document, replace bool) error {
	im.loadExisting(doc.API.Key)
	if im.err != nil {
		return im.err
	}
	if cond := im.r.cond; !cond.IsZero() && !cond.Holds(im.entry.Draft.Serial) {
		return ErrPrecondition
	}

	if !replace {
		im.dependsOnDraft = true
		if err := im.checkTitle(doc); err != nil {
			return err
		}
	}
	return im.checkKind(doc)
}

// checkTitle rejects a document whose title differs from the existing draft's, since it probably describes another API.
func (im *importAttempt) checkTitle(doc *reader.Document) error {
	if im.entry.Key == "" {
		return nil
	}

	key := doc.API.Key
	title := formats.TitleOf(im.stored)
	switch {
	case title == doc.Title:
		return nil
	case doc.Native != formats.IsNative(im.stored) && im.entry.Name == doc.API.Name:
		// A TOAST document has both a title and a display name, and a converted one keeps only the latter.
		return nil
	case doc.Native:
		return rejection(http.StatusConflict,
			"%q already exists with the title %q, but the file has the title %q; "+
				"to replace the existing one, use tollgate apply, tollgate import --replace or ?replace=true; "+
				"to keep both, choose another name",
			key, printable(title), printable(doc.Title))
	}
	return rejection(http.StatusConflict,
		"API %q has the title %q, but the document has the title %q; "+
			"to replace the API, use tollgate import --replace, ?replace=true or PUT /v1/apis/%s; "+
			"to create a separate API, choose another name (--key, ?key=)",
		key, printable(title), printable(doc.Title), key)
}

// checkContents checks a document's secrets, URLs and units, and returns all warnings about it.
func (im *importAttempt) checkContents(doc *reader.Document) ([]config.Problem, error) {
	s, r := im.s, im.r
	deploy := r.query.is("deploy")

	aboutSecrets, err := s.checkSecrets(r, doc, deploy)
	if err != nil {
		return nil, err
	}
	warnings := append(doc.Warnings, aboutSecrets...)

	if deploy {
		if err := s.permitDeploy(r, outlineOf(doc)); err != nil {
			return nil, err
		}
		if err := s.checkDeploy(doc, im.entry.Deployed); err != nil {
			return nil, err
		}
	} else {
		warnings = append(warnings, s.scopeWarnings(r, doc)...)
	}

	aboutUnits, err := s.checkDeployUnits(r, doc, deploy)
	if err != nil {
		return nil, err
	}
	warnings = append(warnings, aboutUnits...)

	var effects review.Findings
	if deploy {
		effects = s.effectsOfOne(r, doc.API.Key, doc.API)
	}
	warnings = append(warnings, im.warnings(doc, deploy, s.liveNeighbors(r), effects)...)
	if !deploy || r.query.is("dryRun") {
		warnings = append(warnings, s.conflictWarnings(r, doc)...)
	}
	return warnings, nil
}

// conflictWarnings warns about conflicts with other deployed APIs, which would make a deploy fail. If an API outside
// the token's scope has one of the URLs, scopeWarnings warns instead.
func (s *server) conflictWarnings(r *request, doc *reader.Document) (warnings []config.Problem) {
	d := review.DialectOf(doc)
	scope := r.scope()
	for _, url := range doc.API.Mounts() {
		if owner := s.Control.URLOwner(url.String()); owner != "" && owner != doc.API.Key && scope.Includes(owner) {
			warnings = append(warnings, problemf(d.URLsPath(),
				"%s is a URL of the API %q; until that changes, this document cannot be deployed", url, owner))
		}
	}

	err := s.Control.Deployable(doc)
	if full, ok := errors.AsType[*catalog.LimitsError](err); ok {
		message := scope.redact(d.Reword(full.Error())) + "; until then, this document cannot be deployed"
		warnings = append(warnings, config.Problem{Path: d.RootPath(), Message: message})
	} else if taken, ok := errors.AsType[*catalog.NameTakenError](err); ok {
		message := "cannot be deployed yet, because " + scope.redact(taken.Error())
		warnings = append(warnings, config.Problem{Path: d.RootPath(), Message: message})
	}
	return warnings
}

// commit saves a checked document, and deploys it if the request says so.
func (im *importAttempt) commit(doc *reader.Document, warnings []config.Problem) (any, error) {
	r := im.r
	opts := PutOptions{Deploy: r.query.is("deploy"), If: r.cond, Note: r.query["note"], Files: im.files}
	if opts.If.IsZero() && im.dependsOnDraft {
		opts.If = ifUnchanged(&im.entry)
	}

	done, err := im.s.Control.PutAPI(r.Context(), doc, opts)
	if err != nil {
		return nil, review.DialectOf(doc).RewordError(r.scope().redactRejection(err))
	}

	unchanged := im.entry.Draft.Serial == done.Serial && im.entry.Deployed.Serial == done.Serial
	if opts.Note != "" && unchanged {
		warnings = append(warnings, problemf("?note",
			"was not saved: the document is unchanged, so there is no new revision to attach the note to"))
	}
	return im.respond(doc, done, opts.Deploy, warnings), nil
}

// ifUnchanged returns the precondition that an API, which may not exist, still has the draft that it had when it was read.
func ifUnchanged(e *catalog.Entry) catalog.Precondition {
	if e.Draft.Serial == 0 {
		return catalog.Precondition{Absent: true}
	}
	return catalog.Precondition{Serials: []uint64{e.Draft.Serial}}
}

// checkKind rejects a document that would replace an API with a product, or a product with an API.
func (im *importAttempt) checkKind(doc *reader.Document) error {
	existing := &im.entry
	if existing.Key == "" || (existing.Draft.Offer == nil) == (doc.API.Product == nil) {
		return nil
	}

	existingKind, newKind := "an API", "a product"
	if existing.Draft.Offer != nil {
		existingKind, newKind = newKind, existingKind
	}
	return rejection(http.StatusConflict,
		"%q is %s, but the document declares %s with the same name: choose another name, or delete %[1]q first",
		existing.Key, existingKind, newKind)
}

// warnings compares a document with the API's earlier revisions and with its neighbors.
func (im *importAttempt) warnings(
	doc *reader.Document, deploy bool, neighbors *review.Neighbors, effects review.Findings,
) []config.Problem {
	return im.s.reviewer(im.r, neighbors).Warnings(im.r.Context(), review.Change{
		Document: doc,
		Limits:   doc.API.AllLimits(),
		Live:     im.entry.Deployed,
		Draft:    im.entry.Draft,
		Deploy:   deploy,
		Effects:  effects,
	})
}

// isLive reports whether the document is both the API's draft and its live revision.
func (im *importAttempt) isLive(doc *reader.Document) (bool, error) {
	e := &im.entry
	if same := bytes.Equal(im.stored, doc.JSON); !same || e.Deployed.Serial == e.Draft.Serial {
		return same, nil
	}
	deployed, err := storedDocument(e.Key, e.Deployed)
	return bytes.Equal(deployed, doc.JSON), err
}

func (im *importAttempt) respond(doc *reader.Document, done Saved, deployed bool, warnings []config.Problem) api.Saved {
	response := im.r.newSaved(doc.API.Key, done, deployed, warnings)
	response.Example = formats.Example(doc)
	response.Product = doc.API.Product != nil
	isNew := im.loaded && im.entry.Key == ""
	response.Notes = review.DialectOf(doc).Notes(doc.API, isNew)
	response.PublicURLs = doc.API.PublicURLStrings()
	response.OnlyPublicURLs = doc.API.OnlyPublicURLs
	return response
}

// compare adds the import's diff to the response.
func (im *importAttempt) compare(doc *reader.Document, into *api.Saved) error {
	unchanged, err := im.isLive(doc)
	if err != nil {
		return err
	}

	needed := memory.ToParse(string(doc.JSON))
	if err := im.r.reserve(needed); err != nil {
		return err
	}
	defer im.r.memory.Release(needed)

	entry := im.entry
	entry.Key = doc.API.Key
	entry.Draft.Document = doc.JSON
	entry.Draft.Size = 0
	diff, err := diffDraft(entry)
	into.Unchanged = &unchanged
	into.Diff = &diff
	return err
}

// parse parses and validates the spec, or reuses the result of a preceding dry run.
func (im *importAttempt) parse(raw []byte) (*reader.Document, error) {
	sum := im.cacheKey(raw)
	if doc := im.cachedDocument(sum); doc != nil {
		im.cacheDocument(sum, doc)
		return doc, im.r.memory.Queue(im.r.Context(), memory.ToParse(string(doc.JSON)))
	}

	opts := im.s.Parse
	q := im.r.query
	opts.Key = im.key
	opts.Name = q["name"]
	opts.Scheme = q["scheme"]
	opts.PublicURLs = q.all("publicUrl")
	opts.Merged = len(im.files) > 1
	opts.Stored = func(key string) []byte {
		im.loadExisting(key)
		im.dependsOnDraft = true
		return im.stored
	}

	err := opts.SetBackends(q.all("endpointServer"))
	var doc *reader.Document
	if err == nil {
		doc, err = im.r.parseDocument(raw, opts)
	}

	problems, err := addProblems(nil, err)
	switch {
	case err != nil:
		return nil, err
	case im.err != nil:
		return nil, im.err
	case problems == nil:
		doc.Warnings = slices.Clip(doc.Warnings) // each request appends to the cached slice
		im.cacheDocument(sum, doc)
		return doc, nil
	case !source.Readable(raw):
		return nil, rejection(http.StatusBadRequest, "%s", problems[0].Message)
	}
	return nil, invalidInput("the document", problems)
}

// loadExisting loads the existing API, at most once.
func (im *importAttempt) loadExisting(key string) {
	if im.loaded {
		return
	}

	im.loaded = true
	if im.from == nil {
		im.entry, im.err = im.s.Control.API(im.r.Context(), key)
	} else if im.r.scope().Includes(key) {
		im.entry, _ = im.from.Entry(key)
	}

	if errors.Is(im.err, ErrNotFound) {
		im.entry, im.err = catalog.Entry{}, nil
	}
	if im.err == nil {
		im.err = im.r.queueToReread(im.entry.Draft, im.entry.Deployed)
	}
	if im.err == nil {
		im.stored, im.err = storedDocument(key, im.entry.Draft)
	}
}

// storableFiles returns the names of a document's source files, without any that cannot be stored.
func storableFiles(names []string) (files []string) {
	for _, name := range names {
		if len(files) < catalog.MaxFiles && name != "" && len(name) <= catalog.MaxFileBytes && utf8.ValidString(name) {
			files = append(files, name)
		}
	}
	return files
}

const typeJSON = "application/json"

// isYAML reports whether mediaType is a YAML type, from RFC 9512 or older usage.
func isYAML(mediaType string) bool {
	switch mediaType {
	case api.TypeYAML, "application/x-yaml", "text/yaml", "text/x-yaml", "text/vnd.yaml":
		return true
	}
	return strings.HasPrefix(mediaType, "application/") && strings.HasSuffix(mediaType, "+yaml")
}

// wantsYAML reports whether to export a spec as YAML. The default is JSON. If the client explicitly accepts
// both, the spec's original format is used.
func wantsYAML(h http.Header, stored []byte) bool {
	var json, yaml bool
	for part := range strings.SplitSeq(strings.Join(h.Values("Accept"), ","), ",") {
		mediaType, args, err := mime.ParseMediaType(part)
		zeroWeight := args["q"] != "" && strings.Trim(args["q"], "0.") == ""
		if err != nil || zeroWeight {
			continue
		}
		json = json || mediaType == typeJSON
		yaml = yaml || isYAML(mediaType)
	}
	return yaml && (!json || formats.PrefersYAML(stored))
}
