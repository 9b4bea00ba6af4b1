package process

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/testutil/poll"
)

func TestStop(t *testing.T) {
	p := child(t, "polite", true)
	if err := p.Err(); err != nil {
		t.Errorf("a child that runs: %v", err)
	}
	if err := p.Stop(t.Context()); err != nil {
		t.Errorf("a child that stops on request: %v", err)
	}
	if !strings.Contains(output(t, p), "bye") {
		t.Error("the child was not asked to stop")
	}
}

func TestStopAtOnce(t *testing.T) {
	if err := child(t, "sleep", true).Stop(t.Context()); err != nil {
		t.Errorf("a child that SIGTERM ends, as it does before a program has come so far as to handle it: %v", err)
	}
}

func TestStopWrongly(t *testing.T) {
	p := child(t, "untidy", true)
	err := p.Stop(t.Context())
	for _, want := range []string{"the child did not stop cleanly", "exit status 3", "lost my files"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("expected an error with %q, got %v", want, err)
		}
	}
}

func TestStopUnwilling(t *testing.T) {
	p := child(t, "stubborn", true)
	ctx, cancel := context.WithCancel(t.Context())
	stopped := make(chan error, 1)
	go func() { stopped <- p.Stop(ctx) }() // received below
	poll.Until(t, "the child was asked to stop", func() error { return poll.Contains(output(t, p), "no\n") })
	cancel()
	err := <-stopped
	if err == nil || !strings.Contains(err.Error(), "the child did not stop in time and was killed") {
		t.Errorf("got %v, want an error saying that the child had to be killed", err)
	}
	select {
	case <-p.Done():
	default:
		t.Error("the child keeps running after Stop")
	}
}

func TestEndedByItself(t *testing.T) {
	p := child(t, "fails", false)
	<-p.Done()
	for _, err := range []error{p.Err(), p.Stop(t.Context())} {
		for _, want := range []string{"the child has ended", "exit status 1", "the disk is full"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("expected an error with %q, got %v", want, err)
			}
		}
	}
	p.Kill() // no effect after exit
}

func TestKillWholeGroup(t *testing.T) {
	address := freeAddress(t)
	p := child(t, "parent", true, "serves", address)
	if err := p.AwaitListening(t.Context(), timeout, address); err != nil {
		t.Fatal(err)
	}
	p.Kill()
	poll.Until(t, "what the child had started was gone too", refused(address))
}

func TestLeaveNothingBehind(t *testing.T) {
	address := freeAddress(t)
	p := child(t, "leaver", false, "serves", address)
	<-p.Done()
	poll.Until(t, "what the child left behind was gone", refused(address))
}

func TestStartFails(t *testing.T) {
	dir := t.TempDir()
	if _, err := Start(Command{Name: "n1", Path: filepath.Join(dir, "none"), Log: filepath.Join(dir, "log")}); err == nil ||
		!strings.Contains(err.Error(), "n1 does not start") {
		t.Errorf("no such program: %v", err)
	}
	if _, err := Start(Command{Name: "n1", Path: os.Args[0], Log: filepath.Join(dir, "none", "log")}); err == nil ||
		!strings.Contains(err.Error(), "n1: its log") {
		t.Errorf("no such directory for its log: %v", err)
	}
}

// TestEnvironment checks that a child gets Env but no inherited TOLLGATE_ variables, and that its output is
// appended to the log.
func TestEnvironment(t *testing.T) {
	t.Setenv("TOLLGATE_LISTEN", "elsewhere")
	t.Setenv("OTHER_SETTING", "kept")
	dir := t.TempDir()
	log := filepath.Join(dir, "log")
	if err := os.WriteFile(log, []byte("an earlier life\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	p, err := Start(Command{
		Name: "the child", Path: os.Args[0], Dir: dir, Log: log,
		Env: []string{roleVariable + "=environment", quickExit, "TOLLGATE_OWN=given"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	<-p.Done()
	got := output(t, p)
	real, err := filepath.EvalSymlinks(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"an earlier life\n", "OTHER_SETTING=kept\n", "TOLLGATE_OWN=given\n", "in " + real + "\n"} {
		if !strings.Contains(got, want) {
			t.Errorf("expected %q in the output, got\n%s", want, got)
		}
	}
	if strings.Contains(got, "TOLLGATE_LISTEN") {
		t.Error("a setting of a node reached the child")
	}
}

func TestTail(t *testing.T) {
	log := filepath.Join(t.TempDir(), "log")
	if got := Tail(log); !strings.Contains(got, "cannot be read") {
		t.Errorf("no log: %q", got)
	}
	write := func(text string) {
		if err := os.WriteFile(log, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("\n")
	if Tail(log) != "  (it wrote nothing)" {
		t.Errorf("an empty log: %q", Tail(log))
	}
	write(strings.Repeat(strings.Repeat("x", 99)+"\n", 1000) + strings.Repeat("y\n", lastLines-1) + "z\n")
	if want := strings.Repeat("  y\n", lastLines-1) + "  z"; Tail(log) != want {
		t.Errorf("a long log: expected its last lines, got %q", Tail(log))
	}
}

func TestAwait(t *testing.T) {
	address := freeAddress(t)
	p := child(t, "serves", false, address)
	if err := p.AwaitListening(t.Context(), timeout, address); err != nil {
		t.Error(err)
	}
	if err := p.AwaitOK(t.Context(), timeout, "http://"+address+"/ready"); err != nil {
		t.Error(err)
	}
}

// TestAwaitNotices checks that Await fails as soon as the process exits.
func TestAwaitNotices(t *testing.T) {
	p := child(t, "fails", false)
	err := p.AwaitListening(t.Context(), time.Hour, freeAddress(t))
	if err == nil || !strings.Contains(err.Error(), "the disk is full") {
		t.Errorf("got %v, want an error saying how the child died", err)
	}
}

func TestAwaitInVain(t *testing.T) {
	p := child(t, "sleep", true)
	never := errors.New("it is not there")
	err := p.Await(t.Context(), time.Millisecond, "it comes", func(context.Context) error { return never })
	if !errors.Is(err, never) || !strings.Contains(err.Error(), "until it comes") {
		t.Errorf("got %v, want the awaited condition and the last error", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := p.Await(ctx, time.Hour, "it comes", func(context.Context) error { return never }); !errors.Is(err, never) {
		t.Errorf("a wait that is given up: %v", err)
	}
}

func freeAddress(t *testing.T) string {
	t.Helper()
	address, err := FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	return address
}

func TestFreePort(t *testing.T) {
	const n = 1000
	seen := map[int]bool{}
	for range n {
		port, err := FreePort()
		if err != nil {
			t.Fatal(err)
		}
		if port < 10_000 || port > 29_999 {
			t.Fatalf("port %d is not among 10000 to 29999", port)
		}
		if seen[port] {
			t.Fatalf("port %d was given twice", port)
		}
		seen[port] = true
	}
}

// TestDied checks that Died is called once for an unexpected exit, and never for an expected one.
func TestDied(t *testing.T) {
	for role, end := range map[string]func(*Process){
		"fails":  func(p *Process) { <-p.Done() },
		"sleep":  (*Process).Kill,
		"polite": func(p *Process) { _ = p.Stop(t.Context()) },
	} {
		deaths := make(chan *Process, 2)
		log := filepath.Join(t.TempDir(), "log")
		p, err := Start(Command{
			Name: "the child", Path: os.Args[0], Env: []string{roleVariable + "=" + role, quickExit}, Log: log,
			Died: func(p *Process) { deaths <- p },
		})
		if err != nil {
			t.Fatal(err)
		}
		if role != "fails" && p.State() != nil { // that role may have exited already
			t.Errorf("%s: a state before the end", role)
		}
		end(p)
		if p.State() == nil {
			t.Errorf("%s: no state after the end", role)
		}
		if role == "fails" {
			select {
			case died := <-deaths:
				if died != p || died.State().ExitCode() != 1 {
					t.Errorf("%v died", died.State())
				}
			case <-time.After(timeout):
				t.Error("its exit was not reported")
			}
		}
		if len(deaths) > 0 {
			t.Errorf("%s: a requested exit was reported, or an exit was reported twice", role)
		}
	}
}

// TestOutput checks that a command runs to completion, or is killed on cancellation.
func TestOutput(t *testing.T) {
	out, err := Output(t.Context(), Command{Path: os.Args[0], Env: []string{roleVariable + "=fails", quickExit}})
	if err == nil || string(out) != "the disk is full\n" {
		t.Errorf("%q, %v", out, err)
	}
}

// roleVariable selects the test binary's behavior when it runs as a child.
const roleVariable = "PROCESS_TEST_ROLE"

// quickExit disables the race detector's one-second delay at exit.
const quickExit = "GORACE=atexit_sleep_ms=0"

// timeout is how long a test waits for a state.
const timeout = 3 * time.Minute

// roles defines the child behaviors. A child prints "ready" once it can be tested.
var roles = map[string]func(args []string){
	"busy":  func([]string) { burn() },
	"sleep": func([]string) { say("ready"); select {} },
	// On SIGTERM, polite exits cleanly, stubborn keeps running and untidy fails.
	"polite":   func([]string) { onTerm(func() { say("bye"); os.Exit(0) }) },
	"stubborn": func([]string) { onTerm(func() { say("no") }) },
	"untidy":   func([]string) { onTerm(func() { say("lost my files"); os.Exit(3) }) },
	// fails exits with an error.
	"fails": func([]string) { say("the disk is full"); os.Exit(1) },
	// serves responds to HTTP with 503 and then 200.
	"serves": func(args []string) { serve(args[0]) },
	// parent starts a child with another role in its process group.
	"parent": func(args []string) { say("ready"); _ = grandchild(args).Wait() },
	// leaver exits once its child is serving, leaving it behind.
	"leaver": func(args []string) { grandchild(args); awaitServing(args[1]); os.Exit(1) },
	// starter starts a child as the benchmark does.
	"starter": func(args []string) { start(args) },
	// hungry allocates memory and writes a file.
	"hungry": func(args []string) { devour(args[0]) },
	"environment": func([]string) {
		say(strings.Join(os.Environ(), "\n"))
		wd, _ := os.Getwd()
		say("in " + wd)
	},
}

func TestMain(m *testing.M) {
	if role, ok := roles[os.Getenv(roleVariable)]; ok {
		go func() { // in case a test leaks it
			time.Sleep(2 * timeout)
			os.Exit(9)
		}()
		role(os.Args[1:])
		os.Exit(0)
	}
	os.Exit(m.Run())
}

func say(line string) { fmt.Println(line) }

func onTerm(then func()) {
	terms := make(chan os.Signal, 1)
	signal.Notify(terms, syscall.SIGTERM)
	say("ready")
	for range terms {
		then()
	}
}

func burn() {
	say("ready")
	for n := uint64(1); ; n = n*6364136223846793005 + 1 {
		if n == 0 {
			say("never")
		}
	}
}

func serve(address string) {
	ln, err := net.Listen("tcp", address)
	if err != nil {
		say(err.Error())
		os.Exit(1)
	}
	calls := 0
	_ = http.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		calls++
		if calls < 3 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
}

// grandchild starts the test binary in the role args[0].
func grandchild(args []string) *exec.Cmd {
	cmd := exec.Command(os.Args[0], args[1:]...)
	cmd.Env = append(os.Environ(), roleVariable+"="+args[0])
	cmd.Stdout = os.Stdout
	if err := cmd.Start(); err != nil {
		say(err.Error())
		os.Exit(1)
	}
	return cmd
}

func awaitServing(address string) {
	for {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			conn.Close()
			return
		}
		time.Sleep(pollInterval)
	}
}

func start(args []string) {
	_, err := Start(Command{Name: "its child", Path: os.Args[0], Args: args[1:], Env: []string{roleVariable + "=" + args[0]}, Log: os.DevNull})
	if err != nil {
		say(err.Error())
		os.Exit(1)
	}
	say("ready")
	select {}
}

// devour allocates 64 MiB, writes 1 MiB and prints the write count that the system reports.
func devour(file string) {
	memory := make([]byte, 64<<20)
	for i := 0; i < len(memory); i += 4 << 10 { // touch every page
		memory[i] = 1
	}
	err := os.WriteFile(file, memory[:1<<20], 0o600)
	own, ioErr := os.ReadFile("/proc/self/io")
	say(fmt.Sprint(err, ioErr))
	_, written, _ := strings.Cut(string(own), "\nwrite_bytes: ")
	written, _, _ = strings.Cut(written, "\n")
	say("written " + written)
	say("ready")
	time.Sleep(2 * timeout)
	runtime.KeepAlive(memory)
}

// child starts the test binary in a role, optionally waiting until it is ready. It is stopped when the test
// ends.
func child(t *testing.T, role string, ready bool, args ...string) *Process {
	t.Helper()
	p, err := Start(Command{
		Name: "the child", Path: os.Args[0], Args: args, Env: []string{roleVariable + "=" + role, quickExit},
		Log: filepath.Join(t.TempDir(), "log"),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	if ready {
		err := p.Await(t.Context(), timeout, role+" is ready", func(context.Context) error {
			if !strings.Contains(output(t, p), "ready\n") {
				return fmt.Errorf("it is not")
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return p
}

// output returns everything that the child has printed.
func output(t *testing.T, p *Process) string {
	t.Helper()
	text, err := os.ReadFile(p.log)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// refused returns a check that address refuses connections.
func refused(address string) func() error {
	return func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return nil
		}
		conn.Close()
		return fmt.Errorf("%s accepts connections", address)
	}
}
