// Command tollgate is the Tollgate API gateway. `tollgate node` runs a cluster node, and most other commands
// are clients of a node's admin API.
package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"github.com/tollgate/tollgate/cmd/cli"
)

func main() {
	limitMemory(slog.New(slog.DiscardHandler), memlimit.FromCgroup) // commands such as import read large files, too
	os.Exit(supervise(openNode))
}

// supervise runs the program with signal handling. The first SIGINT or SIGTERM starts a graceful shutdown, and
// a second one exits immediately unless a command is cleaning up.
func supervise(open openFunc) int {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	process := &cli.Process{
		Stdin:    os.Stdin,
		Stdout:   os.Stdout,
		Stderr:   os.Stderr,
		Env:      cli.Environment(os.Environ()),
		Terminal: cli.IsTerminal(os.Stdin) && cli.IsTerminal(os.Stderr),
	}
	a := &app{Process: process, open: open, exit: os.Exit}

	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() { // runs until the process exits
		<-signals
		cancel()
		for range signals {
			if !a.cleaningUp.Load() {
				os.Exit(cli.Failed)
			}
		}
	}()

	return a.run(ctx, os.Args[1:])
}

// app contains a command's external dependencies, so that tests can replace them.
type app struct {
	*cli.Process
	open openFunc
	// exit terminates the process immediately.
	exit func(status int)
	// cleaningUp is set by a command whose cleanup has its own timeout and must not be interrupted. It is needed
	// because programs such as timeout(1) send their signal twice.
	cleaningUp atomic.Bool
}

// run runs the program with the given streams and environment, and returns its exit status.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer, env []string) int {
	a := &app{
		Process: &cli.Process{Stdin: stdin, Stdout: stdout, Stderr: stderr, Env: cli.Environment(env)},
		open:    openNode,
		exit:    os.Exit,
	}
	return a.run(ctx, args)
}

func (a *app) run(ctx context.Context, args []string) int {
	if len(args) == 0 && a.Env[envContainer] != "" {
		args = []string{containerCommand(a.Env)}
	}
	return a.Execute(ctx, a.rootCommand(), protectAmount(args))
}

// documentation is the URL of the docs.
const documentation = "https://github.com/tollgate/tollgate/tree/main/docs"

func (a *app) rootCommand() *cobra.Command {
	v := readVersion()
	root := a.Root("tollgate", "A clustered API gateway with exact rate limits", v)
	addGroup := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: title})
		for _, cmd := range commands {
			cmd.GroupID = title
			root.AddCommand(cmd)
		}
	}

	addGroup("Start here:", a.devCommand(), a.nodeCommand())
	addGroup("Manage APIs:",
		a.importCommand(), a.applyCommand(), a.validateCommand(), a.convertCommand(), a.pricesCommand(),
		a.schemaCommand(), a.exportCommand(), a.diffCommand(), a.deployCommand(),
		a.revisionsCommand(), a.rollbackCommand(), a.apisCommand(),
		a.productsCommand(), a.cloneCommand(), a.deleteCommand(), a.secretsCommand(), a.explainCommand())
	addGroup("Quotas and consumers:",
		a.quotaCommand(), a.balanceCommand(), a.usageCommand(), a.eventsCommand(), a.rateLimitCommand(),
		a.consumersCommand(), a.keysCommand(), a.signCommand(), a.tokenCommand())
	addGroup("Manage the cluster:",
		a.membersCommand(), a.joinCommand(), a.leaveCommand(), a.transferCommand(), a.regionsCommand(),
		a.keygenCommand(), a.caCommand(), a.certificatesCommand())
	addGroup("Operate:",
		a.statusCommand(), a.readyCommand(), a.statsCommand(), a.rejectionsCommand(), a.auditCommand(),
		a.backupCommand(), a.restoreCommand(), a.recoverCommand())

	root.Long = root.Short + ". To get started, run `tollgate dev`.\n" +
		"The global flags apply to every command that connects to a node's admin API.\n\nDocumentation: " + documentation
	cli.SetGlobalFlags(root, connectionFlags())
	root.AddCommand(a.manCommand(), a.formerBenchCommand(), a.VersionCommand(v))
	acceptConfigDurations(root)
	return root
}

// formerBenchCommand forwards `tollgate bench` to the separate benchmark program.
func (a *app) formerBenchCommand() *cobra.Command {
	return &cobra.Command{
		Use:                "bench",
		Hidden:             true,
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			program, err := findBench()
			if err != nil && len(args) > 0 && slices.Contains([]string{"--help", "-h", "help"}, args[0]) {
				return a.Print([]byte("This command runs " + benchName + ", the benchmark: " + err.Error() + "\n"))
			}
			if err != nil {
				return err
			}

			if len(args) == 0 || !slices.Contains([]string{"compare", "load", "page"}, args[0]) {
				args = append([]string{"run"}, args...)
			}
			bench := exec.CommandContext(cmd.Context(), program, args...)
			bench.Stdin = a.Stdin
			bench.Stdout = a.Stdout
			bench.Stderr = a.Stderr
			bench.Cancel = func() error { return bench.Process.Signal(os.Interrupt) }

			err = bench.Run()
			var exit *exec.ExitError
			if errors.As(err, &exit) {
				return &cli.StatusError{Status: exit.ExitCode()} // it has already printed the error
			}
			return err
		},
	}
}

const benchName = "tollgate-bench"

// findBench looks for the benchmark next to this executable, and then in PATH.
func findBench() (string, error) {
	if self, err := os.Executable(); err == nil {
		sibling := filepath.Join(filepath.Dir(self), benchName)
		if info, err := os.Stat(sibling); err == nil && info.Mode().IsRegular() {
			return sibling, nil
		}
	}

	found, err := exec.LookPath(benchName)
	if err != nil {
		return "", cli.Usagef("%s was not found next to this program or in PATH; build it with `make bin/%s`",
			benchName, benchName)
	}
	return found, nil
}

// Release builds set version and commit with -ldflags "-X main.version=… -X main.commit=…". Other builds use
// Go's build information.
var version, commit string

func readVersion() cli.Version { return cli.ReadVersion("tollgate", version, commit) }

// manCommand generates man pages for packaging.
func (a *app) manCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "man DIR",
		Short:  "Write the man pages to a directory",
		Hidden: true,
		Args:   cli.Takes("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return err
			}

			root := cmd.Root()
			root.DisableAutoGenTag = true // keeps builds reproducible
			return doc.GenManTree(root, &doc.GenManHeader{
				Title:   "TOLLGATE",
				Section: "1",
				Source:  "Tollgate " + readVersion().Version,
				Manual:  "Tollgate",
			}, args[0])
		},
	}
}
