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
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/overlay"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/toast"
)

const (
	// publishTimeout is how long a deploy is retried while the cluster has no leader.
	publishTimeout  = 15 * time.Second
	publishInterval = 100 * time.Millisecond
)

// publisher tracks the deployed API.
type publisher struct {
	*session
	client *api.Client
	key    string // the deployed API's name, if any
}

// publish deploys a spec. If the spec is invalid, it prints the errors and changes nothing. It only returns an
// error if the nodes fail.
func (p *publisher) publish(ctx context.Context, document *overlay.Document) error {
	text := document.Text
	if toast.IsProduct(text) {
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

// isMoved reports whether a conflict only means that the API was renamed. After a rename, the public URLs still
// belong to the API with the old name, which must be deleted first. The spec is known to be valid, or it would
// not have reached the conflict check.
func (p *publisher) isMoved(ctx context.Context, text []byte, opts reader.Options) bool {
	doc, err := formats.Parse(text, opts)
	if err != nil || p.key == "" || doc.Domain.Key == p.key {
		return false
	}
	var list []catalog.Summary
	if err := p.client.Call(ctx, http.MethodGet, api.DomainsPath, nil, &list); err != nil {
		return false
	}
	return !slices.ContainsFunc(list, func(other catalog.Summary) bool {
		return other.Key != p.key && other.Key != doc.Domain.Key && other.DeployedRevision != nil && slices.ContainsFunc(other.PublicURLs, func(u string) bool {
			return slices.ContainsFunc(doc.Domain.PublicURLs, func(own config.PublicURL) bool { return config.LocationOf(u) == config.LocationOf(own.String()) })
		})
	})
}

// remove deletes the API under its old name after a rename.
func (p *publisher) remove(ctx context.Context, key string) error {
	_, err := p.client.Do(ctx, api.Request{Method: http.MethodDelete, Path: api.DomainPath(key), Query: url.Values{"confirm": {key}}})
	if err != nil && api.StatusOf(err) != http.StatusNotFound {
		return fmt.Errorf("taking /%s away, which has another key now: %w", key, err)
	}
	return nil
}

// notKey matches the characters to replace when deriving an API name.
var notKey = regexp.MustCompile(`[^a-z0-9]+`)

// complete fills in what a spec omits. The API name defaults to the file name, and the backend to the built-in
// echo server.
func (p *publisher) complete(text []byte) reader.Options {
	opts := node.ParseOptions()
	opts.Beside = p.With != nil
	err := opts.GiveServers(p.Backends)
	if err == nil {
		_, err = formats.Parse(text, opts)
	}
	var problems config.Problems
	errors.As(err, &problems)
	for _, problem := range problems { // the messages name the flags that would supply the missing values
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

// save imports and deploys a spec. It retries while the cluster has no leader, which is safe because deploying
// is idempotent.
func (p *publisher) save(ctx context.Context, text []byte, opts reader.Options) (saved api.Saved, err error) {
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

// validationErrors formats a spec's errors, followed by what is being served in the meantime.
func (p *publisher) validationErrors(document *overlay.Document, rejected *api.Error) string {
	list := rejected.Problems
	if len(list) == 0 {
		_, message, _ := strings.Cut(rejected.Message, " ") // strip the code
		list = []config.Problem{{Path: "$", Message: message}}
	}
	return lines("", document.Locate(list)) + p.stays() + ": correct the document and save it\n"
}

// stays describes what is served while the spec is invalid.
func (p *publisher) stays() string {
	if p.key == "" {
		return "nothing is live yet"
	}
	return "the API stays live as it was"
}

// lines formats problems as FILE:LINE: PATH: MESSAGE, which editors and terminals turn into links.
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
	// look is the polling interval. File notifications don't work for network file systems or container mounts.
	look = 100 * time.Millisecond
	// settleTime is how long a file must be unchanged before it is read, because editors may truncate it or write it
	// in pieces.
	settleTime = 250 * time.Millisecond
	// missingTime is how long a file must be missing before we report it, because editors may move the old file
	// away before they write the new one.
	missingTime = 2 * time.Second
)

// watchedFile is a file being polled for changes.
type watchedFile struct {
	path string

	info  os.FileInfo // the latest stat, or nil if the file is missing
	since time.Time   // when info last changed
	told  bool        // whether this state has been read or reported
	text  []byte      // the latest content
}

// change is either the files' new contents or an error reading one of them.
type change struct {
	files []overlay.File
	file  string
	err   error
}

// follow sends the files' contents initially and after each change, until ctx is canceled. It waits for all
// files to settle, because programs often write several together.
func follow(ctx context.Context, files []*watchedFile, changes chan<- change) {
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
		if changed && !slices.ContainsFunc(files, func(w *watchedFile) bool { return !w.told || w.text == nil }) {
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

// look returns the file's content if it has changed since the last call, or an error if it is unreadable. The
// first call does not wait for the file to settle.
func (w *watchedFile) look(now time.Time, first bool) (changed []byte, ok bool, err error) {
	info, err := os.Stat(w.path)
	if err != nil {
		info = nil
	}
	if !same(w.info, info) {
		w.info, w.since, w.told = info, now, false
	}
	wait := settleTime
	if info == nil {
		wait = missingTime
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

// readDocument reads a file, up to the maximum size of a spec.
func readDocument(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, errors.New("cannot be read: " + plainError(err))
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, config.MaxDocumentBytes+1))
	if err == nil && len(text) > config.MaxDocumentBytes {
		err = fmt.Errorf("is larger than %d MiB, the most that a document may have", config.MaxDocumentBytes>>20)
	}
	return text, err
}

// plainError returns a file error's message without the path, which the caller adds.
func plainError(err error) string {
	var at *os.PathError
	if errors.As(err, &at) {
		return at.Err.Error()
	}
	return err.Error()
}
