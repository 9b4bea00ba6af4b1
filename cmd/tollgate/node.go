package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/dev"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/store"
)

// flagConfig names the config file. It is not itself a setting.
const flagConfig = "config"

// runningNode is the part of node.Node that the node command uses. Stopping may be called concurrently with
// Close.
type runningNode interface {
	ProxyAddr() string
	AdminAddr() string
	ClusterAddr() string
	Done() <-chan struct{}
	Err() error
	Close(ctx context.Context) error
	Stopping() string
	Reload() error
}

// openFunc starts a node and returns once it is listening.
type openFunc func(ctx context.Context, cfg node.Config) (runningNode, error)

func (a *app) nodeCommand() *cobra.Command {
	var check bool
	cmd := &cobra.Command{
		Use:   "node",
		Short: "Run a cluster node",
		Long: "Run a cluster node. You can use the same command line for every start, because a node that already has state\n" +
			"ignores --bootstrap, and uses --join only to find a cluster whose addresses have changed.\n\n" +
			"Every flag can also be set with an environment variable (TOLLGATE_DATA_DIR for --data-dir) or in the YAML file\n" +
			"given with --config (data-dir: /var/lib/tollgate). Flags override variables, and variables override the file.",
		Example: "  tollgate node --id n1 --data-dir /var/lib/tollgate --bootstrap",
		Args:    cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			// Do this first, so that SIGHUP can never kill the node.
			hangUps := make(chan os.Signal, 1)
			signal.Notify(hangUps, syscall.SIGHUP)
			defer signal.Stop(hangUps)
			// Likewise, don't die if the process that reads standard output goes away.
			signal.Ignore(syscall.SIGPIPE)

			resolved, err := resolveSettings(cmd.Flags(), a.Env)
			if err != nil {
				return err
			}
			cfg, err := resolved.config()
			if err != nil {
				return err
			}
			cfg.Version = readVersion().Version
			cfg.Logger = newLogger(a.Stderr, resolved.text(node.LogLevel), resolved.text(node.LogFormat))

			if check {
				a.warnOfEnvironment(cfg)
				resolved.warnOfLegacySecret(cfg)
				return a.checkNode(resolved, cfg)
			}

			if err := cfg.Validate(); err != nil {
				return &cli.UsageError{Err: withProblemCount(err)}
			}
			a.warnOfEnvironment(cfg)
			resolved.warnOfLegacySecret(cfg)
			return a.runNode(cmd.Context(), cfg, hangUps)
		},
	}

	cmd.SetHelpFunc(nodeHelp)
	flags := cmd.Flags()
	flags.SortFlags = false
	for _, s := range node.Settings {
		f := flags.VarPF(&flagValue{Setting: s}, s.Name, "", s.Help)
		if s.Kind == node.Toggle {
			f.NoOptDefVal = "true"
		}
	}
	flags.String(flagConfig, "", "read settings from this YAML `FILE`")
	flags.BoolVar(&check, flagCheck, false,
		"validate the settings and the files they refer to, print the effective values, and exit")
	for _, s := range node.Former {
		flags.Var(&flagValue{Setting: s}, s.Name, s.Help)
		_ = flags.MarkHidden(s.Name) // cannot fail: the flag exists
	}
	return cmd
}

// runNode runs a node until ctx is canceled or the node fails.
func (a *app) runNode(ctx context.Context, cfg node.Config, hangUps <-chan os.Signal) error {
	limitMemory(cfg.Logger, memlimit.FromCgroup)
	watch := &watchdog{app: a, limit: cfg.LameDuck + cfg.DrainTimeout + stopTime - stopReserve}
	defer watch.end()
	defer context.AfterFunc(ctx, watch.begin)()

	n, err := a.open(ctx, cfg)
	if err != nil {
		if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
			return nil // canceled during startup
		}
		return fmt.Errorf("the node failed to start: %w", err)
	}
	watch.running.Store(&n)
	notify(cfg.Logger, daemon.SdNotifyReady)
	cfg.Logger.Info("node started", "id", cfg.ID, "listen", n.ProxyAddr(), "admin", n.AdminAddr(), "cluster", n.ClusterAddr())

	fatal := a.waitForEnd(ctx, cfg, n, hangUps)
	if errors.Is(fatal, store.ErrDiskHung) {
		disconnect()
		return fatal // a graceful shutdown would write to the disk, and the cluster is waiting for this node to exit
	}

	watch.begin()
	notify(cfg.Logger, daemon.SdNotifyStopping)
	stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), cfg.LameDuck+cfg.DrainTimeout+node.StopGrace)
	defer cancel()
	began := time.Now()
	if err := n.Close(stop); err != nil {
		return errors.Join(fatal, fmt.Errorf("the node did not shut down cleanly: %w", err))
	}
	cfg.Logger.Info("node stopped", "id", cfg.ID, "tookSeconds", time.Since(began).Round(time.Millisecond).Seconds())
	return fatal
}

// notify reports the node's state to systemd, if systemd started it (see sd_notify(3)).
func notify(logger *slog.Logger, state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		logger.Warn("failed to notify systemd", "state", state, "error", err)
	}
}

// waitForEnd reloads on each SIGHUP until the node should stop. It returns nil if the stop was requested, or
// the node's error if it failed.
func (a *app) waitForEnd(ctx context.Context, cfg node.Config, n runningNode, hangUps <-chan os.Signal) error {
	for {
		select {
		case <-hangUps:
			cfg.Logger.Info("reloading certificates and token files, reopening the access log", "id", cfg.ID)
			_ = n.Reload() // Reload logs its own errors
		case <-ctx.Done():
			cfg.Logger.Info("node stopping", "id", cfg.ID,
				"lameDuckSeconds", cfg.LameDuck.Seconds(), "drainTimeoutSeconds", cfg.DrainTimeout.Seconds())
			return nil
		case <-n.Done():
			fatal := n.Err()
			if fatal == nil {
				fatal = errors.New("no reason given")
			}
			return fmt.Errorf("the node stopped unexpectedly: %w", fatal)
		}
	}
}

// withProblemCount adds a summary line to an error that lists several problems.
func withProblemCount(err error) error {
	if n := strings.Count(err.Error(), "\n") + 1; n > 1 {
		return fmt.Errorf("the node's settings have %d problems\n%w", n, err)
	}
	return err
}

// newLogger returns a logger that writes to w. The level and format must already be validated.
func newLogger(w io.Writer, level, format string) *slog.Logger {
	var opts slog.HandlerOptions
	var l slog.Level
	if l.UnmarshalText([]byte(level)) == nil {
		opts.Level = l
	}
	if format == "text" {
		return slog.New(slog.NewTextHandler(w, &opts))
	}
	return slog.New(slog.NewJSONHandler(w, &opts))
}

// nodeHelp prints the help for `tollgate node`, with an example followed by the grouped settings.
func nodeHelp(cmd *cobra.Command, _ []string) {
	var b strings.Builder
	fmt.Fprintf(&b, "Example:\n%s\n\n%s\n\nUsage:\n  %s\n\nFlags:\n", cmd.Example, cmd.Long, cmd.UseLine())

	others := pflag.NewFlagSet("", pflag.ContinueOnError)
	others.SortFlags = false
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if _, ok := node.SettingNamed(f.Name); !ok {
			others.AddFlag(f)
		}
	})

	for _, group := range node.SettingGroups {
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		flags.SortFlags = false
		for _, name := range group.Names {
			flags.AddFlag(cmd.Flags().Lookup(name))
		}
		fmt.Fprintf(&b, "\n%s:\n%s", group.Title, flags.FlagUsages())
	}
	fmt.Fprintf(&b, "\nOther:\n%s", others.FlagUsages())
	cmd.Print(b.String())
}

// openNode starts a real node.
func openNode(ctx context.Context, cfg node.Config) (runningNode, error) {
	n, err := node.Open(ctx, cfg)
	if err != nil {
		return nil, err // avoid returning a typed nil
	}
	return n, nil
}

// flagCheck validates and prints the settings instead of starting the node.
const flagCheck = "check"

// maskedSecret replaces secrets in printed settings.
const maskedSecret = "********"

// checkNode validates the settings and prints their effective values as a config file, with each value's source
// in a comment.
func (a *app) checkNode(resolved *settings, cfg node.Config) error {
	if err := node.Check(&cfg); err != nil {
		return &cli.UsageError{Err: withProblemCount(err)}
	}

	var rows [][2]string
	widest := 0
	for _, s := range node.Settings {
		setting, ok := resolved.given[s.Name]
		switch {
		case !ok: // the key came from the environment
			rows = append(rows, [2]string{"# cluster key: " + maskedSecret, envClusterKey})
			continue
		case s.Value(&cfg) != nil:
			setting.value = s.Value(&cfg) // includes derived defaults
		}

		text, err := yamlLine(s, setting.value)
		if err != nil {
			return err
		}
		if text == "" {
			continue
		}
		widest = max(widest, len(text))
		rows = append(rows, [2]string{text, setting.from})
	}
	if resolved.token.from != "" {
		rows = append(rows, [2]string{"# deprecated secret: " + maskedSecret, resolved.token.from})
	}

	var out bytes.Buffer
	for _, row := range rows {
		fmt.Fprintf(&out, "%-*s  # %s\n", widest, row[0], row[1])
	}
	return a.Print(out.Bytes())
}

// yamlLine formats a setting as a config file line, or returns "" if it is empty.
func yamlLine(s node.Setting, value any) (string, error) {
	switch v := value.(type) {
	case nil:
		return "", nil
	case string:
		if v == "" {
			return "", nil
		}
	case []string:
		if len(v) == 0 {
			return "", nil
		}
		item, err := flowList(v)
		return s.Name + ": " + item, err
	case bool: // marshaled below, like a string
	default:
		return fmt.Sprintf("%s: %v", s.Name, v), nil // such as 2s or 10MiB
	}

	line, err := yaml.Marshal(map[string]any{s.Name: value})
	return string(bytes.TrimSpace(line)), err
}

// flowList formats a list as one line of YAML.
func flowList(list []string) (string, error) {
	var node yaml.Node
	if err := node.Encode(list); err != nil {
		return "", err
	}
	node.Style = yaml.FlowStyle
	line, err := yaml.Marshal(&node)
	return string(bytes.TrimSpace(line)), err
}

// envContainer is only set in the container image.
const envContainer = node.EnvPrefix + "CONTAINER"

// mounted is where dev mode looks for a spec in a container.
const mounted = "/api.yaml"

// imageVariables must match the environment variables in the Dockerfile.
var imageVariables = map[string]string{
	envContainer:        "true",
	"TOLLGATE_DATA_DIR": "/data",
	"TOLLGATE_LISTEN":   ":8001",
	"TOLLGATE_ADMIN":    ":9001",
	"TOLLGATE_CLUSTER":  ":7001",
}

// containerCommand returns the image's default command: `node` if the user has set any Tollgate variable, and
// `dev` otherwise. A misconfigured node should fail rather than start a demo.
func containerCommand(env map[string]string) string {
	for name, value := range env {
		if strings.HasPrefix(name, node.EnvPrefix) && value != imageVariables[name] {
			return "node"
		}
	}
	return "dev"
}

// inContainer adapts dev mode to a container, where clients connect from outside and only the volume is
// writable.
func inContainer(cfg *dev.Config) {
	cfg.Public = true
	cfg.Program = "docker run --rm tollgate"
	if cfg.DataDir == "" {
		cfg.DataDir = imageVariables["TOLLGATE_DATA_DIR"]
	}
	if _, err := os.Stat(mounted); err == nil && cfg.File == "" {
		cfg.File = mounted
	}
}

// memoryShare is the fraction of a container's memory that Go may use. The rest covers memory that Go doesn't
// track, such as the executable and kernel buffers.
const memoryShare = 0.9

// limitMemory derives Go's memory limit from the cgroup, so that a large deploy triggers garbage collection
// instead of an OOM kill. GOMEMLIMIT takes precedence.
func limitMemory(logger *slog.Logger, limit memlimit.Provider) {
	_, err := memlimit.Set(memlimit.WithRatio(memoryShare), memlimit.WithProvider(limit))
	if err != nil && !errors.Is(err, memlimit.ErrNoCgroup) && !errors.Is(err, memlimit.ErrCgroupsNotSupported) {
		logger.Warn("cannot read the container's memory limit; set GOMEMLIMIT instead", "error", err)
	}
}

const (
	// stopTime is how long a shutdown may take beyond --lame-duck and --drain-timeout. The watchdog fires
	// stopReserve before that deadline.
	stopTime    = 5 * time.Second
	stopReserve = 250 * time.Millisecond
)

// watchdog forces the process to exit if a shutdown takes too long.
type watchdog struct {
	app     *app
	limit   time.Duration
	running atomic.Pointer[runningNode] // nil during startup

	mu    sync.Mutex
	timer *time.Timer
	over  bool
}

// begin starts the shutdown timer.
func (w *watchdog) begin() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer == nil && !w.over {
		w.timer = time.AfterFunc(w.limit, w.forceExit)
	}
}

func (w *watchdog) forceExit() {
	step := "startup"
	if n := w.running.Load(); n != nil {
		step = (*n).Stopping()
	}

	printed := make(chan struct{})
	go func() {
		defer close(printed)
		fmt.Fprintf(w.app.Stderr, "tollgate node: shutdown is stuck at: %s; exiting anyway\n", step)
	}()
	select {
	case <-printed:
	case <-time.After(stopReserve / 2): // stderr itself may be blocked
	}

	w.app.exit(cli.Failed)
}

// end disarms the watchdog.
func (w *watchdog) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.over = true
	if w.timer != nil {
		w.timer.Stop()
	}
}
