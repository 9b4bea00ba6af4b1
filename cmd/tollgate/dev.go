package main

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/apply"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/dev"
	"github.com/tollgate/tollgate/store/config/assembly"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/overlay"
	"github.com/tollgate/tollgate/store/config/reader"
)

func (a *app) devCommand() *cobra.Command {
	cfg := dev.Config{Out: a.Stdout, Env: a.Env, Program: os.Args[0], Version: readVersion().Version}
	var quick dev.Quick
	var demo bool
	var secrets []string
	cmd := &cobra.Command{
		Use:   "dev [FILE]",
		Short: "Run a local gateway for development",
		Long: "Run a local gateway for development. FILE is a config file, or an OpenAPI or Swagger document. Without it, the\n" +
			"command runs ./tollgate.yaml, or a demo if there is none. With --backend, you don't need a file at all.\n\n" +
			"Whenever you save the file, or one that it refers to, the new version goes live. If it has errors, the command\n" +
			"shows them and keeps serving the last good version. Each request is logged on one line, with the reason if it\n" +
			"was rejected. Other machines cannot reach the gateway, and TOLLGATE_ variables are ignored. Press Ctrl-C to\n" +
			"stop.",
		Example: "  tollgate dev --backend http://127.0.0.1:3000 --limit 100/m\n" +
			"  tollgate dev tollgate.yaml\n" +
			"  tollgate dev openapi.json --backend http://127.0.0.1:3000",
		Args: cli.Takes("[FILE]"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				cfg.File = args[0]
			}
			if a.Env[envContainer] != "" {
				inContainer(&cfg)
			}

			var err error
			switch isQuick := cmd.Flags().Changed("backend"); {
			case demo && (isQuick || len(args) > 0):
				err = cli.Usagef("--demo cannot be combined with FILE or --backend")
			case isQuick:
				err = a.useQuick(&cfg, quick)
			case quick.Limits != nil:
				err = cli.Usagef("--limit needs --backend; in a file, set limits instead")
			case demo:
				cfg.File = ""
			default:
				err = a.useFile(&cfg)
			}
			if err != nil {
				return err
			}

			cfg.Secrets, err = a.devSecrets(secrets)
			if err != nil {
				return err
			}
			return a.runDev(cmd.Context(), cfg)
		},
	}

	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(&quick.Backend, "backend", "",
		"`URL` of a backend to serve at /, without a config file; FILE is then its OpenAPI document")
	flags.StringArrayVar(&quick.Limits, "limit", nil,
		"`LIMIT` for --backend, such as 100/m or '10/s by ip'; can be repeated")
	flags.BoolVar(&demo, "demo", false, "run the demo, even if there is a ./tollgate.yaml")
	flags.StringArrayVar(&secrets, "secret", nil,
		"read the value of ${secret:NAME} from a file, as `NAME=FILE`, and keep it only in memory; can be repeated")
	addWith(flags, &cfg.With)
	flags.StringArrayVar(&cfg.Backends, "endpoint-server", nil,
		"override the backend `URL` in a TOAST document"+routeBackendHelp)
	flags.IntVar(&cfg.Nodes, "nodes", 1, "number of nodes, 1 to 9; they share the quotas")
	flags.IntVar(&cfg.Port, "port", 0,
		"`PORT` for clients (default 8001, or the next free range); also takes PORT+1000 for the admin API, "+
			"PORT-1000 for cluster traffic and PORT+99 for the demo's backend; "+
			"each additional node takes the next port in the first three ranges")
	flags.StringVar(&cfg.DataDir, "data-dir", "",
		"keep APIs and quota usage in `DIR` between runs (default: discard them on exit)")
	return cmd
}

// useQuick configures dev mode for --backend, which turns FILE into the API's OpenAPI document.
func (a *app) useQuick(cfg *dev.Config, quick dev.Quick) error {
	text, _ := a.readDevFile(cfg.File)
	switch {
	case cfg.With != nil:
		return cli.Usagef("--with cannot be combined with --backend; write a tollgate.yaml, and put the settings under routes")
	case cfg.Backends != nil:
		return cli.Usagef("--endpoint-server cannot be combined with --backend; use only --backend")
	case formats.IsNative(text):
		return cli.Usagef("--backend takes an OpenAPI document as FILE, but %s is a config file; set backend in it instead",
			cli.Cell(cfg.File))
	}
	if err := quick.Check(); err != nil {
		return &cli.UsageError{Err: err}
	}

	quick.OpenAPI = cfg.File
	cfg.Quick = &quick
	cfg.File = ""
	return nil
}

// useFile configures dev mode for FILE or its default. Errors in the file are left for dev mode to report, so that
// they can be corrected while it runs.
func (a *app) useFile(cfg *dev.Config) error {
	if cfg.File == "" {
		cfg.File = a.defaultFile()
	}
	text, ok := a.readDevFile(cfg.File)
	if !ok || !assembly.Accepts(cfg.File, text) {
		a.warnOfUnused(cfg.File, cfg.With)
		return nil
	}

	_, err := a.assemble(overlay.File{Name: cfg.File, Text: text}, &documentFlags{
		overlays:    cfg.With,
		backends:    cfg.Backends,
		backendFlag: "--endpoint-server",
	})
	if _, isUsage := errors.AsType[*cli.UsageError](err); isUsage {
		return err
	}
	return nil
}

// readDevFile reads FILE ahead of dev mode, unless it is something like a pipe, which can be read only once.
func (a *app) readDevFile(name string) (text []byte, ok bool) {
	if info, err := os.Stat(name); err != nil || !info.Mode().IsRegular() {
		return nil, false
	}
	text, err := apply.ReadFile(name, a.Stdin)
	return text, err == nil
}

// runDev runs dev mode until ctx is canceled or the terminal closes.
func (a *app) runDev(ctx context.Context, cfg dev.Config) error {
	switch {
	case cfg.Nodes < 1 || cfg.Nodes > dev.MaxNodes:
		return cli.Usagef("invalid --nodes %d: must be between 1 and %d", cfg.Nodes, dev.MaxNodes)
	case cfg.Port < 0 || cfg.Port > 65535-cfg.Nodes:
		return cli.Usagef("invalid --port %d: must be a port number such as 8001", cfg.Port)
	case cfg.File == "" && cfg.With != nil:
		return cli.Usagef("--with requires a FILE to add the plugins to")
	case cfg.File == "" && cfg.Backends != nil:
		return cli.Usagef("--endpoint-server requires a FILE; to proxy to a backend without one, use --backend")
	}
	var servers reader.Options
	if err := errors.Join(servers.SetBackends(cfg.Backends), servers.CheckServers()); err != nil {
		return cli.Usagef("--endpoint-server: %v", err)
	}

	if !signal.Ignored(syscall.SIGHUP) { // respect nohup
		var cancel context.CancelFunc
		ctx, cancel = signal.NotifyContext(ctx, syscall.SIGHUP)
		defer cancel()
	}
	// If the output pipe closes, let the write fail so that we shut down cleanly.
	signal.Ignore(syscall.SIGPIPE)

	a.cleaningUp.Store(true)
	limitMemory(slog.New(slog.DiscardHandler), memlimit.FromCgroup)
	return dev.Run(ctx, cfg)
}
