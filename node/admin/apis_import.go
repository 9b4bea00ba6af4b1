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
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

// maxSaveTries is the maximum number of attempts when a save or deploy races with concurrent changes.
const maxSaveTries = 20

// save imports the request body as an API's draft. A non-empty key overrides the name in the spec. Unless
// replace is set, it won't overwrite a draft that has a different title.
func (s *server) save(r *request, key string, replace bool) (any, error) {
	if r.query.is("diff") && !r.query.is("dryRun") {
		return nil, invalidInput("the query", []config.Problem{{Path: "?diff", Message: "requires dryRun=true; after a real import, use GET …/diff instead"}})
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

	// bound is set if the import depends on the existing draft. The import can then only commit if that draft
	// has not changed.
	bound  bool
	entry  catalog.Entry // the existing API, or zero for a new one
	stored []byte        // the existing draft's spec
	known  bool          // whether entry has been loaded
	err    error         // the error from loading it
}

func (im *importAttempt) save(raw []byte, replace bool) (any, error) {
	r := im.r
	doc, err := im.parse(raw)
	if err != nil {
		return nil, err
	}
	key := doc.API.Key
	d, dryRun := dialectOf(doc), r.query.is("dryRun")
	if err := r.reachAll(outlineOf(doc)); err != nil {
		return nil, err
	}
	im.read(key)
	if im.err != nil {
		return nil, im.err
	}
	im.bound = im.bound || !replace
	if !r.cond.IsZero() && (im.known || dryRun) && !r.cond.Holds(im.entry.Draft.Serial) {
		return nil, ErrPrecondition
	}
	if im.entry.Key != "" && !replace {
		// A TOAST document has both a title and a display name, and a converted one keeps only the latter.
		switch had := formats.TitleOf(im.stored); {
		case had == doc.Title:
		case doc.Native != formats.IsNative(im.stored) && im.entry.Name == doc.API.Name:
		case doc.Native:
			return nil, rejection(http.StatusConflict, "%q already exists with the title %q, but the file has the title %q; to replace the existing one, use tollgate apply, tollgate import --replace or ?replace=true; to keep both, choose another name", key, printable(had), printable(doc.Title))
		default:
			return nil, rejection(http.StatusConflict, "API %q has the title %q, but the document has the title %q; to replace the API, use tollgate import --replace, ?replace=true or PUT /v1/apis/%s; to create a separate API, choose another name (--key, ?key=)", key, printable(had), printable(doc.Title), key)
		}
	}
	if err := im.checkKind(doc); err != nil {
		return nil, err
	}
	deploy := r.query.is("deploy")
	aboutSecrets, err := im.s.checkSecrets(r, doc, deploy)
	if err != nil {
		return nil, err
	}
	warnings := append(doc.Warnings, aboutSecrets...)
	var counted func(quota.LimitName) string
	if deploy {
		if err := im.s.permitDeploy(r, outlineOf(doc)); err != nil {
			return nil, err
		}
		if err := im.s.checkDeploy(doc, im.entry.Deployed); err != nil {
			return nil, err
		}
		counted = im.s.countedQuotas(r, key, im.s.liveDialect(r, doc))
	} else {
		warnings = append(warnings, im.s.scopeWarnings(r, doc)...)
	}
	aboutUnits, err := im.s.checkDeployUnits(r, doc, deploy)
	if err != nil {
		return nil, err
	}
	warnings = append(warnings, aboutUnits...)
	warnings = append(warnings, im.warnings(doc, counted, im.s.liveNeighbors(r.Context()))...)
	if !deploy || dryRun {
		warnings = append(warnings, im.s.takenURLs(r, doc)...)
		var full *catalog.LimitsError
		var named *catalog.NameTakenError
		if err := im.s.Control.Deployable(doc); errors.As(err, &full) {
			warnings = append(warnings, config.Problem{Path: d.whole(), Message: r.scope().redact(d.reword(full.Error())) + "; until then, this document cannot be deployed"})
		} else if errors.As(err, &named) {
			warnings = append(warnings, config.Problem{Path: d.whole(), Message: "cannot be deployed yet, because " + r.scope().redact(named.Error())})
		}
	}
	if dryRun {
		response := im.respond(doc, Saved{}, false, warnings)
		if r.query.is("diff") {
			if im.entry.Draft.Serial != 0 {
				setETag(r.w, im.entry.Draft.Serial)
			}
			err = im.compare(doc, &response)
		}
		return response, err
	}
	cond := r.cond
	if cond.IsZero() && im.bound {
		cond = asRead(&im.entry)
	}
	done, err := im.s.Control.PutAPI(r.Context(), doc, PutOptions{Deploy: deploy, If: cond, Note: r.query["note"], Files: im.files})
	if err != nil {
		return nil, d.rejection(r.scope().redactRejection(err))
	}
	if r.query["note"] != "" && im.entry.Draft.Serial == done.Serial && im.entry.Deployed.Serial == done.Serial {
		warnings = append(warnings, config.Problem{Path: "?note", Message: "was not saved: the document is unchanged, so there is no new revision to attach the note to"})
	}
	return im.respond(doc, done, deploy, warnings), nil
}

// asRead returns the precondition that an API, which may not exist, still has the draft that it had when it was read.
func asRead(e *catalog.Entry) catalog.Precondition {
	if e.Draft.Serial == 0 {
		return catalog.Precondition{Absent: true}
	}
	return catalog.Precondition{Serials: []uint64{e.Draft.Serial}}
}

// checkKind rejects a document that would replace an API with a product, or a product with an API.
func (im *importAttempt) checkKind(doc *reader.Document) error {
	had := &im.entry
	if had.Key == "" || (had.Draft.Offer == nil) == (doc.API.Product == nil) {
		return nil
	}
	is, other := "an API", "a product"
	if had.Draft.Offer != nil {
		is, other = other, is
	}
	return rejection(http.StatusConflict, "%q is %s, but the document declares %s with the same name: choose another name, or delete %[1]q first", had.Key, is, other)
}

// warnings compares a document with the API's earlier revisions and with its neighbors. The counted argument, which
// removedQuotas describes, is nil unless the document is being deployed.
func (im *importAttempt) warnings(doc *reader.Document, counted func(quota.LimitName) string, others *neighbors) []config.Problem {
	live, draft := im.entry.Deployed, im.entry.Draft
	before := parseEarlier(doc, live, draft)
	var costly []config.Problem
	if counted != nil {
		costly = im.s.customerWarnings(im.r, doc, live, before)
	}
	return slices.Concat(
		costly,
		lostSettings(doc, before),
		im.s.liveDialect(im.r, doc).removedQuotas(doc.API.AllLimits(), counted, live, draft),
		lostURLs(doc, live, before),
		im.s.movedPaths(live, doc),
		im.s.regionWarnings(doc),
		others.productWarnings(doc, live),
		others.burstWarnings(doc),
	)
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
	response.Example, response.Product = formats.Example(doc), doc.API.Product != nil
	response.Notes, response.PublicURLs = dialectOf(doc).notes(doc.API, im.known && im.entry.Key == ""), doc.API.PublicURLStrings()
	response.OnlyPublicURLs = doc.API.OnlyPublicURLs
	return response
}

// compare adds the import's diff to the response.
func (im *importAttempt) compare(doc *reader.Document, into *api.Saved) error {
	unchanged, err := im.isLive(doc)
	if err != nil {
		return err
	}
	e := im.entry
	e.Key, e.Draft.Document, e.Draft.Size = doc.API.Key, doc.JSON, 0
	d, err := difference(e)
	into.Unchanged, into.Diff = &unchanged, &d
	return err
}

// parse parses and validates the spec, or reuses the result of a preceding dry run.
func (im *importAttempt) parse(raw []byte) (*reader.Document, error) {
	sum := im.sumOf(raw)
	if doc := im.planned(sum); doc != nil {
		im.plan(sum, raw, doc)
		return doc, nil
	}
	opts := im.s.Parse
	q := im.r.query
	opts.Key, opts.Name, opts.Scheme = im.key, q["name"], q["scheme"]
	opts.PublicURLs, opts.Beside = q.all("publicUrl"), len(im.files) > 1
	opts.Stored = func(key string) []byte {
		im.read(key)
		im.bound = true
		return im.stored
	}
	err := opts.GiveServers(q.all("endpointServer"))
	var doc *reader.Document
	if err == nil {
		doc, err = formats.Parse(raw, opts)
	}
	problems, err := addProblems(nil, err)
	switch {
	case err != nil:
		return nil, err
	case im.err != nil:
		return nil, im.err
	case problems == nil:
		doc.Warnings = slices.Clip(doc.Warnings) // each request appends to the cached slice
		im.plan(sum, raw, doc)
		return doc, nil
	case !source.Readable(raw):
		return nil, rejection(http.StatusBadRequest, "%s", problems[0].Message)
	}
	return nil, invalidInput("the document", problems)
}

// read loads the existing API, at most once.
func (im *importAttempt) read(key string) {
	if im.known {
		return
	}
	im.known = true
	if im.from == nil {
		im.entry, im.err = im.s.Control.API(im.r.Context(), key)
	} else if im.r.scope().Includes(key) {
		im.entry, _ = im.from.Entry(key)
	}
	if errors.Is(im.err, ErrNotFound) {
		im.entry, im.err = catalog.Entry{}, nil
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
		if err != nil || strings.Trim(args["q"], "0.") == "" && args["q"] != "" {
			continue
		}
		json = json || mediaType == typeJSON
		yaml = yaml || isYAML(mediaType)
	}
	return yaml && (!json || formats.PrefersYAML(stored))
}
