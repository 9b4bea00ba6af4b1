// Package dev implements `tollgate dev`, which runs an API locally during development. It starts nodes
// in-process, redeploys the spec whenever it is saved, and prints a line for each request.
package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/tollgate/tollgate/node/vault"
	"github.com/tollgate/tollgate/store/config/assembly"
	"github.com/tollgate/tollgate/store/config/overlay"
)

// MaxNodes is the maximum for Config.Nodes. With more nodes, the ports would overlap another session's range.
const MaxNodes = 9

// Config configures Run.
type Config struct {
	// File is a native file, or an API's OpenAPI or Swagger spec. Quick replaces it if there is no config
	// file. If neither is set, the demo APIs run with a built-in backend.
	File  string
	Quick *Quick
	// Env holds the environment variables that a native file may refer to.
	Env map[string]string
	// Secrets holds the secrets to store before the first deploy, by name.
	Secrets map[string]Secret
	// With lists overlay files that add plugins to the spec.
	With []string
	// Backends optionally overrides the spec's backends, in the format of reader.Options.SetBackends.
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
	native  nativeAPIs
	vault   vault.Memory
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

	s.ports, err = reserve(cfg.Port, cfg.Nodes, cfg.Public, s.isDemo())
	if err != nil {
		return err
	}
	defer s.ports.release()

	dir, temporary, err := s.dataDir()
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, s.stop())
		if temporary {
			err = errors.Join(err, os.RemoveAll(dir))
		}
	}()

	s.backend = serveBackend(s.ports.backend)
	if s.ports.moved != "" {
		s.out.printf("%s is in use, so the gateway is listening on port %d.\n", s.ports.moved, s.ports.first)
	}
	if err := s.start(ctx, dir); err != nil {
		return exitError(ctx, err)
	}

	s.api = &publisher{session: s, client: s.nodes[0].client()}
	if err := s.putSecrets(ctx); err != nil {
		return exitError(ctx, err)
	}
	return exitError(ctx, s.follow(ctx, files))
}

// exitError returns the reason a run ended, or nil if it was simply canceled.
func exitError(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.Canceled) {
		return cause
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (s *session) isDemo() bool { return s.File == "" && s.Quick == nil }

// files returns the files that were named on the command line.
func (s *session) files() (files []*watchedFile, err error) {
	first := s.File
	if s.Quick != nil {
		first = s.Quick.OpenAPI
	}
	if first == "" {
		return nil, nil
	}

	expected := "an OpenAPI or Swagger document, or a config file"
	for _, path := range append([]string{first}, s.With...) {
		info, err := os.Stat(path)
		switch {
		case errors.Is(err, os.ErrNotExist):
			return nil, fmt.Errorf("%s: no such file", path)
		case err != nil:
			return nil, err
		case info.IsDir():
			return nil, fmt.Errorf("%s is a directory, but must be %s; if you mounted it into a container, "+
				"check that the file exists on the host", path, expected)
		}
		files = append(files, &watchedFile{path: path})
		expected = "a gateway file or an OpenAPI Overlay"
	}
	return files, nil
}

// dataDir returns the directory for the nodes' state.
func (s *session) dataDir() (dir string, temporary bool, err error) {
	if s.DataDir == "" {
		dir, err = os.MkdirTemp("", "tollgate-dev-")
		return dir, true, err
	}

	existing, err := filepath.Glob(filepath.Join(s.DataDir, "n[1-9]"))
	if err == nil && len(existing) > s.Nodes {
		err = fmt.Errorf("invalid --nodes %d: --data-dir %s contains %d nodes; use --nodes %d, or a different directory",
			s.Nodes, s.DataDir, len(existing), len(existing))
	}
	return s.DataDir, false, err
}

// follow deploys the API and redeploys it on every change, until ctx is canceled or a node fails.
func (s *session) follow(ctx context.Context, files []*watchedFile) error {
	changes := make(chan change)
	if s.isDemo() {
		if err := s.api.publishDemo(ctx); err != nil {
			return err
		}
	} else {
		if s.Quick != nil {
			s.out.printf("These flags are equivalent to the following file, which you can save as %s:\n\n%s\n",
				assembly.DefaultName, s.Quick.file().Text)
		}
		w := &watcher{files: files, assemble: s.assembleIfNative}
		go w.follow(ctx, changes) // exits when ctx is canceled
	}

	died := make(chan error, len(s.nodes))
	for _, n := range s.nodes {
		go func() {
			select {
			case <-n.node.Done():
				died <- fmt.Errorf("node %s stopped unexpectedly: %w", n.id, n.node.Err())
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
			if err := s.reload(ctx, c); err != nil {
				return err
			}
		}
	}
}

// reload deploys the changed files, or prints what is wrong with them. An error ends the run.
func (s *session) reload(ctx context.Context, c change) error {
	if c.err != nil {
		s.out.printf("%s: %v; %s\n", c.file, c.err, s.api.liveStatus())
		return nil
	}
	if c.native != nil {
		return s.api.publishNative(ctx, c.native)
	}

	document, err := overlay.Merge(c.files[0], c.files[1:]...)
	var problems overlay.Problems
	if errors.As(err, &problems) {
		s.out.printf("%s", lines("", problems)+s.api.liveStatus()+"; fix the errors and save again\n")
		return nil
	}
	if err != nil {
		return err
	}
	return s.api.publish(ctx, document)
}

// assembleIfNative returns the native file that the watched files amount to, or nil if they are in another format.
func (s *session) assembleIfNative(files []overlay.File) *assembled {
	switch {
	case s.Quick != nil:
		return s.assemble(s.Quick.file())
	case len(files) == 1 && assembly.Accepts(files[0].Name, files[0].Text):
		return s.assemble(files[0])
	}
	return nil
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
		return errors.New("timed out waiting for the nodes to stop; exiting anyway")
	}
}

// name returns the spec's display name.
func (s *session) name() string {
	switch {
	case s.Quick != nil:
		return "the API"
	case s.File == "":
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
		p.failed(fmt.Errorf("cannot write the output: %w", err))
	}
	return n, err
}

func (p *printer) printf(format string, args ...any) {
	fmt.Fprintf(p, format, args...) // Write handles errors by ending the run
}
