// Package dev runs an API on this machine while its author works on it: nodes in this
// process, the document published again whenever it is saved, and a line for each request.
package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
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
