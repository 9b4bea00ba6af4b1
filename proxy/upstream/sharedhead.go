package upstream

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

// message converts the request for net/http. message stores the request body in r, because the body
// must end together with the response.
func (h *shared) message(req *Request, r *sharedRest) *http.Request {
	s := h.server
	host, path := s.host, s.base+string(req.Path)
	if len(req.HostHeader) > 0 {
		host = string(req.HostHeader)
	}
	// net/http would read such a path as a host. It removes the prefix again, provided that it matches Request.Host.
	if strings.HasPrefix(path, "//") {
		path = "//" + host + path
	}
	m := &http.Request{
		Method: req.Method, Host: host, Header: make(http.Header, len(req.Fields)+8),
		URL: &url.URL{Scheme: s.scheme(), Host: s.host, Opaque: path},
	}
	if len(req.Query) > 0 {
		m.URL.RawQuery, m.URL.ForceQuery = string(req.Query[1:]), len(req.Query) == 1
	}
	without := req.omitted() | header.Withheld
	for i := range req.Fields {
		if f := &req.Fields[i]; f.Traits&without == 0 {
			m.Header[string(f.Name)] = append(m.Header[string(f.Name)], string(f.Value))
		}
	}
	req.head = req.appendOwn(req.head[:0])
	addLines(m.Header, req.head)
	m.Header["Te"] = trailersToken
	if _, ok := req.Fields.Value(userAgent); !ok {
		m.Header["User-Agent"] = none
	}
	for _, f := range req.Announced {
		if req.mayFollow(f) {
			if m.Trailer == nil {
				m.Trailer = http.Header{}
			}
			m.Trailer[http.CanonicalHeaderKey(string(f.Name))] = nil
		}
	}
	switch {
	case req.Coming != nil:
		up, again := req.Coming.(*sharedUpload)
		if !again {
			up = newSharedUpload(req.Coming)
		}
		up.server = s
		r.upload, req.Coming = up, nil
		m.Body, m.ContentLength = &sending{upload: up, watch: &r.watch, trailers: m.Trailer}, req.Length
	case len(req.Body) > 0 || m.Trailer != nil:
		setTrailers(m.Trailer, req.Trailers)
		r.held = &heldBody{pieces: slices.Clone(req.Body)}
		m.Body, m.ContentLength = r.held, req.bodyLength()
	}
	return m
}

var (
	trailersToken = []string{"trailers"}
	none          = []string{""} // prevents the default User-Agent of net/http
	userAgent     = []byte("User-Agent")
)

// addLines adds fields that are written as HTTP/1.1 lines.
func addLines(to http.Header, lines []byte) {
	for len(lines) > 0 {
		line, after, err := httpsyntax.Line(lines)
		if err != nil {
			return // cannot happen: the gateway wrote these lines
		}
		lines = after
		if f, err := httpsyntax.Split(line); err == nil {
			to[string(f.Name)] = append(to[string(f.Name)], string(f.Value))
		}
	}
}

// setTrailers sets the values of the announced trailers. Other trailers are dropped.
func setTrailers(announced http.Header, lines []byte) {
	if announced == nil {
		return
	}
	all := http.Header{}
	addLines(all, lines)
	for name, values := range all {
		if name = http.CanonicalHeaderKey(name); hasKey(announced, name) {
			announced[name] = append(announced[name], values...)
		}
	}
}

func hasKey(h http.Header, name string) bool {
	_, ok := h[name]
	return ok
}

// take copies the head of a response into a.
func (h *shared) take(a *Response, from *http.Response) error {
	if from.StatusCode > 599 {
		return fmt.Errorf("the answer's status is %d: it must be 100 to 599", from.StatusCode)
	}
	a.text = a.text[:0]
	a.head = head{status: from.StatusCode, fields: a.appendFields(a.head.fields[:0], from.Header), length: from.ContentLength}
	if len(from.Trailer) > 0 { // the announced trailers
		names := strings.Join(slices.Collect(maps.Keys(from.Trailer)), ", ")
		a.head.fields = append(a.head.fields, header.Field{Name: trailerName, Value: []byte(names), Traits: header.Lookup(trailerName)})
	}
	a.Status, a.Phrase = from.StatusCode, nil
	return nil
}

// appendFields converts fields of net/http. The text is stored in a.text.
func (a *Response) appendFields(list header.List, from http.Header) header.List {
	for name, values := range from {
		for _, value := range values {
			begin := len(a.text)
			a.text = append(append(a.text, name...), value...)
			text := a.text[begin:len(a.text):len(a.text)]
			f := header.Field{Name: text[:len(name):len(name)], Value: text[len(name):]}
			f.Traits = header.Lookup(f.Name)
			list = append(list, f)
		}
	}
	return list
}
