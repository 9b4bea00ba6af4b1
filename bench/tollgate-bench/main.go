// Command tollgate-bench measures Tollgate's throughput, latency and quota exactness under load. It is a
// separate program to keep the plotting libraries out of the gateway.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tollgate/tollgate/bench"
	"github.com/tollgate/tollgate/bench/report"
	"github.com/tollgate/tollgate/cmd/cli"
)

// version and commit are set by release builds (-ldflags "-X main.version=… -X main.commit=…"). Other builds
// fall back to Go's build info.
var version, commit string

// app gives commands their standard streams and environment.
type app struct{ *cli.Process }

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process
	a := &app{&cli.Process{Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Env: cli.Environment(os.Environ())}}
	os.Exit(a.run(ctx, os.Args[1:]))
}

func (a *app) run(ctx context.Context, args []string) int {
	return a.Execute(ctx, a.rootCommand(), args)
}

func readVersion() cli.Version { return cli.ReadVersion("tollgate-bench", version, commit) }

func (a *app) rootCommand() *cobra.Command {
	v := readVersion()
	root := a.Root("tollgate-bench", "Benchmark Tollgate, or load-test any gateway", v)
	root.AddCommand(a.runCommand(), a.loadCommand(), a.compareCommand(), a.pageCommand(), a.VersionCommand(v))
	return root
}

const (
	// defaultResults is the default output directory, with one subdirectory per run.
	defaultResults = "bench-results"
	// tableFile is the name of the text table in a run's directory.
	tableFile = "table.txt"
	// Values of --peers.
	peersAuto, peersNone = "auto", "none"
)

// runFlags are the flags of `tollgate-bench run`.
type runFlags struct {
	cfg              bench.Config
	list, json       bool
	out, peers, page string
	merge            string
}

func (a *app) runCommand() *cobra.Command {
	var f runFlags
	cmd := &cobra.Command{
		Use:   "run [SCENARIO...]",
		Short: "Measure throughput, latency and exactness, and compare with other gateways",
		Long: "Start Tollgate clusters on loopback, measure their throughput and latency under load, and check that\n" +
			"quotas stay exact. A wrong count fails the run. Peers such as nginx and Envoy's ratelimit\n" +
			"are measured in the same run, if they are installed (`make bench-peers`). Without SCENARIO, all scenarios\n" +
			"run, which takes about sixteen minutes on two cores. Use --list to see them.\n\n" +
			"The result is printed, and saved as report.json, table.txt and plots in a directory named after the date " +
			"and commit.\n" +
			"Use `tollgate-bench compare` to compare two results, and `tollgate-bench load` to test your own gateway.",
		Example: "  tollgate-bench run\n  tollgate-bench run quota-end failover --slices 10",
		Args:    cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			f.cfg.Scenarios = args
			return a.runBench(cmd, &f)
		},
	}

	flags := cmd.Flags()
	flags.BoolVar(&f.list, "list", false, "list the scenarios and exit")
	flags.BoolVar(&f.cfg.Short, "short", false, "without SCENARIO, run only the scenarios that the published figures need")
	flags.StringVar(&f.out, "out", defaultResults, "`DIR` in which to create the result's directory")
	flags.StringVar(&f.merge, "merge", "",
		"if the run passes, merge it into the earlier result in `DIR` instead of saving it in --out")
	flags.StringVar(&f.peers, "peers", peersAuto, "whether to measure the peers that are installed, `auto|none`")
	flags.IntVar(&f.cfg.Connections, "connections", 0,
		"number of connections, unless the scenario varies it (default: set by the scenario)")
	flags.Float64Var(&f.cfg.Rate, "rate", 0,
		"requests per second for open loops, unless the scenario varies it (default: set by the scenario)")
	flags.IntVar(&f.cfg.Slices, "slices", bench.DefaultSlices, "number of time slices to measure")
	flags.IntVar(&f.cfg.Rounds, "rounds", bench.DefaultRounds,
		"number of rounds to spread the slices over, where results take turns")
	flags.DurationVar(&f.cfg.Slice, "slice", bench.DefaultSlice, "length of each slice")
	flags.DurationVar(&f.cfg.Warmup, "warmup", bench.DefaultWarmup, "how long to send load before measuring")
	flags.StringVar(&f.cfg.Binary, "binary", "",
		"tollgate binary to measure, as a `FILE` (default: next to this program, or in PATH)")
	flags.StringVar(&f.cfg.Dir, "dir", "",
		"`DIR` for the nodes' data during the run (default: the system's temporary directory)")
	flags.StringVar(&f.page, "page", "", "also write the result to this Markdown `FILE`")
	flags.BoolVar(&f.json, "json", false, "print JSON")
	return cmd
}

// runBench runs the benchmark, saves and prints the results, and returns an error if any failed.
func (a *app) runBench(cmd *cobra.Command, f *runFlags) error {
	if f.peers != peersAuto && f.peers != peersNone {
		return cli.Usagef("--peers %q: must be %s or %s", f.peers, peersAuto, peersNone)
	}
	if err := f.cfg.Validate(); err != nil {
		return &cli.UsageError{Err: err}
	}
	if f.list {
		return a.listScenarios(f)
	}

	stored, err := mergeTarget(f.merge)
	if err != nil {
		return err
	}
	if f.cfg.Binary == "" {
		f.cfg.Binary, err = findTollgate()
		if err != nil {
			return err
		}
	}

	f.cfg.Peers = f.peers == peersAuto
	f.cfg.Command = commandLine(cmd)
	f.cfg.Progress = a.Stderr
	f.cfg.Terminal = cli.IsTerminal(a.Stderr)
	if err := os.MkdirAll(f.out, 0o755); err != nil { // fail before the run rather than after it
		return err
	}

	run, err := bench.Run(cmd.Context(), f.cfg)
	if err != nil {
		return interrupted(cmd.Context(), err)
	}

	saved := run
	dir := filepath.Join(f.out, report.DirectoryName(run.Began, run.Commit))
	page := f.page
	switch {
	case stored == nil:
	case failure(run) != nil:
		page = "" // it still shows the stored run
	default:
		bench.Merge(stored, run)
		saved = stored
		dir = f.merge
	}

	saveErr := saveRun(saved, dir, page)
	printErr := a.printRun(run, f.json)
	if saveErr == nil {
		fmt.Fprintf(a.Stderr, "saved in %s\n", dir)
	}
	return errors.Join(failure(run), saveErr, printErr)
}

// mergeTarget loads the run that --merge names, or returns nil if dir is empty.
func mergeTarget(dir string) (*report.Run, error) {
	if dir == "" {
		return nil, nil
	}
	stored, err := report.Load(filepath.Join(dir, report.File))
	if err != nil {
		return nil, cli.Usagef("--merge %s: must be the directory of an earlier result: %v", dir, err)
	}
	if here := report.ThisMachine(); stored.Machine.CPU != here.CPU || stored.Machine.Cores != here.Cores {
		return nil, cli.Usagef("--merge %s: it was measured on another kind of machine (%s), so run all scenarios again",
			dir, stored.Machine)
	}
	return stored, nil
}

// findTollgate looks for tollgate next to this executable and then in PATH.
func findTollgate() (string, error) {
	if self, err := os.Executable(); err == nil {
		beside := filepath.Join(filepath.Dir(self), "tollgate")
		if info, err := os.Stat(beside); err == nil && info.Mode().IsRegular() {
			return beside, nil
		}
	}
	found, err := exec.LookPath("tollgate")
	if err != nil {
		return "", cli.Usagef("tollgate not found next to this program or in PATH: set --binary")
	}
	return found, nil
}

// saveRun saves a run with its table and plots in dir. If page is not empty, it also writes a Markdown page to
// that path.
func saveRun(run *report.Run, dir, page string) error {
	// Save the JSON first, since everything else can be regenerated from it.
	if err := run.Save(dir); err != nil {
		return err
	}

	var text bytes.Buffer
	if err := run.WriteTable(&text); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, tableFile), text.Bytes(), 0o644); err != nil {
		return err
	}

	plots, err := run.Plots(dir)
	if err != nil || page == "" {
		return err
	}
	return writePage(run, plots, page)
}

// printRun prints a run as a table or as JSON.
func (a *app) printRun(run *report.Run, asJSON bool) error {
	if !asJSON {
		var text bytes.Buffer
		if err := run.WriteTable(&text); err != nil {
			return err
		}
		return a.Print(text.Bytes())
	}
	return a.PrintJSON(run)
}

// failure returns an error that lists the run's failures, or nil.
func failure(run *report.Run) error {
	wrong := bench.Failed(run)
	if len(wrong) == 0 {
		return nil
	}
	return fmt.Errorf("the run failed\n%s", strings.Join(wrong, "\n"))
}

// listScenarios prints the selected scenarios.
func (a *app) listScenarios(f *runFlags) error {
	list, err := f.cfg.List()
	if err != nil {
		return err
	}
	if f.json {
		return a.PrintJSON(list)
	}

	var out bytes.Buffer
	rows := make([][]string, len(list))
	for i, s := range list {
		rows[i] = []string{s.Name, fmt.Sprint(len(s.Points)), s.Summary}
	}
	if err := cli.Table(&out, "SCENARIO|POINTS|WHAT", rows); err != nil {
		return err
	}
	return a.Print(out.Bytes())
}

// hiddenFlags may contain secrets. outputFlags affect only where results go, not what is measured.
var (
	hiddenFlags = []string{"secret-key", "header"}
	outputFlags = []string{"out", "merge", "page", "json", "dir"}
)

// commandLine reconstructs the command line for the report. It masks hiddenFlags, and omits outputFlags and the
// executable's path.
func commandLine(cmd *cobra.Command) string {
	words := []string{cmd.CommandPath()}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if slices.Contains(outputFlags, f.Name) {
			return
		}
		value := f.Value.String()
		if slices.Contains(hiddenFlags, f.Name) {
			value = "***"
		}
		words = append(words, "--"+f.Name+"="+shellWord(value))
	})

	for _, arg := range cmd.Flags().Args() {
		words = append(words, shellWord(arg))
	}
	return strings.Join(words, " ")
}

// shellWord quotes s for a shell if necessary.
func shellWord(s string) string {
	needsQuotes := func(r rune) bool {
		safe := unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("-_./:,=*@%+", r)
		return r > unicode.MaxASCII || !safe
	}
	if s != "" && !strings.ContainsFunc(s, needsQuotes) {
		return s
	}
	return cli.ShellQuote(s)
}

// interrupted replaces a context cancellation error with a clearer message.
func interrupted(ctx context.Context, err error) error {
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return errors.New("interrupted: no results were saved")
	}
	return err
}
