// Command tollgate is the gateway: `tollgate node` runs a node of a cluster,
// the other commands talk to the admin API of one.
package main

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/tollgate/tollgate/cmd/cli"
)

func main() {
	limitMemory(slog.New(slog.DiscardHandler), memlimit.FromCgroup) // commands such as import read large files, too
	os.Exit(supervise(openNode))
}

// supervise runs the process under signals: the first SIGINT or SIGTERM ends
// what is under way in good order, a second one ends the process, unless it tidies up.
func supervise(open openFunc) int {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	process := &cli.Process{Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Env: cli.Environment(os.Environ()),
		Terminal: cli.IsTerminal(os.Stdin) && cli.IsTerminal(os.Stderr)}
	a := &app{Process: process, open: open, exit: os.Exit}
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() { // lives as long as the process
		<-signals
		cancel()
		for range signals {
			if !a.tidies.Load() {
				os.Exit(cli.Failed)
			}
		}
	}()
	return a.run(ctx, os.Args[1:])
}
