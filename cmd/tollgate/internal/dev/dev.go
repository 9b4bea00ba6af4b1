// Package dev implements `tollgate dev`, which runs an API locally during development. It starts nodes
// in-process, redeploys the spec whenever it is saved, and prints a line for each request.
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

// MaxNodes is the maximum for Config.Nodes. With more nodes, the ports would overlap another session's range.
const MaxNodes = 9

// Config configures Run.
type Config struct {
	// File is the API's OpenAPI or Swagger spec. If it is empty, a demo API runs with a built-in backend.
	File string
	// With lists overlay files that add plugins to the spec.
	With []string
	// Backends optionally overrides the spec's backends, in the format of reader.Options.GiveServers.
	Backends []string
	// Nodes is the number of nodes, from 1 to MaxNodes.
	Nodes int
	// Port is the first node's client port, and the other nodes use the following ones. If it is 0, Run uses
	// 8001 or the next free range.
	Port int
	// DataDir stores the nodes' state. If it is empty, the state is deleted on exit.
	DataDir string
	// Public exposes the API to other machines. The admin API stays on loopback.
	Public bool
	// Program is the command name to use in printed examples, such as "tollgate".
	Program string
	// Version is the program's version.
	Version string
	// Out receives all output. Run returns if a write fails.
	Out io.Writer
}

// stopTimeout is the timeout for stopping all nodes.
const stopTimeout = 5 * time.Second

// session is the state of one Run.
type session struct {
	Config
	out     *printer
	ports   *ports
	nodes   []*running
	backend *backend
	api     *publisher
}

// Run serves the API until ctx is canceled, and then returns nil.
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
	s.api = &publisher{session: s, client: s.nodes[0].client()}
	return ended(ctx, s.follow(ctx, files))
}

// ended returns the reason a run ended, or nil if it was simply canceled.
func ended(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.Canceled) {
		return cause
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// files returns the spec and its overlay files, or nil for the demo API.
func (s *session) files() (files []*watchedFile, err error) {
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
		files = append(files, &watchedFile{path: path})
		what = "a file with plugins"
	}
	return files, nil
}

// dataDir returns the directory for the nodes' state.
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

// follow deploys the API and redeploys it on every change, until ctx is canceled or a node fails.
func (s *session) follow(ctx context.Context, files []*watchedFile) error {
	changes := make(chan change)
	if files == nil {
		demo := overlay.Plain(overlay.File{Text: demoDocument(s.ports.backendURL())})
		if err := s.api.publish(ctx, demo); err != nil {
			return err
		}
	} else {
		go follow(ctx, files, changes) // exits when ctx is canceled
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

// stop stops the nodes and the backend.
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

// name returns the spec's display name.
func (s *session) name() string {
	if s.File == "" {
		return "the demo API"
	}
	return filepath.Base(s.File)
}

// printer serializes writes to the terminal.
type printer struct {
	mu sync.Mutex
	w  io.Writer
	// failed cancels the run when a write fails.
	failed context.CancelCauseFunc
}

// Write implements io.Writer. Callers pass whole lines.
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
	fmt.Fprintf(p, format, args...) // Write handles errors by ending the run
}

// requests converts access log entries to human-readable lines.
type requests struct {
	out  *printer
	node string
	many bool // whether there are several nodes
	rest []byte
}

// entry contains the access log fields that are displayed.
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

// Write implements io.Writer for a stream of JSON lines.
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

// String formats the request, its status and any explanation.
func (e entry) String() string {
	line := fmt.Sprintf("%s %-32s  %d", cmp.Or(printable(e.Method), "?"), cmp.Or(printable(e.Path), "?"), e.Status)
	if why := e.why(); why != "" {
		line += "  " + why
	}
	return line
}

// why explains where an error or a gateway-generated response came from. It returns "" for a successful backend
// response.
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

// reasons explains each result code. SERVER is replaced with the backend's address.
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

// printable replaces control characters in client input.
func printable(text string) string {
	return strings.Map(func(c rune) rune {
		if c < ' ' || c >= 0x7f && c < 0xa0 {
			return '?'
		}
		return c
	}, text)
}
