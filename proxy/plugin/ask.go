package plugin

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// MaxPreAPIBody is the largest response of PRE_API or FORWARD_AUTH, in bytes. The client gets
// 20008 if the response is larger.
const MaxPreAPIBody = 1 << 20

// decisionServer is the server of PRE_API or FORWARD_AUTH. It decides whether a call continues.
type decisionServer struct {
	plugin      string
	server      *upstream.Server
	method      string
	path, query []byte
	timeout     time.Duration
	observer    Observer
	ended       Counter
}

func newDecisionServer(env *Env, plugin, method, rawURL string, timeout time.Duration) (*decisionServer, error) {
	origin, path, query, err := splitURL(rawURL)
	if err != nil {
		return nil, err
	}
	server, err := env.PreAPIServer(origin)
	if err != nil {
		return nil, err
	}
	return &decisionServer{plugin, server, method, []byte(path), []byte(query), timeout, env.PreAPI, env.Ended}, nil
}

// splitURL splits a URL into origin, path and query, without decoding them. The query keeps its
// question mark.
func splitURL(s string) (origin, path, query string, err error) {
	if _, err := url.Parse(s); err != nil { // its error repeats the URL, which may hold a key
		return "", "", "", errors.New("the url cannot be read")
	}
	scheme, rest, ok := strings.Cut(s, "://")
	if !ok {
		return "", "", "", errors.New("the url has no scheme: write http:// or https:// before it")
	}
	rest, _, _ = strings.Cut(rest, "#")
	if i := strings.IndexByte(rest, '?'); i >= 0 {
		rest, query = rest[:i], rest[i:]
	}
	path = "/"
	if i := strings.IndexByte(rest, '/'); i >= 0 {
		rest, path = rest[:i], rest[i:]
	}
	return scheme + "://" + rest, path, query, nil
}

// prepare builds the request to the server. The request has the headers of the client, but not
// its body or URL, nor headers that describe these. The request is never sent twice: the server
// may count requests or log a user in.
func (s *decisionServer) prepare(c *Exchange) *upstream.Request {
	r := &c.preAPI
	r.Method, r.Path, r.Query = s.method, s.path, s.query
	r.Fields, r.Without, r.Set = c.Request.Fields, header.Subject, nil
	r.Forwarded = c.Upstream.Forwarded
	r.Forwarded.Prefix, r.Forwarded.Mounted = nil, nil // they describe a URL that the server does not get
	r.Once, r.Whole, r.Timeout, r.Via = true, true, s.timeout, c.Via
	r.ID, r.Client, r.Version = c.ID, c.Upstream.Client, c.Upstream.Version
	return r
}

// ask sends the request of prepare and stores the response in c.Answer. Its error is for the
// client.
func (s *decisionServer) ask(c *Exchange) error {
	start := time.Now()
	r := &c.preAPI
	span := c.beginSpan(s.plugin, r)
	_, err := s.server.Do(r, &c.Response)
	c.endSpan(span, s.server, r, false, err)
	if err == nil {
		s.observer.Responded(time.Since(start))
		return nil
	}
	c.Cause = fmt.Errorf("calling the server of %s: %w", s.plugin, err)
	var failed *upstream.Error
	if !errors.As(err, &failed) {
		return err
	}
	s.observer.Failed(s.server.Host(), failed)
	if failed.Reason == upstream.Full {
		return apierror.ResponsesFull
	}
	return apierror.PreAPIFailed
}

// end makes the response of the server the response to the client.
func (s *decisionServer) end(c *Exchange) {
	s.ended.Inc()
	if s.method == "HEAD" && c.Request.Method != "HEAD" {
		c.Response.WantBody()
	}
}

// explain describes the request to the server. passes names the status that lets a call continue.
func (s *decisionServer) explain(passes string) Finding {
	where := s.server.URL(s.path, nil)
	if len(s.query) > 0 {
		where += "?…" // it may hold a key
	}
	return unknown(fmt.Sprintf("%s %s is asked, with the client's header: %s lets the call go on, any other status is the answer, none within %v is 20008",
		s.method, where, passes, s.timeout))
}
