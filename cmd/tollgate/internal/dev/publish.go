package dev

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/overlay"
)

const (
	// publishTimeout bounds the attempts to publish while the cluster has no leader.
	publishTimeout  = 15 * time.Second
	publishInterval = 100 * time.Millisecond
)

// published is the API as clients find it.
type published struct {
	*session
	client *api.Client
	key    string // of the domain that is live, empty while there is none
}

// publish makes a document live. A document with mistakes changes nothing, and the mistakes
// are shown. An error is one of the nodes.
func (p *published) publish(ctx context.Context, document *overlay.Document) error {
	text := document.Text
	if catalog.IsProduct(text) {
		p.out.printf("%s is a product, which gets no requests itself: run dev with an API, and publish the product there with `tollgate import --deploy`\n", p.name())
		return nil
	}
	opts := p.complete(text)
	saved, err := p.save(ctx, text, opts)
	if api.StatusOf(err) == http.StatusConflict && p.isMoved(ctx, text, opts) {
		if err := p.remove(ctx, p.key); err != nil {
			return err
		}
		saved, err = p.save(ctx, text, opts)
	}
	var rejected *api.Error
	if errors.As(err, &rejected) && rejected.Status < http.StatusInternalServerError {
		p.out.printf("%s", p.validationErrors(document, rejected))
		return nil
	}
	if err != nil {
		return fmt.Errorf("publishing %s: %w", p.name(), err)
	}
	former := p.key
	p.key = saved.Key
	if former != "" && former != saved.Key {
		if err := p.remove(ctx, former); err != nil {
			return err
		}
	}
	p.out.printf("%s", lines("warning: ", document.Locate(saved.Warnings)))
	if former == "" {
		p.out.printf("%s", p.guide(ctx, text, opts, saved))
	} else {
		p.out.printf("%s is live as saved\n", p.name())
	}
	return nil
}

// isMoved tells whether the document only has a new key: its public URLs are then those of the API
// under its former key, which must go first. The document has no mistakes, or it would get no
// conflict.
func (p *published) isMoved(ctx context.Context, text []byte, opts catalog.ParseOptions) bool {
	doc, err := catalog.Parse(text, opts)
	if err != nil || p.key == "" || doc.Domain.Key == p.key {
		return false
	}
	var list []catalog.Summary
	if err := p.client.Call(ctx, http.MethodGet, api.DomainsPath, nil, &list); err != nil {
		return false
	}
	return !slices.ContainsFunc(list, func(other catalog.Summary) bool {
		return other.Key != p.key && other.Key != doc.Domain.Key && other.DeployedRevision != nil && slices.ContainsFunc(other.PublicURLs, func(u string) bool {
			return slices.ContainsFunc(doc.Domain.PublicURLs, func(own catalog.PublicURL) bool { return catalog.LocationOf(u) == catalog.LocationOf(own.String()) })
		})
	})
}

// remove takes an API away whose key has changed.
func (p *published) remove(ctx context.Context, key string) error {
	_, err := p.client.Do(ctx, api.Request{Method: http.MethodDelete, Path: api.DomainPath(key), Query: url.Values{"confirm": {key}}})
	if err != nil && api.StatusOf(err) != http.StatusNotFound {
		return fmt.Errorf("taking /%s away, which has another key now: %w", key, err)
	}
	return nil
}

// notKey is what no key of a domain has.
var notKey = regexp.MustCompile(`[^a-z0-9]+`)

// complete gives a document what it leaves open: the key is then the name of the file, and
// the backend one that answers with the request that it gets.
func (p *published) complete(text []byte) catalog.ParseOptions {
	opts := node.ParseOptions()
	opts.Beside = p.With != nil
	err := opts.GiveServers(p.Backends)
	if err == nil {
		_, err = catalog.Parse(text, opts)
	}
	var problems catalog.Problems
	errors.As(err, &problems)
	for _, problem := range problems { // they say what may be given beside the document
		if strings.Contains(problem.Message, "--key") {
			name := strings.ToLower(strings.TrimSuffix(p.name(), filepath.Ext(p.name())))
			opts.Key = cmp.Or(strings.Trim(notKey.ReplaceAllString(name, "-"), "-"), "api")
		}
		if opts.Backend == "" && strings.Contains(problem.Message, "--endpoint-server") {
			opts.Backend = p.ports.backendURL()
		}
	}
	return opts
}

// save imports and deploys a document. It is repeated while the cluster has no leader:
// publishing twice does no harm.
func (p *published) save(ctx context.Context, text []byte, opts catalog.ParseOptions) (saved api.Saved, err error) {
	timeout, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	query := url.Values{"deploy": {"true"}, "replace": {"true"}, "endpointServer": opts.GivenServers()}
	if opts.Key != "" {
		query.Set("key", opts.Key)
	}
	for {
		response, err := p.client.Do(timeout, api.Request{Method: http.MethodPost, Path: api.DomainsPath, Query: query, Body: text, Files: append([]string{p.name()}, p.With...)})
		if err == nil {
			return saved, json.Unmarshal(response.Body, &saved)
		}
		if api.StatusOf(err) != http.StatusServiceUnavailable {
			return saved, err
		}
		select {
		case <-timeout.Done():
			return saved, err
		case <-time.After(publishInterval):
		}
	}
}

// validationErrors tells what is wrong with a document, and what clients get meanwhile.
func (p *published) validationErrors(document *overlay.Document, rejected *api.Error) string {
	list := rejected.Problems
	if len(list) == 0 {
		_, message, _ := strings.Cut(rejected.Message, " ") // the code
		list = []catalog.Problem{{Path: "$", Message: message}}
	}
	return lines("", document.Locate(list)) + p.stays() + ": correct the document and save it\n"
}

// stays says what clients get while the document is wrong.
func (p *published) stays() string {
	if p.key == "" {
		return "nothing is live yet"
	}
	return "the API stays live as it was"
}

// lines are FILE:LINE: PATH: MESSAGE, which editors and terminals make links of.
func lines(kind string, problems overlay.Problems) string {
	var b strings.Builder
	for _, problem := range problems {
		if problem.File != "" {
			b.WriteString(problem.Location() + ": ")
		}
		b.WriteString(kind)
		if problem.Path != "$" {
			b.WriteString(printable(problem.Path) + ": ")
		}
		b.WriteString(printable(problem.Message) + "\n")
	}
	return b.String()
}

const (
	// look is between two looks at the document. Notifications of the system do not come
	// from the folders of other machines, nor from those that a container has mounted.
	look = 100 * time.Millisecond
	// still is how long a document must not change before it is read: editors write it in
	// pieces, or empty it first.
	still = 250 * time.Millisecond
	// gone is how long a document must be missing before that is told: editors move the old
	// file away before they put the new one in its place.
	gone = 2 * time.Second
)

// watched is a document that changes.
type watched struct {
	path string

	info  os.FileInfo // as it was last seen, nil while it is missing
	since time.Time   // when info changed last
	told  bool        // this state has been read, or told of
	text  []byte      // as it was last read
}

// change is what the files say now, or why one of them says nothing.
type change struct {
	files []overlay.File
	file  string
	err   error
}

// follow sends what the files say, and again whenever one of them has changed, until ctx ends.
// Programs often write several: it waits until all are still.
func follow(ctx context.Context, files []*watched, changes chan<- change) {
	tick := time.NewTicker(look)
	defer tick.Stop()
	changed := false
	for first := true; ; first = false {
		var found []change
		for _, w := range files {
			text, ok, err := w.look(time.Now(), first)
			if err != nil {
				found = append(found, change{file: w.path, err: err})
			}
			changed = changed || ok && text != nil
		}
		if changed && !slices.ContainsFunc(files, func(w *watched) bool { return !w.told || w.text == nil }) {
			changed = false
			all := change{}
			for _, w := range files {
				all.files = append(all.files, overlay.File{Name: w.path, Text: w.text})
			}
			found = append(found, all)
		}
		for _, c := range found {
			select {
			case changes <- c:
			case <-ctx.Done():
				return
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// look returns the text if it has changed since the last call, or why there is none. The first time
// it does not wait until the document is still.
func (w *watched) look(now time.Time, first bool) (changed []byte, ok bool, err error) {
	info, err := os.Stat(w.path)
	if err != nil {
		info = nil
	}
	if !same(w.info, info) {
		w.info, w.since, w.told = info, now, false
	}
	wait := still
	if info == nil {
		wait = gone
	}
	if w.told || !first && now.Sub(w.since) < wait {
		return nil, false, nil
	}
	w.told = true
	if info == nil {
		w.text = nil
		return nil, true, errors.New("cannot be read: " + plainError(err))
	}
	if replaced(info) {
		return nil, true, errors.New("cannot be followed: a new file has taken its place outside of the container. Mount the folder, and run `dev FILE`")
	}
	text, err := readDocument(w.path)
	switch {
	case err != nil:
		w.text = nil
		return nil, true, err
	case w.text != nil && bytes.Equal(text, w.text):
		return nil, false, nil
	}
	w.text = text
	return text, true, nil
}

func same(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	return os.SameFile(a, b) && replaced(a) == replaced(b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
}

// readDocument reads the file, unless it is larger than any document may be.
func readDocument(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, errors.New("cannot be read: " + plainError(err))
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, catalog.MaxDocumentBytes+1))
	if err == nil && len(text) > catalog.MaxDocumentBytes {
		err = fmt.Errorf("is larger than %d MiB, the most that a document may have", catalog.MaxDocumentBytes>>20)
	}
	return text, err
}

// plainError is an error of a file without its path, which the caller names.
func plainError(err error) string {
	var at *os.PathError
	if errors.As(err, &at) {
		return at.Err.Error()
	}
	return err.Error()
}
