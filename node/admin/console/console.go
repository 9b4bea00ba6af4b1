// Package console serves the web console. It consists of static files with no data or privileges: everything it
// shows comes from the public admin API, using the viewer's token.
package console

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"io/fs"
	"mime"
	"net/http"
	"path"
	"strings"
	"time"
)

// Path is the console's URL path.
const Path = "/console/"

//go:embed static
var static embed.FS

// policy is a Content Security Policy that only lets the page load its own files and call its own node.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// file is an embedded file, ready to serve.
type file struct {
	body      []byte
	mediaType string
	tag       string
}

// files maps paths below Path to their content.
var files = func() map[string]file {
	all := map[string]file{}
	err := fs.WalkDir(static, "static", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}

		body, err := static.ReadFile(name)
		sum := sha256.Sum256(body)
		all[strings.TrimPrefix(name, "static/")] = file{
			body:      body,
			mediaType: mime.TypeByExtension(path.Ext(name)),
			tag:       `"` + hex.EncodeToString(sum[:8]) + `"`,
		}
		return err
	})
	if err != nil { // cannot happen: the files are embedded
		panic(err)
	}
	return all
}()

// Handler serves the console under Path, and passes unknown paths to missing.
func Handler(missing http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		name, below := strings.CutPrefix(r.URL.Path, Path)
		if !below { // Path without its trailing slash
			http.Redirect(w, r, Path, http.StatusPermanentRedirect)
			return
		}

		if name == "" {
			name = "index.html"
		}
		f, ok := files[name]
		if !ok {
			missing(w, r)
			return
		}

		h := w.Header()
		h.Set("Content-Type", f.mediaType)
		h.Set("Content-Security-Policy", policy)
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cache-Control", "no-cache") // revalidate with the ETag on each load
		h.Set("ETag", f.tag)
		http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(f.body))
	}
}
