package dev

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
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
	key    string // the name of the API that was deployed from a spec, if any
	guided bool   // whether the guide has been printed
}

// publish deploys a spec. If the spec is invalid, it prints the errors and changes nothing. It only returns an
// error if the nodes fail.
func (p *publisher) publish(ctx context.Context, document *overlay.Document) error {
	text := document.Text
	if toast.IsProduct(text) {
		p.out.printf("%s is a product, which cannot serve requests by itself; run dev with an API, "+
			"then add the product with `tollgate import --deploy`\n", p.name())
		return nil
	}

	opts := p.complete(text)
	saved, err := p.save(ctx, text, opts)
	if api.StatusOf(err) == http.StatusConflict && p.isRenamed(ctx, text, opts) {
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
		return fmt.Errorf("deploying %s: %w", p.name(), err)
	}

	former := append(p.native.keys(), p.key) // the file may have been native before
	p.key = saved.Key
	p.native.set(saved.Key, nil)
	for _, key := range former {
		if key == "" || key == saved.Key {
			continue
		}
		if err := p.remove(ctx, key); err != nil {
			return err
		}
	}

	p.out.printf("%s", lines("warning: ", document.Locate(saved.Warnings)))
	if !p.guided {
		p.guided = true
		p.out.printf("%s", p.guide(ctx, text, opts, saved))
	} else {
		p.out.printf("%s was reloaded\n", p.name())
	}
	return nil
}

// publishDemo deploys the two demo APIs, one in each format.
func (p *publisher) publishDemo(ctx context.Context) error {
	if err := p.publishNative(ctx, p.assemble(demoFile(p.ports.backendURL()))); err != nil {
		return err
	}

	text := demoDocument(p.ports.backendURL())
	opts := p.complete(text)
	saved, err := p.save(ctx, text, opts)
	if err != nil {
		return fmt.Errorf("deploying %s: %w", p.name(), err)
	}

	warnings := overlay.Plain(overlay.File{Text: text}).Locate(saved.Warnings)
	p.out.printf("%s%s", lines("warning: ", warnings), p.guide(ctx, text, opts, saved))
	return nil
}

// isRenamed reports whether a conflict only means that the API was renamed. After a rename, the public URLs still
// belong to the API with the old name, which must be deleted first. The spec is known to be valid, or it would
// not have reached the conflict check.
func (p *publisher) isRenamed(ctx context.Context, text []byte, opts reader.Options) bool {
	doc, err := formats.Parse(text, opts)
	if err != nil || p.key == "" || doc.API.Key == p.key {
		return false
	}

	var list []catalog.Summary
	if err := p.client.Call(ctx, http.MethodGet, api.DomainsPath, nil, &list); err != nil {
		return false
	}

	inSpec := func(u string) bool {
		return slices.ContainsFunc(doc.API.PublicURLs, func(wanted config.PublicURL) bool {
			return config.LocationOf(u) == config.LocationOf(wanted.String())
		})
	}
	return !slices.ContainsFunc(list, func(other catalog.Summary) bool {
		unrelated := other.Key != p.key && other.Key != doc.API.Key
		return unrelated && other.DeployedRevision != nil && slices.ContainsFunc(other.PublicURLs, inSpec)
	})
}

// remove deletes the API under its old name after a rename.
func (p *publisher) remove(ctx context.Context, key string) error {
	_, err := p.client.Do(ctx, api.Request{
		Method: http.MethodDelete,
		Path:   api.DomainPath(key),
		Query:  url.Values{"confirm": {key}},
	})
	if err != nil && api.StatusOf(err) != http.StatusNotFound {
		return fmt.Errorf("removing the API under its old name %s: %w", key, err)
	}
	p.native.set(key, nil)
	return nil
}

// notKey matches the characters to replace when deriving an API name.
var notKey = regexp.MustCompile(`[^a-z0-9]+`)

// complete fills in what a spec omits. The API name defaults to the file name, and the backend to the built-in
// echo server.
func (p *publisher) complete(text []byte) reader.Options {
	opts := node.ParseOptions()
	opts.Merged = p.With != nil
	err := opts.SetBackends(p.Backends)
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
		needsBackend := strings.Contains(problem.Message, "--backend") ||
			strings.Contains(problem.Message, "--endpoint-server")
		if opts.Backend == "" && needsBackend {
			opts.Backend = p.ports.backendURL()
		}
	}
	return opts
}

// save imports and deploys a spec. It can be retried safely, because deploying is idempotent.
func (p *publisher) save(ctx context.Context, text []byte, opts reader.Options) (saved api.Saved, err error) {
	query := url.Values{"deploy": {"true"}, "replace": {"true"}, "endpointServer": opts.BackendFlags()}
	if opts.Key != "" {
		query.Set("key", opts.Key)
	}

	err = retry(ctx, func(ctx context.Context) error {
		response, err := p.client.Do(ctx, api.Request{
			Method: http.MethodPost,
			Path:   api.DomainsPath,
			Query:  query,
			Body:   text,
			Files:  append([]string{p.name()}, p.With...),
		})
		if err != nil {
			return err
		}
		return json.Unmarshal(response.Body, &saved)
	})
	return saved, err
}

// retry retries an admin request while the cluster has no leader.
func retry(ctx context.Context, request func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	for {
		err := request(ctx)
		if api.StatusOf(err) != http.StatusServiceUnavailable {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(publishInterval):
		}
	}
}

// validationErrors formats a spec's errors, followed by what is being served in the meantime.
func (p *publisher) validationErrors(document *overlay.Document, rejected *api.Error) string {
	return lines("", document.Locate(problemsOf(rejected))) + p.liveStatus() + "; fix the errors and save again\n"
}

// problemsOf returns the problems in a node's rejection, or its message as the only problem.
func problemsOf(rejected *api.Error) []config.Problem {
	if len(rejected.Problems) > 0 {
		return rejected.Problems
	}
	_, message, _ := strings.Cut(rejected.Message, " ") // strip the code
	return []config.Problem{{Path: "$", Message: message}}
}

// liveStatus describes what is served while the spec is invalid.
func (p *publisher) liveStatus() string {
	if p.key == "" && len(p.native.keys()) == 0 {
		return "nothing is live yet"
	}
	return "the last good version is still live"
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
			b.WriteString(printable(problem.ShownPath()) + ": ")
		}
		b.WriteString(printable(problem.Message) + "\n")
	}
	return b.String()
}
