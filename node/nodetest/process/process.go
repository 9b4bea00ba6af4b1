// Package process runs nodes and other programs as child processes for the benchmark, the demo and tests. It
// starts and stops them, and reports their exit status and resource usage.
package process

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Command describes a program to run.
type Command struct {
	// Name identifies the process in errors, such as "n1" or "nginx".
	Name string
	// Path is the executable, and Args its arguments.
	Path string
	Args []string
	// Env lists extra NAME=VALUE variables. The child also inherits this process's environment, except for
	// TOLLGATE_ variables.
	Env []string
	// Dir is the working directory. It defaults to the current one.
	Dir string
	// Log is the file that output is appended to.
	Log string
	// Orphaned is the signal that the child gets if this process dies first (Linux only). It defaults to
	// SIGKILL, so set it for a program that must stop its own children.
	Orphaned syscall.Signal
	// Died, if set, is called once on a separate goroutine if the process exits without a call to Stop, Kill or
	// MayEnd.
	Died func(*Process)
}

// Process is a child process together with its process group. It is safe for concurrent use.
type Process struct {
	name string
	log  string
	cmd  *exec.Cmd
	done chan struct{} // closed on exit
	died func(*Process)
	// signals is a lock that prevents signaling the process while it is being reaped, since its PID could then
	// be reused.
	signals      sync.Mutex
	ended        bool // reaped, so it must not be signaled
	exitExpected bool // the exit is expected
}

// Start runs a command in a new process group, so that Ctrl-C reaches only the parent, which then stops its
// children. On Linux, the kernel stops the child if the parent is killed. The caller must call Stop or Kill.
func Start(c Command) (*Process, error) {
	out, err := os.OpenFile(c.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, fmt.Errorf("%s: its log: %w", c.Name, err)
	}
	defer out.Close() // the child has its own descriptor

	cmd := exec.Command(c.Path, c.Args...)
	c.prepare(cmd)
	cmd.Stdout, cmd.Stderr = out, out
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("%s does not start: %w", c.Name, err)
	}

	p := &Process{name: c.Name, log: c.Log, cmd: cmd, done: make(chan struct{}), died: c.Died}
	go p.wait() // Stop and Kill wait for it
	return p, nil
}

// Output runs a command until it exits or ctx is canceled, and returns its combined output. Log and Died are
// ignored.
func Output(ctx context.Context, c Command) ([]byte, error) {
	cmd := exec.CommandContext(ctx, c.Path, c.Args...)
	c.prepare(cmd)
	return cmd.CombinedOutput()
}

// prepare sets the directory, environment and process attributes.
func (c *Command) prepare(cmd *exec.Cmd) {
	orphaned := c.Orphaned
	if orphaned == 0 {
		orphaned = syscall.SIGKILL
	}

	cmd.Dir = c.Dir
	cmd.Env = append(withoutSettings(os.Environ()), c.Env...)
	cmd.SysProcAttr = attributes(orphaned)
}

// wait reaps the process and reports its exit.
func (p *Process) wait() {
	awaitEnd(p.cmd)

	p.signals.Lock()
	if p.cmd.ProcessState == nil { // not reaped yet, so the PID is still valid
		signalGroup(p.cmd.Process, syscall.SIGKILL) // kill any remaining children
		_ = p.cmd.Wait()                            // the result is in ProcessState
	}
	p.ended = true
	expected := p.exitExpected
	p.signals.Unlock()

	close(p.done)
	if !expected && p.died != nil {
		p.died(p)
	}
}

// withoutSettings removes TOLLGATE_ variables, which would silently reconfigure a node.
func withoutSettings(env []string) []string {
	var kept []string
	for _, line := range env {
		if !strings.HasPrefix(line, "TOLLGATE_") {
			kept = append(kept, line)
		}
	}
	return kept
}

// PID returns the process ID, which is also the process group ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Done returns a channel that is closed when the process exits.
func (p *Process) Done() <-chan struct{} { return p.done }

// Err returns nil while the process is running, and afterwards its exit status and last output.
func (p *Process) Err() error {
	select {
	case <-p.done:
		return fmt.Errorf("%s has ended: %v\n%s", p.name, p.cmd.ProcessState, Tail(p.log))
	default:
		return nil
	}
}

// State returns the exit state, or nil while the process is running.
func (p *Process) State() *os.ProcessState {
	select {
	case <-p.done:
		return p.cmd.ProcessState
	default:
		return nil
	}
}

// Signal sends a signal such as SIGSTOP to the process group, unless the process has exited.
func (p *Process) Signal(s syscall.Signal) {
	p.signals.Lock()
	defer p.signals.Unlock()
	if !p.ended {
		signalGroup(p.cmd.Process, s)
	}
}

// MayEnd marks an exit as expected, so that Died is not called.
func (p *Process) MayEnd() {
	p.signals.Lock()
	defer p.signals.Unlock()
	p.exitExpected = true
}

// Kill sends SIGKILL to the process group and waits for the process to exit. It is idempotent.
func (p *Process) Kill() {
	p.signals.Lock()
	p.exitExpected = true
	if !p.ended {
		signalGroup(p.cmd.Process, syscall.SIGKILL)
	}
	p.signals.Unlock()
	<-p.done
}

// Stop sends SIGTERM and waits for the process to exit, killing it if ctx is canceled first. It returns an
// error with the last output if the process had to be killed, exited uncleanly or had already exited.
func (p *Process) Stop(ctx context.Context) error {
	if err := p.Err(); err != nil {
		return err
	}

	p.signals.Lock()
	p.exitExpected = true
	if !p.ended {
		terminate(p.cmd.Process)
	}
	p.signals.Unlock()

	select {
	case <-p.done:
	case <-ctx.Done():
		p.Kill()
		return fmt.Errorf("%s did not stop in time and was killed\n%s", p.name, Tail(p.log))
	}

	if exitedCleanly(p.cmd.ProcessState) {
		return nil
	}
	return fmt.Errorf("%s did not stop cleanly: %w", p.name, p.Err())
}

// pollInterval is the delay between Await's attempts, and tryTimeout is the timeout for each.
const (
	pollInterval = 20 * time.Millisecond
	tryTimeout   = 2 * time.Second
)

// Await calls the try function until it succeeds. Await fails if the timeout expires, ctx is canceled or the
// process exits. The context passed to try covers one attempt. The condition completes the error message
// "waited 10s until …".
func (p *Process) Await(ctx context.Context, timeout time.Duration, condition string, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	began := time.Now()
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()

	for {
		attempt, cancelAttempt := context.WithTimeout(ctx, tryTimeout)
		err := try(attempt)
		cancelAttempt()

		if exitErr := p.Err(); exitErr != nil { // even a success doesn't count, since another process may have responded
			return exitErr
		}
		if err == nil {
			return nil
		}

		select {
		case <-ctx.Done():
			return fmt.Errorf("waited %v until %s: %w; the last of the output of %s:\n%s",
				time.Since(began).Round(time.Millisecond), condition, err, p.name, Tail(p.log))
		case <-p.done:
		case <-tick.C:
		}
	}
}

// AwaitListening waits until the process accepts connections on address. See Await.
func (p *Process) AwaitListening(ctx context.Context, timeout time.Duration, address string) error {
	return p.Await(ctx, timeout, p.name+" listens on "+address, func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// AwaitOK waits until a GET of url returns HTTP 200. See Await.
func (p *Process) AwaitOK(ctx context.Context, timeout time.Duration, url string) error {
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	return p.Await(ctx, timeout, p.name+" answers "+url, func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			return err
		}

		resp, err := client.Do(req)
		if err != nil {
			return err
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("the answer is %s", resp.Status)
		}
		return nil
	})
}

// lastLines and lastBytes limit Tail's output.
const (
	lastLines = 15
	lastBytes = 8 << 10
)

// Tail returns the last lines of a log, indented.
func Tail(path string) string {
	text, err := readLast(path, lastBytes)
	if err != nil {
		return "  (its log cannot be read: " + err.Error() + ")"
	}
	if strings.TrimSpace(text) == "" {
		return "  (it wrote nothing)"
	}

	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	lines = lines[max(0, len(lines)-lastLines):]
	return "  " + strings.Join(lines, "\n  ")
}

func readLast(path string, maxBytes int64) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return "", err
	}
	raw, err := io.ReadAll(io.NewSectionReader(f, max(0, info.Size()-maxBytes), maxBytes))
	return string(raw), err
}
