package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/overlay"
)

// documentFiles lists the documents of a folder by name, and those of its subfolders
// unless they are read as well. A folder without a document is refused: it is more likely
// the wrong one than meant to empty a cluster.
func documentFiles(from string, recursive bool) (files, below []string, err error) {
	info, err := os.Stat(from)
	if err != nil || !info.IsDir() {
		return []string{from}, nil, err
	}
	root := from + string(filepath.Separator) + "." // also where from is a link, as of git-sync
	err = filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.IsDir() && path != root && strings.HasPrefix(e.Name(), "."):
			return filepath.SkipDir // of tools, such as .git
		case e.IsDir() || !isDocumentName(e.Name()) || strings.HasPrefix(e.Name(), ".") && !isDocument(path):
		case recursive || filepath.Dir(path) == filepath.Clean(from):
			files = append(files, path)
		default:
			below = append(below, path)
		}
		return nil
	})
	switch {
	case err != nil:
		return nil, nil, err
	case files == nil && below != nil:
		return nil, nil, cli.Usagef("-f %s: the documents are in subfolders: --recursive reads them", from)
	case files == nil:
		return nil, nil, cli.Usagef("-f %s: there is no document in it (*.json, *.yaml, *.yml)", from)
	}
	return files, below, nil
}

func isDocumentName(name string) bool {
	return slices.Contains([]string{".json", ".yaml", ".yml"}, strings.ToLower(filepath.Ext(name)))
}

// isDocument tells whether a hidden file has a document. Most are of tools: locks of editors, such as
// .#shop.yaml, which lead nowhere, what macOS keeps beside a file, and settings.
func isDocument(path string) bool {
	raw, err := readDocument(path, nil)
	return err == nil && catalog.IsDocument(raw)
}

// readDocuments reads the files. Limits of the same domain become one document with --merge.
func (ap *applying) readDocuments(files []string) (list []*planned, wrong []error) {
	for _, file := range files {
		document, err := ap.readDocument(file)
		if err != nil {
			wrong = append(wrong, fmt.Errorf("%s: %w", file, err))
			continue
		}
		found := []*planned{plan(file, document)}
		if inside, ok := catalog.ConfigMapFiles(document); ok {
			if found = filesOf(file, inside); found == nil {
				wrong = append(wrong, fmt.Errorf("%s: is a ConfigMap without a document in its data", file))
			}
		}
		for _, p := range found {
			if ap.limits {
				if err := checkLimits(p.document.Text); err != nil {
					wrong = append(wrong, fmt.Errorf("%s: %w", p.File, err))
					continue
				}
			}
			list = append(list, p)
		}
	}
	switch {
	case !ap.limits:
		var alone []error
		list, alone = withGateways(list)
		wrong = append(wrong, alone...)
	case ap.merge && wrong == nil:
		return mergeLimits(list)
	}
	return list, wrong
}

func plan(file string, text []byte) *planned {
	return &planned{File: file, document: overlay.Plain(overlay.File{Name: file, Text: text})}
}

// filesOf are the documents in the data of a ConfigMap, beside which other entries may stand.
func filesOf(configMap string, files []catalog.ConfigMapFile) (list []*planned) {
	for _, f := range files {
		if isDocumentName(f.Name) || catalog.IsDocument(f.Text) {
			list = append(list, plan(configMap+", "+f.Name, f.Text))
		}
	}
	return list
}

// gatewayEnd is how the name of a file ends, before .yaml or .json, that adds plugins to the document
// with the same beginning.
const gatewayEnd = ".gateway"

// gatewayOf is the name, without its end, of the document that a file belongs to. ok is false for a
// document.
func gatewayOf(p *planned) (document string, ok bool) {
	stem := strings.TrimSuffix(p.File, filepath.Ext(p.File))
	if begin := len(stem) - len(gatewayEnd); begin > 0 && strings.EqualFold(stem[begin:], gatewayEnd) && !catalog.IsDocument(p.document.Text) {
		return stem[:begin], true
	}
	return "", false
}

// withGateways puts each file such as shop.gateway.yaml into shop.json or shop.yaml.
func withGateways(files []*planned) (documents []*planned, wrong []error) {
	beside := map[*planned][]overlay.File{}
	var gateways []*planned
	for _, f := range files {
		if _, ok := gatewayOf(f); ok {
			gateways = append(gateways, f)
		} else {
			documents = append(documents, f)
		}
	}
	for _, g := range gateways {
		name, _ := gatewayOf(g)
		var of []*planned
		for _, d := range documents {
			if strings.EqualFold(strings.TrimSuffix(d.File, filepath.Ext(d.File)), name) {
				of = append(of, d)
			}
		}
		switch len(of) {
		case 0:
			wrong = append(wrong, fmt.Errorf("%s: adds plugins to %s.json or %s.yaml, and neither is applied", g.File, name, name))
		case 1:
			beside[of[0]] = append(beside[of[0]], overlay.File{Name: g.File, Text: g.document.Text})
			of[0].With = append(of[0].With, g.File)
		default:
			wrong = append(wrong, fmt.Errorf("%s: belongs to %s and to %s: rename one of them", g.File, of[0].File, of[1].File))
		}
	}
	documents = slices.DeleteFunc(documents, func(d *planned) bool {
		merged, err := overlay.Merge(overlay.File{Name: d.File, Text: d.document.Text}, beside[d]...)
		if err != nil {
			wrong = append(wrong, err)
		}
		d.document = merged
		return err != nil
	})
	return documents, wrong
}

// gatewayFiles are the files that add plugins to a document which is applied alone: without them, the
// API would lose its plugins.
func gatewayFiles(document string) (files []string) {
	entries, _ := os.ReadDir(filepath.Dir(document))
	stem := strings.TrimSuffix(filepath.Base(document), filepath.Ext(document))
	for _, e := range entries {
		if name := e.Name(); isDocumentName(name) && strings.EqualFold(strings.TrimSuffix(name, filepath.Ext(name)), stem+gatewayEnd) {
			files = append(files, filepath.Join(filepath.Dir(document), name))
		}
	}
	return files
}

const (
	// watchInterval is between two looks at a folder. Documents that two looks find equal are
	// whole: nobody writes them any more.
	watchInterval = 2 * time.Second
	// watchShare bounds the work of looking: a look that took a second is followed by a pause
	// of so many.
	watchShare = 20
	// Pauses after a failure, which double from the first to the last.
	firstRetry = watchInterval
	lastRetry  = time.Minute
	// longWait is after how long a person hears that a change is not applied yet.
	longWait = time.Minute
	// stopGrace is how long a call that is under way may take after SIGTERM.
	stopGrace = 10 * time.Second
)

var (
	// errStopped ends a run between two domains.
	errStopped = errors.New("stopped")
	errUnquiet = errors.New("the documents have been changing for a minute, or git has left its index.lock behind: they wait until that ends")
)

// watcher applies a folder again whenever its documents change. It polls and compares the
// content: notifications of the system do not work on network file systems, and miss that a
// link above the documents is swapped, as Kubernetes and git-sync do it.
type watcher struct {
	// look reads the folder and gives a digest of what it says.
	look func() [sha256.Size]byte
	// busy tells that a program is about to change more documents.
	busy func() bool
	// apply has the cluster serve what look has read last.
	apply func(context.Context) error
	// report tells of a failure that is new.
	report func(error)
}

// run returns when ctx ends. Only one change is under way at a time.
func (w *watcher) run(ctx context.Context) {
	var seen, applied [sha256.Size]byte // the zero digest is of no folder
	var retry time.Duration             // after the last failure, 0 if there was none
	var next, waits time.Time           // waits: since when a change is not whole
	reported := ""
	tell := func(err error) {
		if err.Error() != reported {
			reported = err.Error()
			w.report(err)
		}
	}
	for {
		began := time.Now()
		sum := w.look()
		took := time.Since(began)
		quiet := sum == seen && !w.busy()
		if seen != sum {
			seen, retry, next = sum, 0, time.Time{} // another try for other documents
		}
		if quiet && sum != applied && !time.Now().Before(next) {
			err := w.apply(ctx)
			switch {
			case ctx.Err() != nil:
				return
			case err == nil:
				applied, retry, reported = sum, 0, ""
			default:
				retry = min(max(2*retry, firstRetry), lastRetry)
				next = time.Now().Add(retry)
				tell(err)
			}
		}
		switch {
		case quiet:
			waits = time.Time{}
		case waits.IsZero():
			waits = began
		case began.Sub(waits) > longWait:
			tell(errUnquiet)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(max(watchInterval, watchShare*took)):
		}
	}
}

// watchDirectory is apply --watch.
func (a *app) watchDirectory(cmd *cobra.Command, f *clientFlags, from string, recursive, prune, dryRun bool) error {
	var read directory
	var readErr error
	w := watcher{
		busy:   func() bool { return gitWrites(from) },
		report: func(err error) { a.Complain(cmd, fmt.Errorf("%w\ntrying again until it succeeds", err)) },
	}
	w.look = func() [sha256.Size]byte {
		read, readErr = (&applying{app: a}).read(from, recursive, prune)
		return read.digest(readErr)
	}
	w.apply = func(ctx context.Context) error {
		if readErr != nil {
			return readErr
		}
		c, err := a.client(f) // anew: tokens and certificates may have changed
		if err != nil {
			return err
		}
		work, done := outlive(ctx, stopGrace)
		defer done()
		ap := &applying{app: a, client: c, ctx: work, stop: ctx, quiet: f.json}
		all, err := ap.planAll(read, prune)
		if err != nil {
			return err
		}
		if all.isUpToDate() && !f.json {
			return a.Print(fmt.Appendf(nil, "%s: up to date\n", cli.Plural(len(all[0].plans), "domain")))
		}
		return all.finish(dryRun)
	}
	w.run(cmd.Context())
	return nil
}

// outlive gives a context that ends a while after its parent.
func outlive(parent context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(parent))
	stop := context.AfterFunc(parent, func() {
		select {
		case <-ctx.Done():
		case <-time.After(grace):
			cancel()
		}
	})
	return ctx, func() { stop(); cancel() }
}

// digest is of everything that a folder says, or of why it could not be read.
func (f directory) digest(err error) (sum [sha256.Size]byte) {
	h := sha256.New()
	part := func(text []byte) { fmt.Fprintf(h, "%d\n%s", len(text), text) }
	if err != nil {
		part([]byte(err.Error()))
	}
	for _, d := range f.documents {
		part([]byte(d.File))
		part(d.document.Text)
	}
	for _, err := range f.wrong {
		part([]byte(err.Error()))
	}
	return [sha256.Size]byte(h.Sum(nil))
}

// copied is the folder for one run, which notes in each document what became of it.
func (f directory) copied() directory {
	documents := make([]*planned, len(f.documents))
	for i, d := range f.documents {
		documents[i] = &planned{File: d.File, With: d.With, document: d.document}
	}
	return directory{documents, f.wrong}
}

// gitWrites tells whether git changes the files of a checkout: it has its lock meanwhile.
// Between two files of a large checkout, documents may stay equal for a while.
func gitWrites(from string) bool {
	at, err := filepath.EvalSymlinks(from)
	if err != nil {
		return false
	}
	if at, err = filepath.Abs(at); err != nil {
		return false
	}
	for ; ; at = filepath.Dir(at) {
		git := filepath.Join(at, ".git")
		if info, err := os.Stat(git); err == nil {
			if !info.IsDir() { // of a worktree: a file that names the folder
				git = worktree(git)
			}
			_, err := os.Stat(filepath.Join(git, "index.lock"))
			return err == nil
		}
		if at == filepath.Dir(at) {
			return false
		}
	}
}

// worktree is the folder that the file .git of a worktree names.
func worktree(file string) string {
	f, err := os.Open(file)
	if err != nil {
		return ""
	}
	defer f.Close()
	text, _ := io.ReadAll(io.LimitReader(f, 4096))
	dir := strings.TrimSpace(strings.TrimPrefix(string(text), "gitdir:"))
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(filepath.Dir(file), dir)
	}
	return dir
}
