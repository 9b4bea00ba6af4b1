// Package process runs nodes and other programs as child processes, for the
// benchmark, the demo and the tests: it starts and ends them, tells how they
// ended, and what they use of the machine.
package process

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Command is what to run.
type Command struct {
	// Name stands for the process in errors, such as "n1" or "nginx".
	Name string
	// Path is the program's file, and Args what follows it.
	Path string
	Args []string
	// Env, each NAME=VALUE, is added to the environment, which is this
	// process's without what would set up a Tollgate node (TOLLGATE_…).
	Env []string
	// Dir is the working directory; empty means this process's.
	Dir string
	// Log is the file that the output goes to, behind what is in it already.
	Log string
	// Orphaned is the signal that the kernel sends should this process die
	// without having ended the child; 0 means SIGKILL. A program whose own
	// children outlive it when it is killed needs another. Linux only.
	Orphaned syscall.Signal
	// Died, unless it is nil, is called once, from a goroutine of its own, if the
	// process ends without Stop, Kill or MayEnd.
	Died func(*Process)
}

// Process is one life of a child process, with the processes that it started
// itself as far as they stay in its process group. Its methods may be called
// from several goroutines.
type Process struct {
	name string
	log  string
	cmd  *exec.Cmd
	done chan struct{} // closed once it has ended
	died func(*Process)
	// signals excludes that the process is signalled while it is being given
	// up to the system, which may then give its number to another.
	signals sync.Mutex
	ended   bool // no signal may be sent any more
	wanted  bool // it was told to end, or may
}

// Start runs a command in a process group of its own, since a Ctrl-C goes to
// the whole group of the terminal, and it is for the benchmark to end its
// children. Should the benchmark be killed, the kernel ends the child (on
// Linux). Whoever starts a process calls Stop or Kill.
func Start(c Command) (*Process, error) {
	out, err := os.OpenFile(c.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, fmt.Errorf("%s: its log: %w", c.Name, err)
	}
	defer out.Close() // the child has a descriptor of its own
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

// Output runs a command to its end, or until ctx ends, and returns what it
// printed. Its Log and Died have no meaning here.
func Output(ctx context.Context, c Command) ([]byte, error) {
	cmd := exec.CommandContext(ctx, c.Path, c.Args...)
	c.prepare(cmd)
	return cmd.CombinedOutput()
}

// prepare gives a command its surroundings.
func (c *Command) prepare(cmd *exec.Cmd) {
	orphaned := c.Orphaned
	if orphaned == 0 {
		orphaned = syscall.SIGKILL
	}
	cmd.Dir = c.Dir
	cmd.Env = append(withoutSettings(os.Environ()), c.Env...)
	cmd.SysProcAttr = attributes(orphaned)
}

// wait takes the end of the process in.
func (p *Process) wait() {
	awaitEnd(p.cmd)
	p.signals.Lock()
	if p.cmd.ProcessState == nil { // its number is still its own
		signalGroup(p.cmd.Process, syscall.SIGKILL) // what it has left behind
		_ = p.cmd.Wait()                            // ProcessState tells
	}
	p.ended = true
	wanted := p.wanted
	p.signals.Unlock()
	close(p.done)
	if !wanted && p.died != nil {
		p.died(p)
	}
}

// withoutSettings drops what would change a node behind the benchmark's back.
func withoutSettings(env []string) []string {
	var kept []string
	for _, line := range env {
		if !strings.HasPrefix(line, "TOLLGATE_") {
			kept = append(kept, line)
		}
	}
	return kept
}

// PID is the number of the process, which is its process group's too.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Done is closed once the process has ended.
func (p *Process) Done() <-chan struct{} { return p.done }

// Err is nil while the process runs, then how it ended, with the last of its
// output.
func (p *Process) Err() error {
	select {
	case <-p.done:
		return fmt.Errorf("%s has ended: %v\n%s", p.name, p.cmd.ProcessState, Tail(p.log))
	default:
		return nil
	}
}

// State is how the process ended, nil while it runs.
func (p *Process) State() *os.ProcessState {
	select {
	case <-p.done:
		return p.cmd.ProcessState
	default:
		return nil
	}
}

// Signal sends a signal to the process and its group, such as SIGSTOP. One that
// has ended gets none.
func (p *Process) Signal(s syscall.Signal) {
	p.signals.Lock()
	defer p.signals.Unlock()
	if !p.ended {
		signalGroup(p.cmd.Process, s)
	}
}

// MayEnd says that the process may end by itself: Died is not called.
func (p *Process) MayEnd() {
	p.signals.Lock()
	defer p.signals.Unlock()
	p.wanted = true
}

// Kill ends the process and its group at once, kill -9, and waits for it. It
// may be called again.
func (p *Process) Kill() {
	p.signals.Lock()
	p.wanted = true
	if !p.ended {
		signalGroup(p.cmd.Process, syscall.SIGKILL)
	}
	p.signals.Unlock()
	<-p.done
}

// Stop has the process stop in good order, by SIGTERM, and kills it if it has
// not when ctx ends. The process has ended when Stop returns. An error tells,
// with the last of its output, that it had to be killed or did not end in good
// order, which a process that had ended before did not either.
func (p *Process) Stop(ctx context.Context) error {
	if err := p.Err(); err != nil {
		return err
	}
	p.signals.Lock()
	p.wanted = true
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
	if inGoodOrder(p.cmd.ProcessState) {
		return nil
	}
	return fmt.Errorf("%s did not stop in good order: %w", p.name, p.Err())
}

// pollInterval lies between two looks at a state, tryTimeout bounds one look.
const (
	pollInterval = 20 * time.Millisecond
	tryTimeout   = 2 * time.Second
)

// Await tries until it succeeds, up to a patience. It gives up when ctx ends,
// and when the process does, whose end is the error then. The context that try
// gets bounds one attempt. what completes "waited 10s until …".
func (p *Process) Await(ctx context.Context, timeout time.Duration, what string, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	began := time.Now()
	pause := time.NewTicker(pollInterval)
	defer pause.Stop()
	for {
		attempt, done := context.WithTimeout(ctx, tryTimeout)
		err := try(attempt)
		done()
		if died := p.Err(); died != nil { // what answers is another's, or was its last word
			return died
		}
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("waited %v until %s: %w; the last of the output of %s:\n%s",
				time.Since(began).Round(time.Millisecond), what, err, p.name, Tail(p.log))
		case <-p.done:
		case <-pause.C:
		}
	}
}

// AwaitListening waits until the process takes connections at a host:port. See
// Await.
func (p *Process) AwaitListening(ctx context.Context, timeout time.Duration, address string) error {
	return p.Await(ctx, timeout, p.name+" listens on "+address, func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// AwaitOK waits until a GET of the URL is answered by 200. See Await.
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

// lastLines and lastBytes bound what is shown of a log.
const (
	lastLines = 15
	lastBytes = 8 << 10
)

// Tail is the last lines of a log, set in.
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

func readLast(path string, most int64) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return "", err
	}
	raw, err := io.ReadAll(io.NewSectionReader(f, max(0, info.Size()-most), most))
	return string(raw), err
}

// Free ports are looked for below those that systems hand out to outgoing
// connections: such a one could be gone when the child wants it.
const (
	lowestPort, highestPort = 10_000, 30_000
	portAttempts            = 500
)

// handedOut has the ports that FreePort has given away: the child that it was
// for may not listen on it yet, or not at this moment.
var handedOut = struct {
	sync.Mutex
	ports map[int]bool
}{ports: map[int]bool{}}

// FreePort is a TCP port of 10000 to 29999 that nothing listens on at
// 127.0.0.1. It gives no port twice. Another process may take the port before
// the child for which it is does; the child then says so.
func FreePort() (int, error) {
	handedOut.Lock()
	defer handedOut.Unlock()
	var last error
	for range portAttempts {
		port := lowestPort + rand.IntN(highestPort-lowestPort)
		if handedOut.ports[port] {
			continue
		}
		ln, err := net.Listen("tcp", address(port))
		if err != nil {
			last = err
			continue
		}
		ln.Close()
		handedOut.ports[port] = true
		return port, nil
	}
	return 0, fmt.Errorf("found no free port between %d and %d in %d attempts, %d are handed out; the last error: %w",
		lowestPort, highestPort-1, portAttempts, len(handedOut.ports), last)
}

// FreeAddress is FreePort's as a host:port of loopback.
func FreeAddress() (string, error) {
	port, err := FreePort()
	if err != nil {
		return "", err
	}
	return address(port), nil
}

func address(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
