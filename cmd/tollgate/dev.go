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
	"github.com/tollgate/tollgate/cmd/tollgate/internal/dev"
	"github.com/tollgate/tollgate/store/config/reader"
)

func (a *app) devCommand() *cobra.Command {
	cfg := dev.Config{Out: a.Stdout, Program: os.Args[0], Version: readVersion().Version}
	cmd := &cobra.Command{
		Use:   "dev [FILE]",
		Short: "Try Tollgate, or an API of yours, on this machine",
		Long: "Run the API of an OpenAPI or Swagger document on this machine. When you save the document, the new version is live\n" +
			"at once. If the document has mistakes, the command shows them, and the last good version stays live. Each request\n" +
			"appears as a line, with the reason if it was refused. Without FILE, a demo API runs.\n" +
			"Other machines cannot call the API. The command ignores TOLLGATE_ variables. Ctrl-C stops it.",
		Example: "  tollgate dev shop.yaml --endpoint-server http://127.0.0.1:3000\n" +
			"  tollgate dev openapi.json --with gateway.yaml",
		Args: cli.Takes("[FILE]"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				cfg.File = args[0]
			}
			if a.Env[envContainer] != "" {
				inContainer(&cfg)
			}
			a.warnOfUnused(cfg.File, cfg.With)
			return a.runDev(cmd.Context(), cfg)
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	addWith(flags, &cfg.With)
	addServers(flags, &cfg.Backends, "in place of the one in the document")
	flags.IntVar(&cfg.Nodes, "nodes", 1, "number of nodes, 1 to 9; they share the quotas")
	flags.IntVar(&cfg.Port, "port", 0, "`PORT` of the API (default 8001, or the next free one); further nodes use the next ports")
	flags.StringVar(&cfg.DataDir, "data-dir", "", "`FOLDER` that keeps APIs and quotas for the next start; without the flag, the command deletes them at its end")
	return cmd
}

// runDev runs dev mode until ctx is canceled or the terminal closes.
func (a *app) runDev(ctx context.Context, cfg dev.Config) error {
	switch {
	case cfg.Nodes < 1 || cfg.Nodes > dev.MaxNodes:
		return cli.Usagef("--nodes %d: must be 1 to %d", cfg.Nodes, dev.MaxNodes)
	case cfg.Port < 0 || cfg.Port > 65535-cfg.Nodes:
		return cli.Usagef("--port %d: must be a port such as 8001", cfg.Port)
	case cfg.File == "" && cfg.With != nil:
		return cli.Usagef("--with: goes with a document: the demo API has its plugins inside")
	case cfg.File == "" && cfg.Backends != nil:
		return cli.Usagef("--endpoint-server: goes with a document: the demo API has a server of its own")
	}
	var servers reader.Options
	if err := errors.Join(servers.GiveServers(cfg.Backends), servers.CheckServers()); err != nil {
		return cli.Usagef("--endpoint-server: %v", err)
	}
	if !signal.Ignored(syscall.SIGHUP) { // respect nohup
		var cancel context.CancelFunc
		ctx, cancel = signal.NotifyContext(ctx, syscall.SIGHUP)
		defer cancel()
	}
	// If the output pipe closes, let the write fail so that we shut down cleanly.
	signal.Ignore(syscall.SIGPIPE)
	a.tidies.Store(true)
	limitMemory(slog.New(slog.DiscardHandler), memlimit.FromCgroup)
	return dev.Run(ctx, cfg)
}
