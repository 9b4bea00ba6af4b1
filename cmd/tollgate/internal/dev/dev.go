// Package dev runs an API on this machine while its author works on it: nodes in this
// process, the document published again whenever it is saved, and a line for each request.
package dev

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/tollgate/tollgate/store/config/overlay"
)

// MaxNodes is the most of Config.Nodes: the ports of more would meet those of others.
const MaxNodes = 9

// Config says what Run shows.
type Config struct {
	// File is the OpenAPI or Swagger document of the API; empty: the demo API runs, with
	// its own backend.
	File string
	// With are the files that add plugins to the document.
	With []string
	// Backends are the backends as catalog.ParseOptions.GiveServers takes them, instead
	// of those in the document; empty: the document names them.
	Backends []string
	// Nodes is how many nodes run, 1 to MaxNodes.
	Nodes int
	// Port is the port of the first node for clients; the next nodes have the ports behind
	// it. 0 means 8001, or the next free one.
	Port int
	// DataDir keeps the state of the nodes. Empty: the state is deleted at the end.
	DataDir string
	// Public lets other machines call the API. The admin API stays on this machine.
	Public bool
	// Program is how the reader calls this program, such as "tollgate".
	Program string
	// Version is that of the program.
	Version string
	// Out takes everything that Run tells. When it fails, Run ends.
	Out io.Writer
}

// stopTimeout bounds the stop of all nodes together.
const stopTimeout = 5 * time.Second

// session is one run.
type session struct {
	Config
	out     *printer
	ports   *ports
	nodes   []*running
	backend *backend
	api     *published
}

// Run serves the API until ctx ends, which is no error.
func Run(ctx context.Context, cfg Config) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s := &session{Config: cfg, out: &printer{w: cfg.Out, failed: cancel}}
	files, err := s.files()
	if err != nil {
		return err
	}
	if s.ports, err = reserve(cfg.Port, cfg.Nodes, cfg.Public, cfg.File == ""); err != nil {
		return err
	}
	defer s.ports.release()
	dir, temporary, err := s.dataDir()
	if err != nil {
		return err
	}
	defer func() {
		if err = errors.Join(err, s.stop()); temporary {
			err = errors.Join(err, os.RemoveAll(dir))
		}
	}()
	s.backend = serveBackend(s.ports.backend)
	if s.ports.moved != "" {
		s.out.printf("%s is taken: the API is at port %d.\n", s.ports.moved, s.ports.first)
	}
	if err := s.start(ctx, dir); err != nil {
		return ended(ctx, err)
	}
	s.api = &published{session: s, client: s.nodes[0].client()}
	return ended(ctx, s.follow(ctx, files))
}

// ended is nil where a run ended because it was told to, else why it ended.
func ended(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.Canceled) {
		return cause
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// files are those to follow: the document, then what stands beside it. There are none for the demo API.
func (s *session) files() (files []*watched, err error) {
	if s.File == "" {
		return nil, nil
	}
	what := "an OpenAPI or Swagger document"
	for _, path := range append([]string{s.File}, s.With...) {
		info, err := os.Stat(path)
		switch {
		case errors.Is(err, os.ErrNotExist):
			return nil, fmt.Errorf("%s: there is no such file", path)
		case err != nil:
			return nil, err
		case info.IsDir():
			return nil, fmt.Errorf("%s is a folder, must be %s; of a mounted file, it means that the file is not there", path, what)
		}
		files = append(files, &watched{path: path})
		what = "a file with plugins"
	}
	return files, nil
}

// dataDir is where the nodes keep their state.
func (s *session) dataDir() (dir string, temporary bool, err error) {
	if s.DataDir == "" {
		dir, err = os.MkdirTemp("", "tollgate-dev-")
		return dir, true, err
	}
	had, err := filepath.Glob(filepath.Join(s.DataDir, "n[1-9]"))
	if err == nil && len(had) > s.Nodes {
		err = fmt.Errorf("--nodes %d: --data-dir %s is that of %d nodes: say --nodes %d, or name another folder", s.Nodes, s.DataDir, len(had), len(had))
	}
	return s.DataDir, false, err
}

// follow publishes the API, again whenever one of its files changes, until ctx ends or a node
// does.
func (s *session) follow(ctx context.Context, files []*watched) error {
	changes := make(chan change)
	if files == nil {
		demo := overlay.Plain(overlay.File{Text: demoDocument(s.ports.backendURL())})
		if err := s.api.publish(ctx, demo); err != nil {
			return err
		}
	} else {
		go follow(ctx, files, changes) // ends with ctx
	}
	died := make(chan error, len(s.nodes))
	for _, n := range s.nodes {
		go func() {
			select {
			case <-n.node.Done():
				died <- fmt.Errorf("the node %s has ended: %w", n.id, n.node.Err())
			case <-ctx.Done():
			}
		}()
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-died:
			return err
		case c := <-changes:
			if c.err != nil {
				s.out.printf("%s: %v; %s\n", c.file, c.err, s.api.stays())
				continue
			}
			document, err := overlay.Merge(c.files[0], c.files[1:]...)
			var problems overlay.Problems
			if errors.As(err, &problems) {
				s.out.printf("%s", lines("", problems)+s.api.stays()+": correct the files and save them\n")
				continue
			}
			if err != nil {
				return err
			}
			if err := s.api.publish(ctx, document); err != nil {
				return err
			}
		}
	}
}

// stop ends everything that start began.
func (s *session) stop() error {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	stopped := make(chan error, 1)
	go func() {
		err := stopNodes(ctx, s.nodes)
		if s.backend != nil {
			s.backend.close()
		}
		stopped <- err
	}()
	select {
	case err := <-stopped:
		return err
	case <-time.After(stopTimeout + time.Second):
		return errors.New("the nodes do not stop; the program ends without them")
	}
}

// name is what people call the document.
func (s *session) name() string {
	if s.File == "" {
		return "the demo API"
	}
	return filepath.Base(s.File)
}

// printer is the terminal, which several goroutines write to.
type printer struct {
	mu sync.Mutex
	w  io.Writer
	// failed gets the error of the first write that fails: nobody reads any more.
	failed context.CancelCauseFunc
}

// Write writes whole lines (io.Writer).
func (p *printer) Write(text []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	n, err := p.w.Write(text)
	if err != nil {
		p.failed(fmt.Errorf("nobody reads the output: %w", err))
	}
	return n, err
}

func (p *printer) printf(format string, args ...any) {
	fmt.Fprintf(p, format, args...) // an error ends the run
}

// requests makes a line for people of each line of an access log.
type requests struct {
	out  *printer
	node string
	many bool // there are several nodes
	rest []byte
}

// entry is what it needs of an access log's line.
type entry struct {
	Time       time.Time `json:"time"`
	Method     string    `json:"method"`
	Path       string    `json:"path"`
	Domain     string    `json:"domain"`
	Status     int       `json:"status"`
	ResultCode int       `json:"resultCode"`
	Plugin     string    `json:"plugin"`
	Upstream   string    `json:"upstreamAddress"`
	Cut        string    `json:"cut"`
}

// Write takes lines of JSON (io.Writer).
func (r *requests) Write(text []byte) (int, error) {
	r.rest = append(r.rest, text...)
	var lines strings.Builder
	for {
		line, rest, whole := bytes.Cut(r.rest, []byte("\n"))
		if !whole {
			break
		}
		r.rest = rest
		var e entry
		if err := json.Unmarshal(line, &e); err != nil {
			return len(text), err
		}
		lines.WriteString(e.Time.Local().Format("15:04:05  "))
		if r.many {
			lines.WriteString(r.node + "  ")
		}
		lines.WriteString(e.String() + "\n")
	}
	if lines.Len() > 0 {
		r.out.printf("%s", lines.String())
	}
	return len(text), nil
}

// String is the request, its status, and why the backend did not answer it.
func (e entry) String() string {
	line := fmt.Sprintf("%s %-32s  %d", cmp.Or(printable(e.Method), "?"), cmp.Or(printable(e.Path), "?"), e.Status)
	if why := e.why(); why != "" {
		line += "  " + why
	}
	return line
}

// why says who answered in place of the backend, and for what reason; empty for an answer
// of the backend that is no error.
func (e entry) why() string {
	server := cmp.Or(e.Upstream, "its address")
	switch {
	case e.ResultCode != 0:
		why := reasons[e.ResultCode]
		if e.ResultCode == 40300 && e.Plugin == "CORS" {
			why = "CORS does not allow this origin, method or header"
		}
		return fmt.Sprintf("%s (%d)", strings.ReplaceAll(cmp.Or(why, "refused"), "SERVER", server), e.ResultCode)
	case e.Cut == "client":
		return "the client left before the end of the response"
	case e.Cut != "":
		return "the response broke off"
	case e.Upstream != "" && e.Status >= 400:
		return "the answer of the backend at " + e.Upstream
	case e.Plugin != "" && e.Upstream == "":
		return "answered by " + e.Plugin
	}
	return ""
}

// reasons are the result codes in plain words. SERVER stands for the address of the backend.
var reasons = map[int]string{
	20001: "the HMAC signature is missing, wrong or too old",
	20002: "the token (JWT) is missing, wrong or has expired",
	20004: "the quota is used up; the header Retry-After has the seconds until the window ends",
	20005: "the pattern of URI_REWRITE has a mistake",
	20006: "the new path of URI_REWRITE has a mistake",
	20008: "the server of PRE_API or FORWARD_AUTH does not answer",
	40000: "the request is malformed",
	40001: "the request does not match the document",
	40100: "the API key is missing or unknown",
	40300: "IPACL does not allow the address of the client",
	40301: "the API allows https only",
	40302: "the token lacks a scope that the endpoint needs",
	40303: "the key belongs to a product without this API",
	40304: "the consumer is suspended",
	40400: "no API has this path",
	40401: "the document has no such path, or not with this method",
	40800: "the body of the request came too slowly",
	41300: "the body of the request is too large",
	41700: "the header Expect asks for something unknown",
	42900: "the client has too many connections or requests at once",
	42901: "too many requests run at the same time (CONCURRENCY)",
	43100: "the header of the request is too large",
	50000: "an error inside Tollgate",
	50100: "the method is unknown",
	50200: "the backend at SERVER does not answer: is it running?",
	50201: "no backend is healthy",
	50300: "the quota cannot be decided now",
	50301: "the node is not ready, or full",
	50302: "the node has never reached the identity provider for its keys",
	50400: "the backend at SERVER took too long",
	50800: "the URL of the backend leads back to this gateway",
}

// printable is text of a client, fit for a terminal.
func printable(text string) string {
	return strings.Map(func(c rune) rune {
		if c < ' ' || c >= 0x7f && c < 0xa0 {
			return '?'
		}
		return c
	}, text)
}
